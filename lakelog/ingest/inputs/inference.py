"""Infer a topic's types from sample files or a DataFrame.

DataFrames and Parquet files have a schema. CSV and NDJSON are read in full, and each column gets the narrowest of
BIGINT, DECIMAL, DOUBLE, BOOLEAN, DATE and TIMESTAMP that preserves all its values (``007`` is a STRING; Python's
``True`` is a BOOLEAN). All other columns, including empty ones, are STRING. Decimals get room for larger values.
The rules for text are those of `guessing`.
"""

from __future__ import annotations

import itertools
import json
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple, cast

from lakelog.errors import InvalidRequest
from lakelog.ingest.columns import clean_name, fold_name, is_index, is_struct, match_names
from lakelog.ingest.files import arrow
from lakelog.ingest.files.lines import read_lines
from lakelog.ingest.files.ndjson import ORIENT_HINT
from lakelog.ingest.inputs import guessing
from lakelog.ingest.inputs.json_lines import JsonLines
from lakelog.ingest.inputs.opening import (
    FileOptions,
    detect_format,
    escape_path,
    list_paths,
    open_files,
    resolve_relative_path,
)
from lakelog.ingest.inputs.tabular import CORRUPT, LINE, SRC, TabularInput
from lakelog.ingest.inputs.variants import describe_variants, list_variants
from lakelog.ingest.limits import TOO_DEEP, check_json_schema, drop_if_too_deep, is_too_deep
from lakelog.ingest.messages.decoding import Decoding
from lakelog.ingest.messages.kafka import DerivedTopic, derive_topic
from lakelog.ingest.options import ValueFormats, select_file_options
from lakelog.ingest.request import Request
from lakelog.ingest.values import numbers, times
from lakelog.model.config import did_you_mean
from lakelog.model.names import quote_identifier, quote_literal, strip_file_scheme
from lakelog.model.records import FLAT_FIELDS, KAFKA_FIELDS, LTZ, RECORD_FIELDS
from lakelog.model.spark_functions import F
from lakelog.model.text import choose_hint
from lakelog.model.widening import build_struct, map_leaves
from lakelog.storage import frames, tables

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame, SparkSession
    from pyspark.sql.types import DataType, StructType

# No number or time is this long.
MAX_EXAMPLE_LENGTH = 300


def types_like(
    spark: SparkSession,
    source: Any,
    key_columns: Sequence[str] = (),
    *,
    format: str | None = None,
    delimiter: str | None = None,
    encoding: str | None = None,
    skip_lines: int | None = None,
    record_path: str | None = None,
    date_format: str | Sequence[str] | None = None,
    timestamp_format: str | Sequence[str] | None = None,
    decimal_comma: bool = False,
    thousands_separator: str | None = None,
    accounting_signs: bool = False,
    currency_symbol: str | None = None,
    columns: str | Sequence[str] | None = None,
    null: str | None = None,
    quote: str | None = None,
    escapes: str | None = None,
) -> dict[str, str]:
    """Infer the key and value types of a topic for a source. Nothing is created.

    CSV and NDJSON are read in full, in one or two Spark jobs. For DataFrames and Parquet, only the schema is read. A
    name that Delta does not allow is rewritten: ``Unit Price`` becomes ``unit_price``, which appends match to it. The
    options for files are those of `Topic.append`.

    Args:
        source: A Spark, pandas or polars DataFrame, an Arrow table, or one or more paths (NDJSON, CSV, Parquet).
        key_columns: The columns of the key; all others form the value. Omit it for key/value records.

    Returns:
        The ``key`` and ``value`` arguments for `Lake.create_topic`.

    Raises:
        InvalidRequest: The source is unsupported, empty or unreadable, or lacks a key column.
    """
    key_columns = [key_columns] if isinstance(key_columns, str) else list(key_columns)
    options = FileOptions.of(**select_file_options(locals()))
    return split_schema(spark, _infer_schema(spark, source, options, key_columns)[0], key_columns)


def split_schema(
    spark: SparkSession | None,
    schema: StructType,
    key_columns: Sequence[str],
    *,
    stated: Sequence[str] = (),
    comments: Mapping[str, str] | None = None,
) -> dict[str, str]:
    """Divide the columns of a sample into a key type and a value type.

    Args:
        stated: The columns whose types come from a schema. Their timestamps without a time zone stay as they are.
        comments: The comments to declare, by the dotted name of the column or field.
    """
    schema = clean_names(schema)
    writer = _DdlWriter("TIMESTAMP" if spark is None else _get_instant_type(spark), stated, comments or {})
    if "key" in schema.names and (not key_columns or is_struct(schema["key"].dataType)):
        if key_columns:
            raise InvalidRequest(
                "The source already has a struct named key.",
                fix=f"Leave out {choose_hint('key_columns', '--key-columns')}.",
            )
        known = (*RECORD_FIELDS, *KAFKA_FIELDS)
        if unknown := [name for name in schema.names if name not in known]:
            hint = did_you_mean(unknown[0], known)
            raise InvalidRequest(
                f"Unknown column {unknown[0]} beside key.{hint} Known here: {', '.join(known)}.",
                fix=f"If key is an ordinary column, name the key with {choose_hint('key_columns', '--key-columns')}.",
                column=unknown[0],
            )
        value = writer.format_type(schema["value"].dataType, ("value",)) if "value" in schema.names else "BINARY"
        return {"key": writer.format_type(schema["key"].dataType, ("key",)), "value": value}
    if not key_columns:
        raise InvalidRequest(
            f"Name the key columns ({choose_hint('key_columns=[…]', '--key-columns a,b')})."
            f" Columns: {', '.join(schema.names)}."
        )
    spellings = match_names(key_columns, schema.names)
    key_columns = [spellings.get(name, name) for name in key_columns]
    missing = [name for name in key_columns if name not in schema.names]
    if missing:
        hint = did_you_mean(missing[0], schema.names)
        raise InvalidRequest(
            f"The source has no column {missing[0]}.{hint} Columns: {', '.join(schema.names)}.", column=missing[0]
        )
    fields = [field for field in schema.fields if field.name not in (*key_columns, *FLAT_FIELDS)]
    if not fields:
        raise InvalidRequest("All columns are key columns. A topic needs at least one value column.")
    return {
        "key": writer.format_fields([schema[name] for name in key_columns]),
        "value": writer.format_fields(fields),
    }


def infer_topic(
    spark: SparkSession, source: Any, key_columns: Sequence[str], decode: str | Mapping[str, Any] | None, **options: Any
) -> DerivedTopic:
    """Infer a topic's types as `types_like` does, or with ``decode`` its types and ordering from files of messages."""
    names = [key_columns] if isinstance(key_columns, str) else key_columns
    if not decode:
        schema, notes = _infer_schema(spark, source, FileOptions.of(**options), names)
        return DerivedTopic(config={}, warnings=notes, **split_schema(spark, schema, names))
    paths = list_paths(source)
    if not paths:
        raise InvalidRequest(f"With decode, like must be a file of messages, got {type(source).__name__}.")
    detect_format(paths, options.get("format"), messages=True)
    with tables.translate_errors(", ".join(paths[:3])), tables.translate_input_errors():
        named = [escape_path(resolve_relative_path(spark, path)) for path in paths]
        lines = read_lines(spark, named, record_path=options.get("record_path")).rows.selectExpr("binary(text)")
        return derive_topic((bytes(line[0]) for line in lines.toLocalIterator()), Decoding.of(decode, "decode"), names)


def combine_settings(derived: DerivedTopic, settings: Mapping[str, str]) -> dict[str, str]:
    """Add the derived ordering to the user's settings, unless they choose another strategy."""
    strategy = derived.config.get("compaction.strategy")
    return {**(derived.config if settings.get("compaction.strategy", strategy) == strategy else {}), **settings}


def clean_names(schema: StructType, *, nested: bool = False) -> StructType:
    """Drop a pandas index, and rewrite the names that Delta does not allow, also inside key and value."""
    fields = {}
    sources = dict[str, str]()
    for field in schema:
        if is_index(field.name) and not nested:
            continue
        name = field.name.strip(" ")
        data_type = field.dataType
        if sources.setdefault(fold_name(name), field.name) != field.name:
            raise InvalidRequest(
                f"The columns {sources[fold_name(name)]!r} and {field.name!r} would have the same name.",
                fix="Rename one.",
            )
        if name in ("key", "value") and "key" in schema.names and is_struct(data_type) and not nested:
            data_type = clean_names(data_type, nested=True)
        fields[clean_name(name)] = data_type
    return build_struct(fields)


def _widen_decimals(schema: StructType, *, integer_digits: int) -> StructType:
    """Give a sample's decimal 18 or 38 digits, and two places or more unless it is an integer of ``integer_digits``."""
    from pyspark.sql.types import DecimalType

    def widen(leaf: DataType) -> DataType:
        if not isinstance(leaf, DecimalType):
            return leaf
        digits = leaf.precision - leaf.scale
        scale = leaf.scale
        if scale or digits < integer_digits:
            scale = min(max(scale, 2), 38 - digits)
        return DecimalType(18 if digits + guessing.SPARE_DIGITS + scale <= 18 else 38, scale)

    return cast("StructType", map_leaves(schema, widen))


def _get_instant_type(spark: SparkSession) -> str:
    """Return the SQL name of an instant in this session; ``spark.sql.timestampType`` can redefine TIMESTAMP."""
    data_type = frames.parse_type(spark, "TIMESTAMP", what="value")
    return "TIMESTAMP" if data_type.simpleString() == "timestamp" else LTZ.upper()


def _format_name(name: str) -> str:
    return name if re.fullmatch(r"[a-z_][a-z0-9_]*", name) else quote_identifier(name)


class _DdlWriter(NamedTuple):
    """Formats types as a user would declare them. See `split_schema`."""

    instant_type: str
    stated: Sequence[str]
    comments: Mapping[str, str]

    def format_fields(self, fields: Sequence[Any], parent: tuple[str, ...] = ()) -> str:
        """Format columns, or the fields of the struct at ``parent``."""
        texts = []
        for field in fields:
            path = (*parent, field.name)
            text = f"{_format_name(field.name)}{':' if parent else ''} {self.format_type(field.dataType, path)}"
            comment = self.comments.get(".".join(path))
            texts.append(f"{text} COMMENT {quote_literal(comment)}" if comment else text)
        return ", ".join(texts)

    def format_type(self, data_type: DataType, path: tuple[str, ...]) -> str:
        """Format a type. VOID becomes STRING, and inferred timestamps become instants."""
        from pyspark.sql.types import ArrayType, MapType, NullType, StructType, TimestampNTZType, TimestampType

        if isinstance(data_type, StructType):
            return f"STRUCT<{self.format_fields(data_type.fields, path)}>"
        if isinstance(data_type, ArrayType):
            return f"ARRAY<{self.format_type(data_type.elementType, (*path, 'element'))}>"
        if isinstance(data_type, MapType):
            key = self.format_type(data_type.keyType, (*path, "key"))
            return f"MAP<{key}, {self.format_type(data_type.valueType, (*path, 'value'))}>"
        is_guessed = isinstance(data_type, TimestampNTZType) and path[0] not in self.stated
        if isinstance(data_type, TimestampType) or is_guessed:
            return self.instant_type
        return "STRING" if isinstance(data_type, NullType) else data_type.simpleString().upper()


def _infer_schema(
    spark: SparkSession, source: Any, options: FileOptions, key_columns: Sequence[str]
) -> tuple[StructType, tuple[str, ...]]:
    """Return the schema of a sample, and notes on what was detected or skipped in its files."""
    from pyspark.sql.types import StructType

    if paths := list_paths(source):
        subject = ", ".join(paths[:3])
        with tables.translate_errors(subject), tables.translate_input_errors(), frames.activate_session(spark):
            opened = open_files(spark, paths, options, key_columns)
            assert isinstance(opened, (TabularInput, JsonLines))
            return _infer_columns(opened, paths[0])
    if hasattr(source, "sparkSession"):
        frame = source
    elif arrow.is_arrow(source):
        frame = arrow.to_spark_frame(spark, source)
    else:
        raise InvalidRequest(
            f"like takes a file or a frame (Spark, pandas, polars, Arrow), not {type(source).__name__}."
        )
    return StructType([field for field in frame.schema.fields if field.name not in (arrow.SRC, arrow.PROBLEM)]), ()


def _infer_columns(opened: TabularInput | JsonLines, name: str) -> tuple[StructType, tuple[str, ...]]:
    """Return the columns of an open input, and notes on what was detected or skipped. Errors call it ``name``."""
    notes: tuple[str, ...] = ()
    with frames.activate_session(opened.origin.rows.sparkSession):
        if isinstance(opened, JsonLines):
            # Spark drops the zeros of 12.00, and combines it with a BIGINT into DECIMAL(20,0).
            schema = _widen_decimals(_infer_ndjson_schema(opened.origin, name), integer_digits=21)
            if mixed := list_variants(schema):
                notes = (f"{describe_variants(mixed)} For another type, declare it and correct the other values.",)
        elif LINE in opened.rows.columns:
            schema = _widen_decimals(_infer_csv_schema(opened), integer_digits=0)
            notes = tuple(opened.origin.warnings)
        else:
            schema = build_struct(opened.columns)
    return clean_names(schema), notes


def _infer_csv_schema(table: TabularInput) -> StructType:
    names = list(table.columns)
    texts = F.expr(f"transform(array({', '.join(map(quote_identifier, names))}), text -> nullif(text, ''))")
    problem = F.concat(SRC, F.lit(", line "), F.col(LINE).cast("string"), F.lit(": "), CORRUPT)
    types = _infer_texts(table.rows, texts, len(names), table.origin.formats, problem=problem)
    return build_struct(dict(zip(names, types, strict=True)))


def infer_text_types(table: TabularInput, names: Sequence[str]) -> StructType:
    """Infer the types of string columns in one Spark job. A column of only NULLs is VOID."""
    types = _infer_texts(table.rows, F.array(*map(quote_identifier, names)), len(names), table.origin.formats)
    return build_struct(dict(zip(names, types, strict=True)))


def _infer_texts(
    rows: DataFrame, texts: Column, count: int, formats: ValueFormats, *, problem: Column | None = None
) -> list[DataType]:
    """Infer a type for each position in an array of ``count`` strings, or raise the first ``problem`` of a row.

    Spark only picks two examples of each kind of value. Its plan has the same size for any number of columns.
    """
    cells = rows.select(F.lit(problem).cast("string").alias("problem"), F.posexplode(texts).alias("position", "text"))
    text = F.col("text")
    number = numbers.normalize_number(text, formats)
    # Testing this first avoids failing casts, which are slow.
    may_be_time = text.rlike(guessing.choose_time_filter(formats))
    kinds = (
        F.when(number.rlike(guessing.NUMBER_PATTERN), F.translate(text, "123456789", "0" * 9)).alias("shape"),
        text.isin(*guessing.BOOLEANS).alias("is_boolean"),
        F.when(may_be_time & ~text.contains(":"), times.parse_time(text, "date", formats)).isNull().alias("no_date"),
        F.when(may_be_time, times.parse_time(text, "timestamp", formats)).isNull().alias("no_timestamp"),
    )
    example = F.substring(text, 1, MAX_EXAMPLE_LENGTH)
    extremes = (F.min(example).alias("lowest"), F.max(example).alias("highest"), F.min("problem").alias("problem"))
    groups = cells.groupBy("position", *kinds).agg(*extremes).collect()
    if problems := [group["problem"] for group in groups if group["problem"]]:
        raise InvalidRequest(f"{strip_file_scheme(min(problems))}.")
    examples: list[set[str]] = [set() for _ in range(count)]
    for group in groups:
        examples[group["position"]] |= {group["lowest"], group["highest"]} - {None}
    return [guessing.find_narrowest_type(found, formats) for found in examples]


def _infer_ndjson_schema(origin: Request, first_path: str) -> StructType:
    """Infer the schema of NDJSON records, detecting dates and times. Fields are ordered as in the first lines."""
    from pyspark.sql.types import StructType

    lines = origin.rows.filter(F.trim("text") != "").withColumn("json", F.try_parse_json(drop_if_too_deep("text")))
    reason = F.when(is_too_deep("text"), f" {TOO_DEEP}").otherwise(" is not a line of JSON")
    broken = F.min(F.when(F.col("json").isNull(), F.concat("src", F.lit(": "), F.substring("text", 1, 60), reason)))
    summary = lines.agg(broken.alias("broken"), F.schema_of_variant_agg("json").alias("seen")).collect()[0]
    if summary["broken"] is not None:
        raise InvalidRequest(f"{strip_file_scheme(summary['broken'])}.")
    if not str(summary["seen"]).startswith("OBJECT<"):
        raise InvalidRequest(
            f"{strip_file_scheme(first_path)}: NDJSON needs one JSON object per line, got {summary['seen']}."
        )
    check_json_schema(summary["seen"])
    seen = str(summary["seen"]).replace("OBJECT<", "STRUCT<")
    schema = cast(StructType, cast(StructType, StructType.fromDDL(f"x {seen}"))["x"].dataType)
    if schema.fields and all(
        isinstance(field.dataType, StructType) and "0" in field.dataType.names for field in schema
    ):
        raise InvalidRequest(f"{strip_file_scheme(first_path)} {ORIENT_HINT}.")
    schema = _order_fields(schema, [json.loads(row["text"]) for row in lines.select("text").limit(100).collect()])
    leaves = list(_iter_text_paths(schema, ()))
    typed: dict[tuple[str, ...], Any] = {}
    if leaves:
        texts = [
            F.try_variant_get(
                "json", "$" + "".join(f"[{json.dumps(name, ensure_ascii=False)}]" for name in path), "string"
            )
            for path in leaves
        ]
        types = _infer_texts(lines, F.array(*texts), len(texts), origin.formats)
        typed = {path: data_type.typeName() for path, data_type in zip(leaves, types, strict=True)}
    return _refine_types(schema, (), typed)


def _iter_text_paths(schema: StructType, above: tuple[str, ...]) -> Iterator[tuple[str, ...]]:
    """Yield the path of each string field, through structs only."""
    for field in schema.fields:
        if is_struct(field.dataType):
            yield from _iter_text_paths(field.dataType, (*above, field.name))
        elif field.dataType.typeName() == "string":
            yield (*above, field.name)


def _order_fields(schema: StructType, examples: Sequence[Any]) -> StructType:
    """Order a schema's fields by their first appearance in the examples."""
    objects = [example for example in examples if isinstance(example, Mapping)]
    order = list(dict.fromkeys(itertools.chain.from_iterable(objects)))
    fields = {}
    for name in sorted(schema.names, key=lambda name: order.index(name) if name in order else len(order)):
        data_type = schema[name].dataType
        if is_struct(data_type):
            data_type = _order_fields(data_type, [example.get(name) for example in objects])
        fields[name] = data_type
    return build_struct(fields)


def _refine_types(schema: StructType, parent: tuple[str, ...], typed: Mapping[tuple[str, ...], str]) -> StructType:
    """Apply the detected date and time types, and turn ``{"hex": …}`` objects into BINARY."""
    from pyspark.sql.types import BinaryType, DateType, TimestampType

    fields = {}
    for field in schema.fields:
        data_type = field.dataType
        path = (*parent, field.name)
        if data_type.simpleString() == "struct<hex:string>":
            data_type = BinaryType()
        elif is_struct(data_type):
            data_type = _refine_types(data_type, path, typed)
        elif typed.get(path) in ("date", "timestamp"):
            data_type = DateType() if typed[path] == "date" else TimestampType()
        fields[field.name] = data_type
    return build_struct(fields)
