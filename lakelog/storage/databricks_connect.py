"""Get a session from Databricks Connect, a client that is installed in place of PySpark and has no local Spark."""

from __future__ import annotations

import importlib
from importlib import metadata
from typing import TYPE_CHECKING

from lakelog.errors import NotReady
from lakelog.storage.errors import summarize_error
from lakelog.storage.local_spark.prerequisites import disable_query_error_logging
from lakelog.storage.versions import require_supported_spark

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

PACKAGE = "databricks-connect"


def find_version() -> str | None:
    """Return the version of Databricks Connect if it is installed and PySpark is not, otherwise None."""
    if any(metadata.distributions(name="pyspark")):
        return None
    return next((found.version for found in metadata.distributions(name=PACKAGE)), None)


def require_catalog_root(root: str) -> None:
    """Raise `NotReady` for a path, which would name one place on this machine and another in the workspace."""
    if "/" in root:
        raise NotReady(
            f"{root} is a path, but commands reach only a catalog through {PACKAGE}.",
            fix="Use a root such as main.lakelog, or install the local extra in a separate environment.",
        )


def connect(root: str) -> SparkSession | None:
    """Connect as Databricks Connect is configured to, or return None if it does not replace PySpark.

    Raises:
        NotReady: The root is a path, or the client is too old or cannot connect.
    """
    if find_version() is None:
        return None
    import pyspark

    require_catalog_root(root)
    require_supported_spark(pyspark.__version__)
    disable_query_error_logging()
    try:
        session: SparkSession = importlib.import_module("databricks.connect").DatabricksSession.builder.getOrCreate()
    except Exception as error:
        raise NotReady(
            f"{PACKAGE} did not connect: {summarize_error(error).rstrip('.')}. Set DATABRICKS_CONFIG_PROFILE to a"
            " profile that names a cluster or serverless compute."
        ) from error
    return session
