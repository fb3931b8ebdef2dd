"""Simulate Databricks serverless restrictions on settings, caching, checkpoints, observations and global views.

Where the platform's documentation is silent, the feature is rejected.
The PySpark classes are patched, so derived DataFrames and sessions are restricted too.
"""

from __future__ import annotations

import contextlib
import sys
import weakref
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import pytest

from lakelog.storage import own_session, session_state
from lakelog.storage.workarounds import conf_requests

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

# The settings that a serverless session can read and change.
ALLOWED = {
    "spark.databricks.execution.timeout",
    "spark.sql.ansi.enabled",
    "spark.sql.files.maxPartitionBytes",
    "spark.sql.legacy.timeParserPolicy",
    "spark.sql.session.timeZone",
    "spark.sql.shuffle.partitions",
}
UNSUPPORTED_DATAFRAME_METHODS = (
    "cache",
    "persist",
    "unpersist",
    "checkpoint",
    "localCheckpoint",
    "observe",
    "createGlobalTempView",
    "createOrReplaceGlobalTempView",
    "foreach",
    "foreachPartition",
)


def _make_unsupported(feature: str) -> Any:
    from pyspark.errors import PySparkNotImplementedError

    def reject(*_: Any, **__: Any) -> Any:
        raise PySparkNotImplementedError(
            f"[NOT_SUPPORTED_WITH_SERVERLESS] {feature} is not supported on serverless compute."
        )

    return reject


def _restrict_conf(method: str, original: Any) -> Any:
    """Wrap a ``spark.conf`` method to reject settings outside `ALLOWED`."""
    from pyspark.errors import AnalysisException

    def wrapper(self: Any, key: str, *args: Any, **kwargs: Any) -> Any:
        # A classic PySpark session reads other settings internally.
        if key not in ALLOWED and not sys._getframe(1).f_globals["__name__"].startswith("pyspark."):
            raise AnalysisException(f"[CONFIG_NOT_AVAILABLE] Configuration {key} is not available ({method}).")
        return original(self, key, *args, **kwargs)

    return wrapper


def _restrict_streams(patch: pytest.MonkeyPatch, writer: Any) -> None:
    """Allow only the availableNow trigger, and require a checkpoint location."""
    from pyspark.errors import AnalysisException

    trigger, option, start = writer.trigger, writer.option, writer.start

    def restrict_trigger(self: Any, **kwargs: Any) -> Any:
        if "availableNow" not in kwargs:
            _make_unsupported(f"a trigger by {', '.join(kwargs)}")()
        return trigger(self, **kwargs)

    def record_option(self: Any, key: str, value: Any) -> Any:
        if key == "checkpointLocation":
            self.has_checkpoint = True
        return option(self, key, value)

    def require_checkpoint(self: Any, *args: Any, **kwargs: Any) -> Any:
        if not hasattr(self, "has_checkpoint") and "checkpointLocation" not in kwargs:
            raise AnalysisException("[TEMP_CHECKPOINT_LOCATION_NOT_SUPPORTED] Specify a checkpoint location.")
        return start(self, *args, **kwargs)

    patch.setattr(writer, "trigger", restrict_trigger)
    patch.setattr(writer, "option", record_option)
    patch.setattr(writer, "start", require_checkpoint)


def _reject_noop(patch: pytest.MonkeyPatch, writer: Any, action: str) -> None:
    """Fail a write to the ``noop`` format, which is not among those that the platform lists."""
    from pyspark.errors import AnalysisException

    set_format = writer.format

    def reject(*_: Any, **__: Any) -> None:
        raise AnalysisException("[UNSUPPORTED_DATA_SOURCE_WRITE] The data source noop is not supported.")

    def restrict_format(self: Any, source: str) -> Any:
        if source == "noop":
            setattr(self, action, reject)
        return set_format(self, source)

    patch.setattr(writer, "format", restrict_format)


@contextlib.contextmanager
def simulate_serverless(spark: SparkSession, *, allows_checkpoints: bool = False) -> Iterator[SparkSession]:
    """Apply the serverless restrictions for the duration of a block."""
    with pytest.MonkeyPatch.context() as patch:
        settings, frame, catalog = type(spark.conf), type(spark.range(1)), type(spark.catalog)
        for name in ("set", "get", "unset"):
            patch.setattr(settings, name, _restrict_conf(name, getattr(settings, name)))
        patch.setattr(conf_requests, "_request", _make_unsupported("a request for several settings"))
        # What lakelog learns of the restrictions must end with them.
        patch.setattr(session_state, "_states", weakref.WeakKeyDictionary())
        for name in UNSUPPORTED_DATAFRAME_METHODS:
            if not (name == "localCheckpoint" and allows_checkpoints):
                patch.setattr(frame, name, _make_unsupported(name))
        patch.setattr(own_session, "_clone", _make_unsupported("cloneSession"))
        for name in ("cacheTable", "uncacheTable", "clearCache"):
            patch.setattr(catalog, name, _make_unsupported(name))
        # Classic PySpark needs sparkContext and _jvm, so test_conventions.py checks their use statically instead.
        patch.setattr(type(spark), "newSession", _make_unsupported("newSession"), raising=False)
        patch.setattr(frame, "rdd", property(_make_unsupported("rdd")), raising=False)
        patch.setattr(frame, "storageLevel", property(_make_unsupported("storageLevel")))
        stream_writer = type(spark.readStream.format("rate").load().writeStream)
        _restrict_streams(patch, stream_writer)
        _reject_noop(patch, stream_writer, "start")
        _reject_noop(patch, type(spark.range(1).write), "save")
        yield spark
