"""Carry a topic's entries in the list of erased keys through an export, so that they apply in another lake too.

An export has no erased record. But its import reads the same sources, which may still have them.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import asdict
from typing import Any

from lakelog.latest.erasure import erased
from lakelog.latest.erasure.erased import Erasure, Note
from lakelog.model.topic_log import TopicLog

# The notes that appends read. The others are about the erasure's progress in the original lake.
NOTE_KINDS = (erased.REQUEST, erased.LIMITS, erased.WAITING, erased.UNREACHED)


def read_entries(log: TopicLog, lineage: Sequence[str]) -> list[dict[str, Any]]:
    """Return the erasures of a topic and its ancestors, with their notes, as a manifest stores them."""
    erasures = erased.read_erasures(log.spark, log.root, *lineage)
    notes = [note for kind in NOTE_KINDS for note in erased.read_notes(log, kind, lineage)] if erasures else []
    keys = [{**asdict(item), "ends": {str(index): end for index, end in item.ends.items()}} for item in erasures]
    return [*keys, *map(asdict, notes)]


def add_entries(log: TopicLog, stored: Sequence[Mapping[str, Any]]) -> None:
    """Add the result of `read_entries` to the list of ``log``'s lake, unless that has those erasures."""
    erasures = [
        Erasure(**{**item, "ends": {int(index): end for index, end in item["ends"].items()}})
        for item in stored
        if "kind" not in item
    ]
    if not erasures:
        return
    listed = erased.read_erasures(log.spark, log.root, *{item.uuid for item in erasures})
    if {(item.id, item.digest) for item in erasures} - {(item.id, item.digest) for item in listed}:
        erased.add(log.spark, log.root, [*erasures, *(Note(**item) for item in stored if "kind" in item)])
