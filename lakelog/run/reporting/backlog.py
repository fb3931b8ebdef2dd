"""Measure what a topic's sources have that it has not loaded. The results are the entries of `Run.backlog`."""

from __future__ import annotations

import logging
import re
from collections.abc import Mapping, Sequence
from typing import Any

from lakelog.api.binding.context import TopicContext
from lakelog.errors import UNSUPPORTED_FEATURE
from lakelog.model.results import DONE, NOTHING, Step
from lakelog.model.text import format_count
from lakelog.sources.protocol import Source

# The unit of a backlog, by `Taken.kind`.
UNITS = {"file": "file", "version": "version", "range": "message", "read": "row"}
# The number of unfinished files that an entry names.
MAX_UNFINISHED = 100


def measure_backlog(
    topic: TopicContext, sources: Sequence[Source], errors: list[str] | None = None
) -> list[dict[str, Any]]:
    """Measure the sources that can be asked without Spark, and leave out the others. Failures go to ``errors``."""
    entries = []
    for source in sources:
        try:
            if backlog := source.measure_backlog(topic):
                entries.append(_build_entry(str(source), backlog.report.to_dict(), backlog.items))
        except Exception as error:
            logging.getLogger("lakelog").debug("%s: cannot measure the backlog of %s: %s", topic.name, source, error)
            if errors is not None and getattr(error, "name", None) not in (UNSUPPORTED_FEATURE, "NEEDS_SPARK"):
                errors.append(f"the backlog of {source} cannot be measured: {error}")
    return entries


def find_backlog_after_run(
    topic: TopicContext, sources: Sequence[Source], steps: Sequence[Step]
) -> list[dict[str, Any]]:
    """Return what a run left in its sources.

    A successful append leaves nothing that it could see, so a source is asked only for what came since.
    """
    append = next((step for step in steps if step.step == "append"), None)
    if append is None or append.outcome not in (DONE, NOTHING):
        return measure_backlog(topic, sources)
    reports = zip(sources, append.report["sources"], strict=False)
    return [_build_entry(str(source), report, source.count_arrived_since(report)) for source, report in reports]


def _build_entry(source: str, report: Mapping[str, Any], count: int) -> dict[str, Any]:
    facts = {name: report[name] for name in ("retained_bytes", "verified_at") if report.get(name) is not None}
    # Hidden files, such as Hadoop's .crc and _SUCCESS, never become data.
    unfinished = [name for name in report.get("passed_over", ()) if not re.search("(^|/)[_.]", name)]
    waiting = report.get("waiting", {}) | dict.fromkeys(unfinished[-MAX_UNFINISHED:], "empty or still being written")
    facts |= {name: files for name, files in (("waiting", waiting), ("skipped", report.get("skipped"))) if files}
    return {"source": source, "unit": UNITS.get(report["kind"], report["kind"]), "count": count, **facts}


def describe_backlog(backlog: Sequence[Mapping[str, Any]]) -> str:
    """Add up a backlog by unit, as in ``2 files, 11,482 messages``. An unknown backlog is ``-``."""
    totals: dict[str, int] = {}
    for entry in backlog:
        totals[entry["unit"]] = totals.get(entry["unit"], 0) + entry["count"]
    return ", ".join(format_count(count, unit) for unit, count in totals.items() if count) or ("0" if backlog else "-")
