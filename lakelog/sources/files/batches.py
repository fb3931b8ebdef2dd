"""Choose the files that share an append."""

from __future__ import annotations

import functools
import itertools
import json
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.errors import LakelogError
from lakelog.ingest.columns import list_names
from lakelog.ingest.files.detection import CsvSettings, detect_json_layout, identify_header
from lakelog.ingest.files.partitions import parse_folders
from lakelog.ingest.files.tasks import decompress, get_codec
from lakelog.ingest.inputs.opening import FileOptions, build_csv_settings, detect_format
from lakelog.ingest.inputs.tabular import flatten_types
from lakelog.ingest.sharing import FileIndex
from lakelog.sources.files.contents import THREADS, Contents
from lakelog.sources.files.file_rows import open_unpacked
from lakelog.sources.files.listing import MAX_HEADER_BYTES, File
from lakelog.sources.files.plan import Load
from lakelog.sources.files.settings import DirectorySettings
from lakelog.storage.session import count_cores

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from lakelog.api.binding.context import TopicContext

# The files and bytes that one append takes for every `BATCH_CORES` cores, and at least.
BATCH_FILES = 1000
BATCH_BYTES = 256 << 20
BATCH_CORES = 4
# The statement that commits an append lists its files, so their number is limited on any cluster.
MAX_BATCH_FILES = 2000
# The files that are fingerprinted together. A run that stops early has read at most this many in vain.
READ_AHEAD_FILES = 4 * THREADS


class BatchLimit:
    """The size of an append on a session, which is asked for its cores only if a batch outgrows the smallest size."""

    def __init__(self, spark: SparkSession | None) -> None:
        self._spark = spark

    @functools.cached_property
    def _scale(self) -> float:
        return count_cores(self._spark) / BATCH_CORES

    def admits(self, batch: Sequence[File], file: File) -> bool:
        """Return whether the batch stays within its limits of files and bytes if this file is added."""
        size = sum(member.size for member in batch) + file.size
        scale = max((len(batch) + 1) / BATCH_FILES, size / BATCH_BYTES)
        return len(batch) < MAX_BATCH_FILES and (scale <= 1 or scale <= self._scale)


def group_loads(
    topic: TopicContext, source: DirectorySettings, loads: Sequence[Load], contents: Contents
) -> Iterator[list[Load]]:
    """Group consecutive files that are read in the same way, fingerprinting each as its batch is built.

    A file goes alone if it is a dump or unreadable, if its place is in doubt, or if its name is not new.
    """
    if source.sync or len(loads) < 2:
        yield from ([load] for load in loads)
        return
    options = replace(FileOptions.of(**source.files), mapping=source.mapping, decode=source.decode)
    columns = flatten_types(topic.types) if source.transform is None else source.transform.input_types
    settings = build_csv_settings(options, columns, list_names("key", topic.types.key))
    limit = BatchLimit(topic.log.spark)
    batch: list[Load] = []
    files: list[File] = []
    batch_key: object = None
    for index, load in enumerate(loads):
        if index % READ_AHEAD_FILES == 0:
            contents.read_ahead([later.delivery.files[0] for later in loads[index : index + READ_AHEAD_FILES]])
        file = load.delivery.files[0]
        key = _find_batch_key(file, options, settings, contents) if load.is_ordinary else None
        if key is not None and load.placement:
            key = (key, load.placement.later)
        if key is not None and (unpacked := contents.hash_unpacked(file)):
            file = file._replace(size=unpacked.size)
        if batch and (key is None or key != batch_key or not limit.admits(files, file)):
            yield batch
            batch = []
            files = []
        batch.append(load)
        files.append(file)
        batch_key = key
    yield batch


def _find_batch_key(file: File, options: FileOptions, settings: CsvSettings, contents: Contents) -> object:
    """Return a key that is equal for files that can share an append, or None if the file must go alone."""
    import pyarrow

    try:
        form = detect_format([file.path], options.form, messages=bool(options.decode))
        layout = _identify_layout(file, form, settings, contents)
    except (LakelogError, OSError, ValueError, pyarrow.ArrowException):
        # Its own append reports that, after the files before it.
        return None
    if layout is None:
        return None
    return form, layout, list(parse_folders(file.name.split("/")[:-1])), options.mapping.is_full_load(file.name)


def _identify_layout(file: File, form: str, settings: CsvSettings, contents: Contents) -> object:
    """Return a file's Parquet schema, CSV header or kind of JSON. A small file is not fetched again."""
    import pyarrow
    from pyarrow import parquet

    head = contents.read_head(file)
    is_whole = len(head) == file.size
    if form == "parquet" or get_codec(file.name):
        with decompress(pyarrow.BufferReader(head), file.name) if is_whole else open_unpacked(file) as data:
            if form == "parquet":
                footer = parquet.ParquetFile(data)
                return footer.schema_arrow, [column.physical_type for column in footer.schema]
            head = data.read(MAX_HEADER_BYTES)
            is_whole = len(head) < MAX_HEADER_BYTES
    if form == "csv":
        return identify_header(head, is_whole, file.name, settings)
    return detect_json_layout(head), json.detect_encoding(head).removesuffix("-sig")


def split_batch(paths: Sequence[str], culprits: Iterable[str]) -> list[slice]:
    """Split a batch that could not be appended, so that the files at fault go alone.

    If no culprit is known, the first file goes alone, because an error in the columns or the settings concerns every
    file. The files after the last culprit are halved, so that finding many culprits does not take quadratic time.
    """
    named = set(map(FileIndex(paths).find, culprits))
    alone = [index for index, path in enumerate(paths) if path in named] or [0]
    cuts = {0, *alone, *(index + 1 for index in alone), (alone[-1] + 1 + len(paths)) // 2, len(paths)}
    return [slice(start, end) for start, end in itertools.pairwise(sorted(cuts))]
