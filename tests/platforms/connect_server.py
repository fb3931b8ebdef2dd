"""A Spark Connect server inside the JVM of the tests' classic session, which saves starting another."""

from __future__ import annotations

import contextlib

import pytest

from tests.conftest import CONNECT


@contextlib.contextmanager
def connect_to(spark):
    """Yield a Spark Connect client that shares the session's catalog. In the block, PySpark builds Connect plans."""
    if CONNECT:
        yield spark
        return
    import delta.connect.exceptions  # noqa: F401 - so that conflicts arrive as Delta's own errors
    from pyspark.sql.connect.session import SparkSession

    jvm = spark._jvm
    settings = jvm.org.apache.spark.SparkEnv.get().conf()
    settings.set("spark.connect.grpc.binding.address", "127.0.0.1")
    settings.set("spark.connect.grpc.binding.port", "0")
    service = getattr(getattr(jvm.org.apache.spark.sql.connect.service, "SparkConnectService$"), "MODULE$")
    service.start(spark._jsc.sc())
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("SPARK_CONNECT_MODE_ENABLED", "1")
            client = SparkSession.builder.remote(f"sc://127.0.0.1:{service.localPort()}").create()
            try:
                yield client
            finally:
                client.stop()
    finally:
        service.stop(jvm.scala.Option.empty(), jvm.scala.Option.empty())
