"""Vacuum a published table without deleting anything else in its directory.

A full VACUUM deletes every old file that the table does not use, such as a stream's checkpoint or another table. If
there are any, VACUUM LITE takes its place. It deletes only files that the Delta log names, and so misses those of
failed writes.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING
from urllib.parse import unquote, urlsplit

from lakelog.errors import CATALOG_RESTRICTED, InvalidRequest, NotReady
from lakelog.ingest.files.tasks import escape_glob
from lakelog.model.names import TableRef
from lakelog.publishing.definition import Definition
from lakelog.storage import history, tables
from lakelog.storage.errors import denies_path_access, get_condition
from lakelog.storage.statement import override_conf, use_writer_conf

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

DATA_FILE = r"part-\d+-[0-9a-f-]{36}[^/]*\.parquet"
VECTOR_FILE = r"(\w+/)?deletion_vector_[0-9a-f-]{36}\.bin"
# UniForm's files, which VACUUM leaves.
ICEBERG_FILE = r"metadata/[^/]+"


def vacuum_published(spark: SparkSession, table: TableRef) -> None:
    """Delete the table's own files that are past its retention.

    Raises:
        InvalidRequest: The catalog forbids it, or it would delete other files (CATALOG_RESTRICTED).
    """
    try:
        other = find_other_file(Definition.read(spark, table))
    except Exception as error:
        if not (isinstance(error, NotReady) or denies_path_access(error)):
            raise
        other = "any other files in its directory, which this user may not list"
    try:
        history.vacuum(spark, table, lite=other is not None)
    except Exception as error:
        if not get_condition(error).startswith("DELTA_CANNOT_VACUUM_LITE"):
            raise
        raise InvalidRequest(
            f"{table}: VACUUM was skipped, because it would also delete {other}. Move whatever is not the table's out"
            " of its directory.",
            name=CATALOG_RESTRICTED,
        ) from error


def find_other_file(definition: Definition) -> str | None:
    """Return the relative path of a file in the table's directory that is not the table's, or None.

    Raises:
        NotReady: The catalog gives no access to the directory.

    Cost: lists the directory.
    """
    spark = definition.spark
    location = (definition.detail["location"] or "").rstrip("/")
    if _is_managed_by_unity(location):
        return None
    folders = "".join(f"{re.escape(name)}=[^/]*/" for name in definition.partitioned_by)
    has_prefixes = definition.has_column_mapping or definition.is_enabled("delta.randomizeFilePrefixes")
    if has_prefixes:
        length = definition.properties.get("delta.randomPrefixLength", "2")
        folders = f"({folders}|[A-Za-z0-9]{{{length}}}/)?"
    own = [folders + DATA_FILE, VECTOR_FILE]
    if "iceberg" in definition.properties.get("delta.universalFormat.enabledFormats", ""):
        own.append(ICEBERG_FILE)
    is_own = re.compile("|".join(own)).fullmatch
    with tables.translate_errors(definition.table):
        paths = _list_files(spark, location, "")
        if has_prefixes:
            # A table in a directory such as eu/ differs from a random prefix only in its log, which is hidden.
            paths += _list_files(spark, location, "/*/_delta_log")
    return min((path for path in paths if not is_own(path)), default=None)


def _is_managed_by_unity(location: str) -> bool:
    """Return whether Unity Catalog chose the directory, in which case it allows no access by path.

    It may also keep the location to itself. No other writer can then have put files there.
    """
    return not location or "/__unitystorage/" in location or re.search(r"/tables/[0-9a-f-]{36}$", location) is not None


def _list_files(spark: SparkSession, location: str, pattern: str) -> list[str]:
    """List files by their paths within ``location``. Like VACUUM, Spark skips names that start with _ or a dot."""
    reader = spark.read.format("binaryFile").option("recursiveFileLookup", "true")
    try:
        with use_writer_conf(spark), override_conf(spark, history.LISTING_CONF):
            addresses = history.list_input_files(reader.load(escape_glob(location) + pattern))
    except Exception as error:
        if get_condition(error).startswith("PATH_NOT_FOUND"):
            return []
        raise
    folder = re.sub(r"^[^:/]+:(//[^/]*)?", "", location)
    return [unquote(urlsplit(address).path).removeprefix(f"{folder}/") for address in addresses]
