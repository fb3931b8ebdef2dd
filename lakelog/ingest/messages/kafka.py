"""Kafka messages, from Spark's Kafka source or from files, as the input of an append or of a new topic."""

from __future__ import annotations

import codecs
import functools
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from lakelog.errors import NOTHING_WRITTEN, InvalidConfig, InvalidRequest
from lakelog.ingest.columns import fold_name, is_struct
from lakelog.ingest.messages import text_keys, wire
from lakelog.ingest.messages.decoding import SIDES, Decoding
from lakelog.ingest.messages.events import TableName
from lakelog.ingest.messages.framing import SchemaUse
from lakelog.ingest.messages.options import READ_LOGICAL_TYPES, USE_LATEST, VALUE_COLUMN, DecodeOptions, has_layout
from lakelog.ingest.messages.shapes import VOID, Shape, convert_to_shape, convert_to_type, merge_shapes
from lakelog.ingest.messages.spark_decoder import collect_tables, decode_messages
from lakelog.ingest.messages.stated import FieldPath, StatedSchema, complete_shape
from lakelog.ingest.messages.tables import TableChoice, list_tables
from lakelog.ingest.messages.types import TableTypes, TypeCollector
from lakelog.ingest.messages.values import NANOSECOND_OPTION, InvalidMessage
from lakelog.ingest.request import LEADING_ZEROS, PADDED_NUMBERS, RecordSource, Request
from lakelog.ingest.values import leading_zeros
from lakelog.ingest.values.variant import UNKNOWN_FIELD_REMEDY
from lakelog.model.changes import POSITION_ORDERING
from lakelog.model.config import did_you_mean
from lakelog.model.hazards import Configured, apply_policy
from lakelog.model.mirroring import MirroredRanges
from lakelog.model.records import HEADERS, UNUSED_FIELD, Types, coalesce_problems, find_timestamp_problem, format_ddl
from lakelog.model.spark_functions import F
from lakelog.model.text import choose_hint
from lakelog.storage import tables

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame

# The other columns of Spark's Kafka source, with what a DataFrame gets that has only ``value``.
DEFAULTS = {
    "key": "binary(NULL)",
    "topic": "'messages'",
    "partition": "int(NULL)",
    "offset": "monotonically_increasing_id()",
    "timestamp": "timestamp_millis(NULL)",
    "headers": f"CAST(NULL AS {HEADERS})",
}


@dataclass(frozen=True)
class KafkaRecords(RecordSource):
    """Messages to append.

    Attributes:
        frame: The messages, with the columns of Spark's Kafka source. Only ``value`` is required.
        decoding: How to decode keys and values.
        partitioned: Keep each message's partition instead of hashing its key.
        single_partition: All messages are known to come from one partition.
        mirrored: Set if messages keep their partition, offset and timestamp.
        files: The file input whose lines are the values of ``frame``. Set by `from_lines`.
        partial: The messages are partial updates, so the fields that each one lacks have to be listed.
        mapped: A mapping reads the fields, so a key without a format is the column ``key``.
        referenced: The paths of the fields that the mapping reads.
        choose_tables: Given the tables of the messages and all their columns, returns those that decide the types.
        schema_uses: The schema ids of each side, once they are known. Copies share them, which saves Spark jobs.
        topic: The topic to which the messages are being appended. It decides on a hazard that precedes the decoding.
    """

    frame: DataFrame
    decoding: Decoding = Decoding()
    partitioned: bool = False
    mirrored: MirroredRanges | None = None
    files: Request | None = None
    partial: bool = False
    mapped: bool = False
    referenced: Sequence[Sequence[str]] = ()
    choose_tables: Callable[[Collection[TableName], Collection[str]], Collection[TableName]] | None = None
    single_partition: bool = False
    schema_uses: dict[str, list[SchemaUse]] = field(default_factory=dict, compare=False)
    topic: Configured | None = None

    @classmethod
    def from_lines(cls, files: Request, decoding: Decoding) -> KafkaRecords:
        """Read files whose lines are ``{"key": …, "value": …, "timestamp": …}``, or values without a key.

        Raises:
            InvalidRequest: The messages are binary, and so have no line format.
        """
        _require_json(decoding)
        lines = files.rows.selectExpr(
            "src AS topic", "block", "monotonically_increasing_id() AS offset", "text AS value"
        )
        return cls(lines.filter("trim(value) != ''"), replace(decoding, readers={}), files=files)

    def request(self, types: Types, *, raw: bool = False, ignore_unknown: bool = False) -> Request:
        """Decode the messages. The Python decoder reads them now, and Spark's expressions when they are staged.

        Raises:
            InvalidRequest: There is no ``value`` column, or a side needs a format and has none.
        """
        needs_rows = "value" in self.decoding.forms and (self.partial or "key" not in self._list_columns())
        if self.decoding.needs_python or self.files or needs_rows:
            request = decode_messages(
                self.read_json(types=types),
                types,
                self.decoding.value_format,
                DecodeOptions(self.decoding.settings, ignore_unknown, UNKNOWN_FIELD_REMEDY),
                lines=bool(self.files),
                raw=raw,
                partitioned=self.partitioned,
                mirrored=self.mirrored,
            )
            if not (self.decoding.value_format.has_changes or self.files or needs_rows):
                # Producers omit optional fields, and a batch may be a single message.
                request = replace(request, all_columns_expected=False)
        else:
            request = Request(self._decode_in_spark(types, raw, ignore_unknown))
        if self.files:
            files = self.files
            hazards = (*request.hazards, *files.hazards)
            request = replace(request, lines=files.lines, hazards=hazards, require_unchanged=files.require_unchanged)
        elif not (self.single_partition or self.partitioned) and self.mirrored is None:
            request = replace(request, combines_partitions="partition" in self._list_columns())
        if self._follows_schemas():
            request = replace(request, list_defaults=functools.partial(self._list_defaults, types, request))
        # Debezium sends every column, so one that its messages lack was renamed or dropped.
        omits_nulls = self.decoding.forms.get("value") != "debezium"
        return replace(
            request, offsets=not self.files, mirrored=self.mirrored, omits_nulls=omits_nulls, partial=self.partial
        )

    def infer_types(self, declared: Types | None = None) -> Types:
        """Derive the key and value types from all valid messages, in one Spark job.

        A field that is always null has ``NullType``. ``declared`` gives the key of messages that have none, and the
        types that an encoding leaves open. The value of a change event does not repeat the key columns.
        """
        topic = {side: convert_to_shape(getattr(declared, side)) if declared else VOID for side in SIDES}
        columns = {name: shape for side in SIDES for name, shape in _list_fields(topic[side]).items()}
        form = self.decoding.value_format
        messages = self.read_json(types=declared)
        is_laid_out = has_layout(self.decoding.settings)
        raw_shapes = dict[str, Shape]()
        for side in SIDES:
            is_raw = (topic[side] in ("string", "binary") or not form.has_changes) and not is_laid_out
            if side not in self.decoding.forms and side in self._list_columns() and is_raw and not self.files:
                messages = messages.withColumn(side, F.expr("binary(NULL)"))
                raw_shapes[side] = "binary" if topic[side] == "binary" else "string"
        options = DecodeOptions(self.decoding.settings)
        key_names = list(_list_fields(topic["key"]))
        tables = collect_tables(messages, form, options, columns, lines=bool(self.files), key_columns=key_names)
        if self.choose_tables is not None and (named := [table for table in tables if table]):
            names = {*columns, *(name for found in tables.values() for name in _list_fields(found["value"]))}
            chosen = self.choose_tables(named, names)
            tables = {table: found for table, found in tables.items() if table in chosen}
        shapes: dict[str, Shape] = functools.reduce(merge_shapes, tables.values(), dict.fromkeys(SIDES, VOID))
        key, value = ({**shapes, **raw_shapes}[side] for side in SIDES)
        value = complete_shape(self.describe_values(declared).shape, value)
        repeats_key = form.has_changes or is_laid_out or bool(self.files) or "key" not in self._list_columns()
        if declared and not self.mapped and self.decoding.find_text_key(declared.key) and key == "string":
            key = topic["key"]
            repeats_key = True
        if repeats_key and type(value) is dict:
            wanted = set(map(fold_name, key_names))
            in_row = {name: shape for name, shape in value.items() if fold_name(name) in wanted}
            is_other_key = type(key) is dict and len(in_row) == len(wanted) and not in_row.keys() <= key.keys()
            if key == VOID or (is_other_key and form.has_changes):
                key = in_row or VOID
            in_key = set(map(fold_name, _list_fields(key)))
            value = {name: shape for name, shape in value.items() if fold_name(name) not in in_key}
        return Types(convert_to_type(key), convert_to_type(value))

    @property
    def states_types(self) -> bool:
        """Whether `infer_types` takes the types of the values from their schemas."""
        return self.decoding.forms.get("value") == "connect" or self.describe_values(None).shape != VOID

    def describe_values(self, types: Types | None) -> StatedSchema:
        """Return what the values' schemas state, if the topic's columns follow them (``use.latest.version``)."""
        if not self._follows_schemas():
            return StatedSchema()
        stated = self.decoding.readers["value"].describe(self._find_uses("value"), self._list_used_fields(types))
        column = self.decoding.settings.get(VALUE_COLUMN)
        return StatedSchema({column: stated.shape}) if column else stated

    def _list_defaults(self, types: Types, decoded: Request) -> set[FieldPath]:
        return {*decoded.list_defaults(), *self.describe_values(types).defaults}

    def _list_used_fields(self, types: Types | None) -> Shape:
        """Return the fields that the topic stores or the mapping reads, which a newer schema must not take away."""
        shapes = [_list_fields(convert_to_shape(getattr(types, side))) for side in SIDES] if types else []
        for path in self.referenced:
            nested: Shape = VOID
            for name in reversed(path):
                nested = {name: nested}
            shapes.append(nested)
        return functools.reduce(merge_shapes, shapes, VOID)

    def require_decodable(self, topics: Collection[str], types: Types) -> None:
        """Stop at `WireReader.find_encoded` in the messages of some Kafka topics, for a topic of these types."""
        for side in self.decoding.readers:
            subjects = {f"{topic}-{side}" for topic in topics}
            self._require_decodable(side, [use for use in self._find_uses(side) if use.subject in subjects], types)

    def _require_decodable(self, side: str, uses: Sequence[SchemaUse], types: Types) -> None:
        referenced = [path[0] for path in self.referenced]
        hazard = self.decoding.readers[side].find_encoded(uses, self._list_used_fields(types), referenced)
        if hazard is None:
            return
        if self.topic is None:
            raise InvalidConfig(str(hazard), effect=NOTHING_WRITTEN, fix=hazard.fix, setting=READ_LOGICAL_TYPES)
        apply_policy(self.topic, {hazard: 0})

    def _follows_schemas(self) -> bool:
        return self.decoding.settings.get(USE_LATEST) == "true" and "value" in self.decoding.readers

    def _find_uses(self, side: str) -> list[SchemaUse]:
        if side not in self.schema_uses:
            self.schema_uses[side] = self.decoding.readers[side].find_uses(self._complete_frame(), side)
        return self.schema_uses[side]

    def add_texts(self, rows: DataFrame, sides: Iterable[str], types: Types | None) -> DataFrame:
        """Add each side's JSON as the column ``SIDE_text``, and any error in its wire format as ``SIDE_problem``."""
        for side in sides:
            text = F.col(side).cast("string")
            problem = F.lit(None).cast("string")
            if reader := self.decoding.readers.get(side):
                if types is not None:
                    self._require_decodable(side, self._find_uses(side), types)
                read = reader.to_json(rows, side, self._find_uses(side), self._list_used_fields(types))
                rows = rows.withColumn(f"{side}_wire", read)
                text = F.col(f"{side}_wire.json")
                problem = F.concat(F.lit(f"{side} "), f"{side}_wire.problem")
            rows = rows.withColumns({f"{side}_text": text, f"{side}_problem": problem})
        return rows

    def _list_columns(self) -> list[str]:
        # Spark Connect resolves the source when it is first asked about the frame.
        with tables.translate_input_errors():
            return self.frame.columns

    def _complete_frame(self) -> DataFrame:
        """Return the messages with all columns of Spark's Kafka source."""
        present = self._list_columns()
        if "value" not in present:
            raise InvalidRequest(
                f"The DataFrame has no column value to decode. Its columns are: {', '.join(present)}.",
                effect=NOTHING_WRITTEN,
                fix="Use the columns of Spark's Kafka source.",
            )
        missing = [f"{default} AS {name}" for name, default in DEFAULTS.items() if name not in present]
        return self.frame.selectExpr("*", *missing) if missing else self.frame

    def read_json(self, *keep: str, types: Types | None = None) -> DataFrame:
        """Return the Python decoder's input and the ``keep`` columns, with binary and framed messages as JSON."""
        readers = self.decoding.readers
        rows = self.add_texts(self._complete_frame(), readers, types)
        return rows.selectExpr(
            *keep,
            "concat_ws('-', topic, partition) AS src",
            "block" if self.files else "0L AS block",
            "bigint(offset) AS line",
            "int(partition) AS partition",
            # Spark's Arrow writer needs quadratic time for a run of NULL arrays.
            f"coalesce(CAST(headers AS {HEADERS}), array()) AS headers",
            "unix_millis(timestamp) AS kafka_ms",
            *(
                f"coalesce(binary({side}{'_text' if side in readers else ''}), binary({side})) AS {side}"
                for side in SIDES
            ),
            f"coalesce({''.join(f'{side}_problem, ' for side in readers)}string(NULL)) AS problem",
        )

    def _decode_in_spark(self, types: Types, raw: bool, ignore_unknown: bool) -> DataFrame:
        rows = self._complete_frame().withColumn("row_order", F.monotonically_increasing_id())
        rows = self.add_texts(rows, self.decoding.forms, types)
        rows, key, key_problem = self.decoding.decode_side(rows, "key", types.key)
        has_fields = is_struct(types.value) and "value" in self.decoding.forms
        repeated = self.decoding.find_text_key(types.key) if has_fields else None
        rows, value, value_problem = self.decoding.decode_side(
            rows, "value", types.value, ignore_unknown=ignore_unknown, repeated=repeated.name if repeated else None
        )
        problems = [key_problem, value_problem]
        documents = [F.col(name) for name in ("key_text", "value_text") if name in rows.columns]
        if text_key := self.decoding.find_text_key(types.key):
            documents.append(F.concat(F.lit(f'"{text_key.name}":"'), F.col("key").cast("string"), F.lit('"')))
        if repeated:
            problems.append(text_keys.compare_repeated_key(key, repeated, F.col("value_repeated")))
        problem = F.coalesce(
            F.concat(F.lit("INVALID_RECORD\t"), coalesce_problems(problems)),
            find_timestamp_problem(F.lit(None).cast("string"), F.unix_millis("timestamp")),
        )
        partition = F.col("partition") if self.partitioned or self.mirrored is not None else F.lit(None).cast("int")
        return rows.select(
            F.concat_ws("-", "topic", "partition").alias("src"),
            F.lit(0).cast("bigint").alias("block"),
            F.col("offset").alias("line"),
            "row_order",
            partition.alias("partition"),
            key.alias("key"),
            value.alias("value"),
            F.col("headers").cast(HEADERS).alias("headers"),
            "timestamp",
            F.lit(False).alias("tombstone"),
            F.lit(None).cast("bigint").alias("expected_offset"),
            problem.alias("problem"),
            (F.when(problem.isNotNull(), _format_message()) if raw else F.lit(None).cast("string")).alias("raw"),
            leading_zeros.mark_json(F.concat_ws(" ", *documents), types).alias(LEADING_ZEROS),
            leading_zeros.list_in_json(F.concat_ws(" ", *documents), types).alias(PADDED_NUMBERS),
        )


@dataclass(frozen=True)
class DerivedTopic:
    """The key and value types (as DDL) and the settings that fit sample messages, with warnings about guesses."""

    key: str
    value: str
    config: dict[str, str]
    warnings: tuple[str, ...] = ()


def derive_topic(lines: Iterable[bytes], decoding: Decoding, key: Sequence[str] = ()) -> DerivedTopic:
    """Derive a topic from the lines of a message file, without Spark. ``key`` names the key columns.

    Raises:
        InvalidRequest: A line is invalid, or the messages do not determine a key and a value.
    """
    return describe_table(combine_tables(collect_sample(lines, decoding), decoding), decoding, key)


def combine_tables(collector: TypeCollector, decoding: Decoding) -> TableTypes:
    """Return the types of the tables that the decode option ``table`` chooses.

    Raises:
        InvalidRequest: It chooses none, or several tables would be mixed by accident.
    """
    named = [table for table in collector.tables if table]
    choice = TableChoice(decoding.settings.get("table", ""))
    if len(named) > 1 and not choice.allows_several:
        raise InvalidRequest(
            f"The sample has changes of several tables: {list_tables(named)}.",
            effect=NOTHING_WRITTEN,
            fix=f"Choose one with the decode option table={named[0]}, or combine them on purpose with a pattern, such"
            " as table=*.",
        )
    if collector.skipped and not named:
        raise InvalidRequest(
            f"The sample has no row of {choice.text} (the decode option table).",
            effect=NOTHING_WRITTEN,
            fix=f"Tables: {list_tables(collector.skipped)}.",
        )
    found = collector.tables.values()
    positioned = {table.positioned for table in found} - {None}
    return TableTypes(
        functools.reduce(merge_shapes, (table.shapes for table in found), dict.fromkeys(SIDES, VOID)),
        positioned == {True},
        any(table.schemaless for table in found),
        too_precise={name for table in found for name in table.too_precise},
    )


def collect_sample(lines: Iterable[bytes], decoding: Decoding) -> TypeCollector:
    """Collect the types of each table in the lines of a message file, without Spark.

    Raises:
        InvalidRequest: A line is invalid.
    """
    _require_json(decoding)
    collector = TypeCollector(decoding.value_format, DecodeOptions(decoding.settings), {}, lines=True)
    for number, line in enumerate(lines, 1):
        try:
            if line.strip():
                collector.add(None, line.removeprefix(codecs.BOM_UTF8))
        except InvalidMessage as error:
            raise InvalidRequest(f"Line {number} of the sample: {error}.", effect=NOTHING_WRITTEN) from None
    return collector


def describe_table(table: TableTypes, decoding: Decoding, key: Sequence[str] = ()) -> DerivedTopic:
    """Derive the topic for one table. ``key`` names its key columns; the default is the source's key.

    Raises:
        InvalidRequest: The messages do not determine a key and a value.
    """
    form = decoding.value_format
    key_shape = table.shapes["key"]
    value = table.shapes["value"]
    if value == VOID:
        raise InvalidRequest(
            "The sample has no rows.", effect=NOTHING_WRITTEN, fix="Include an insert, update or snapshot row."
        )
    columns = {**_list_fields(key_shape), **_list_fields(value)}
    for name in key:
        if name not in columns:
            raise InvalidRequest(
                f"The sample has no column {name}.{did_you_mean(name, columns)} Columns: {', '.join(columns)}.",
                effect=NOTHING_WRITTEN,
            )
    key_shape = {name: columns[name] for name in key} or key_shape
    if key_shape == VOID:
        raise InvalidRequest(
            "The sample has no message keys.",
            effect=NOTHING_WRITTEN,
            fix=f"Name the key columns with {choose_hint('key_columns=', '--key-columns')}. Columns:"
            f" {', '.join(columns)}.",
        )
    warnings = []
    if type(value) is dict:
        value = {name: shape for name, shape in value.items() if name not in _list_fields(key_shape)}
        if untyped := [name for name, shape in value.items() if shape == VOID]:
            warnings.append(f"These columns are always null in the sample and were made STRING: {', '.join(untyped)}.")
        if not value:
            value = {UNUSED_FIELD: "boolean"}
            warnings.append("Every column is in the key. A topic needs a value, so it has the NULL column _unused.")
    if form.schemaless_warning and table.schemaless:
        warnings.append(
            f"{form.schemaless_warning} If the table has such columns, declare their types: in init with"
            f" {choose_hint('types=', '--types')}, and otherwise in the topic's value."
        )
    precise = [name for name, shape in columns.items() if name in table.too_precise and "timestamp" in shape]
    if precise and decoding.settings.get(NANOSECOND_OPTION) != "truncate":
        warnings.append(
            f"These columns are more precise than a microsecond: {', '.join(precise)}. Append with the decode option"
            f" {NANOSECOND_OPTION}=truncate to drop the extra digits, or declare the columns as STRING to keep them."
        )
    if form.has_changes and not table.positioned:
        warnings.append(f"The sample has no log positions, so the topic is ordered by offset. {form.position_advice}")
    key_ddl, value_ddl = (format_ddl(convert_to_type(shape, "string")) for shape in (key_shape, value))
    return DerivedTopic(key_ddl, value_ddl, dict(POSITION_ORDERING) if table.positioned else {}, tuple(warnings))


def _list_fields(shape: Shape) -> dict[str, Shape]:
    return shape if type(shape) is dict else {}


def _require_json(decoding: Decoding) -> None:
    for side, name in decoding.forms.items():
        if name in wire.BINARY_FORMATS or decoding.settings[side] != name:
            raise InvalidRequest(
                f"Message files hold one JSON message per line, so they cannot be read as {decoding.settings[side]}.",
                effect=NOTHING_WRITTEN,
                fix="Use a JSON format such as json or debezium, or read the messages from Kafka.",
            )


def _format_message() -> Column:
    """Format an invalid message as JSON for the quarantine. Bytes that are not UTF-8 are shown in hexadecimal."""

    def format_side(side: str) -> Column:
        text = F.col(side).cast("string")
        return F.coalesce(F.when(F.is_valid_utf8(text), text), F.concat(F.lit("hex "), F.hex(side))).alias(side)

    timestamp = F.unix_millis("timestamp").alias("timestamp")
    return F.to_json(F.struct("topic", "partition", "offset", timestamp, *map(format_side, SIDES)))
