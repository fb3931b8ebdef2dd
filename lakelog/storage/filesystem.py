"""List, read and delete files and directories outside Delta transactions."""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import uuid
from collections.abc import Sequence
from functools import lru_cache
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from lakelog.errors import InvalidRequest
from lakelog.model.names import TableRef, get_scheme, quote_identifier, quote_literal, to_local_path
from lakelog.model.spark_functions import F
from lakelog.storage.deltars.stores import get_key, get_storage_options
from lakelog.storage.errors import get_condition
from lakelog.storage.location import locate_schema, qualify_location, resolve_local_path
from lakelog.storage.session import get_conf
from lakelog.storage.store_settings import DEFAULT_REGION, S3_SCHEMES, get_bucket

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

# What a table directory contains before its first commit or after an interrupted deletion.
LEFTOVER_ENTRY = re.compile(r"_delta_log|(partition|bucket)=-?\d+")
# A commit or a checkpoint. The temporary file of a commit starts with a dot.
VERSIONED_FILE = re.compile(r"\d{20}\.")
# Where Databricks mounts Unity Catalog volumes.
VOLUMES = "/Volumes/"


def to_volume_path(location: str) -> str | None:
    """Return the mounted path of a location in a Databricks volume, which Spark reports under the dbfs scheme."""
    scheme, separator, rest = location.partition(":")
    path = rest if separator and scheme == "dbfs" else location
    return path if path.startswith(VOLUMES) and os.environ.get("DATABRICKS_RUNTIME_VERSION") else None


def _resolve_mounted_path(spark: SparkSession, location: str) -> str | None:
    return to_volume_path(location) or resolve_local_path(spark, location)


def resolve_client_location(spark: SparkSession, location: str) -> str:
    """Return the path or URI under which `open_filesystem` finds one of Spark's locations."""
    return _resolve_mounted_path(spark, location) or qualify_location(spark, location)


def open_filesystem(location: str) -> tuple[Any, str]:
    """Resolve a path or URI to a pyarrow file system and path, with the same access to S3 as delta-rs has."""
    from pyarrow import fs

    try:
        path = to_volume_path(location) or to_local_path(location)
        if path is not None:
            return fs.LocalFileSystem(), path
        if get_scheme(location) in S3_SCHEMES and "?" not in _to_uri(location):
            options = get_storage_options(TableRef(path=location))
            bucket = get_bucket(location)
            return _open_s3(bucket, **options), f"{bucket}/{get_key(location)}".rstrip("/")
        return fs.FileSystem.from_uri(_to_uri(location))  # type: ignore[no-any-return]
    except Exception as error:
        raise InvalidRequest(f"{location}: pyarrow cannot open this file system: {error}") from error


@lru_cache(maxsize=16)
def _open_s3(bucket: str, **options: str) -> Any:
    from pyarrow import fs

    endpoint = options.get("aws_endpoint")
    return fs.S3FileSystem(
        access_key=options.get("aws_access_key_id"),
        secret_key=options.get("aws_secret_access_key"),
        session_token=options.get("aws_session_token"),
        anonymous="aws_skip_signature" in options,
        # A source's bucket may be in another region than the lake's.
        region=options.get("aws_region", DEFAULT_REGION) if endpoint else fs.resolve_s3_region(bucket),
        endpoint_override=endpoint,
    )


def _to_uri(location: str) -> str:
    """Convert an unescaped Hadoop location to a URI, keeping pyarrow options such as ``?region=…``."""
    base, separator, options = location.partition("?")
    if separator and not re.match(r"[a-z_]+=", options):
        base = location
        options = ""
    store, path = re.match(r"([^:/]+:(?://[^/]*)?)(.*)", base, re.DOTALL).groups()  # type: ignore[union-attr]
    return re.sub(r"^s3[an]://", "s3://", store) + quote(path) + (f"?{options}" if options else "")


def list_directory(spark: SparkSession, folder: str) -> list[str]:
    """List a directory's entries, sorted. Return an empty list if the directory does not exist.

    On remote storage, only entries that contain data files are listed, and one Spark job lists all files.
    """
    path = _resolve_mounted_path(spark, folder)
    if path is not None:
        try:
            return sorted(os.listdir(path))
        except FileNotFoundError:
            return []
        except NotADirectoryError as error:
            raise InvalidRequest(
                f"{folder} is a file. The root of a lake must be a directory.", name="NOT_A_LAKE"
            ) from error
    uri = qualify_location(spark, folder).rstrip("/")
    store = r"^[^:/]+:(//[^/]*)?"
    name = F.regexp_extract("path", rf"{store}{re.escape(re.sub(store, '', uri))}/([^/]+)", 2)
    files = spark.read.format("binaryFile").option("recursiveFileLookup", "true")
    try:
        return sorted(row[0] for row in files.load(uri).select(name).distinct().collect())
    except Exception as error:
        if get_condition(error).startswith("PATH_NOT_FOUND"):
            return []
        raise


def is_leftover_directory(spark: SparkSession, folder: str) -> bool:
    """Return whether a local directory without a table is left over from an interrupted create or delete."""
    path = resolve_local_path(spark, folder)
    entries = list_directory(spark, folder) if path is not None else []
    return bool(entries) and all(LEFTOVER_ENTRY.fullmatch(name) for name in entries)


def remove_unused_log(spark: SparkSession, table: TableRef) -> None:
    """Remove a local ``_delta_log`` without commits, beside which Delta creates no table. The caller holds the lock.

    A creation leaves one if it fails, as on a full disk.
    """
    location = table.path
    if location is None and (schema := locate_schema(spark, table)):
        location = f"{schema.rstrip('/')}/{table.name[-1].lower()}"
    path = resolve_local_path(spark, location) if location else None
    if path is None or not os.path.isdir(folder := os.path.join(path, "_delta_log")):
        return
    if not any(VERSIONED_FILE.match(name) for _, _, names in os.walk(folder) for name in names):
        shutil.rmtree(folder)


def contains_files(spark: SparkSession, folder: str) -> bool:
    """Return whether a directory tree contains any file. Cost: on remote storage, one Spark job to list it."""
    path = _resolve_mounted_path(spark, folder)
    return bool(list_directory(spark, folder)) if path is None else any(files for _, _, files in os.walk(path))


def has_in_memory_catalog(spark: SparkSession) -> bool:
    """Return whether the session uses an in-memory catalog, which other processes cannot see."""
    return get_conf(spark, "spark.sql.catalogImplementation") == "in-memory"


def _resolve_with_pyarrow(uri: str) -> tuple[Any, str]:
    """Resolve a directory to a pyarrow file system and path, in order to delete it.

    Raises:
        InvalidRequest: pyarrow cannot reach or find the directory.
    """
    from pyarrow import fs

    try:
        files, path = open_filesystem(uri)
        if files.get_file_info(path).type == fs.FileType.Directory:
            return files, path
        reason = "pyarrow cannot find it"
    except (InvalidRequest, OSError) as error:
        reason = str(error).splitlines()[0]
    raise InvalidRequest(
        f"{uri} cannot be removed from here: {reason}. Remove it with your storage provider's tools, then delete the"
        " topic again.",
        name="NOT_REMOVABLE",
    )


def require_removable(spark: SparkSession, folder: str) -> None:
    """Check that `remove` can reach a directory, without changing anything."""
    if _resolve_mounted_path(spark, folder) is None and not has_in_memory_catalog(spark):
        _resolve_with_pyarrow(qualify_location(spark, folder))


def remove(spark: SparkSession, folder: str) -> None:
    """Delete a directory recursively, if it exists.

    A remote directory is deleted by dropping a temporary schema located there, provided that the catalog is private to
    the session. Otherwise pyarrow deletes it, using credentials from the environment.

    Raises:
        InvalidRequest: The directory cannot be removed from this process. It is unchanged.
    """
    path = _resolve_mounted_path(spark, folder)
    if path is not None:
        with contextlib.suppress(FileNotFoundError):
            shutil.rmtree(path) if os.path.isdir(path) and not os.path.islink(path) else os.remove(path)
        return
    uri = qualify_location(spark, folder)
    if has_in_memory_catalog(spark):
        schema = quote_identifier(f"lakelog_{uuid.uuid4().hex}")
        spark.sql(f"CREATE SCHEMA {schema} LOCATION {quote_literal(uri)}")
        spark.sql(f"DROP SCHEMA {schema} CASCADE")
        return
    files, remote_path = _resolve_with_pyarrow(uri)
    files.delete_dir(remote_path)


def read_text_files(folder: str, names: Sequence[str]) -> dict[str, str] | None:
    """Read those of the named text files that exist in a directory. Return None if the directory is missing.

    Raises:
        InvalidRequest: The file system cannot be opened, or a file is not UTF-8.
    """
    from pyarrow import fs

    system, path = open_filesystem(folder)
    if system.get_file_info(path).type != fs.FileType.Directory:
        return None
    texts = {}
    for info, name in zip(system.get_file_info([f"{path}/{name}" for name in names]), names, strict=True):
        if info.type == fs.FileType.File:
            with system.open_input_stream(info.path) as data:
                try:
                    texts[name] = bytes(data.read()).decode()
                except UnicodeDecodeError as error:
                    raise InvalidRequest(f"{folder}/{name} is not UTF-8 text.") from error
    return texts
