"""The reference model for property tests: a list of records per partition, and a fold over it.

It favors clarity over speed and shares no code with lakelog.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

Header = tuple[str, "bytes | None"]


@dataclass(frozen=True)
class Record:
    """A produced record. ``value`` is bytes, a tuple of fields for a STRUCT topic, or None."""

    key: bytes
    value: Any
    timestamp: int
    headers: tuple[Header, ...] = ()
    tombstone: bool = False

    @property
    def deletes(self) -> bool:
        """Whether the record is a tombstone, by its flag or a null value."""
        return self.tombstone or self.value is None


@dataclass(frozen=True)
class Rule:
    """An ordering rule. ``columns`` are indexes into the value tuple."""

    strategy: str = "offset"
    header: str = ""
    columns: tuple[int, ...] = ()
    barriers: bool = False

    def version(self, record: Record) -> Any:
        """Return the record's version as a tuple that sorts in the rule's order, or None."""
        if self.strategy == "timestamp":
            return (record.timestamp,)
        if self.strategy == "header":
            values = [value for name, value in record.headers if name == self.header]
            usable = bool(values) and values[-1] is not None and len(values[-1]) == 8
            return (int.from_bytes(values[-1], "big", signed=True),) if usable else None
        if self.strategy == "column" and record.value is not None:
            fields = [record.value[index] for index in self.columns]
            return (
                tuple((item is not None, item if item is not None else 0) for item in fields)
                if any(f is not None for f in fields)
                else None
            )
        return None

    def invalid(self, record: Record) -> bool:
        """Return whether the record's last version header is present but malformed."""
        return (
            self.strategy == "header"
            and any(name == self.header for name, _ in record.headers)
            and self.version(record) is None
        )

    def is_barrier(self, record: Record) -> bool:
        """Return whether the record is an unversioned delete that beats all earlier records."""
        return self.barriers and record.deletes and self.version(record) is None

    def rank(self, record: Record, offset: int) -> tuple[Any, ...]:
        """Return the sort key (has_version, version, offset)."""
        version = self.version(record)
        return (version is not None, version or (), offset)


@dataclass
class Model:
    """A topic whose log is a list of records per partition."""

    rule: Rule
    log: dict[int, list[Record]] = field(default_factory=dict)

    def append(self, batch: Mapping[int, Iterable[Record]]) -> None:
        """Add records to the ends of partitions."""
        for partition, records in batch.items():
            self.log.setdefault(partition, []).extend(records)

    def latest(self, ends: Mapping[int, int] | None = None) -> dict[tuple[int, bytes], tuple[int, Record]]:
        """Map (partition, key) to the winning (offset, record) below ``ends``, including deletes."""
        winners: dict[tuple[int, bytes], tuple[int, Record]] = {}
        for partition, records in self.log.items():
            for offset, record in enumerate(records[: ends.get(partition, 0) if ends is not None else None]):
                best = winners.get((partition, record.key))
                if best is None or self.beats(offset, record, best):
                    winners[partition, record.key] = (offset, record)
        return winners

    def beats(self, offset: int, record: Record, best: tuple[int, Record]) -> bool:
        """Return whether a record beats the current winner for its key."""
        return self.rule.is_barrier(record) or self.rule.rank(record, offset) > self.rule.rank(best[1], best[0])

    def counts(self) -> dict[str, int]:
        """Count late records, ignored deletes and invalid versions."""
        counts = {"late": 0, "ignored_deletes": 0, "invalid_versions": 0}
        for records in self.log.values():
            best: dict[bytes, tuple[int, Record]] = {}
            for offset, record in enumerate(records):
                counts["invalid_versions"] += self.rule.invalid(record)
                if record.key not in best or self.beats(offset, record, best[record.key]):
                    best[record.key] = (offset, record)
                elif record.deletes and self.rule.version(record) is None:
                    counts["ignored_deletes"] += 1
                else:
                    counts["late"] += 1
        return counts
