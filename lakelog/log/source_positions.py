"""The positions that sources store in their ledger entries, with one class for each kind of source. No I/O.

An entry keeps its position as a JSON object under ``more``. That object does not name its kind, so `parse_position`
tells the kinds apart by their fields. No other code does. A file has no position, because it is read whole.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol, TypeVar

P = TypeVar("P", bound="SourcePosition")


class _Entry(Protocol):
    @property
    def position(self) -> SourcePosition | None: ...


@dataclass(frozen=True)
class SourcePosition:
    """What a source needs to resume after a load. ``label`` says what the load read, if the fields do not."""

    label: str | None = field(default=None, kw_only=True)

    @classmethod
    def of(cls: type[P], entry: _Entry) -> P:
        """Return the position of a ledger entry whose source is known to be of this kind."""
        position = entry.position
        assert isinstance(position, cls), position
        return position

    def describe(self, name: str) -> str:
        """Say what the entry with this name has consumed, for the list of loads."""
        return self.label or name

    def list_marks(self) -> dict[Hashable, Any]:
        """Return the values of which the source takes the highest among all its entries."""
        return {}


@dataclass(frozen=True)
class TableVersion(SourcePosition):
    """The last version that was read of a Delta table. The entry is named after the previous such version.

    Attributes:
        signs: What has been seen of the table that tells events from current rows.
        commit: The fingerprint of that version's commit. Releases up to 0.7.0 did not store it.
        table_id: The table's id, if it has changed since the first read. The entry's content is the first id.
        written: For an overwrite of events, the most rows that it wrote. Its load leaves out those that it repeated.
    """

    version: int
    signs: Sequence[str] = ()
    commit: str | None = None
    table_id: str | None = None
    written: int = 0

    def encode(self) -> dict[str, Any]:
        """Return the stored form."""
        optional = {
            "label": self.label,
            "signs": list(self.signs),
            "commit": self.commit,
            "id": self.table_id,
            "written": self.written,
        }
        return {"to": self.version, **{name: value for name, value in optional.items() if value}}

    def describe(self, name: str) -> str:
        """Name the version, or the range of versions."""
        return self.label or f"version {self.version}"

    def list_marks(self) -> dict[Hashable, Any]:
        """Return the version."""
        return {"version": self.version}


@dataclass(frozen=True)
class KafkaOffsets(SourcePosition):
    """How far each partition of a Kafka topic was read. The entry is named after the previous offsets.

    Attributes:
        ends: The next offset to read.
        starts: The first offset of each partition that no earlier entry has.
        last: The offset and the timestamp of the last message that was read.
        caught_up_ms: When the end offsets were fetched, if the load reached them.
        topic_id: Kafka's id of the topic, if it could be read.
    """

    ends: Mapping[int, int]
    starts: Mapping[int, int]
    last: Mapping[int, Sequence[int]]
    caught_up_ms: int | None
    topic_id: str | None = None

    def encode(self) -> dict[str, Any]:
        """Return the stored form."""
        stored: dict[str, Any] = {"to": _format_partitions(self.ends), "from": _format_partitions(self.starts)}
        if self.last:
            stored["last"] = _format_partitions({index: list(message) for index, message in self.last.items()})
        if self.caught_up_ms is not None:
            stored["caught_up_ms"] = self.caught_up_ms
        if self.topic_id:
            stored["topic_id"] = self.topic_id
        return stored

    @staticmethod
    def parse_previous(name: str) -> dict[int, int]:
        """Return the offsets in an entry's name, such as ``0:10,1:5``. The first entry has none."""
        pairs = [pair.split(":") for pair in name.split(",") if ":" in pair]
        return {int(index): int(offset) for index, offset in pairs}

    def list_ranges(self, name: str) -> dict[int, tuple[int, int]]:
        """Return the [first, end) offsets that the entry with this name has consumed."""
        starts = {**self.parse_previous(name), **self.starts}
        return {index: (starts[index], end) for index, end in sorted(self.ends.items()) if starts.get(index, end) < end}

    def describe(self, name: str) -> str:
        """List the ranges."""
        ranges = self.list_ranges(name).items()
        return self.label or ", ".join(f"partition {index} [{first}, {end})" for index, (first, end) in ranges)

    def list_marks(self) -> dict[Hashable, Any]:
        """Return each field's value for each partition."""
        marks: dict[Hashable, Any] = {} if self.caught_up_ms is None else {"caught_up_ms": self.caught_up_ms}
        for name, values in (("ends", self.ends), ("starts", self.starts), ("last", self.last)):
            marks |= {(name, index): value for index, value in values.items()}
        return marks


@dataclass(frozen=True)
class ChangeStreamOffsets(SourcePosition):
    """How far one table was read in a database's change stream: the next offset, by Kafka topic and partition."""

    ends: Mapping[tuple[str, int], int]

    def encode(self) -> dict[str, Any]:
        """Return the stored form."""
        return {"offsets": [[*partition, end] for partition, end in self.ends.items()], "label": self.label}

    def list_marks(self) -> dict[Hashable, Any]:
        """Return the offsets."""
        return dict(self.ends.items())


@dataclass(frozen=True)
class DatabaseRead(SourcePosition):
    """A read of a database table, which can be read only as it is now. ``state`` has the fields of a `ReadState`."""

    state: Mapping[str, Any]

    @property
    def number(self) -> int:
        """The read's sequence number."""
        return int(self.state["number"])

    def list_marks(self) -> dict[Hashable, Any]:
        """Return the number."""
        return {"number": self.number}


@dataclass(frozen=True)
class StreamingBatch(SourcePosition):
    """A batch of a streaming query. It has no marks, because each batch is looked up by its name."""

    number: int

    def encode(self) -> dict[str, Any]:
        """Return the stored form."""
        return {"number": self.number}


def parse_position(stored: Mapping[str, Any] | None) -> SourcePosition | None:
    """Return the position in an entry's ``more``, or None for a file."""
    if not stored:
        return None
    label = stored.get("label")
    if "layout" in stored:
        return DatabaseRead(stored, label=label)
    if "offsets" in stored:
        return ChangeStreamOffsets({(topic, index): end for topic, index, end in stored["offsets"]}, label=label)
    if isinstance(stored.get("to"), int):
        return TableVersion(
            stored["to"],
            signs=tuple(stored.get("signs", ())),
            commit=stored.get("commit"),
            table_id=stored.get("id"),
            written=stored.get("written", 0),
            label=label,
        )
    if "to" in stored:
        return KafkaOffsets(
            ends=_parse_partitions(stored["to"]),
            starts=_parse_partitions(stored.get("from", {})),
            last=_parse_partitions(stored.get("last", {})),
            caught_up_ms=stored.get("caught_up_ms"),
            topic_id=stored.get("topic_id"),
            label=label,
        )
    if "number" in stored:
        return StreamingBatch(stored["number"], label=label)
    return SourcePosition(label=label)


def _parse_partitions(values: Mapping[str, Any]) -> dict[int, Any]:
    return {int(index): value for index, value in values.items()}


def _format_partitions(values: Mapping[int, Any]) -> dict[str, Any]:
    return {str(index): value for index, value in sorted(values.items())}


def find_superseded(positions: Sequence[SourcePosition | None]) -> set[int]:
    """Return the indexes of a source's entries that have marks, but none that is the highest of its kind.

    The source's position does not depend on those entries. Of equal values, the last one counts.
    """
    highest: dict[Hashable, tuple[Any, int]] = {}
    marked = set()
    for index, position in enumerate(positions):
        if position is not None:
            for name, value in position.list_marks().items():
                marked.add(index)
                if name not in highest or value >= highest[name][0]:
                    highest[name] = value, index
    return marked - {index for _, index in highest.values()}
