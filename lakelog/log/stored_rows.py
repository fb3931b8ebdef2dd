"""Typed views of the rows in the log's token partition: tokens, quarantine markers and ledger entries. No I/O.

A row keeps the JSON object that it was stored with. A restore or a revert writes the row again from that object, so
fields that this release does not know survive.

A source's file passes through these states, which its `LedgerRow` records::

                  restore                    revert
        loaded -------------> withdrawn -------------> reverted
          ^  |                    |                     ^    |
          |  +--------------------|------ revert -------+    | revert --reload
          |                       | run, or undo             v
          +-----------------------+--------- run ------- reloading
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any, NamedTuple, TypeVar

from lakelog.log.source_positions import SourcePosition, parse_position
from lakelog.metadata.log_rows import WITHDRAWN_SEGMENT, build_control_row

TOKEN_PARTITION = -1
LEDGER_ROW_TYPE = "source"
# The columns of the log that `decode_row` needs.
ROW_COLUMNS = "segment, `offset`, epoch, batch, control, unix_millis(appended_at) AS ms"

_Row = TypeVar("_Row", bound="StoredRow")


class Span(NamedTuple):
    """A range of offsets or of epochs, which includes ``first`` and excludes ``end``."""

    first: int
    end: int


class RowAddress(NamedTuple):
    """What identifies a row of the token partition. Rows of different batches can share an offset."""

    segment: int
    offset: int
    batch: str


@dataclass(frozen=True)
class StoredRow:
    """A row of the token partition.

    Attributes:
        batch: The id of the load that wrote the row.
        appended_ms: When the row was written. A restore that moves the row writes it again.
        content: The stored JSON object. Read it through the properties.
    """

    segment: int
    offset: int
    epoch: int
    batch: str
    appended_ms: int
    content: Mapping[str, Any]

    @property
    def address(self) -> RowAddress:
        """Where the row is stored."""
        return RowAddress(self.segment, self.offset, self.batch)

    @property
    def type(self) -> str:
        """``token``, `LEDGER_ROW_TYPE`, or the type of a quarantine marker."""
        return str(self.content["type"])

    @property
    def digest(self) -> str:
        """The digest that an append's guard looks for."""
        return str(self.content["digest"])

    @property
    def token(self) -> str | None:
        """The producer's token, or None for a marker or a ledger entry."""
        return self.content.get("token")

    @property
    def bulk_load(self) -> str | None:
        """The id that all chunks of a bulk load share, or None for any other load."""
        return self.content.get("load")

    @property
    def records(self) -> int:
        """The number of records in the row's load."""
        return int(self.content["records"])

    @property
    def spans(self) -> dict[int, Span]:
        """The offsets that tie the row to the log, by partition. A restore to before their end removes the row.

        A load without records may have empty spans at the log end. A row without spans outlasts every restore.
        """
        return {int(partition): Span(*span) for partition, span in self.content["offsets"].items()}

    @property
    def offsets(self) -> dict[int, tuple[int, int]]:
        """The (first, end) offsets of the load's records, for the partitions that have any."""
        return {partition: (first, end) for partition, (first, end) in self.spans.items() if first < end}

    @property
    def compared(self) -> str:
        """``dump`` or ``correction`` if a source compared its input with the topic's rows, and otherwise empty."""
        return str(self.content.get("compared", ""))

    @property
    def empty_dump_files(self) -> list[str] | None:
        """The files of a whole dump that changed nothing, or None if the row belongs to another kind of load."""
        return self.content.get("whole")

    @property
    def is_reverted(self) -> bool:
        """Whether the row describes a file or an empty dump that was reverted."""
        return bool(self.content.get("reverted"))

    @property
    def is_withdrawn(self) -> bool:
        """Whether the row is a ledger entry whose records a restore removed."""
        return self.segment == WITHDRAWN_SEGMENT

    def with_fields(self: _Row, **fields: Any) -> _Row:
        """Return the row with some JSON fields added or replaced."""
        return replace(self, content={**self.content, **fields})

    def without_fields(self: _Row, *names: str) -> _Row:
        """Return the row without some JSON fields."""
        return replace(self, content={name: value for name, value in self.content.items() if name not in names})

    def encode(self) -> tuple[Any, ...]:
        """Return the control row to write."""
        return build_control_row(TOKEN_PARTITION, self.segment, self.offset, self.epoch, self.content, self.batch)


class LedgerRow(StoredRow):
    """The stored form of a `LedgerEntry`: one file, or one position of a table, a Kafka topic or a stream."""

    @property
    def source(self) -> str:
        """The identity of the source."""
        return str(self.content["source"])

    @property
    def name(self) -> str:
        """The input's name within the source."""
        return str(self.content["name"])

    @property
    def revision(self) -> int:
        """The number of earlier files of the same name."""
        return int(self.content.get("revision", 0))

    @property
    def key(self) -> str:
        """What the source loads only once."""
        return build_entry_key(self.name, self.revision)

    @property
    def checksum(self) -> str:
        """The digest of the input's content."""
        return str(self.content["content"])

    @property
    def input_id(self) -> tuple[str, str, int, str]:
        """What all entries of the same input have in common, however often the input was loaded."""
        return self.source, self.name, self.revision, self.checksum

    @property
    def modified_ns(self) -> int:
        """The file's modification time."""
        return int(self.content["modified"])

    @property
    def taken_ms(self) -> int:
        """When the input was loaded, even if the row was written again since."""
        return int(self.content.get("taken", self.appended_ms))

    @property
    def position(self) -> SourcePosition | None:
        """What the source needs to resume after this input, or None for a file."""
        return parse_position(self.content["more"])

    @property
    def is_file(self) -> bool:
        """Whether the input is a file."""
        return self.position is None

    @property
    def dump(self) -> str:
        """The name of the dump that the file is a part of, or empty."""
        return str(self.content.get("dump", ""))

    @property
    def is_skipped(self) -> bool:
        """Whether the file was not loaded, because it is a copy or was set aside."""
        return bool(self.content.get("skipped"))

    @property
    def is_kept(self) -> bool:
        """Whether a backfill has copied the file's records, because the file was gone."""
        return bool(self.content.get("is_kept"))

    @property
    def is_reloading(self) -> bool:
        """Whether the file is reverted, and is to be loaded again even if it is unchanged."""
        return bool(self.content.get("reload"))

    @property
    def placed_before(self) -> str | None:
        """For a late file, the key of the entry that the file ranks before."""
        return self.content.get("before")

    @property
    def lives(self) -> list[Span]:
        """The epochs during which the entry was in the ledger, up to each restore that withdrew it."""
        return [Span(*life) for life in self.content.get("lives", ())]

    @property
    def withdrawal_epoch(self) -> int:
        """For a withdrawn entry, the epoch that its restore started."""
        return self.lives[-1].end

    @property
    def path(self) -> str | None:
        """For a withdrawn file, its path if the restore knew the source's directory."""
        return self.content.get("path")

    @property
    def is_held(self) -> bool:
        """For a withdrawn entry, whether runs wait for a decision before they load its input again."""
        return "held" in self.content

    @property
    def held_versions(self) -> list[str]:
        """For a held entry of a Delta table, the names of the versions that had records."""
        return list(self.content.get("held", ()))

    def end_life(self, epoch: int) -> LedgerRow:
        """Return the entry with a note that it was in the ledger until ``epoch`` started."""
        return self.with_fields(taken=self.taken_ms, lives=[*map(list, self.lives), [self.epoch, epoch]])

    def withdraw(self, epoch: int, directory: str | None) -> LedgerRow:
        """Return the entry as withdrawn by the restore that starts ``epoch``. ``directory`` holds the file."""
        row = replace(self.end_life(epoch), segment=WITHDRAWN_SEGMENT).with_fields(segment=self.segment)
        return row if directory is None else row.with_fields(path=f"{directory}/{self.name}")

    def reinstate(self) -> LedgerRow:
        """Return a withdrawn entry as a row of its source's segment again."""
        return replace(self, segment=self.content["segment"]).without_fields("segment", "path", "held")


def build_entry_key(name: str, revision: int) -> str:
    """Return the key of a ledger entry: its name, and its revision if the name is reused."""
    return f"{name}\n{revision}" if revision else name


def decode_row(row: Mapping[str, Any]) -> StoredRow:
    """Decode a row that was selected with `ROW_COLUMNS`. A ledger entry becomes a `LedgerRow`."""
    content = json.loads(row["control"])
    row_class = LedgerRow if content["type"] == LEDGER_ROW_TYPE else StoredRow
    return row_class(row["segment"], row["offset"], row["epoch"], row["batch"], row["ms"], content)


def select_entries(rows: Iterable[StoredRow]) -> list[LedgerRow]:
    """Select the ledger entries, leaving out tokens and markers."""
    return [row for row in rows if isinstance(row, LedgerRow)]
