"""Measure what a topic's sources have that it has not loaded. The results are the entries of `Run.backlog`."""

from __future__ import annotations

import logging
import re
from collections.abc import Mapping, Sequence
from typing import Any

from lakelog.api.topic import Topic
from lakelog.model.results import DONE, NOTHING, Step
from lakelog.model.text import format_count
from lakelog.sources.kafka import watch as kafka_watch
from lakelog.sources.kafka.source import KafkaSource
from lakelog.sources.kafka.watch import WatchedKafkaSource
from lakelog.sources.protocol import Source

# The unit of a backlog, by `Taken.kind`.
UNITS = {"file": "file", "version": "version", "range": "message", "read": "row"}
# The number of unfinished files that an entry names.
MAX_UNFINISHED = 100


def watch_sources(sources: Sequence[Source]) -> list[Source]:
    """Return sources that ask Kafka for its end offsets from this process."""
    return [WatchedKafkaSource.of(source) if type(source) is KafkaSource else source for source in sources]


def measure_backlog(topic: Topic, sources: Sequence[Source]) -> list[dict[str, Any]]:
    """Measure the sources that can be asked without Spark, and leave out the others. Never raises."""
    entries = []
    for source in sources:
        try:
            if entry := _measure_source(topic, source):
                entries.append(entry)
        except Exception as error:
            logging.getLogger("lakelog").debug("%s: cannot measure the backlog of %s: %s", topic.name, source, error)
    return entries


def _measure_source(topic: Topic, source: Source) -> dict[str, Any] | None:
    if isinstance(source, WatchedKafkaSource):
        position = {} if source.is_down() else kafka_watch.read_position(topic, source)
        ends = source.fetch_end_offsets() if position else None
        if ends is None:
            return None
        return _build_entry(str(source), {"kind": "range"}, kafka_watch.count_unread(position, ends))
    backlog = source.find_backlog(topic)
    return None if backlog is None else _build_entry(str(source), backlog.report.to_dict(), backlog.items)


def find_backlog_after_run(topic: Topic, sources: Sequence[Source], steps: Sequence[Step]) -> list[dict[str, Any]]:
    """Return what a run left in its sources.

    A successful append leaves nothing that it could see, so only a watched Kafka source is asked for what came since.
    """
    append = next((step for step in steps if step.step == "append"), None)
    if append is None or append.outcome not in (DONE, NOTHING):
        return measure_backlog(topic, sources)
    entries = []
    for source, report in zip(sources, append.report["sources"], strict=False):
        ends = source.fetch_end_offsets() if isinstance(source, WatchedKafkaSource) and report["files"] else None
        position = {int(index): offset for index, offset in report.get("ends", {}).items()}
        unread = kafka_watch.count_unread(position, ends or {})
        entries.append(_build_entry(str(source), report, unread))
    return entries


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
