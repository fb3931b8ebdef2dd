"""Recognize the native engines that run Spark's queries in vectors, outside the JVM."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from lakelog.storage import session_conf
from lakelog.storage.operation_conf import NATIVE_ENGINE_FLAGS, NATIVE_PLUGINS, PLUGIN_SETTINGS

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

# Databricks sets this variable on serverless compute, which always has Photon and hides its settings.
SERVERLESS_VARIABLE = "IS_SERVERLESS"


def is_native(spark: SparkSession) -> bool:
    """Return whether the environment or the session's settings show a native engine. A platform may hide them."""
    if os.environ.get(SERVERLESS_VARIABLE, "").lower() == "true":
        return True

    def read(name: str) -> str:
        return (session_conf.read(spark, name) or "").lower()

    plugins = ",".join(map(read, PLUGIN_SETTINGS))
    has_plugin = any(word in plugins and read(switch) != "false" for word, switch in NATIVE_PLUGINS.items())
    return has_plugin or any(read(name) == value for name, value in NATIVE_ENGINE_FLAGS.items())
