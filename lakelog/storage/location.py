"""Determine whether a location is on local disk. Check this before accessing table files without Spark.

A path without a scheme belongs to Spark's default file system, which on a cluster is HDFS, DBFS or an object store. A
Spark Connect server's disk usually belongs to another machine.
"""

from __future__ import annotations

import contextlib
import math
import os
import re
import time
import uuid
from typing import TYPE_CHECKING
from urllib.parse import unquote

from lakelog.model.names import TableRef, quote_schema, to_local_path
from lakelog.storage.errors import get_condition
from lakelog.storage.session_state import get_state, get_user_session

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

# A schema can be moved or created again, and its writers must then agree on the new place of their locks.
SCHEMA_LOCATION_SECONDS = 60.0
# The location of each schema, by its full name, and when it was looked up.
_schema_locations: dict[str, tuple[str, float]] = {}


def resolve_local_path(spark: SparkSession | None, location: str) -> str | None:
    """Return the path of a location that is known to be on a local or mounted disk, otherwise None.

    Without a session, a path with no scheme is local.

    Cost: one request to Spark on the first call per session. Runs no Spark job.
    """
    path = to_local_path(location)
    if spark is None:
        return path
    if path is None or not _has_local_driver(spark):
        return None
    return path if path != location or _get_default_filesystem(spark).startswith("file:") else None


def locate_schema(spark: SparkSession, table: TableRef) -> str:
    """Return where a catalog table's schema stores its tables, or an empty string if the catalog does not show it."""
    schema = ".".join(table.name[:-1]) or spark.catalog.currentDatabase()
    if "." in schema:
        full_name = schema
    elif _has_local_driver(spark):
        full_name = f"{spark.catalog.currentCatalog()}.{schema}"
    else:
        # No lock depends on the answer, so it is not worth a request to notice USE CATALOG at once.
        full_name = f"{id(get_user_session(spark))}.{schema}"
    location, found_at = _schema_locations.get(full_name, ("", -math.inf))
    if time.monotonic() - found_at > SCHEMA_LOCATION_SECONDS:
        # The write that follows creates a missing schema, or reports an inaccessible one.
        with contextlib.suppress(Exception):
            rows = spark.sql(f"DESCRIBE SCHEMA {quote_schema(schema)}").collect()
            location = next((unquote(row[1] or "") for row in rows if row[0] == "Location"), "")
            _schema_locations[full_name] = (location, time.monotonic())
    return location


def is_connect_session(spark: SparkSession) -> bool:
    """Return whether this is a Spark Connect session, which may be remote and re-analyzes plans on every action."""
    return type(spark).__module__.startswith("pyspark.sql.connect")


def qualify_location(spark: SparkSession, location: str) -> str:
    """Qualify a location with its scheme, for use by storage tools other than Spark."""
    if to_local_path(location) != location:
        return location
    return f"{_get_default_filesystem(spark).rstrip('/')}{location}"


def _has_local_driver(spark: SparkSession) -> bool:
    """Return whether the driver runs on this machine: a classic session, or a Connect server PySpark started."""
    if not is_connect_session(spark):
        return True
    host = str(getattr(getattr(spark, "client", None), "host", ""))
    return "SPARK_LOCAL_REMOTE" in os.environ and host in ("localhost", "127.0.0.1", "::1")


def _get_default_filesystem(spark: SparkSession) -> str:
    """Return the default file system's prefix, such as ``file:`` or ``hdfs://host:8020``. Empty if unknown."""
    platform = get_state(spark).platform
    if platform.default_filesystem is None:
        platform.default_filesystem = _probe_default_filesystem(spark)
    return platform.default_filesystem


def _probe_default_filesystem(spark: SparkSession) -> str:
    """Extract the default file system from Spark's error for a nonexistent path.

    The session configuration is unreliable here, because the setting can come from files or change at run time.
    """
    missing_path = f"/lakelog-{uuid.uuid4().hex}"
    try:
        # Force analysis, which is lazy over Spark Connect.
        spark.read.text(missing_path).schema  # noqa: B018
    except Exception as error:
        match = re.search(rf"([A-Za-z][A-Za-z0-9+.-]+:[^\s]*?){missing_path}", str(error))
        if match and get_condition(error).startswith("PATH_NOT_FOUND"):
            return re.sub(r"^file:/*$", "file:", match[1])
    return ""
