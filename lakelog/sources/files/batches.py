"""Choose the files that share an append."""

from __future__ import annotations

import functools
import re
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.errors import InvalidRequest
from lakelog.ingest.columns import list_names
from lakelog.ingest.files.detection import identify_header
from lakelog.ingest.files.tasks import get_codec
from lakelog.ingest.inputs.opening import FileOptions, build_csv_settings, detect_format
from lakelog.ingest.inputs.tabular import flatten_types
from lakelog.sources.files.bad_files import has_quarantine
from lakelog.sources.files.contents import Contents
from lakelog.sources.files.listing import File
from lakelog.sources.files.plan import Load
from lakelog.sources.files.settings import DirectorySettings
from lakelog.storage.session import count_cores

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from lakelog.api.topic import Topic

# The files and bytes that one append takes for every `BATCH_CORES` cores, and at least.
BATCH_FILES = 200
BATCH_BYTES = 256 << 20
BATCH_CORES = 4
# The statement that commits an append lists its files, so their number is limited on any cluster.
MAX_BATCH_FILES = 2000
# Names that sort the same way as their URIs, which determine the order of files within one append.
PLAIN_NAME = re.compile(r"[A-Za-z0-9._/=-]+")


class BatchLimit:
    """The size of an append on a session, which is asked for its cores only if a batch outgrows the smallest size."""

    def __init__(self, spark: SparkSession | None) -> None:
        self._spark = spark

    @functools.cached_property
    def _scale(self) -> float:
        return count_cores(self._spark) / BATCH_CORES

    def admits(self, batch: Sequence[File], file: File) -> bool:
        """Return whether a file can join others in one append."""
        size = sum(member.size for member in batch) + file.size
        scale = max((len(batch) + 1) / BATCH_FILES, size / BATCH_BYTES)
        is_plain = all(PLAIN_NAME.fullmatch(member.name) for member in (batch[-1], file))
        return is_plain and len(batch) < MAX_BATCH_FILES and (scale <= 1 or scale <= self._scale)


def group_loads(
    topic: Topic, source: DirectorySettings, loads: Sequence[Load], contents: Contents
) -> Iterator[list[Load]]:
    """Group consecutive files of one format, fingerprinting each as its batch is built.

    A file goes alone if it is a dump, Parquet, CSV with another header or out of order, if its name is not new, or if
    records can be quarantined.
    """
    can_share = not source.sync and not has_quarantine(topic)
    limit = BatchLimit(topic.log.spark)
    batch: dict[File, Load] = {}
    batch_key: object = None
    for load in loads:
        file = load.delivery.files[0]
        key = _get_batch_key(topic, source, file, contents) if can_share and load.is_ordinary else None
        if batch:
            is_in_order = not source.is_change_stream or file.name > next(reversed(batch)).name
            if key is None or key != batch_key or not is_in_order or not limit.admits(list(batch), file):
                yield list(batch.values())
                batch = {}
        batch[file] = load
        batch_key = key
    if batch:
        yield list(batch.values())


def _get_batch_key(topic: Topic, source: DirectorySettings, file: File, contents: Contents) -> object:
    """Return a key that is equal for files that can share an append, or None if the file must go alone."""
    options = replace(FileOptions.of(**source.files), mapping=source.mapping)
    try:
        form = detect_format([file.path], options.form, messages=bool(source.decode))
    except InvalidRequest:
        # Its own append reports that, after the files before it.
        return None
    if form == "ndjson":
        return form
    if form != "csv" or get_codec(file.name):
        return None
    settings = build_csv_settings(options, flatten_types(topic.types), list_names("key", topic.types.key))
    head = contents.read_head(file)
    return identify_header(head, len(head) == file.size, file.name, settings)


def split_batch(batch: Sequence[Load], message: str) -> list[Sequence[Load]]:
    """Split a failed batch around the first file that the error's message names, or else around its first file.

    An error that names no file concerns the columns or the settings, and so usually every file.
    """
    named = (index for index, load in enumerate(batch) if f"/{load.delivery.name}" in message)
    index = next(named, 0)
    middle = (index + 1 + len(batch)) // 2
    parts = (batch[:index], batch[index : index + 1], batch[index + 1 : middle], batch[middle:])
    return [part for part in parts if part]
