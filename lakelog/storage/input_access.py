"""Choose who opens an input: this process, which takes no Spark job, or else Spark with its own access."""

from __future__ import annotations

import logging
import math
import os
import time
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

from lakelog.errors import InvalidRequest, LakelogError, NotFound
from lakelog.model.names import get_scheme, to_local_path
from lakelog.storage import filesystem, offered_session, spark_files
from lakelog.storage.deltars import stores
from lakelog.storage.location import qualify_location, resolve_local_path
from lakelog.storage.store_settings import get_bucket

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

MISSING = (NotFound, FileNotFoundError)
# For each scheme and bucket, the monotonic time at which Spark succeeded where this process had failed.
_left_to_spark: dict[tuple[str, str], float] = {}


def access[T](location: str, directly: Callable[[], T], through_spark: Callable[[SparkSession], T]) -> T:
    """Read a location directly, or through the `offered_session` if this process does not see there what Spark sees."""
    running = offered_session.get_running()
    if running is not None and _needs_spark(running, location):
        return through_spark(running)
    if to_local_path(location) is not None:
        return directly()
    store = (get_scheme(location), get_bucket(location))
    if _has_failed(store) and (spark := offered_session.start_offered()) is not None:
        return through_spark(spark)
    try:
        return directly()
    except (InvalidRequest, NotFound, OSError) as error:
        result = _repeat_through_spark(error, through_spark)
        logging.getLogger("lakelog").info("%s: reading through Spark, because this process cannot: %s", location, error)
    _left_to_spark[store] = time.monotonic()
    return result


def _repeat_through_spark[T](error: Exception, through_spark: Callable[[SparkSession], T]) -> T:
    """Try Spark after ``error``. A session that lakelog would start sees the same store, so it finds nothing more."""
    try:
        spark = offered_session.get_running() if isinstance(error, MISSING) else offered_session.start_offered()
    except LakelogError:
        spark = None
    if spark is None:
        raise error
    try:
        return through_spark(spark)
    except LakelogError:
        if isinstance(error, MISSING):
            raise error from None
        raise


def _needs_spark(spark: SparkSession, location: str) -> bool:
    if filesystem.to_volume_path(location) or resolve_local_path(spark, location) is not None:
        return False
    path = to_local_path(location)
    if path is None:
        return stores.is_object_store(location) and not stores.shares_access(spark, location)
    # The disk of a Spark Connect server may be mounted here too.
    return to_local_path(qualify_location(spark, location)) is None or not os.access(path, os.R_OK)


def can_open_directly(spark: SparkSession, location: str) -> bool:
    """Return whether this process is expected to see the same file as Spark, on a disk or in an object store."""
    if to_local_path(location) is None:
        if not stores.is_object_store(location) or _has_failed((get_scheme(location), get_bucket(location))):
            return False
    return not _needs_spark(spark, location)


def _has_failed(store: tuple[str, str]) -> bool:
    return time.monotonic() - _left_to_spark.get(store, -math.inf) < stores.RECONNECT_SECONDS


def open_file(location: str) -> Any:
    """Open a file's raw bytes as a pyarrow file, for reading at any position."""
    return access(location, lambda: open_directly(location), lambda spark: spark_files.open_file(spark, location))


def open_directly(location: str) -> Any:
    """Do what `open_file` does, but never through Spark."""
    system, path = filesystem.open_filesystem(location)
    return system.open_input_file(path)


def is_file(location: str) -> bool:
    """Return whether a location, taken literally, is a file. Return False if that cannot be determined."""

    def ask_directly() -> bool:
        system, path = filesystem.open_filesystem(location)
        return bool(system.get_file_info(path).is_file)

    try:
        return access(location, ask_directly, lambda spark: spark_files.exists(spark, [location]))
    except (LakelogError, OSError):
        return False


def read_text_files(folder: str, names: Sequence[str]) -> dict[str, str] | None:
    """Extend `filesystem.read_text_files` to any URI that Spark can read. A plain path is on this machine."""
    if to_local_path(folder) is not None:
        return filesystem.read_text_files(folder, names)
    return access(
        folder,
        lambda: filesystem.read_text_files(folder, names),
        lambda spark: spark_files.read_text_files(spark, folder, names),
    )
