"""Convert the usual lines of a large JSON Lines file with Arrow, as a shortcut past the rules in `ndjson`.

Arrow's reader is more lenient than those rules. So a line first has to match a pattern that is built from the topic's
types: only declared fields, each with its usual spelling. Any other line keeps its text, and the rules decide.
"""

from __future__ import annotations

import functools
import json
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.ingest.values import canonical

if TYPE_CHECKING:
    import pyarrow

# The column of converted lines. It is NULL for the lines that keep their text.
CANONICAL = "canonical"
# The shape of a value that is skipped here and converted in `json_shapes`, and the levels that it may have.
DEFERRED = "deferred"
DEFERRED_DEPTH = 8
SPACE = r"[ \t]*"
HEX = "[0-9a-fA-F]"
UNICODE_ESCAPE = (
    rf"\\u(?:[0-9a-ce-fA-CE-F]{HEX}{{3}}|[dD][0-7]{HEX}{{2}}|[dD][89abAB]{HEX}{{2}}\\u[dD][c-fC-F]{HEX}{{2}})"
)
# Without negative zero, whose sign Spark drops.
FRACTION = r"(?:(?:-?[1-9]\d{0,17}|0)(?:\.\d{1,20})?|-0\.0{0,9}[1-9]\d{0,19})"
JSON_PATTERNS = {
    "string": rf'"(?:[^"\\\x00-\x1f]|\\["\\/bfnrt]|{UNICODE_ESCAPE})*"',
    "boolean": "true|false",
    "float": FRACTION,
    "double": rf"{FRACTION}(?:[eE][+-]?\d\d?)?",
    "millis": r"0|[1-9]\d{0,12}",
    "false": "false",
}
# The types of record metadata that allows only some values, and of the NULL that stands in for a deferred value.
ARROW_TYPES = {"millis": "bigint", "false": "boolean", DEFERRED: "boolean"}
METADATA = {"timestamp": "millis", "tombstone": "boolean", "partition": "int"}
# In a flat row, a tombstone flag also affects the value.
FLAT_METADATA = {"_timestamp": "millis", "_tombstone": "false", "_partition": "int"}
TIME_TYPES = ("date", "timestamp", "timestamp_ntz")

# A type in plain values: the name of an atomic type, a list of the element's shape, or a dict of the fields' shapes.
Shape = Any


class LineLayout(NamedTuple):
    """One way to write a record as an object.

    Attributes:
        fields: The shape of the object.
        key: The field that holds the key, the fields that form it, or None if the record has no key.
        value: The same for the value.
        prefix: What precedes the names of `METADATA`, or None if the object has none.
        required: The fields that must have a value.
    """

    fields: dict[str, Shape]
    key: str | list[str] | None
    value: str | list[str]
    prefix: str | None
    required: list[str]


def list_layouts(key: Shape, value: Shape, *, mapped: bool) -> list[LineLayout]:
    """List the layouts whose meaning is certain: key/value records first, and then flat rows."""
    records = LineLayout({"key": key, "value": value, **METADATA}, "key", "value", "", ["key", "value"])
    value_fields = value if isinstance(value, dict) else {"value": value}
    if mapped and isinstance(value, dict):
        rows = LineLayout(value, None, list(value), None, [])
    elif not mapped and isinstance(key, dict):
        is_single = not isinstance(value, dict)
        fields = {**key, **value_fields, **FLAT_METADATA}
        required = [*key, "value"] if is_single else list(key)
        rows = LineLayout(fields, list(key), "value" if is_single else list(value), "_", required)
    else:
        return [records]
    # Rows with these columns resemble records or Debezium messages.
    names = rows.fields.keys()
    is_ambiguous = "key" in map(str.lower, names) or names >= {"after", "source"} or names >= {"payload", "schema"}
    return [records] if is_ambiguous else [records, rows]


# ---- runs on executors ----


def list_field_names(shape: Shape) -> Iterator[str]:
    """Yield the names of the fields at every depth."""
    if isinstance(shape, dict):
        yield from shape
    if not isinstance(shape, str):
        for part in shape.values() if isinstance(shape, dict) else shape:
            yield from list_field_names(part)


def has_deferred(shape: Shape) -> bool:
    """Return whether a shape has a `DEFERRED` part."""
    if isinstance(shape, str):
        return shape == DEFERRED
    return any(map(has_deferred, shape.values() if isinstance(shape, dict) else shape))


def _build_name_pattern(name: str) -> str:
    """Match a field's name and its colon. Some writers escape what is not ASCII."""
    spellings = dict.fromkeys((json.dumps(name, ensure_ascii=False), json.dumps(name)))
    return f"(?:{'|'.join(map(re.escape, spellings))}){SPACE}:"


def _build_skip_pattern() -> str:
    """Match any value, by its strings and brackets alone. The parsers check the rest of its syntax."""
    string = JSON_PATTERNS["string"]
    nested = ""
    for _ in range(DEFERRED_DEPTH):
        nested = rf'|[\[{{](?:[^"\[\]{{}}]|{string}{nested})*[\]}}]'
    return rf"[\w.+-]+|{string}{nested}"


def build_json_pattern(shape: Shape) -> str:
    """Build the pattern of a value. Arrow itself rejects repeated fields and misplaced commas between fields."""
    if isinstance(shape, dict):
        members = [f"{_build_name_pattern(name)}{SPACE}(?:{build_json_pattern(shape[name])}|null)" for name in shape]
        return rf"\{{{SPACE}(?:(?:{'|'.join(members)}){SPACE}(?:,{SPACE})?)*\}}"
    if isinstance(shape, list):
        element = f"(?:{build_json_pattern(shape[0])}|null){SPACE}"
        return rf"\[{SPACE}(?:{element}(?:,{SPACE}{element})*)?\]"
    if shape == DEFERRED:
        return _build_skip_pattern()
    if shape in JSON_PATTERNS:
        return JSON_PATTERNS[shape]
    pattern = canonical.build_pattern(shape)
    if shape.startswith("decimal"):
        return f'{pattern}|"{pattern}"'
    return f'"(?:{pattern})"' if shape in TIME_TYPES else str(pattern)


def build_arrow_type(shape: Shape, *, for_reader: bool = False) -> pyarrow.DataType:
    """Build the Arrow type of a shape. The reader gets times as text, and deferred fields under unused names."""
    import pyarrow

    if isinstance(shape, dict):
        unused = {name: f"\t{name}" for name in shape if for_reader and shape[name] == DEFERRED}
        return pyarrow.struct(
            [(unused.get(name, name), build_arrow_type(shape[name], for_reader=for_reader)) for name in shape]
        )
    if isinstance(shape, list):
        return pyarrow.list_(build_arrow_type(shape[0], for_reader=for_reader))
    is_text = for_reader and shape in TIME_TYPES
    return canonical.to_arrow_type("string" if is_text else ARROW_TYPES.get(shape) or shape)


def convert_batches(
    batches: Iterable[pyarrow.RecordBatch], *, layouts: Sequence[LineLayout]
) -> Iterator[pyarrow.RecordBatch]:
    """Apply `convert_lines` to the last column of each batch. Deferred fields still need a line's text."""
    import pyarrow
    from pyarrow import compute

    for batch in batches:
        *passed, lines = batch.columns
        records = convert_lines(lines.cast(pyarrow.binary()), layouts)
        remaining = lines if has_deferred(layouts[0].fields) else compute.if_else(records.is_null(), lines, None)
        yield pyarrow.RecordBatch.from_arrays([*passed, remaining, records], [*batch.schema.names, CANONICAL])


def convert_lines(lines: pyarrow.Array, layouts: Sequence[LineLayout]) -> pyarrow.Array:
    """Convert the lines that match the most common layout. The others become NULL, and all do if Arrow rejects one."""
    import pyarrow
    from pyarrow import compute

    shapes = {name: layouts[0].fields[name] for name in ("key", "value", *METADATA)}
    record_type = build_arrow_type({**shapes, "absent": "string"})
    try:
        patterns = [f"^{SPACE}{build_json_pattern(layout.fields)}{SPACE}$" for layout in layouts]
        matches = [compute.match_substring_regex(lines, pattern).fill_null(False) for pattern in patterns]
        is_usual, layout = max(zip(matches, layouts, strict=True), key=lambda pair: pair[0].true_count)
        if not is_usual.true_count:
            return pyarrow.nulls(len(lines), record_type)
        records = _read_records(lines.filter(is_usual) if is_usual.false_count else lines, layout, record_type)
    except pyarrow.ArrowException:
        return pyarrow.nulls(len(lines), record_type)
    if len(records) == len(lines):
        return records
    positions = compute.subtract(compute.cumulative_sum(is_usual.cast(pyarrow.int32())), 1)
    return records.take(compute.if_else(is_usual, positions, None))


def _read_records(lines: pyarrow.Array, layout: LineLayout, record_type: pyarrow.StructType) -> pyarrow.Array:
    """Read lines that match a layout's pattern. A record is NULL if its meaning is not certain after all."""
    import pyarrow
    from pyarrow import compute
    from pyarrow.json import ParseOptions, ReadOptions, read_json

    # The cast rejects invalid UTF-8.
    as_list = pyarrow.ListArray.from_arrays([0, len(lines)], lines.cast(pyarrow.string()))
    data = compute.binary_join(as_list, "\n")[0].as_buffer()
    table = read_json(
        pyarrow.BufferReader(data),
        ReadOptions(use_threads=False, block_size=len(data) + 1),
        ParseOptions(
            explicit_schema=pyarrow.schema(build_arrow_type(layout.fields, for_reader=True)),
            unexpected_field_behavior="ignore",
        ),
    )
    # Some versions of Arrow read a list of only nulls as an invalid array.
    table.validate(full=True)
    fields = {
        name: _convert_times(column.combine_chunks(), layout.fields[name])
        for name, column in zip(layout.fields, table.columns, strict=True)
    }

    def pack(source: str | list[str] | None, name: str) -> Any:
        if isinstance(source, list):
            return pyarrow.StructArray.from_arrays([fields[field] for field in source], source)
        return fields[source] if source else pyarrow.nulls(len(lines), record_type.field(name).type)

    key = pack(layout.key, "key")
    value = pack(layout.value, "value")
    metadata = [pack(None if layout.prefix is None else layout.prefix + name, name) for name in METADATA]
    # A deferred field may contain any name, so Spark then lists the absent columns.
    lists_absent = pyarrow.types.is_struct(value.type) and not has_deferred(layout.fields)
    columns = dict(zip([field.name for field in value.type], value.flatten(), strict=True)) if lists_absent else {}
    # A search cannot tell whether a line has a field if another field has the same name.
    uses = Counter(list_field_names(layout.fields))
    needed = [*[fields[name] for name in layout.required], *[columns[name] for name in columns if uses[name] > 1]]
    is_uncertain = functools.reduce(compute.or_, [array.is_null() for array in needed], lines.is_null())
    parts = [key, value, *metadata, _list_absent(lines, columns)]
    return pyarrow.StructArray.from_arrays(parts, fields=list(record_type), mask=is_uncertain)


def _convert_times(values: Any, shape: Shape) -> Any:
    """Convert the dates and timestamps in an array, at any depth. Raises `ArrowInvalid` if one does not exist."""
    import pyarrow

    if isinstance(shape, dict):
        fields = [_convert_times(field, shape[name]) for name, field in zip(shape, values.flatten(), strict=True)]
        return pyarrow.StructArray.from_arrays(fields, list(shape), mask=values.is_null())
    if isinstance(shape, list):
        elements = _convert_times(values.values, shape[0])
        return pyarrow.ListArray.from_arrays(values.offsets, elements, mask=values.is_null())
    if shape not in TIME_TYPES:
        return values
    # The line's pattern has checked the spelling, but not whether a timestamp has a zone.
    if shape != "timestamp":
        return values.cast(canonical.to_arrow_type(shape))
    times = canonical.convert_texts(values, shape)
    if times.null_count > values.null_count:
        raise pyarrow.ArrowInvalid(f"invalid {shape}")
    return times


def _list_absent(lines: pyarrow.Array, columns: Mapping[str, pyarrow.Array]) -> pyarrow.Array:
    """Return the names of the columns that each line does not have, with commas between them, or NULL for none."""
    import pyarrow
    from pyarrow import compute

    parts = [
        compute.if_else(compute.match_substring_regex(lines, _build_name_pattern(name)), "", f"{name},")
        for name, column in columns.items()
        if column.null_count
    ]
    if not parts:
        return pyarrow.nulls(len(lines), pyarrow.string())
    names = compute.utf8_rtrim(compute.binary_join_element_wise(*parts, ""), ",")
    return compute.if_else(compute.equal(names, ""), None, names)
