"""Read files with a Python function inside Spark tasks, as byte streams and in file order."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    import pyarrow
    from pyspark.sql import DataFrame, SparkSession

CODECS = {"gz": "gzip", "bz2": "bz2", "zst": "zstd", "lz4": "lz4"}


def map_files(
    spark: SparkSession, paths: Sequence[str], read: Callable[[str, Any], Iterator[pyarrow.RecordBatch]], schema: str
) -> DataFrame:
    """Build a DataFrame by applying a function to each file.

    Local and mounted files are streamed on the executor. Spark downloads other files with its own credentials and
    passes each one in memory, which limits them to 2 GB.

    Args:
        spark: The session.
        paths: Files, directories or patterns, as Spark accepts them.
        read: Takes a file's URI and its decompressed byte stream, and yields batches that match ``schema``.
        schema: The output columns as DDL.
    """
    from pyspark import cloudpickle
    from pyspark.sql import functions as F

    # Ship the code with the plan, because executors may not have lakelog installed.
    for module in (sys.modules[__name__], sys.modules[getattr(read, "func", read).__module__]):
        cloudpickle.register_pickle_by_value(module)  # type: ignore[no-untyped-call]
    files = spark.read.format("binaryFile").load(list(paths))
    remote = any(not path.startswith("file:") for path in _peek_paths(files))
    content = F.col("content") if remote else F.lit(None).cast("binary").alias("content")
    frame = files.select("path", F.col("_metadata.file_path").alias("uri"), content)

    def read_files(batches: Iterable[pyarrow.RecordBatch]) -> Iterator[pyarrow.RecordBatch]:
        for batch in batches:
            for row in batch.to_pylist():
                with open_stream(row["path"], row["content"]) as data:
                    yield from read(row["uri"], data)

    return frame.mapInArrow(read_files, schema)


def _peek_paths(files: DataFrame) -> list[str]:
    """Return the first file's path, if any. All files of a call are on the same file system."""
    return [row["path"] for row in files.select("path").limit(1).collect()]


def open_stream(path: str, content: bytes | None) -> Any:
    """Open a file as a byte stream, decompressing it according to its extension."""
    import pyarrow

    source = pyarrow.OSFile(path[len("file:") :]) if content is None else pyarrow.BufferReader(content)
    codec = CODECS.get(path.rsplit(".", 1)[-1])
    return source if codec is None else pyarrow.CompressedInputStream(source, codec)
