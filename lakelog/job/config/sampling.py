"""Read a sample of a directory or a Kafka topic, from which ``lakelog init`` derives a topic."""

from __future__ import annotations

import contextlib
import json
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
from lakelog.ingest.files.tasks import SAMPLE_BYTES, get_codec
from lakelog.ingest.inputs.guessing import guess_text_type, guess_type
from lakelog.ingest.inputs.inference import clean_names, infer_columns, infer_topic
from lakelog.ingest.inputs.json_lines import JsonLines
from lakelog.ingest.inputs.opening import FileOptions, detect_format, open_files
from lakelog.ingest.inputs.tabular import TabularInput, flatten_type
from lakelog.ingest.messages.decoding import SIDES, Decoding
from lakelog.ingest.messages.kafka import DerivedTopic, KafkaRecords, derive_topic
from lakelog.ingest.request import Request
from lakelog.job.config.renamings import Renaming, find_renamings, select_aliases
from lakelog.model.hints import replace_hint, spell_option
from lakelog.model.names import to_local_path
from lakelog.model.records import Types
from lakelog.model.widening import MAX_PRECISION, add_fields, build_struct, count_digits
from lakelog.sources.files.batches import BATCH_BYTES
from lakelog.sources.files.directory import DirectorySource, sort_names
from lakelog.sources.files.file_rows import FileRows, open_unpacked, read_rows
from lakelog.sources.files.listing import File
from lakelog.sources.kafka import reader as kafka_reader
from lakelog.sources.kafka.source import KafkaSource
from lakelog.storage import tables

if TYPE_CHECKING:
    from pyspark.sql import SparkSession
    from pyspark.sql.types import DataType, StructType

# The number of rows or messages from which the key, the ordering and the deletes are proposed.
SAMPLE_ROWS = 5000
# The number of files from which the types are inferred, which covers a few years of daily exports.
SAMPLE_FILES = 1000
# Up to this size after unpacking, all rows are read without Spark.
MAX_LOCAL_BYTES = 16 << 20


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

    Spark starts only for messages, for date patterns, and for text files that are too large to read here.
    ``named`` are the columns that other options refer to. Like the keys, they keep their names in a renaming.
    """
    files = choose_files(source)
    if source.decode:
        return infer_topic(start_spark(), [file.path for file in files], keys, source.decode, **source.files)
    options = FileOptions.of(**source.files, file_order="path")
    is_complete = not (options.formats.date_format or options.formats.timestamp_format) and _is_small(files)
    readable = {}
    errors = []
    for file in files:
        try:
            readable[file] = read_rows(file, options, keys, None if is_complete else SAMPLE_ROWS // len(files) + 1)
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
    options = replace(options, aliases=select_aliases(renamings))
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
        return opened

    samples = []
    for (form, _), group in groups.items():
        first = next(iter(group))
        rows = [row for found in group.values() for row in found.rows]
        schema = _guess_columns(form, group[first].layout, rows, options)
        if not is_complete and form != "parquet":
            with tables.translate_errors(source.directory), tables.translate_input_errors():
                schema = _prefer_sampled_fractions(infer_columns(open_group(group), first.path)[0], schema)
        notes = tuple(dict.fromkeys(note for found in group.values() for note in found.notes))
        inputs = {first.name: partial(open_group, group)}
        samples.append(Sample(schema, rows, inputs, notes, has_gaps=form == "ndjson"))
    sample = reduce(_combine_samples, samples)
    warnings = (*sample.warnings, *_describe_bad_files(errors), *_describe_skipped_folders(source))
    return replace(sample, warnings=warnings, renamings=renamings)


def _find_unrelated_files(files: Mapping[File, FileRows]) -> list[File]:
    """Find the files that parse but are not of the table, such as an error page that was saved as CSV."""
    columns = {file: set(map(fold_name, found.names)) for file, found in files.items()}
    counts = Counter(name for names in columns.values() for name in names)
    usual = {name for name, count in counts.items() if 2 * count > len(files)}
    return [file for file, names in columns.items() if usual and names and usual.isdisjoint(names)]


def _is_small(files: Sequence[File]) -> bool:
    """Return whether files unpack to at most `MAX_LOCAL_BYTES`. Reading a corrupt file's rows reports it."""
    room = MAX_LOCAL_BYTES - sum(file.size for file in files if not get_codec(file.name))
    for file in files:
        if room >= 0 and get_codec(file.name):
            with contextlib.suppress(OSError, ValueError), open_unpacked(file) as data:
                while room >= 0 and (chunk := data.read(SAMPLE_BYTES)):
                    room -= len(chunk)
    return room >= 0


def _guess_columns(form: str, layout: Any, rows: Sequence[Mapping[str, Any]], options: FileOptions) -> StructType:
    """Return the columns of files that share a layout: their own, and then those of their folders."""
    from pyspark.sql.pandas.types import from_arrow_schema
    from pyspark.sql.types import NullType

    own = flatten_type("value", from_arrow_schema(layout)) if form == "parquet" else {}
    types = flatten_type("value", clean_names(build_struct(own or dict.fromkeys(layout or (), NullType()))))
    guess = partial(guess_text_type, formats=options.formats) if form == "csv" else guess_type
    for name in dict.fromkeys(name for row in rows for name in row):
        if not (own and name in types):
            types[name] = guess(name, [row.get(name) for row in rows])
    return clean_names(build_struct(types))


def _prefer_sampled_fractions(complete: StructType, sampled: StructType) -> StructType:
    """Replace Spark's decimals with the types of the first rows, which tell measurements apart and can be widened."""
    types = flatten_type("value", complete)
    for column in sampled:
        if getattr(types.get(column.name), "scale", 0) and column.dataType.typeName() in ("decimal", "double"):
            types[column.name] = column.dataType
    return build_struct(types)


def _describe_bad_files(errors: Sequence[InvalidRequest]) -> list[str]:
    advice = "The file was not sampled. Before a run, have it corrected, or add it to the source's exclude setting."
    return [f"{error.problem} {advice}" for error in errors]


def _describe_skipped_folders(source: DirectorySource) -> list[str]:
    """Return a warning if a local directory has subdirectories that the source does not read."""
    local = to_local_path(source.directory)
    if local is None or source.recursive:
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
    schema = _guess_columns("ndjson", None, rows, FileOptions())
    if key_objects and not has_object_keys and key_columns[0] not in schema.names:
        schema = build_struct({key_columns[0]: StringType(), **{column.name: column.dataType for column in schema}})
    return Sample(schema, rows, {str(source): lambda: opened}, key_columns=key_columns, decode=decode, has_gaps=True)


def _read_messages(spark: SparkSession, source: KafkaSource, decoding: Decoding) -> list[tuple[bytes | None, bytes]]:
    """Return the keys and values of recent messages, with Avro and Protobuf as JSON. Tombstones are left out."""
    connection = kafka_reader.Connection(source.bootstrap_servers, source.topic)
    ends = kafka_reader.fetch_end_offsets(spark, connection)
    firsts = kafka_reader.fetch_first_offsets(spark, connection, list(ends), ends)
    share = max(1, SAMPLE_ROWS // len(ends))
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
