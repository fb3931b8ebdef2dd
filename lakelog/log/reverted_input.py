"""Collect the input that a topic has reverted, for a new log that will not have the rows which show it.

A source with a position skips a reverted load only because it has read past it, and only the load's batch rows say
that it was reverted. A copy, an import and a repaired log lack those rows, so they get the loads in `SKIPPED_INPUT`.
Reverted files are marked in the ledger, so they need `REVERTED_FILES` only where the ledger is lost too.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from lakelog.log import ledger
from lakelog.log.ledger import LedgerEntry
from lakelog.log.loads import Appends
from lakelog.log.source_positions import KafkaOffsets, TableVersion
from lakelog.log.stored_rows import LedgerRow
from lakelog.metadata import skipped_input
from lakelog.metadata.skipped_input import Skipped
from lakelog.metadata.tail import LogEnd
from lakelog.model.loads import SHORT_ID_LENGTH, Load
from lakelog.model.names import parse_table_version
from lakelog.model.topic_log import TopicLog
from lakelog.model.topic_properties import REVERTED_FILES, SKIPPED_INPUT

FILE_FIELDS = ("name", "size", "content", "modified", "taken_ms", "dump")
# The name of the ledger entry of a Delta source's first read.
FIRST_READ = "-1"


class SkippedLoad(NamedTuple):
    """The place of a reverted Kafka load, as `Skipped` stores it.

    Attributes:
        ranges: The partition, first offset and end offset of each range.
        last: The partition, offset and timestamp of each range's last message. A mirror does not record them.
    """

    ranges: Sequence[list[int]]
    last: Sequence[list[int]]
    topic_id: str | None


def list_reverted_loads(appends: Appends, mirror: str | None) -> dict[str, Skipped]:
    """Return the reverted Kafka loads and table versions that the log shows, by source.

    A first read of a table may have had all its rows, and is then no version that could be skipped. Its place has no
    ``table``, and serves only to warn that it is loaded again.
    """
    by_source: dict[str, dict[str, Any]] = {}
    for load in appends.list_loads():
        for source, name, place in _list_places(load, appends.get_entries(load.id), mirror):
            by_source.setdefault(source, {})[name] = place
    return dict(by_source)


def _list_places(load: Load, entries: Sequence[LedgerRow], mirror: str | None) -> Iterator[tuple[str, str, Any]]:
    """Yield the source, name and place of each reverted part of a load."""
    short_id = load.id[:SHORT_ID_LENGTH]
    if mirror and load.reverted and not entries:
        # A mirror has no ledger entries, because its offsets are Kafka's.
        yield mirror, short_id, SkippedLoad(_list_spans(load.offsets), [], None)._asdict()
    for entry in entries:
        position = entry.position
        if isinstance(position, KafkaOffsets) and load.reverted:
            yield entry.source, short_id, describe_kafka_load(entry)
        elif isinstance(position, TableVersion):
            versions = {name: parse_table_version(name) for name in load.reverted_files}
            if load.reverted and not load.files:
                # Earlier releases did not name the version.
                versions = {short_id: position.version}
            for name, version in versions.items():
                is_first_read = entry.name == FIRST_READ and version == position.version
                table = None if is_first_read else ledger.to_entry(entry).content
                if version is not None:
                    yield entry.source, name, {"table": table, "version": version}


def describe_kafka_load(entry: LedgerRow) -> dict[str, Any]:
    """Return the `SkippedLoad` of a Kafka source's ledger entry, as it is stored."""
    position = KafkaOffsets.of(entry)
    last = [[partition, *message] for partition, message in position.last.items()]
    return SkippedLoad(_list_spans(position.list_ranges(entry.name)), last, position.topic_id)._asdict()


def _list_spans(ranges: Mapping[int, tuple[int, int]]) -> list[list[int]]:
    return [[partition, *span] for partition, span in ranges.items()]


def build_skipped_property(log: TopicLog, end: LogEnd, properties: Mapping[str, str]) -> dict[str, str]:
    """Return `SKIPPED_INPUT` with what the topic has inherited and what it has reverted itself, or nothing if empty.

    Cost: one metadata query, and none for a log in its first epoch, which has had no revert.
    """
    by_source = skipped_input.read_all(properties)
    if end.epoch:
        for source, loads in list_reverted_loads(Appends(log, end.version), end.tails[0].state.mirror).items():
            by_source[source] = {**by_source.get(source, {}), **loads}
    return skipped_input.build_property(by_source)


def build_files_property(reverted: Mapping[str, Sequence[LedgerEntry]]) -> dict[str, str]:
    """Return `REVERTED_FILES` for the reverted files of each source's identity, or nothing if there are none."""
    stored = {
        identity: [{name: getattr(entry, name) for name in FILE_FIELDS} for entry in entries]
        for identity, entries in reverted.items()
        if entries
    }
    return {REVERTED_FILES: json.dumps(stored)} if stored else {}


def read_inherited_files(properties: Mapping[str, str]) -> dict[str, list[LedgerEntry]]:
    """Return the entries in `REVERTED_FILES`, by source."""
    return {
        identity: [LedgerEntry(**fields, reverted=True, unplaced=True) for fields in files]
        for identity, files in REVERTED_FILES.read(properties).items()
    }


def list_reverted_files(log: TopicLog, end: LogEnd, properties: Mapping[str, str]) -> dict[str, list[LedgerEntry]]:
    """Return the files that are reverted, and neither corrected nor marked to load again, by source."""
    inherited = read_inherited_files(properties)
    reverted = {}
    for source in sorted({*inherited, *(ledger.list_sources(log) if end.epoch else ())}):
        entries = {entry.name: entry for entry in inherited.get(source, ())} | ledger.read_entries(log, source)
        reverted[source] = [item for item in entries.values() if item.reverted and not (item.reload or item.more)]
    return reverted


def build_properties(log: TopicLog, end: LogEnd, properties: Mapping[str, str]) -> dict[str, str]:
    """Return the properties that keep all reverted input out of a log without this ledger."""
    files = build_files_property(list_reverted_files(log, end, properties))
    return build_skipped_property(log, end, properties) | files


def combine_properties(older: Mapping[str, str], newer: Mapping[str, str]) -> dict[str, str]:
    """Return the properties for the reverted input of two logs. Of two places under one name, the newer counts."""
    loads = skipped_input.read_all(older)
    for source, skipped in skipped_input.read_all(newer).items():
        loads[source] = {**loads.get(source, {}), **skipped}
    files = read_inherited_files(older)
    for source, entries in read_inherited_files(newer).items():
        files[source] = list({entry.name: entry for entry in [*files.get(source, ()), *entries]}.values())
    return skipped_input.build_property(loads) | build_files_property(files)


def list_names(properties: Mapping[str, str]) -> list[str]:
    """List the reverted input in these properties, by the names that a revert takes."""
    loads = [name for skipped in SKIPPED_INPUT.read(properties).values() for name in skipped]
    return loads + [entry.name for entries in read_inherited_files(properties).values() for entry in entries]
