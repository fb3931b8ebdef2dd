"""Read files with a Python function inside Spark tasks, as byte streams and in file order."""

from __future__ import annotations

import io
import math
import os
import sys
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import unquote

from lakelog.ingest.files import archives, detection, dialects
from lakelog.model.spark_functions import F
from lakelog.storage.file_reader import create_reader
from lakelog.storage.file_reader import escape_glob as escape_glob
from lakelog.storage.filesystem import to_volume_path
from lakelog.storage.location import resolve_local_path

if TYPE_CHECKING:
    import pyarrow
    from pyspark.sql import DataFrame, DataFrameReader, SparkSession

CODECS = {"gz": "gzip", "bz2": "bz2", "zst": "zstd", "zstd": "zstd", "lz4": "lz4", "zip": "zip"}
# The first bytes of files that are not text, with their format and its extension.
SIGNATURES = {
    b"\x1f\x8b\x08": ("gzip", ".gz"),
    b"\x28\xb5\x2f\xfd": ("zstd", ".zst"),
    b"\x04\x22\x4d\x18": ("LZ4", ".lz4"),
    b"BZh91AY&SY": ("bzip2", ".bz2"),
    b"PK\x03\x04": ("zip", ".zip"),
    b"PAR1\x15": ("Parquet", ".parquet"),
}
# The number of decompressed bytes from which a file's layout is detected.
SAMPLE_BYTES = 1 << 20
# A read that fails returns nothing, so small reads keep the records before the damage.
READ_BYTES = 8192
# The maximum characters and records in one Arrow batch.
MAX_BATCH_CHARACTERS = 1 << 22
MAX_BATCH_RECORDS = 20_000
# From this many bytes of input on, Arrow converts the values that have their usual spelling.
LARGE_INPUT_BYTES = 1 << 20
# The rows of a file that cannot be split are spread over one task for this many of its bytes, up to the maximum.
SPREAD_BYTES = 4 << 20
MAX_SPREAD_TASKS = 1000
# The number of consecutive rows that stay together.
SPREAD_ROWS = 1 << 16
WITHOUT_CHECKSUMS = {"fs.file.impl": "org.apache.hadoop.fs.RawLocalFileSystem", "fs.file.impl.disable.cache": "true"}


class FileState(NamedTuple):
    """The size of a file, and the time of its last change in microseconds."""

    size: int
    modified: int


def list_input_files(frame: DataFrame) -> list[str]:
    """List the URIs of the files that a DataFrame reads, sorted. Runs no Spark job."""
    return sorted(frame.inputFiles())


def resolve_local_files(spark: SparkSession, uris: Sequence[str]) -> list[str] | None:
    """Return the paths at which this process can open the files, or None if only Spark can read some of them."""
    paths = [unquote(path) for uri in uris if (path := to_volume_path(uri) or resolve_local_path(spark, uri))]
    return paths if len(paths) == len(uris) else None


def read_states(spark: SparkSession, paths: Sequence[str], uris: Sequence[str]) -> dict[str, FileState]:
    """Return the state of each of the files ``uris``, which ``paths`` expand to. Remote ones take a Spark job."""
    local = resolve_local_files(spark, uris)
    if local is not None:
        return dict(zip(uris, map(_read_local_state, local), strict=True))
    files = create_reader(spark).format("binaryFile").load(list(paths))
    rows = files.selectExpr("_metadata.file_path", "length", "unix_micros(modificationTime)").collect()
    return {uri: FileState(size, modified) for uri, size, modified in sorted(rows)}


def _read_local_state(path: str) -> FileState:
    if not os.path.isfile(path):
        return FileState(0, 0)
    status = os.stat(path)
    return FileState(status.st_size, status.st_mtime_ns // 1000)


def create_text_reader(spark: SparkSession, uris: Sequence[str]) -> DataFrameReader:
    """Create a reader that ignores the hidden checksums of local files, as Python does.

    Spark leaves a checksum beside each file that it writes, and would reject the file after a line was corrected. For a
    name with a colon, Hadoop cannot even form the path of the checksum.
    """
    names = map(os.path.split, resolve_local_files(spark, uris) or ())
    needs_raw_files = any(":" in name or os.path.exists(f"{folder}/.{name}.crc") for folder, name in names)
    return create_reader(spark).options(**WITHOUT_CHECKSUMS) if needs_raw_files else create_reader(spark)


def ship_modules(*names: str) -> None:
    """Send the code of modules with each plan that uses it, because executors may not have lakelog installed."""
    from pyspark import cloudpickle

    for name in (archives.__name__, detection.__name__, dialects.__name__, __name__, *names):
        cloudpickle.register_pickle_by_value(sys.modules[name])  # type: ignore[no-untyped-call]


def spread_rows(rows: DataFrame, sizes: Collection[int]) -> DataFrame:
    """Spread the rows of files that were read whole over several tasks, if one large file would hold up the others.

    Each run of consecutive rows gets its own ``block``, which keeps the input order.
    """
    if max(sizes, default=0) < max(SPREAD_BYTES, sum(sizes) // 8):
        return rows
    tasks = min(math.ceil(sum(sizes) / SPREAD_BYTES), MAX_SPREAD_TASKS)
    numbered = rows.withColumn("position", F.monotonically_increasing_id())
    blocks = numbered.withColumn("block", F.expr(f"position DIV {SPREAD_ROWS}"))
    return blocks.repartition(tasks, "block").sortWithinPartitions("position").drop("position")


def map_files(
    spark: SparkSession, paths: Sequence[str], read: Callable[[str, Any], Iterator[pyarrow.RecordBatch]], schema: str
) -> DataFrame:
    """Build a DataFrame by applying a function to each file.

    Local and mounted files are streamed on the executor. Spark downloads other files with its own credentials and
    passes each one in memory, which limits them to 2 GB.

    Args:
        paths: Files, directories or patterns, as Spark accepts them.
        read: Takes a file's URI and its decompressed byte stream, and yields batches that match ``schema``.
        schema: The output columns as DDL.
    """
    ship_modules(getattr(read, "func", read).__module__)
    files = create_reader(spark).format("binaryFile").load(list(paths))
    remote = not all(uri.startswith("file:") or to_volume_path(uri) for uri in list_input_files(files))
    content = F.col("content") if remote else F.lit(None).cast("binary").alias("content")
    frame = files.select("path", F.col("_metadata.file_path").alias("uri"), content)

    def read_files(batches: Iterable[pyarrow.RecordBatch]) -> Iterator[pyarrow.RecordBatch]:
        for batch in batches:
            for row in batch.to_pylist():
                with open_stream(row["path"], row["content"]) as data:
                    yield from read(row["uri"], data)

    return frame.mapInArrow(read_files, schema)


def join_lines(lines: pyarrow.Array) -> bytes:
    """Join an array of lines, and end each with a line feed."""
    import pyarrow
    from pyarrow import compute

    as_list = pyarrow.ListArray.from_arrays([0, len(lines)], lines.cast(pyarrow.binary()))
    return bytes(compute.binary_join(as_list, b"\n")[0].as_py()) + b"\n"


def get_codec(path: str) -> str | None:
    """Return the compression codec that a file's extension specifies."""
    return CODECS.get(path.rsplit(".", 1)[-1].lower())


def open_stream(path: str, content: bytes | None) -> Any:
    """Open a file as a byte stream, decompressing it according to its extension."""
    import pyarrow

    source = pyarrow.OSFile(path.partition(":")[2]) if content is None else pyarrow.BufferReader(content)
    return decompress(source, path)


def decompress(source: Any, name: str) -> Any:
    """Wrap a seekable pyarrow file in the decompression that its name calls for."""
    import pyarrow

    codec = get_codec(name)
    if codec == "zip":
        return archives.ZippedFile(source)
    return source if codec is None else pyarrow.CompressedInputStream(source, codec)


def describe_binary(start: bytes) -> str | None:
    """Say which format a file has if its first bytes show that it is not text."""
    for signature, (name, extension) in SIGNATURES.items():
        if start.startswith(signature):
            return f"it is {name} data, but its name does not say so. Add {extension} to the name"
    return None


class SampledStream(io.RawIOBase):
    """The byte stream of a text file, whose start is read ahead for detection.

    Attributes:
        sample: The first bytes. Reading the stream returns them too.
        complete: The sample is the entire file.
        error: The error that ended the sample. Reading the stream raises it at that position.
    """

    def __init__(self, data: Any) -> None:
        self._data = data
        self._unread = io.BytesIO()
        self.error: Exception | None = None
        try:
            while self._unread.tell() < SAMPLE_BYTES and (chunk := data.read(READ_BYTES)):
                self._unread.write(chunk)
        except (OSError, ValueError) as error:
            self.error = error
        if reason := describe_binary(self._unread.getvalue()):
            self.error = archives.ArchiveError(reason)
            self._unread.truncate(0)
        self.sample = self._unread.getvalue()
        self.complete = self.error is None and len(self.sample) < SAMPLE_BYTES
        self._unread.seek(0)

    def readable(self) -> bool:
        """Return True."""
        return True

    def readinto(self, buffer: Any) -> int:
        """Read from the sample, and then from the rest of the file."""
        if size := self._unread.readinto(buffer):
            return size
        if self.error is not None:
            raise self.error
        return int(self._data.readinto(buffer))


def describe_read_error(error: Exception, where: str = "") -> str:
    """Describe a failure to read, decompress or decode a file."""
    if getattr(error, "errno", None) or isinstance(error, archives.ArchiveError):
        return f"cannot be read{where}: {error}"
    return f"cannot be read{where}: the file is corrupt or has the wrong extension ({error})"


def describe_long_record(limit: int) -> str:
    """Describe the problem of a record that exceeds the size limit."""
    return (
        f"the record is longer than the limit of {limit:,} bytes. Check for a missing line break or closing quote, or"
        " raise max.message.bytes to the record's size"
    )
