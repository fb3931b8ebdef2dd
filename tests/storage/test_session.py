"""The local session's JVM lookup cache and log rotation."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from lakelog.storage import own_session
from lakelog.storage.local_spark import startup
from tests.platforms.connect_server import connect_to
from tests.sessions import create_session

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


@pytest.mark.classic("a Spark Connect client has no JVM")
def test_jvm_lookups_are_cached(spark: SparkSession, monkeypatch: pytest.MonkeyPatch) -> None:
    from py4j.clientserver import JavaClient
    from py4j.protocol import CALL_COMMAND_NAME, REFLECTION_COMMAND_NAME
    from pyspark.sql import functions as F

    send, sent = JavaClient.send_command, []

    def noted(self: Any, command: str, *args: Any, **named: Any) -> Any:
        sent.append(command)
        return send(self, command, *args, **named)

    def column() -> None:
        F.when(F.col("a").isNull(), F.coalesce(F.lit(1), "b")).otherwise(F.transform("c", lambda one: one + 1))

    column()
    monkeypatch.setattr(JavaClient, "send_command", noted)
    column()
    assert [command for command in sent if command.startswith(REFLECTION_COMMAND_NAME)] == []
    assert sum(command.startswith(CALL_COMMAND_NAME) for command in sent) >= 8


@pytest.mark.classic("a Spark Connect client has no JVM")
def test_local_session_has_small_pages(spark):
    assert spark._jsc.sc().conf().getSizeAsBytes("spark.buffer.pageSize") == 4 << 20


@pytest.mark.parametrize(
    ("memory", "is_small"), [("512m", True), ("32G", True), ("33g", False), ("40000mb", False), ("1t", False)]
)
def test_large_heap_keeps_large_pages(memory, is_small):
    assert bool(startup._build_page_conf(memory)) == is_small


def test_jvm_log_is_rotated(tmp_path: Path) -> None:
    file, old = tmp_path / "spark.log", tmp_path / "spark.log.1"
    assert startup._rotate_log(tmp_path) == file
    assert not file.exists() and not old.exists()
    file.write_text("kept")
    assert startup._rotate_log(tmp_path).read_text() == "kept"
    with file.open("r+b") as large:
        large.truncate(startup.MAX_LOG_BYTES + 1)
    old.write_text("older")
    with file.open("ab") as another:
        assert startup._rotate_log(tmp_path) == file and not file.exists()
        another.write(b"of a process that began before")
    assert old.stat().st_size == startup.MAX_LOG_BYTES + 1 + len("of a process that began before")


def test_a_clone_resolves_names_in_the_current_catalog(spark: SparkSession) -> None:
    check_current_catalog(create_session(spark))
    with connect_to(create_session(spark)) as client:
        check_current_catalog(client)


def check_current_catalog(own: SparkSession) -> None:
    """The catalog is only selected, so it connects to nothing."""
    prefix = "spark.sql.catalog.other"
    own.conf.set(prefix, "org.apache.spark.sql.execution.datasources.v2.jdbc.JDBCTableCatalog")
    own.conf.set(f"{prefix}.url", "jdbc:unused")
    own.conf.set(f"{prefix}.driver", "org.apache.hive.jdbc.HiveDriver")
    own.sql("USE other")

    with own_session.open_scope():
        clone = own_session.resolve(own)
        assert clone is not own
        assert clone.catalog.currentCatalog() == "other"
