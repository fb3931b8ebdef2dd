"""Find the input that needs a person although a run succeeds, and tell of each only once. No I/O.

A run passes on what it has seen in its ``schedule``, by digest, because the texts can name the user's files.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from lakelog.model.hints import cli_hint
from lakelog.model.results.runs import Sighting
from lakelog.model.text import format_count
from lakelog.sources.files.bad_files import SET_ASIDE

HOUR_MS = 3_600_000
# Incomplete input is overdue once runs have found it waiting for this long.
OVERDUE_MS = HOUR_MS


class Finding(NamedTuple):
    """Something to tell once it has lasted for ``delay_ms``. Findings with the same ``identity`` are told once."""

    identity: str
    text: str
    delay_ms: int = 0


def list_findings(topic: str, sources: Sequence[Mapping[str, Any]], now: int) -> Iterator[Finding]:
    """List the input that is set aside, quarantined or waiting, given each source's `Taken` as a dictionary."""
    for taken in sources:
        source = taken["source"]
        for name, reason in taken["skipped"].items():
            if reason == SET_ASIDE:
                text = f"{name} in {source} was set aside, because it cannot be loaded. It loads once it is corrected."
                yield Finding(text, text)
        for name, reason in taken["waiting"].items():
            yield Finding(f"{source} {name}", f"{name} in {source} is overdue: {reason}.", OVERDUE_MS)
        batches = [batch for batch in taken["batches"] if batch["quarantined"]]
        if batches:
            count = format_count(sum(batch["quarantined"] for batch in batches), "record")
            text = f"{count} of {source} went to the quarantine. See {cli_hint('quarantine list', topic)}."
            # A stream can do that every few seconds, so it tells of it once an hour.
            occasion = batches[0]["version"] if taken["kind"] == "file" else f"hour {now // HOUR_MS}"
            yield Finding(f"{source} {occasion}", text)


def select_new(
    findings: Sequence[Finding], earlier: Mapping[str, Sighting], now: int
) -> tuple[list[str], dict[str, Sighting]]:
    """Return the texts that are due and have not been told, and what the next run needs to know."""
    texts = []
    sightings: dict[str, Sighting] = {}
    for finding in findings:
        digest = hashlib.sha256(finding.identity.encode()).hexdigest()[:16]
        sighting = earlier.get(digest, Sighting(since=now, is_told=False))
        is_due = now - sighting["since"] >= finding.delay_ms
        if is_due and not sighting["is_told"]:
            texts.append(finding.text)
        sightings[digest] = Sighting(since=sighting["since"], is_told=is_due or sighting["is_told"])
    # A stream may have had a quiet run in between.
    recent = {digest: item for digest, item in earlier.items() if item["is_told"] and now - item["since"] < HOUR_MS}
    return texts, recent | sightings
