"""Read Parquet files with Spark, merging their schemas, and find in their footers what Spark hides."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any
from urllib.parse import unquote

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest.files import arrow, int96
from lakelog.ingest.files.file_order import look_up_file
from lakelog.ingest.files.tasks import WITHOUT_CHECKSUMS, escape_glob, resolve_local_files
from lakelog.model.spark_functions import F
from lakelog.storage.error_conditions import has_condition
from lakelog.storage.file_reader import create_reader
from lakelog.storage.input_access import can_open_directly, open_directly
from lakelog.storage.workarounds.arrow_schemas import to_arrow_schema

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame, SparkSession

MIXED_TIMESTAMPS = re.compile(r'data types "TIMESTAMP(_NTZ)?" and "TIMESTAMP(_NTZ)?"')
# Spark reads Parquet's type for a column of only NULLs as INT, which conflicts with its type in the other files.
MIXED_WITH_NULLS = re.compile(r'data types ("INT" and|"[^"]*" and "INT")')


def read_parquet(spark: SparkSession, paths: Sequence[str]) -> DataFrame | None:
    """Read Parquet files. Return None if only pyarrow can read them.

    Their timestamps then have nanoseconds, or only some of the files have a zone, or a type for a column.
    Or Spark rejects a column's type, such as a time of day, and pyarrow's reader names the column.

    A column missing from a file is NULL there, as it would be if the file were appended alone.

    Raises:
        InvalidRequest: A column has different types in two files, a name is duplicated, or there is no file.
    """
    reader = create_reader(spark)
    if any(":" in path.rpartition("/")[2] for path in paths) and resolve_local_files(spark, paths):
        # Hadoop cannot form the path of such a file's checksum.
        reader = reader.options(**WITHOUT_CHECKSUMS)
    try:
        # Without mergeSchema, Spark applies one file's schema to all of them.
        rows = reader.option("mergeSchema", "true").parquet(*paths)
        # Spark Connect analyzes lazily, so trigger schema errors here.
        rows.schema  # noqa: B018
        return rows
    except Exception as error:
        if (
            has_condition(error, "PARQUET_TYPE_ILLEGAL", "UNSUPPORTED_TIME_TYPE")
            or MIXED_TIMESTAMPS.search(str(error))
            or MIXED_WITH_NULLS.search(str(error))
        ):
            return None
        if translated := _translate_schema_error(error, paths):
            raise translated from error
        raise


@dataclass(frozen=True)
class Footers:
    """What the files of one append contain.

    Attributes:
        columns: By file URI, the names of the columns and of the fields of a ``value`` struct, and the dotted
            lower-case paths of nested fields.
        has_nanoseconds: An INT96 timestamp has nanoseconds, which Spark would silently drop.
    """

    columns: dict[str, set[str]]
    has_nanoseconds: bool

    def find_absent(self, src: Column) -> Column | None:
        """Build the array of columns that only other files have. Return None if all files have the same."""
        every = {name.lower(): name for names in self.columns.values() for name in names}
        absent = {
            uri: [every[name] for name in sorted(missing)]
            for uri, names in self.columns.items()
            if (missing := every.keys() - map(str.lower, names))
        }
        if not absent:
            return None
        return F.coalesce(look_up_file(absent, src, "array<string>"), F.array())


def read_footers(spark: SparkSession, uris: Sequence[str], *, remote: bool = False) -> Footers:
    """Inspect the files that this process can open. With ``remote``, also find the columns of other files.

    The driver reads each footer, and the INT96 columns of files that Spark did not write. Each of several files that
    only Spark can open takes a small Spark job.
    """
    local = resolve_local_files(spark, uris)
    locations = list(map(unquote, uris)) if local is None else local
    columns: dict[str, set[str]] = {}
    has_nanoseconds = False
    for uri, location in zip(uris, locations, strict=True):
        footer = _read_footer(uri, location) if local or can_open_directly(spark, location) else None
        if footer is not None:
            columns |= footer.columns
            has_nanoseconds = has_nanoseconds or footer.has_nanoseconds
        elif local is None:
            return Footers(_read_remote_columns(spark, uris) if remote and len(uris) > 1 else {}, has_nanoseconds)
    return Footers(columns, has_nanoseconds)


def _read_footer(uri: str, location: str) -> Footers | None:
    """Inspect one file, or return None if that fails. Spark reports a file that it cannot read either."""
    import pyarrow
    from pyarrow import parquet as files

    try:
        with open_directly(location) as data:
            file = files.ParquetFile(data)
            return Footers({uri: _list_columns(file.schema_arrow)}, _has_int96_nanoseconds(data, file))
    except (OSError, InvalidRequest, pyarrow.ArrowException):
        return None


def _read_remote_columns(spark: SparkSession, uris: Sequence[str]) -> dict[str, set[str]]:
    """Read each file's schema through Spark, which has the credentials."""

    columns = {}
    for uri in uris:
        path = escape_glob(unquote(uri))
        rows = read_parquet(spark, [path])
        schema = (arrow.read_parquet(spark, [path]).drop(arrow.SRC, arrow.PROBLEM) if rows is None else rows).schema
        columns[uri] = _list_columns(to_arrow_schema(schema))
    return columns


def _list_columns(schema: Any) -> set[str]:
    """List the names of an Arrow schema as `Footers.columns` has them."""
    paths = list(_list_paths(schema))
    in_value = [path[1:] for path in paths if path[0] == "value" and len(path) > 1]
    return {path[0] if len(path) == 1 else ".".join(path).lower() for path in (*paths, *in_value)}


def _list_paths(fields: Any) -> Iterator[tuple[str, ...]]:
    import pyarrow

    for field in fields:
        yield (field.name,)
        if pyarrow.types.is_struct(field.type):
            yield from ((field.name, *path) for path in _list_paths(field.type))


def _has_int96_nanoseconds(data: Any, file: Any) -> bool:
    is_from_spark = b"org.apache.spark.version" in (file.metadata.metadata or {})
    columns = [] if is_from_spark else int96.list_columns(file)
    return bool(columns) and any(problems for _, problems in int96.read_batches(data, columns))


def _translate_schema_error(error: Exception, paths: Sequence[str]) -> InvalidRequest | None:
    """Translate a Spark schema error to `InvalidRequest`. Return None for other errors."""
    if has_condition(error, "CANNOT_MERGE"):
        match = re.search(r'data types "([^"]*)" and "([^"]*)"', str(error))
        return arrow.build_type_conflict_error(
            f"{match.group(1)} and {match.group(2)}" if match else "the schemas cannot be merged"
        )
    if has_condition(error, "UNABLE_TO_INFER_SCHEMA"):
        return InvalidRequest(f"{', '.join(paths[:3])}: there is no Parquet file.", effect=NOTHING_WRITTEN)
    if has_condition(error, "COLUMN_ALREADY_EXISTS"):
        match = re.search(r"The column `(.*)` already exists", str(error))
        name = f": {match.group(1)}" if match else ""
        return InvalidRequest(
            f"{', '.join(paths[:3])}: two columns have the same name, ignoring case{name}.",
            effect=NOTHING_WRITTEN,
            fix="Rename or drop one of them.",
            file=paths[0],
        )
    return None
