"""The input that waited in a topic's sources when a key was erased. It precedes the erasure, like consumed input.

An erasure starts with all sources *unreached*, and a record of an erased key from such a source is old. Whoever then
reaches a source, `erase` itself or the next run, records what waits there. From then on, only that input is old.

The notes have the id of their erasure. When keys are erased again that no table has any more, there is no new erasure,
so the notes get an id of their own, and name their ``keys``.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from lakelog.latest.erasure import erased
from lakelog.latest.erasure.erased import Note
from lakelog.latest.erasure.erased_inputs import Positions, combine_positions
from lakelog.latest.erasure.erased_keys import list_lineage
from lakelog.log import ledger
from lakelog.metadata.tail import LogEnd, read_log_end
from lakelog.model.topic_log import TopicLog
from lakelog.model.topic_properties import ANCESTORS

# Stands for the sources that the topic has never loaded, which only the configuration names.
ANY_SOURCE = "*"
# Notes name a key by this many characters of its digest.
SHORT_DIGEST = 20
# The text of each ordering column.
Version = list[str | None]


def list_loaded_sources(log: TopicLog, end: LogEnd) -> list[str]:
    """List the sources that the topic has loaded, except streaming queries, which cannot be asked what waits."""
    sources = [source for source in ledger.list_sources(log) if not source.startswith("stream ")]
    if mirror := end.tails[0].state.mirror:
        sources.append(mirror)
    return sources


def describe_unreached(log: TopicLog, end: LogEnd) -> dict[str, list[str]]:
    """Return the content of a new erasure's `erased.UNREACHED` note."""
    return {"sources": [ANY_SOURCE, *list_loaded_sources(log, end)]}


def reopen(log: TopicLog, end: LogEnd, digests: Collection[str], *, now: int) -> None:
    """Make the input that waits now precede the erasure of keys that were erased before."""
    identity = f"again {erased.combine_digests(digests)}"
    keys = {"keys": sorted(digest[:SHORT_DIGEST] for digest in digests)}
    erased.add(log.spark, log.root, [Note(log.uuid, erased.WAITING, identity, keys, now)])
    erased.update(log, [Note(log.uuid, erased.UNREACHED, identity, describe_unreached(log, end), now)])


def _is_unreached(note: Note, source: str) -> bool:
    return ANY_SOURCE in note.content["sources"] or source in note.content["sources"]


def count_erasures(log: TopicLog) -> int:
    """Return the number of the topic's own finished erasures."""
    return max(state.erasures for state in read_log_end(log).states().values())


def find_unreached(log: TopicLog, properties: Mapping[str, str], sources: Collection[str]) -> dict[str, list[Note]]:
    """Return, for each of these sources that an erasure has not reached, the notes that say so.

    Cost: one metadata query, and none for a topic without erasures.
    """
    if not count_erasures(log) and ANCESTORS not in properties:
        return {}
    unreached: dict[str, list[Note]] = {}
    for note in erased.read_notes(log, erased.UNREACHED, list_lineage(log, properties)):
        for source in sources:
            if _is_unreached(note, source):
                unreached.setdefault(source, []).append(note)
    return unreached


def record(log: TopicLog, unreached: Mapping[str, Sequence[Note]], found: Mapping[str, Positions]) -> None:
    """Store what was ``found`` in some of the sources from `find_unreached`, in one commit. The others stay open."""
    notes = {(note.uuid, note.id): note for listed in unreached.values() for note in listed}
    changed = []
    for note in notes.values():
        asked = {source for source, listed in unreached.items() if note in listed}
        remaining = ({*note.content["sources"], *asked} - {ANY_SOURCE}) - found.keys()
        changed.append(replace(note, content={"sources": sorted(remaining)}))
        if positions := combine_positions(found[source] for source in asked & found.keys()):
            stored = erased.read_notes(log, erased.WAITING, [note.uuid], only=note.id)
            content = dict(stored[0].content) if stored else {}
            content["positions"] = combine_positions([content.get("positions", {}), positions])
            changed.append(replace(note, kind=erased.WAITING, content=content))
    erased.update(log, changed)


def record_versions(log: TopicLog, versions: Mapping[str, Version], *, now: int) -> None:
    """Store, by the key's digest, the highest version in waiting input that a load has left out.

    The same rows can arrive again in other input, such as a file of the last 30 days, and must not count as newer.
    """
    content = {"rule": str(log.rule), "versions": versions}
    identity = hashlib.sha256(json.dumps(content, sort_keys=True).encode()).hexdigest()
    erased.add(log.spark, log.root, [Note(log.uuid, erased.WAITING, identity, content, now)])


class Waiting:
    """What waited at each erasure of a topic and its ancestors. Cost: two metadata queries."""

    def __init__(self, log: TopicLog, lineage: Sequence[str]) -> None:
        self._unreached = {note.id: note for note in erased.read_notes(log, erased.UNREACHED, lineage)}
        self._positions: dict[str, Positions] = {}
        self._repeats: dict[str, list[str]] = {}
        self._versions: dict[str, list[Version]] = {}
        for note in erased.read_notes(log, erased.WAITING, lineage):
            self._positions[note.id] = note.content.get("positions", {})
            for key in note.content.get("keys", ()):
                self._repeats.setdefault(key, []).append(note.id)
            if note.content.get("rule") == str(log.rule):
                for digest, version in note.content["versions"].items():
                    self._versions.setdefault(digest, []).append(version)

    def list_ids(self, erasures: Sequence[erased.Erasure]) -> list[str]:
        """List the ids of a key's erasures, and of their repetitions."""
        ids = []
        for erasure in erasures:
            ids += [erasure.id, *self._repeats.get(erasure.digest[:SHORT_DIGEST], ())]
        return ids

    def list_versions(self, erasures: Sequence[erased.Erasure]) -> list[Version]:
        """List the versions from `record_versions` for a key."""
        return [version for erasure in erasures for version in self._versions.get(erasure.digest, ())]

    def is_unreached(self, erasure: str, source: str) -> bool:
        """Return whether it is unknown what waited in a source."""
        return erasure in self._unreached and _is_unreached(self._unreached[erasure], source)

    def find_position(self, erasure: str, names: Sequence[str]) -> int:
        """Return how far an input, which has several names, had arrived before an erasure. 0 if it had not."""
        positions = self._positions.get(erasure, {})
        return max((positions.get(name, 0) for name in names), default=0)
