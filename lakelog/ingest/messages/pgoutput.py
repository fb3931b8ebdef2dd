"""Decode the messages of PostgreSQL's ``pgoutput`` plugin, protocol version 1. Runs on executors.

Values stay text, spelled as a query of the table selects them. The JDBC source converts both with the same expressions,
so a row has the same values whether it came from the table or from the log.
"""

from __future__ import annotations

import json
import re
import struct
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    import pyarrow

INSERT = "insert"
UPDATE = "update"
DELETE = "delete"
# The log does not say what the table holds now, as after a TRUNCATE, so it has to be read again. If only the
# values of a row that got a new key are unknown, the ``texts`` have that key.
RELOAD = "reload"
# The last row, whose ``position`` is the end of the last transaction and whose ``relation`` is the number of messages.
END = "end"
# The flag of a column that is part of the replica identity.
IN_IDENTITY = 1
# Those of a `Change`, and the time of its commit in microseconds since 1970.
COLUMNS = (
    "relation BIGINT, position BIGINT, operation STRING, texts ARRAY<STRING>, unchanged ARRAY<INT>, committed BIGINT"
)
# PostgreSQL counts from the year 2000.
EPOCH_MICROS = 946_684_800_000_000
# Stands for a large value that an update did not change. PostgreSQL leaves those out of its log.
UNCHANGED: Any = object()
ARRAY_PART = re.compile(r'[{},]|"((?:[^"\\]|\\.)*)"|([^{},"]+)', re.DOTALL)

# The first `COLUMNS` of one change. ``position`` is that of its transaction's commit.
Change = tuple[int, int, str, "list[str | None] | None", "list[int] | None"]


class Layout(NamedTuple):
    """The columns to decode of one table: their names and declared types, and the indexes of those in the key.

    Attributes:
        partitions: The object ids of the table's present partitions.
        bases: By column, the internal name of the type behind a declared domain, or behind an array of one.
        codec: The encoding of the messages.
        moved: The texts of rows that got a new key, by the texts of that key. They supply the unchanged values.
    """

    names: Sequence[str]
    declared: Sequence[str]
    key: Sequence[int]
    partitions: Collection[int] = ()
    bases: Mapping[str, str] | None = None
    codec: str = "utf-8"
    moved: Mapping[tuple[str | None, ...], Sequence[str | None]] | None = None


def is_decodable(declared: str, base: str | None = None) -> bool:
    """Return whether a type's text in the log determines what a query gives.

    That of money depends on a locale, and that of xml lacks the document's declaration.
    """
    element = base or declared.removesuffix("[]")
    is_boxes = element in ("box", "_box") and declared.endswith("[]")
    return not (element in ("money", "xml") or is_boxes or declared.endswith("[][]"))


def convert_array(text: str, convert: Callable[[str], str] | None = None) -> str:
    """Convert an array literal, such as ``{1,NULL,"a b"}``, to JSON whose elements are strings."""
    parts = []
    # The literal starts with its bounds if they are not the usual ones.
    for part in ARRAY_PART.finditer(text, text.index("{")):
        if part.lastindex is None:
            parts.append({"{": "[", "}": "]", ",": ","}[part[0]])
        elif part[0] == "NULL":
            parts.append("null")
        else:
            element = part[2] or re.sub(r"\\(.)", r"\1", part[1], flags=re.DOTALL)
            parts.append(json.dumps(convert(element) if convert else element, ensure_ascii=False))
    return "".join(parts)


def _convert_boolean(text: str) -> str:
    return "true" if text == "t" else "false"


def _remove_padding(text: str) -> str:
    return text.rstrip(" ")


def _add_mask(address: str) -> str:
    return address if "/" in address else f"{address}/{128 if ':' in address else 32}"


def _choose_converter(declared: str, base: str | None) -> Callable[[str], str] | None:
    """Return the function that turns a type's output into its cast to text, if the two differ."""
    converters: dict[str, Callable[[str], str]] = {
        **dict.fromkeys(("boolean", "bool"), _convert_boolean),
        **dict.fromkeys(("character", "bpchar"), _remove_padding),
        "inet": _add_mask,
    }
    convert = converters.get(base or re.sub(r"\(.*\)|\[\]", "", declared))
    if declared.endswith("[]"):
        return lambda text: convert_array(text, convert)
    # A query selects character(n) and inet as they are, without a cast.
    return convert if base or declared in ("boolean", "bpchar") else None


class _Relation:
    """Where a table's wanted columns are in its tuples, according to its last Relation message."""

    def __init__(self, layout: Layout, names: Sequence[str], identity: Collection[str]) -> None:
        self.key = layout.key
        self.codec = layout.codec
        is_usable = set(names) >= set(layout.names) and all(layout.names[index] in identity for index in layout.key)
        self.places = [names.index(name) for name in layout.names] if is_usable else None
        bases = map((layout.bases or {}).get, layout.names)
        converters = enumerate(map(_choose_converter, layout.declared, bases))
        self.converters = [(index, convert) for index, convert in converters if convert]

    def read_row(self, message: bytes, offset: int) -> tuple[list[Any], int]:
        """Read the tuple at an offset. Return the wanted values, and the offset after the tuple."""
        values: list[Any] = []
        (count,) = struct.unpack_from(">h", message, offset)
        offset += 2
        for _ in range(count):
            kind = message[offset : offset + 1]
            if kind == b"t":
                start = offset + 5
                offset = start + struct.unpack_from(">i", message, offset + 1)[0]
                values.append(message[start:offset])
            else:
                values.append(None if kind == b"n" else UNCHANGED)
                offset += 1
        row = [values[place] for place in self.places or ()]
        row = [value.decode(self.codec) if type(value) is bytes else value for value in row]
        for index, convert in self.converters:
            if type(row[index]) is str:
                row[index] = convert(row[index])
        return row, offset

    def keep_key(self, row: Sequence[Any]) -> list[str | None]:
        """Return a row without its other values."""
        return [value if index in self.key else None for index, value in enumerate(row)]


class Decoder:
    """Decodes the messages of whole transactions, in the order of their commits.

    Args:
        layouts: The tables to decode, by their object ids. The changes of other tables are skipped.

    Attributes:
        committed: When the current transaction was committed, in microseconds since 1970.
    """

    def __init__(self, layouts: Mapping[int, Layout]) -> None:
        self._layouts = layouts
        self._relations: dict[int, _Relation] = {}
        self.committed = 0
        self._position = 0
        self._end = 0
        self._messages = 0
        self._described: int | None = None

    def decode(self, message: bytes) -> Sequence[Change]:
        """Return the changes in one message."""
        self._messages += 1
        kind = message[:1]
        described = self._described
        self._described = None
        if kind in b"IUD":
            (oid,) = struct.unpack_from(">I", message, 1)
            try:
                return self._decode_row(oid, kind, message, described)
            except UnicodeDecodeError:
                # The table's read reports the byte, unless the row has been corrected since.
                return [(oid, self._position, RELOAD, None, None)]
        if kind == b"B":
            self._position, time = struct.unpack_from(">qq", message, 1)
            self.committed = EPOCH_MICROS + time
        elif kind == b"C":
            (self._end,) = struct.unpack_from(">q", message, 10)
        elif kind == b"R":
            self._add_relation(message)
        elif kind == b"T":
            truncated = (struct.unpack_from(">I", message, offset)[0] for offset in range(6, len(message), 4))
            return [(oid, self._position, RELOAD, None, None) for oid in truncated if oid in self._layouts]
        return ()

    def finish(self) -> Change:
        """Return the `END` row."""
        return self._messages, self._end, END, None, None

    def _add_relation(self, message: bytes) -> None:
        (oid,) = struct.unpack_from(">I", message, 1)
        self._described = oid
        if oid not in self._layouts:
            return
        # The names of the schema and the table, the replica identity and the number of columns come first.
        offset = message.index(0, message.index(0, 5) + 1) + 4
        names = []
        identity = set()
        while offset < len(message):
            end = message.index(0, offset + 1)
            names.append(message[offset + 1 : end].decode(self._layouts[oid].codec, "replace"))
            # Each name is preceded by a flag, and followed by its type and the type's modifier.
            if message[offset] & IN_IDENTITY:
                identity.add(names[-1])
            offset = end + 9
        self._relations[oid] = _Relation(self._layouts[oid], names, identity)

    def _decode_row(self, oid: int, kind: bytes, message: bytes, described: int | None) -> Sequence[Change]:
        """``described`` is the relation of the previous message. That is how a partition's first change names it."""
        relation = self._relations.get(oid)
        if relation is None:
            return ()
        position = self._position
        # A partition that has come and gone since the last run has left no trace in the catalog.
        is_gone = described not in (None, oid) and described not in self._layouts[oid].partitions
        if relation.places is None or is_gone:
            return [(oid, position, RELOAD, None, None)]
        row, offset = relation.read_row(message, 6)
        if kind == b"D":
            return [(oid, position, DELETE, relation.keep_key(row), None)]
        changes: list[Change] = []
        # An update starts with the old row if its key has changed, or if the table logs whole rows.
        if message[5:6] != b"N":
            old = row
            row, _ = relation.read_row(message, offset + 1)
            row = [before if new is UNCHANGED and before is not None else new for before, new in zip(old, row)]  # noqa: B905
            if any(old[index] != row[index] for index in relation.key):
                changes.append((oid, position, DELETE, relation.keep_key(old), None))
        if changes and UNCHANGED in row and UNCHANGED not in (key := relation.keep_key(row)):
            found = (self._layouts[oid].moved or {}).get(tuple(key))
            if found is None:
                return [(oid, position, RELOAD, key, None)]
            row = [found[index] if value is UNCHANGED else value for index, value in enumerate(row)]
        unchanged = None
        if UNCHANGED in row:
            unchanged = [index for index, value in enumerate(row) if value is UNCHANGED]
            if kind == b"I" or not set(unchanged).isdisjoint(relation.key):
                return [(oid, position, RELOAD, None, None)]
            row = [None if value is UNCHANGED else value for value in row]
        changes.append((oid, position, INSERT if kind == b"I" else UPDATE, row, unchanged))
        return changes


def decode_batches(
    batches: Iterable[pyarrow.RecordBatch], layouts: Mapping[int, Layout]
) -> Iterator[pyarrow.RecordBatch]:
    """Decode batches with one column of messages into `COLUMNS`."""
    import pyarrow

    texts = pyarrow.list_(pyarrow.string())
    names = ("relation", "position", "operation", "texts", "unchanged")
    types = (pyarrow.int64(), pyarrow.int64(), pyarrow.string(), texts, pyarrow.list_(pyarrow.int32()))
    row_type = pyarrow.struct([*zip(names, types, strict=True), ("committed", pyarrow.int64())])
    decoder = Decoder(layouts)
    for batch in batches:
        messages = batch.column(0).to_numpy(zero_copy_only=False)
        changes = [(*change, decoder.committed) for message in messages for change in decoder.decode(message)]
        yield pyarrow.RecordBatch.from_struct_array(pyarrow.array(changes, row_type))
    yield pyarrow.RecordBatch.from_struct_array(pyarrow.array([(*decoder.finish(), None)], row_type))
