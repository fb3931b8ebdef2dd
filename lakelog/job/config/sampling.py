"""Read a sample of a directory or a Kafka topic, from which ``lakelog init`` derives a topic."""

from __future__ import annotations

import json
import math
import os
from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from decimal import Decimal
from functools import partial, reduce
from typing import TYPE_CHECKING, Any

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest, extend_message
from lakelog.ingest.columns import fold_name
from lakelog.ingest.files.ndjson import serialize_records
from lakelog.ingest.files.partitions import parse_folders
from lakelog.ingest.files.tasks import get_codec
from lakelog.ingest.inputs.guessing import guess_text_type, guess_type, has_whole_floats, to_columns
from lakelog.ingest.inputs.inference import clean_names, infer_topic
from lakelog.ingest.inputs.json_lines import JsonLines
from lakelog.ingest.inputs.opening import FileOptions, detect_format, open_files
from lakelog.ingest.inputs.tabular import TabularInput, flatten_type
from lakelog.ingest.messages.decoding import SIDES, Decoding
from lakelog.ingest.messages.kafka import DerivedTopic, KafkaRecords, derive_topic
from lakelog.ingest.options import ValueFormats
from lakelog.ingest.request import Request
from lakelog.job.config.renamings import Renaming, find_renamings, select_aliases
from lakelog.model.hints import locate_source_option, replace_hint, spell_option
from lakelog.model.names import to_local_path
from lakelog.model.records import Types
from lakelog.model.widening import MAX_PRECISION, add_fields, build_struct, count_digits
from lakelog.sources.files.batches import BATCH_BYTES
from lakelog.sources.files.directory import DirectorySource, sort_names
from lakelog.sources.files.file_rows import FileRows, read_rows
from lakelog.sources.files.listing import File
from lakelog.sources.kafka import reader as kafka_reader
from lakelog.sources.kafka import secrets
from lakelog.sources.kafka.source import KafkaSource
from lakelog.storage import tables

if TYPE_CHECKING:
    from pyspark.sql import SparkSession
    from pyspark.sql.types import DataType, StructType

# The number of Kafka messages that are sampled.
SAMPLE_MESSAGES = 5000
# The rows and the unpacked bytes that the sampled files share. A wide file reaches the second limit first.
SAMPLE_ROWS = 50_000
SAMPLE_BYTES = 4 << 20
# However many files there are, each has enough rows to be compared with the next.
MIN_FILE_BYTES = 16 << 10
# The number of files from which the types are inferred, which covers a few years of daily exports.
SAMPLE_FILES = 1000


@dataclass(frozen=True)
class Sample:
    """The columns of a source, and some of its rows.

    Attributes:
        rows: Values by column name. Those of a text file may still be text.
        inputs: What opens each layout, by the name of its first file, so that a mapping can be checked against it.
        key_columns: The fields of the messages' own keys.
        decode: The formats of the messages.
        declared: The columns whose types the user gave.
        has_gaps: A whole file may lack a column, as some sampled ones do, or as JSON does if it omits nulls.
        renamings: The columns that changed their names. The schema and the rows have each confirmed one once.
        files: What was read of each file, oldest first.
        infer_schema: Infers the schema under other date and number formats. None if the source takes no formats.
        open_formats: For each column whose format is not settled, the options to choose from.
    """

    schema: StructType
    rows: Sequence[Mapping[str, Any]]
    inputs: Mapping[str, Callable[[], TabularInput | JsonLines]]
    warnings: tuple[str, ...] = ()
    key_columns: tuple[str, ...] = ()
    decode: Mapping[str, str] = field(default_factory=dict)
    declared: tuple[str, ...] = ()
    has_gaps: bool = False
    renamings: Sequence[Renaming] = ()
    files: Mapping[File, FileRows] = field(default_factory=dict)
    infer_schema: Callable[[ValueFormats], StructType] | None = None
    open_formats: Mapping[str, str] = field(default_factory=dict)

    @property
    def delimiters(self) -> set[str]:
        """The delimiters of the CSV files."""
        return {found.csv_layout.delimiter for found in self.files.values() if found.csv_layout}


def list_in_order(source: DirectorySource) -> list[File]:
    """List the finished files of a directory, oldest first."""
    files = {file.name: file for file in source.list_finished()}
    return [files[name] for name in sort_names(files, source)]


def choose_files(source: DirectorySource) -> list[File]:
    """Return the first files of a directory, up to a limit, and the last, which has the newest columns."""
    files = list_in_order(source)
    if not files:
        raise InvalidRequest(
            f"{source} has no file to infer the columns from.",
            effect=NOTHING_WRITTEN,
            fix=f"Put a first file there, or include its subdirectories with {spell_option('recursive')}.",
        )
    *earlier, last = files
    chosen: list[File] = []
    for file in earlier[:SAMPLE_FILES]:
        if sum(item.size for item in chosen) + file.size > BATCH_BYTES:
            break
        chosen.append(file)
    # An archive's format depends on its content. Sampling reports one that is damaged.
    for file in (file for file in files if source.decode or get_codec(file.name) != "zip"):
        try:
            detect_format([file.path], source.files.get("format"), messages=bool(source.decode))
        except InvalidRequest as error:
            pattern = spell_option("pattern", "*.csv")
            extend_message(error, after=f"To leave the file out, select the others, for example with {pattern}.")
            raise
    return [*chosen, last]


def sample_directory(
    start_spark: Callable[[], SparkSession], source: DirectorySource, keys: Sequence[str], named: Collection[str] = ()
) -> Sample | DerivedTopic:
    """Sample a directory of rows, or derive the topic of a directory of messages.

    Only the start of a large file is read, and Spark starts only for messages.
    ``named`` are the columns that other options refer to. Like the keys, they keep their names in a renaming.
    """
    files = choose_files(source)
    if source.decode:
        return infer_topic(start_spark(), [file.path for file in files], keys, source.decode, **source.files)
    options = FileOptions.of(**source.files, file_order="path")
    readable = {}
    errors = []
    for file, share in _share_sample(files).items():
        try:
            size = max(int(SAMPLE_BYTES * share), MIN_FILE_BYTES)
            readable[file] = read_rows(file, options, keys, math.ceil(SAMPLE_ROWS * share), max_bytes=size)
        except InvalidRequest as error:
            errors.append(error)
    # If most files are unreadable, an option is probably wrong. No option repairs an archive.
    unreadable = [file for file in files if file not in readable and get_codec(file.name) != "zip"]
    if len(unreadable) >= len(readable):
        raise errors[0]
    for file in _find_unrelated_files(readable):
        errors.append(InvalidRequest(f"{file.path} has none of the columns of most other files."))
        del readable[file]
    renamings = find_renamings({file.name: found for file, found in readable.items()}, [*keys, *named])
    options = replace(options, aliases=select_aliases(renamings), is_sample=True)
    groups: dict[tuple[str, object], dict[File, FileRows]] = {}
    for file, found in readable.items():
        groups.setdefault((found.form, found.layout), {})[file] = found.rename(options.aliases)

    def open_group(group: Collection[File]) -> TabularInput | JsonLines:
        folders = [folder for file in group for folder in file.name.split("/")[:-1]]
        known = list(dict.fromkeys([*keys, *parse_folders(folders)]))
        with tables.translate_errors(source.directory), tables.translate_input_errors():
            paths = [file.path for file in group]
            opened = open_files(start_spark(), paths, options, known, directories=[source.directory])
        assert isinstance(opened, (TabularInput, JsonLines))
        if isinstance(opened, JsonLines) and any(readable[file].is_partial for file in group):
            count = sum(len(readable[file].rows) for file in group)
            return replace(opened, origin=replace(opened.origin, rows=opened.origin.rows.limit(count)))
        return opened

    def sample_group(group: Mapping[File, FileRows], formats: ValueFormats) -> Sample:
        file, first = next(iter(group.items()))
        rows = [row for found in group.values() for row in found.rows]
        schema = _guess_columns(first.form, first.layout, rows, formats, keys)
        notes = tuple(dict.fromkeys(note for found in group.values() for note in found.notes))
        return Sample(schema, rows, {file.name: partial(open_group, group)}, notes, has_gaps=first.form == "ndjson")

    def sample_all(formats: ValueFormats) -> Sample:
        return reduce(_combine_samples, (sample_group(group, formats) for group in groups.values()))

    sample = sample_all(options.formats)
    if all(found.form != "parquet" for found in readable.values()):
        sample = replace(sample, infer_schema=lambda formats: sample_all(formats).schema)
    warnings = (*sample.warnings, *_describe_bad_files(errors), *_describe_skipped_folders(source))
    return replace(sample, warnings=warnings, renamings=renamings, files=readable)


def _share_sample(files: Sequence[File]) -> dict[File, float]:
    """Give each file a share of the sample by its size, but no less than an equal one."""
    total = sum(file.size for file in files) or 1
    return {file: max(file.size / total, 1 / len(files)) for file in files}


def _find_unrelated_files(files: Mapping[File, FileRows]) -> list[File]:
    """Find the files that parse but are not of the table, such as an error page that was saved as CSV."""
    columns = {file: set(map(fold_name, found.names)) for file, found in files.items()}
    counts = Counter(name for names in columns.values() for name in names)
    usual = {name for name, count in counts.items() if 2 * count > len(files)}
    return [file for file, names in columns.items() if usual and names and usual.isdisjoint(names)]


def _guess_columns(
    form: str, layout: Any, rows: Sequence[Mapping[str, Any]], formats: ValueFormats, keys: Sequence[str]
) -> StructType:
    """Return the columns of files that share a layout: their own, and then those of their folders."""
    from pyspark.sql.pandas.types import from_arrow_schema
    from pyspark.sql.types import LongType, NullType

    own = flatten_type("value", from_arrow_schema(layout)) if form == "parquet" else {}
    types = flatten_type("value", clean_names(build_struct(own or dict.fromkeys(layout or (), NullType()))))
    for name, values in to_columns(rows).items():
        if not (own and name in types):
            if form == "csv":
                types[name] = guess_text_type(name, values, formats, is_key=fold_name(name) in map(fold_name, keys))
            else:
                types[name] = guess_type(name, values, formats)
            if types[name].typeName() == "decimal" and has_whole_floats(name, values):
                types[name] = LongType()
    return clean_names(build_struct(types))


def _describe_bad_files(errors: Sequence[InvalidRequest]) -> list[str]:
    advice = (
        f"The file was not sampled. Before a run, have it corrected, or add it to {locate_source_option('exclude')}."
    )
    return [f"{error.problem} {advice}" for error in errors]


def _describe_skipped_folders(source: DirectorySource) -> list[str]:
    """Return a warning if a local directory has subdirectories that the source does not read."""
    local = to_local_path(source.directory)
    if local is None or source.recursive or not os.access(local, os.R_OK):
        return []
    folders = sorted(name for name in next(os.walk(local))[1] if not source.is_unfinished(name))
    if not folders:
        return []
    return [
        f"Files in subdirectories, such as {folders[0]}, are not loaded. To include them, {replace_hint()} and"
        f" {spell_option('recursive')}."
    ]


def _combine_samples(earlier: Sample, later: Sample) -> Sample:
    """Combine the samples of two layouts. A column keeps its first spelling."""
    types = {column.name: column.dataType for column in earlier.schema}
    spellings = {fold_name(name): name for name in types}
    renames = {name: spellings.get(fold_name(name), name) for name in later.schema.names}
    for column in later.schema:
        name = renames[column.name]
        types[name] = _combine_types(types.get(name, column.dataType), column.dataType)
    rows = [{renames.get(name, name): value for name, value in row.items()} for row in later.rows]
    warnings = tuple(dict.fromkeys((*earlier.warnings, *later.warnings)))
    has_gaps = earlier.has_gaps or later.has_gaps or set(renames.values()) != set(earlier.schema.names)
    inputs = {**earlier.inputs, **later.inputs}
    return Sample(build_struct(types), [*earlier.rows, *rows], inputs, warnings, has_gaps=has_gaps)


def _combine_types(first: DataType, second: DataType) -> DataType:
    """Return a type that holds the values of both."""
    from pyspark.sql import types

    kinds = {first.typeName(), second.typeName()}
    if first == second or "void" in kinds or kinds in ({"struct"}, {"array"}):
        return add_fields(first, second)
    if all(isinstance(item, types.IntegralType) for item in (first, second)):
        return types.LongType()
    if (one := count_digits(first)) and (other := count_digits(second)):
        places = max(one.places, other.places)
        return types.DecimalType(min(max(one.whole, other.whole) + places, MAX_PRECISION), places)
    if all(isinstance(item, types.NumericType) for item in (first, second)):
        return types.DoubleType()
    return types.TimestampType() if kinds <= {"date", "timestamp", "timestamp_ntz"} else types.StringType()


def sample_kafka(spark: SparkSession, source: KafkaSource, keys: Sequence[str]) -> Sample | DerivedTopic:
    """Sample a Kafka topic's newest messages, or derive the topic of a change stream. The default format is JSON."""
    from pyspark.sql.types import BinaryType, StringType

    decode = {"value": "json", **source.decode}
    decoding = Decoding.of(decode, "decode")
    messages = _read_messages(spark, source, decoding)
    if decoding.value_format.has_changes:
        lines = [b'{"key": %s, "value": %s}' % (key or b"null", value) for key, value in messages]
        forms = {side: decoding.forms[side] for side in SIDES if side in decoding.forms}
        return derive_topic(lines, replace(decoding, settings={**decoding.settings, **forms}, readers={}), keys)
    key_objects = [_parse_object(key) for key, _ in messages if key is not None]
    has_object_keys = bool(key_objects) and None not in key_objects
    rows = []
    for key, value in messages:
        if (row := _parse_object(value)) is None:
            raise InvalidRequest(
                f"{source}: the value {value[:60]!r} is not a JSON object.",
                effect=NOTHING_WRITTEN,
                fix=f"Name the format of the messages with {spell_option('decode', 'FORMAT')}.",
            )
        rows.append({**(_parse_object(key) or {}), **row} if has_object_keys else row)
    if has_object_keys:
        key_columns = tuple(dict.fromkeys(name for key in key_objects for name in key or ()))
        decode = {"key": "json", **decode}
    elif key_objects:
        key_columns = (_name_text_key(rows, [key for key, _ in messages], keys),)
    else:
        key_columns = ()
    opened = JsonLines(Request(serialize_records(spark, rows, Types(BinaryType(), BinaryType())), held=True))
    schema = _guess_columns("ndjson", None, rows, ValueFormats(), keys)
    if key_objects and not has_object_keys and key_columns[0] not in schema.names:
        schema = build_struct({key_columns[0]: StringType(), **{column.name: column.dataType for column in schema}})
    return Sample(schema, rows, {str(source): lambda: opened}, key_columns=key_columns, decode=decode, has_gaps=True)


def _read_messages(spark: SparkSession, source: KafkaSource, decoding: Decoding) -> list[tuple[bytes | None, bytes]]:
    """Return the keys and values of recent messages, with Avro and Protobuf as JSON. Tombstones are left out."""
    resolved = secrets.resolve_options(source.options, str(source))
    connection = kafka_reader.Connection(source.bootstrap_servers, source.topic, resolved.options, resolved.secrets)
    ends = kafka_reader.fetch_end_offsets(spark, connection)
    firsts = kafka_reader.fetch_first_offsets(spark, connection, list(ends), ends)
    share = max(1, SAMPLE_MESSAGES // len(ends))
    spans = {index: (max(firsts[index], end - share), end) for index, end in ends.items() if firsts[index] < end}
    rows = []
    if spans:
        frame = kafka_reader.read_messages(spark, connection, spans).filter("value IS NOT NULL")
        with kafka_reader.translate_errors(connection):
            rows = KafkaRecords(frame, decoding).read_json().select("key", "value", "problem").collect()
    if not rows:
        raise InvalidRequest(
            f"{source} has no message to infer the columns from.",
            effect=NOTHING_WRITTEN,
            fix="Produce one, and try again.",
        )
    if problem := next((row["problem"] for row in rows if row["problem"]), None):
        raise InvalidRequest(f"{source}: a message's {problem}.", effect=NOTHING_WRITTEN)
    return [(row["key"] and bytes(row["key"]), bytes(row["value"])) for row in rows]


def _parse_object(text: bytes | None) -> dict[str, Any] | None:
    try:
        parsed = json.loads(text or b"null", parse_float=Decimal)
    except ValueError:
        return None
    return parsed if isinstance(parsed, dict) else None


def _name_text_key(rows: Sequence[Mapping[str, Any]], texts: Sequence[bytes | None], keys: Sequence[str]) -> str:
    """Name the column for plain text keys: the field that repeats them, or else the one that the user gave, or id."""
    pairs = [(row, text.decode(errors="replace")) for row, text in zip(rows, texts, strict=True) if text is not None]
    repeating = [name for name in rows[0] if all(str(row.get(name)) == text for row, text in pairs)]
    unused = [name for name in (*keys, "id", "message_key") if not any(name in row for row in rows)]
    return next((name for name in keys if name in repeating), None) or (repeating or unused)[0]
