"""Revert the table versions and Kafka offsets that a restore has removed. Their source then reads past them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

from lakelog.errors import InvalidRequest
from lakelog.log.reverted_input import FIRST_READ, describe_kafka_load
from lakelog.log.source_positions import KafkaOffsets, TableVersion
from lakelog.log.stored_rows import LedgerRow
from lakelog.model.names import parse_table_version
from lakelog.recovery.restore.hold import list_names
from lakelog.recovery.revert.target import MIN_PREFIX_LENGTH, is_named


class HeldPosition(NamedTuple):
    """A version of a table, or the offsets of a load, with the ``name`` under which its source skips it."""

    entry: LedgerRow
    name: str

    @property
    def version(self) -> int | None:
        """The table's version, or None for Kafka."""
        return parse_table_version(self.name)

    @property
    def is_first_read(self) -> bool:
        """Whether it may have been a read of all rows, which no later read can tell from the others."""
        position = self.entry.position
        is_table = isinstance(position, TableVersion)
        return (
            is_table and self.entry.name == FIRST_READ and self.version in (None, TableVersion.of(self.entry).version)
        )

    @property
    def place(self) -> dict[str, Any]:
        """What the source needs to skip it. See `skipped_input`."""
        if isinstance(self.entry.position, KafkaOffsets):
            return describe_kafka_load(self.entry)
        return {"table": self.entry.checksum, "version": self.version}


def choose(topic: str, entries: Sequence[LedgerRow], names: Sequence[str]) -> dict[str, list[HeldPosition]]:
    """Return the held positions for each name that is one of their versions, or the id of one of their loads.

    Raises:
        InvalidRequest: A name matches several loads.
    """
    held = [HeldPosition(entry, name) for entry in entries if not entry.is_file for name in list_names(entry)]
    chosen = {}
    for name in names:
        matches = [item for item in held if item.version is not None and is_named(item.name, name)]
        if len({item.name for item in matches}) > 1:
            raise _build_ambiguity_error(topic, name, [item.name for item in matches])
        if not matches and len(name) >= MIN_PREFIX_LENGTH:
            matches = [item for item in held if item.entry.batch.startswith(name)]
            if len({item.entry.batch for item in matches}) > 1:
                raise _build_ambiguity_error(topic, name, [item.entry.batch for item in matches])
        if matches:
            chosen[name] = matches
    return chosen


def _build_ambiguity_error(topic: str, name: str, matches: Sequence[str]) -> InvalidRequest:
    return InvalidRequest(
        f"{topic}: {name} matches several inputs that a restore removed: {', '.join(sorted(set(matches)))}.",
        effect="Nothing was changed.",
        fix="Give one of those.",
    )
