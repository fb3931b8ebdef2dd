"""Read a sample of a directory, from which ``lakelog init`` derives a topic."""

from __future__ import annotations

import math
import os
from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial, reduce
from typing import TYPE_CHECKING

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest, extend_message
from lakelog.ingest.columns import fold_name
from lakelog.ingest.files.partitions import parse_folders
from lakelog.ingest.files.tasks import get_codec
from lakelog.ingest.inputs.inference import infer_topic
from lakelog.ingest.inputs.json_lines import JsonLines
from lakelog.ingest.inputs.opening import FileOptions, detect_format, open_files
from lakelog.ingest.inputs.tabular import TabularInput
from lakelog.ingest.messages.kafka import DerivedTopic
from lakelog.ingest.options import ValueFormats
from lakelog.model.hints import locate_source_option, replace_hint, spell_option
from lakelog.model.names import to_local_path
from lakelog.model.widening import MAX_PRECISION, add_fields, build_struct, count_digits
from lakelog.sources.files.batches import BATCH_BYTES
from lakelog.sources.files.deliveries import list_finished
from lakelog.sources.files.file_rows import FileRows, read_rows
from lakelog.sources.files.listing import File
from lakelog.sources.files.sampling.renamings import Renaming, find_renamings, select_aliases
from lakelog.sources.files.settings import DirectorySettings
from lakelog.sources.sample import Sample, guess_columns
from lakelog.storage import tables

if TYPE_CHECKING:
    from pyspark.sql import SparkSession
    from pyspark.sql.types import DataType

# The rows and the unpacked bytes that the sampled files share. A wide file reaches the second limit first.
SAMPLE_ROWS = 50_000
SAMPLE_BYTES = 4 << 20
# However many files there are, each has enough rows to be compared with the next.
MIN_FILE_BYTES = 16 << 10
# The number of files from which the types are inferred, which covers a few years of daily exports.
SAMPLE_FILES = 1000


@dataclass(frozen=True)
class FileSample(Sample):
    """A sample of the files in a directory.

    Attributes:
        renamings: The columns that changed their names. The schema and the rows have each confirmed column once.
        files: What was read of each file, oldest first.
    """

    renamings: Sequence[Renaming] = ()
    files: Mapping[File, FileRows] = field(default_factory=dict)


def list_in_order(source: DirectorySettings) -> list[File]:
    """List the finished files of a directory, oldest first."""
    files = {file.name: file for file in list_finished(source)}
    return [files[name] for name in source.sort(files)]


def choose_files(source: DirectorySettings) -> list[File]:
    """Return the first files of a directory, up to a limit, and the last, which has the newest columns."""
    files = list_in_order(source)
    if not files:
        taken = [
            file for file in source.list_files() if source.takes(file.name) and not source.is_unfinished(file.name)
        ]
        empty = [f" {file.name} is empty." for file in taken if not file.size]
        raise InvalidRequest(
            f"{source} has no file to infer the columns from.{''.join(empty[:1])}",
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
    start_spark: Callable[[], SparkSession], source: DirectorySettings, keys: Sequence[str], named: Collection[str] = ()
) -> FileSample | DerivedTopic:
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
    if not any(found.names for found in readable.values()):
        raise InvalidRequest(
            f"{files[-1].path} is empty, so it has no columns to infer.",
            effect=NOTHING_WRITTEN,
            fix="Put a file with rows there.",
        )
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

    def sample_group(group: Mapping[File, FileRows], formats: ValueFormats) -> FileSample:
        file, first = next(iter(group.items()))
        rows = [row for found in group.values() for row in found.rows]
        schema = guess_columns(first.form, first.layout, rows, formats, keys)
        notes = tuple(dict.fromkeys(note for found in group.values() for note in found.notes))
        return FileSample(
            schema,
            rows,
            inputs={file.name: partial(open_group, group)},
            warnings=notes,
            file_lengths=[len(found.rows) for found in group.values()],
        )

    def sample_all(formats: ValueFormats) -> FileSample:
        return reduce(_combine_samples, (sample_group(group, formats) for group in groups.values()))

    sample = sample_all(options.formats)
    if all(found.form != "parquet" for found in readable.values()):
        sample = replace(sample, infer_schema=lambda formats: sample_all(formats).schema)
    warnings = (*sample.warnings, *_describe_bad_files(errors), *_describe_skipped_folders(source))
    delimiters = {found.csv_layout.delimiter for found in readable.values() if found.csv_layout}
    written = tuple(dict.fromkeys(name for found in readable.values() for name in found.written_names))
    return replace(
        sample, warnings=warnings, delimiters=delimiters, renamings=renamings, files=readable, written_names=written
    )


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


def _describe_bad_files(errors: Sequence[InvalidRequest]) -> list[str]:
    advice = (
        f"The file was not sampled. Before a run, have it corrected, or add it to {locate_source_option('exclude')}."
    )
    return [f"{error.problem} {advice}" for error in errors]


def _describe_skipped_folders(source: DirectorySettings) -> list[str]:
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


def _combine_samples(earlier: FileSample, later: FileSample) -> FileSample:
    """Combine the samples of two layouts. A column keeps its first spelling."""
    types = {column.name: column.dataType for column in earlier.schema}
    spellings = {fold_name(name): name for name in types}
    renames = {name: spellings.get(fold_name(name), name) for name in later.schema.names}
    for column in later.schema:
        name = renames[column.name]
        types[name] = _combine_types(types.get(name, column.dataType), column.dataType)
    rows = [{renames.get(name, name): value for name, value in row.items()} for row in later.rows]
    warnings = tuple(dict.fromkeys((*earlier.warnings, *later.warnings)))
    inputs = {**earlier.inputs, **later.inputs}
    lengths = [*earlier.file_lengths, *later.file_lengths]
    return FileSample(build_struct(types), [*earlier.rows, *rows], inputs, warnings, file_lengths=lengths)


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
