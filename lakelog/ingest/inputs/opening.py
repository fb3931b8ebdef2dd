"""Open the input of an append: files, a DataFrame, Python records or messages."""

from __future__ import annotations

import functools
import os
import zipfile
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest, NotReady
from lakelog.ingest.columns import fold_name, is_struct, list_names, match_aliases
from lakelog.ingest.files import archives, arrow, csv, csv_files, delta, parquet, partitions
from lakelog.ingest.files.detection import CsvSettings
from lakelog.ingest.files.file_order import describe_reordering, list_as_given, rank_sources, sort_paths
from lakelog.ingest.files.file_set import name_each_file_once, require_unchanged
from lakelog.ingest.files.lines import read_lines
from lakelog.ingest.files.ndjson import serialize_records
from lakelog.ingest.files.tasks import describe_read_error, escape_glob, get_codec, list_input_files
from lakelog.ingest.identity import is_hidden
from lakelog.ingest.inputs.json_lines import JsonLines, require_string_map_keys
from lakelog.ingest.inputs.plans import is_repeatable
from lakelog.ingest.inputs.renames import rename_fields
from lakelog.ingest.inputs.tabular import (
    ABSENT,
    BLOCK,
    CORRUPT,
    EXTRA,
    LINE,
    PARSED,
    RAW,
    REST,
    SRC,
    UNORDERED,
    TabularInput,
    flatten_type,
    flatten_types,
    get_column,
)
from lakelog.ingest.inputs.text_doubts import describe_doubt
from lakelog.ingest.limits import MAX_RECORD_BYTES, check_schema
from lakelog.ingest.messages.decoding import Decoding
from lakelog.ingest.messages.kafka import KafkaRecords
from lakelog.ingest.options import FILE_OPTIONS, CsvOptions, FileFormat, ValueFormats, format_option
from lakelog.ingest.request import DOUBTFUL_TEXT, FILE_NOTES, LEADING_ZEROS, PADDED_NUMBERS, RecordSource, Request
from lakelog.ingest.values import leading_zeros
from lakelog.ingest.values.numbers import INTEGERS, has_separators
from lakelog.ingest.values.texts import has_usual_spelling, is_number, is_parsed
from lakelog.model.config import did_you_mean
from lakelog.model.hazards import Hazard
from lakelog.model.input_settings import GUESSED_COLUMNS
from lakelog.model.mapping import DMS, RowMapping, find_references
from lakelog.model.names import TableRef, quote_identifier, to_local_path
from lakelog.model.options import select_fields
from lakelog.model.records import Types
from lakelog.model.spark_functions import F
from lakelog.model.text import choose_hint
from lakelog.model.transform import Deliveries
from lakelog.storage import frames, offered_session, spark_files, tables
from lakelog.storage.input_access import is_file, open_file
from lakelog.storage.location import resolve_local_path

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession
    from pyspark.sql.types import DataType

FORMATS = {"ndjson": "ndjson", "jsonl": "ndjson", "json": "ndjson", "csv": "csv", "tsv": "csv", "parquet": "parquet"}
ORDER = ("src", "block", "row_order")


@dataclass(frozen=True)
class FileOptions(FileFormat):
    """How to read files: their format (by default from the extension), CSV dialect, decoding, values and order.

    ``mapping`` is what will be applied to the rows. Its preset and the columns that it reads affect the reading.
    ``aliases`` are the topic's ``column.aliases``, which apply first. With ``is_sample``, the caller reads at most
    the first rows, so large CSV files are not cut into pieces. With ``drops_unknown``, the topic ignores the columns
    that it lacks.
    """

    decode: str | Mapping[str, Any] | None = None
    order: str | None = None
    mapping: RowMapping = field(default=RowMapping(), compare=False)
    aliases: Mapping[str, str] = field(default_factory=dict, compare=False)
    is_sample: bool = field(default=False, compare=False)
    drops_unknown: bool = field(default=False, compare=False)

    @classmethod
    def of(
        cls, *, file_order: str | None = None, decode: str | Mapping[str, Any] | None = None, **given: Any
    ) -> FileOptions:
        """Validate and group the file arguments of `Topic.append`. ``given`` has any of the `FILE_OPTIONS`."""
        for name in given:
            if name not in FILE_OPTIONS:
                raise TypeError(f"Got an unexpected keyword argument {name!r}.{did_you_mean(name, FILE_OPTIONS)}")
        if file_order not in (None, "path", "given"):
            raise InvalidRequest(f"{format_option('file_order', file_order)}: must be 'path' or 'given'.")
        options = cls(
            **select_fields(FileFormat, given),
            csv=CsvOptions(**select_fields(CsvOptions, given)),
            formats=ValueFormats(**select_fields(ValueFormats, given)),
            decode=decode,
            order=file_order,
        )
        options.check()
        return options


def parse_request(spark: SparkSession, source: Any, options: FileOptions | None, types: Types) -> Request:
    """Parse an input that has to match the topic's types exactly, without mapping or schema drift."""
    return open_input(spark, source, options or FileOptions(), types).request(types)


def list_paths(source: Any) -> list[str]:
    """Return the paths that a source consists of, or an empty list if it is anything else."""
    if isinstance(source, Deliveries):
        return list_paths(source.records)
    items = source if isinstance(source, (list, tuple)) else [source]
    return [os.fspath(item) for item in items] if all(isinstance(item, (str, os.PathLike)) for item in items) else []


def open_input(
    spark: SparkSession, source: Any, options: FileOptions, types: Types, limit: int = MAX_RECORD_BYTES
) -> TabularInput | RecordSource:
    """Open any source that `Topic.append` accepts. An iterator is consumed; the result can be parsed repeatedly.

    ``limit`` is the maximum length of a record in a text file.

    Raises:
        InvalidRequest: The source is unsupported, or the options do not apply to it.
        NotFound: A file or table does not exist.
    """
    if paths := list_paths(source):
        with tables.translate_errors(", ".join(paths[:3])), tables.translate_input_errors():
            items = source if isinstance(source, (list, tuple)) else ()
            directories = [item.directory for item in items if isinstance(item, partitions.FileInDirectory)]
            names = flatten_types(types)
            keys = list_names("key", types.key)
            return open_files(spark, paths, options, names, limit, keys=keys, directories=directories, types=names)
    if options != FileOptions(decode=options.decode):
        raise InvalidRequest(
            "Options such as format, delimiter and date_format are for files, but the source is not a file."
        )
    if hasattr(source, "sparkSession"):
        # Spark Connect resolves a DataFrame's sources on first use.
        with tables.translate_input_errors():
            if source.isStreaming:
                raise InvalidRequest(
                    "append does not accept a streaming DataFrame.",
                    effect=NOTHING_WRITTEN,
                    fix="Append in foreachBatch.",
                )
            if options.decode:
                return KafkaRecords(source, Decoding.of(options.decode, "decode"))
            table = _open_frame(source, repeatable=frames.is_cached(source) or is_repeatable(source))
            return _prepare_columns(table, options, flatten_types(types))
    if options.decode:
        raise InvalidRequest(f"decode requires files or a Spark DataFrame of messages, got {type(source).__name__}.")
    if isinstance(source, RecordSource):
        return source
    if arrow.is_arrow(source):
        table = _open_frame(arrow.to_spark_frame(spark, source), repeatable=True, held=True)
        return _prepare_columns(table, options, flatten_types(types))
    if isinstance(source, Iterable) and not isinstance(source, (bytes, bytearray)):
        require_string_map_keys(types)
        records = [source] if isinstance(source, Mapping) else source
        lines = JsonLines(Request(serialize_records(spark, records, types), repeatable=True, held=True))
        return rename_fields(lines, options.aliases)
    raise InvalidRequest(
        f"append does not accept {type(source).__name__}.",
        fix="Pass a DataFrame (Spark, pandas, polars, Arrow), a path, a list of paths, a dict, or an iterable of"
        " dicts.",
    )


def mark_partial(source: TabularInput | RecordSource) -> TabularInput | RecordSource:
    """Make an input keep track of the value fields that each record lacks, and not report them as hazards."""
    if isinstance(source, (TabularInput, JsonLines)):
        return replace(source, origin=replace(source.origin, partial=True))
    return replace(source, partial=True) if isinstance(source, KafkaRecords) else source


def open_files(
    spark: SparkSession,
    paths: Sequence[str],
    options: FileOptions,
    known_names: Collection[str] = (),
    limit: int = MAX_RECORD_BYTES,
    *,
    keys: Sequence[str] = (),
    directories: Sequence[str] = (),
    types: Mapping[str, DataType] | None = None,
) -> TabularInput | RecordSource:
    """Open files of one format, or a Delta table.

    Args:
        paths: Files, directories or patterns.
        known_names: The columns to expect. They help to find the header of a CSV file, and select partition folders.
        limit: The maximum length of a record in a text file.
        keys: The key columns among ``known_names``.
        directories: Directories above ``paths`` whose subfolders may name partitions.
        types: The types of ``known_names``, which let the reader of large CSV files convert their usual values.
    """
    paths = [resolve_relative_path(spark, path) for path in paths]
    form = detect_format(paths, options.form, messages=bool(options.decode))
    require_options_apply(form, options)
    if form == "parquet" and len(paths) == 1 and delta.is_table(spark, paths[0]):
        table = _open_frame(tables.read(spark, TableRef(path=paths[0])), repeatable=False)
        return _prepare_columns(table, options, types or {})
    named = [escape_path(path) for path in paths]
    exact = name_each_file_once(spark, named)
    opened: TabularInput | JsonLines
    if form == "csv":
        opened = _open_csv(spark, exact, build_csv_settings(options, known_names, keys, limit), options, types or {})
    elif form == "parquet":
        opened = _open_parquet(spark, exact, partial=options.mapping.partial)
    else:
        opened = JsonLines(read_lines(spark, exact, limit, options.record_path))
    if isinstance(opened, TabularInput):
        opened = _prepare_columns(opened, options, types or {})
    elif not options.decode:
        opened = rename_fields(opened, options.aliases)
    uris = list(opened.origin.files) or list_input_files(opened.origin.rows)
    if not options.decode:
        referenced = [path[0] for path in find_references(*options.mapping.expressions)]
        found = partitions.find_partitions(uris, [*directories, *paths], [*referenced, *known_names])
        opened = _add_partitions(opened, found) if found else opened
    origin = replace(opened.origin, formats=options.formats)
    is_dms = options.mapping.preset == DMS
    is_given = options.order == "given" and len(paths) > 1
    uris = sort_paths(uris)
    if is_given:
        uris = sorted(list_as_given(spark, named, uris), key=lambda uri: not options.mapping.is_full_load(uri))
    elif is_dms:
        uris.sort(key=options.mapping.rank_file)
    elif options.order is None:
        origin = replace(origin, hazards=(*origin.hazards, *describe_reordering(paths)))
    if is_given or uris != sorted(uris):
        column = "src" if form == "ndjson" else SRC
        origin = replace(origin, rows=origin.rows.withColumn(column, rank_sources(uris, F.col(column))))
    if options.decode:
        return KafkaRecords.from_lines(origin, Decoding.of(options.decode, "decode"))
    return replace(opened, origin=origin)


def require_options_apply(form: str, options: FileOptions) -> None:
    """Raise `InvalidRequest` if an option is for files of another format."""
    if form != "csv" and options.csv != CsvOptions():
        raise InvalidRequest(
            f"delimiter, encoding, null, quote, escapes, columns and skip_lines apply only to CSV; these files are"
            f" {form}."
        )
    if form != "ndjson" and options.record_path:
        raise InvalidRequest(f"record_path applies only to JSON; these files are {form}.")
    if options.formats != ValueFormats() and (form == "parquet" or options.decode):
        raise InvalidRequest("Date and number formats apply only to CSV and JSON records, not to Parquet or messages.")


def resolve_relative_path(spark: SparkSession, path: str) -> str:
    """Resolve a local path against the working directory. The JVM would use the directory in which it started."""
    is_relative = to_local_path(path) == path and not os.path.isabs(path)
    return os.path.abspath(path) if is_relative and resolve_local_path(spark, path) is not None else path


def build_csv_settings(
    options: FileOptions, known_names: Collection[str], keys: Sequence[str], limit: int = MAX_RECORD_BYTES
) -> CsvSettings:
    """Build the settings of the CSV reader. AWS DMS writes no header by default, so the topic's columns stand in."""
    settings = csv.build_settings(options.csv, [*known_names, *options.aliases], limit)
    if options.mapping.preset != DMS:
        return settings
    if settings.columns or options.mapping.select or not keys:
        return settings._replace(dms=True)
    return settings._replace(dms=True, columns=tuple(known_names), key_columns=tuple(keys))


def _add_partitions(opened: TabularInput | JsonLines, found: partitions.Partitions) -> TabularInput | JsonLines:
    """Add the partition columns that the files themselves do not have."""
    rows = opened.origin.rows
    if isinstance(opened, JsonLines):
        rows = rows.withColumn("text", partitions.add_to_objects(found, F.col("src"), F.col("text")))
        return replace(opened, origin=replace(opened.origin, rows=rows))
    present = set(map(fold_name, opened.columns))
    columns = partitions.build_columns(found, F.col(SRC))
    missing = {name: column for name, column in columns.items() if fold_name(name) not in present}
    return opened.with_rows(frames.set_columns(rows, missing), text=opened.text | set(missing))


def detect_format(paths: Sequence[str], stated: str | None, *, messages: bool = False) -> str:
    """Return ``ndjson``, ``csv`` or ``parquet``: the stated format, or else that of the file extensions.

    Files of ``messages`` have one message per line, whatever their extension. A Delta table counts as Parquet.

    Raises:
        InvalidRequest: An extension is unknown, or the files have different formats.
    """
    if messages:
        for name in [stated] if stated else paths:
            if FORMATS.get(_get_extension(name), stated or "ndjson") != "ndjson":
                raise InvalidRequest(f"decode reads text files with one message per line, not {name}.")
        return "ndjson"
    if stated is not None:
        if not isinstance(stated, str) or stated not in FORMATS:
            raise InvalidRequest(
                f"There is no file format {stated!r}.{did_you_mean(str(stated), FORMATS)}"
                " Formats: ndjson, csv, parquet."
            )
        return FORMATS[stated]
    formats = set()
    for path in paths:
        extension = "parquet" if delta.is_local_table(path) else _get_extension(path)
        if get_codec(path) == "zip" and not f".{extension}".endswith(archives.DATA_ENDINGS):
            extension = _find_zipped_extension(path)
        if extension not in FORMATS:
            extension = _find_part_extension(path)
        if extension not in FORMATS:
            option = choose_hint("format='ndjson', 'csv' or 'parquet'", "--format ndjson, csv or parquet")
            raise InvalidRequest(
                f"{path}: cannot detect the format from the file name.", fix=f"Specify {option}.", file=path
            )
        formats.add(FORMATS[extension])
    if len(formats) != 1:
        raise InvalidRequest(f"Files of one append must have one format, got {', '.join(sorted(formats)) or 'none'}.")
    return formats.pop()


def _get_extension(path: str) -> str:
    """Return a file's extension in lower case, ignoring that of its compression."""
    name = path.rstrip("/").lower()
    return (name.rpartition(".")[0] if get_codec(name) else name).rpartition(".")[2]


def _find_zipped_extension(path: str) -> str:
    """Return the extension of the file in a zip archive, or an empty string if the archive cannot be opened."""
    try:
        source = open_file(path)
    except (InvalidRequest, OSError):
        return ""
    try:
        with source, zipfile.ZipFile(source) as archive:
            extension = archives.choose_member(archive).lower().rpartition(".")[2]
    except (*archives.ZIP_ERRORS, OSError, ValueError) as error:
        raise InvalidRequest(f"{path} {describe_read_error(error)}.", effect=NOTHING_WRITTEN, file=path) from error
    if extension == "parquet":
        raise InvalidRequest(f"{path}: Parquet cannot be read inside a zip archive.", fix="Unpack it.", file=path)
    return extension


def _find_part_extension(path: str) -> str:
    """Return the extension that all files of a directory share, as in Spark's output, or an empty string.

    A directory with subdirectories has none. The files of a Delta table or a partitioned one are not its rows.
    """
    try:
        names = _list_names(path)
    except (NotReady, OSError, ValueError):
        return ""
    extensions = {_get_extension(name) for name in names if not is_hidden(name)}
    return extensions.pop() if len(extensions) == 1 and not any("/" in name for name in names) else ""


def _list_names(directory: str) -> list[str]:
    """List a local directory, or any other if a session is running. A name with a slash shows a subdirectory."""
    local = to_local_path(directory)
    if local is None and (spark := offered_session.get_running()) is not None:
        return [entry.name for entry in spark_files.scan(spark, directory, recursive=True)]
    with os.scandir(local or "") as listing:
        return [f"{entry.name}/" if entry.is_dir() else entry.name for entry in listing]


def escape_path(path: str) -> str:
    """Escape glob characters if the path exists literally. Otherwise leave it as a pattern.

    Raises:
        InvalidRequest: Spark treats the name as hidden and would silently read nothing.
    """
    name = os.path.basename(path.rstrip("/"))
    if is_hidden(name) and name.strip("."):
        raise InvalidRequest(
            f"{path}: Spark skips files whose names begin with _ or a dot, or end in ._COPYING_.",
            fix="Rename the file.",
        )
    escaped = escape_glob(path)
    return escaped if escaped != path and (os.path.exists(to_local_path(path) or "") or is_file(path)) else path


def _open_csv(
    spark: SparkSession,
    paths: Sequence[str],
    settings: CsvSettings,
    options: FileOptions,
    types: Mapping[str, DataType],
) -> TabularInput:
    # The topic's columns, by the folded name of the column that feeds them.
    traced = options.mapping.trace_columns({name: name for name in types})
    fed = {fold_name(source): name for source, name in traced.items()}
    fed |= {fold_name(alias): fed[fold_name(name)] for alias, name in options.aliases.items() if fold_name(name) in fed}
    targets = {
        source: name for source, name in fed.items() if has_usual_spelling(types[name].simpleString(), options.formats)
    }
    referenced = {fold_name(path[0]) for path in find_references(*options.mapping.expressions)}

    def find_texts(folded: Sequence[str]) -> list[int]:
        """List the positions of the columns whose text reaches the topic as it is."""
        adds_unknown = options.mapping.keeps_all_columns and not options.drops_unknown
        positions = []
        for index, name in enumerate(folded):
            is_text = name in fed and types[fed[name]].typeName() == "string"
            if is_text or (adds_unknown and name not in fed and name not in referenced):
                positions.append(index)
        return positions

    frame, layout, states = csv_files.read_csv(
        spark,
        paths,
        settings,
        {source: types[targets[source]] for source in targets},
        may_split=not options.is_sample,
        find_texts=find_texts,
    )
    names = layout.names
    may_group = layout.delimiter == ";" and not has_separators(options.formats)
    integers = {}
    columns = set(frame.columns)
    parsed = {
        PARSED + targets[fold_name(name)]: F.expr(f"named_struct('text', c{index}, 'value', v{index})")
        for index, name in enumerate(names)
        if f"v{index}" in columns
    }
    texts = {}
    for index, name in enumerate(names):
        target = fed.get(fold_name(name))
        type_name = "string" if target is None else types[target].simpleString()
        if may_group and type_name in INTEGERS:
            integers[index] = name
        # Some exports write NULL as "". The column value keeps it, because NULL there would delete the key.
        is_empty_null = is_parsed(type_name) and target != "value"
        texts[name] = F.expr(f"nullif(c{index}, '')" if is_empty_null else f"c{index}")
    rows = frame.select(
        F.col("src").alias(SRC),
        F.col("block").alias(BLOCK),
        F.col("line").alias(LINE),
        F.col("problem").alias(CORRUPT),
        F.col("rest").alias(REST),
        F.col("raw").alias(RAW),
        F.col("notes").alias(EXTRA + FILE_NOTES),
        describe_doubt(names, integers).alias(EXTRA + DOUBTFUL_TEXT),
        *[text.alias(name) for name, text in texts.items()],
        *[column.alias(name) for name, column in parsed.items()],
    )
    hazards = []
    if settings.key_columns and not layout.has_header:
        hazards.append(
            Hazard(
                f"The DMS files have no header, so their fields were taken as {', '.join(settings.columns or ())}."
                f" Confirm or correct that order with {settings.hints['columns']}, or set AddColumnName=true in DMS.",
                kind=GUESSED_COLUMNS,
            )
        )
    return TabularInput(
        Request(
            rows,
            numbered=True,
            warnings=dict.fromkeys(layout.notes, 0),
            hazards=tuple(hazards),
            files=tuple(states),
            require_unchanged=functools.partial(require_unchanged, spark, paths, states),
        ),
        flat="key" not in names,
        text=frozenset(names),
        null_is_delete=settings.null is not None,
    )


def _prepare_columns(table: TabularInput, options: FileOptions, types: Mapping[str, DataType]) -> TabularInput:
    """Apply the aliases, and mark leading zeros in the strings that feed a number, also inside key and value."""
    table = table.rename(match_aliases(table.columns, options.aliases))
    numbers = {name: name for name in types if is_number(types[name].simpleString())}
    fed = {fold_name(name): target for name, target in options.mapping.trace_columns(numbers).items()}
    texts = {}
    targets = {}
    for column, data_type in table.columns.items():
        is_side = column in ("key", "value") and is_struct(data_type)
        for name, inner in (flatten_type(column, data_type) if is_side else {column: data_type}).items():
            if inner.typeName() == "string" and fold_name(name) in fed:
                text = f"{column}.{quote_identifier(name)}" if is_side else quote_identifier(name)
                targets[text] = fed[fold_name(name)]
                texts[text] = name, types[targets[text]]
    warning = leading_zeros.mark_texts(texts)
    if warning is None:
        return table
    padded = F.when(warning.isNotNull(), leading_zeros.list_in_texts(targets))
    return table.with_rows(table.rows.withColumns({EXTRA + LEADING_ZEROS: warning, EXTRA + PADDED_NUMBERS: padded}))


def _open_parquet(spark: SparkSession, paths: Sequence[str], *, partial: bool) -> TabularInput:
    """Open Parquet files, with pyarrow if Spark cannot read their timestamps exactly."""
    frame = parquet.read_parquet(spark, paths)
    listed = spark.read.format("binaryFile").load(list(paths)) if frame is None else frame
    uris = listed.inputFiles()
    delta.reject_table_files(spark, uris)
    footers = parquet.read_footers(spark, uris, remote=partial)
    if frame is None or footers.has_nanoseconds:
        table = _open_frame(arrow.read_parquet(spark, paths), repeatable=False)
    else:
        check_schema(frame.schema)
        location = [F.col("_metadata.file_path").alias(SRC), F.col("_metadata.file_block_start").alias(BLOCK)]
        rows = frame.select(*location, *map(quote_identifier, frame.columns))
        table = TabularInput(Request(rows, repeatable=True), flat="key" not in frame.columns)
    table = replace(table, may_be_untyped=True)
    absent = footers.find_absent(F.col(SRC))
    return table if absent is None else table.with_rows(table.rows.withColumn(ABSENT, absent))


def _open_frame(frame: DataFrame, *, repeatable: bool, held: bool = False) -> TabularInput:
    check_schema(frame.schema)
    arrow.require_unique_names(frame.columns)
    block = F.col(BLOCK) if UNORDERED in frame.columns else F.lit(0)
    rows = frame.withColumns({SRC: get_column(frame, SRC, "string"), BLOCK: block.cast("bigint")})
    request = Request(rows.drop(UNORDERED), repeatable, held, is_unordered=UNORDERED in frame.columns)
    return TabularInput(request, flat="key" not in frame.columns)
