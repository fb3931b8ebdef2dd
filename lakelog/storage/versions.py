"""The Spark and Delta versions that lakelog supports."""

from __future__ import annotations

import functools
import re
import sys

from lakelog.errors import NotReady

# The (Spark, Delta) pairs on which `nox -s versions` runs the self-test.
TESTED_VERSIONS = (("4.0.2", "4.0.0"), ("4.1.1", "4.2.0"), ("4.1.3", "4.4.0"), ("4.2.0", "4.4.1"), ("4.3.0", "4.5.0"))
MIN_DELTA_RS = (1, 8)


def parse_series(version: str) -> tuple[int, int] | None:
    """Return the major and minor numbers of a version such as ``4.1.1-amzn-0``, or None if it has none."""
    match = re.match(r"(\d+)\.(\d+)", version)
    return (int(match[1]), int(match[2])) if match else None


def require_supported_spark(version: str) -> None:
    """Raise `NotReady` if this version of Spark or PySpark is older than 4.0."""
    series = parse_series(version)
    if series is not None and series < (4, 0):
        raise NotReady(
            f"lakelog needs Spark 4.0 or newer, but this is Spark {version}.",
            fix="Use a runtime with Spark 4, such as Databricks 17.3, EMR 8, Glue 6, Dataproc 3 or Fabric 2."
            " For local Spark, run `pip install '.[local]'` in a lakelog checkout.",
        )


def require_supported_client() -> None:
    """Raise `NotReady` if the imported PySpark is older than 4.0. A Spark Connect server may be newer than that."""
    version = getattr(sys.modules.get("pyspark"), "__version__", "")
    series = parse_series(version)
    if series is not None and series < (4, 0):
        raise NotReady(
            f"lakelog needs PySpark 4.0 or newer, but this client has PySpark {version}.",
            fix="Upgrade the client. On Databricks serverless compute, choose environment version 4 or later.",
        )


@functools.cache
def find_outdated_delta_rs() -> str | None:
    """Return the installed version of delta-rs if it is too old, as a platform's own may be."""
    from importlib import metadata

    try:
        version = metadata.version("deltalake")
    except metadata.PackageNotFoundError:
        return None
    series = parse_series(version)
    return version if series is not None and series < MIN_DELTA_RS else None


def build_delta_coordinates(spark_version: str, delta_version: str) -> str:
    """Return the Maven coordinates of Delta's jar. Since Delta 4.1, its name includes the Spark series."""
    suffix = "" if parse_series(delta_version) == (4, 0) else "_" + ".".join(spark_version.split(".")[:2])
    return f"io.delta:delta-spark{suffix}_2.13:{delta_version}"
