"""Table locks admit one writer at a time across threads and processes, and survive crashes."""

from __future__ import annotations

import errno
import fcntl
import os
import subprocess
import sys
import threading
import time
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from lakelog.errors import Conflict, InvalidRequest, NotReady
from lakelog.model.names import TableRef
from lakelog.storage import lock, tables
from lakelog.storage.lock import get_lock_path, is_locked, table_lock
from lakelog.storage.statement import lock_for_commit
from tests.tables import read_versions

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from lakelog import Lake

ROOT = Path(__file__).parent.parent.parent
# A plain flock, as every release takes it.
HOLDER = (
    "import fcntl, os, sys; os.makedirs(os.path.dirname(sys.argv[1]), exist_ok=True); file = open(sys.argv[1], 'a');"
    " fcntl.flock(file, fcntl.LOCK_EX); print('held', flush=True); sys.stdin.read()"
)


def start_lock_holder(file: str) -> subprocess.Popen[str]:
    """Start another process that holds a lock."""
    process = subprocess.Popen(
        [sys.executable, "-c", HOLDER, file],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        env={**os.environ, "PYTHONPATH": str(ROOT)},
    )
    assert process.stdout is not None
    assert process.stdout.readline() == "held\n"
    return process


def test_lock_is_exclusive_and_released_on_exit(spark: SparkSession, tmp_path: Path) -> None:
    table = TableRef.of(str(tmp_path), "t", "bronze")
    file = get_lock_path(spark, table)
    assert file == str(tmp_path / "_lakelog" / "locks" / "t.bronze")
    order: list[str] = []

    def other() -> None:
        with lock_for_commit(spark, table):
            order.append("the other thread")

    with table_lock(spark, table), table_lock(spark, table), lock_for_commit(spark, table):
        thread = threading.Thread(target=other)
        thread.start()
        time.sleep(0.2)
        order.append("this thread")
    thread.join(10)
    assert order == ["this thread", "the other thread"]

    process = start_lock_holder(file)
    threading.Timer(0.5, process.kill).start()
    began = time.monotonic()
    with table_lock(spark, table):
        assert 0.2 < time.monotonic() - began < 30
    process.wait(10)
    assert os.path.exists(file)


@pytest.mark.long
@pytest.mark.classic("a remote session takes no locks")
def test_catalog_table_on_a_local_disk_is_locked(
    spark: SparkSession, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A publish asks for the lock before it creates the schema. Names ignore case."""
    monkeypatch.setattr(lock, "LOCK_TIMEOUT_SECONDS", 0.2)
    table = TableRef.of("guarded", "orders", "bronze")
    assert get_lock_path(spark, table) is None
    spark.sql(f"CREATE SCHEMA guarded LOCATION '{tmp_path}/our tables'")
    file = get_lock_path(spark, TableRef(name=("spark_catalog", "Guarded", "ORDERS_BRONZE")))
    assert file == f"{tmp_path}/our tables/_lakelog/locks/orders_bronze"
    with start_lock_holder(file), pytest.raises(Conflict, match="Another writer has held"):
        tables.create(spark.range(1), table, properties={})
    monkeypatch.setattr("lakelog.storage.location.SCHEMA_LOCATION_SECONDS", 0)
    spark.sql("DROP SCHEMA guarded")
    spark.sql(f"CREATE SCHEMA guarded LOCATION '{tmp_path}/moved'")
    assert get_lock_path(spark, table) == f"{tmp_path}/moved/_lakelog/locks/orders_bronze"
    spark.sql("DROP SCHEMA guarded")


@pytest.mark.long
def test_timeout_error_names_the_lock(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    topic = lake.create_topic("t", key="STRING", value="STRING")
    topic.append([{"key": "a", "value": "1"}])
    before = read_versions(lake.root, "t")
    file = get_lock_path(lake.spark, topic.bronze)
    process = start_lock_holder(str(file))
    monkeypatch.setattr(lock, "LOCK_TIMEOUT_SECONDS", 0.3)
    try:
        with pytest.raises(Conflict, match=f"has held {file} for"):
            topic.append([{"key": "b", "value": "2"}])
        with pytest.raises(Conflict, match=f"has held {file} for"):
            topic.configure({"segment.bytes": 1000})
        with pytest.raises(Conflict, match=f"has held {file} for"):
            lake.delete_topic("t")
        assert read_versions(lake.root, "t")["bronze"] == before["bronze"]
        # Readers do not wait, and other tables have their own locks.
        assert topic.read().count() == 1
    finally:
        process.kill()
        process.wait(10)
    lake.create_topic("t2")
    assert lake.delete_topic("t").dry_run is False


def test_deleted_lock_file_is_recreated(spark: SparkSession, tmp_path: Path) -> None:
    table = TableRef.of(str(tmp_path), "t", "bronze")
    file = Path(str(get_lock_path(spark, table)))
    process = start_lock_holder(str(file))
    taken: list[bool] = []

    def wait() -> None:
        with table_lock(spark, table):
            with file.open() as other, pytest.raises(BlockingIOError):
                fcntl.flock(other, fcntl.LOCK_EX | fcntl.LOCK_NB)
            taken.append(True)

    thread = threading.Thread(target=wait)
    thread.start()
    time.sleep(0.1)
    file.unlink()
    thread.join(30)
    assert taken == [True]
    process.kill()
    process.wait(10)


@pytest.mark.long
def test_unwritable_lock_directory_fails_only_writers(lake: Lake) -> None:
    topic = lake.create_topic("t", key="STRING", value="STRING")
    topic.append([{"key": "a", "value": "1"}])
    locks = Path(lake.root, "_lakelog", "locks")
    for file in locks.iterdir():
        file.unlink()
    locks.rmdir()
    locks.write_text("in the way")
    before = read_versions(lake.root, "t")
    with pytest.raises(InvalidRequest, match=r"locks/t.bronze cannot be locked: .*Nothing was written"):
        topic.append([{"key": "b", "value": "2"}])
    assert read_versions(lake.root, "t") == before
    assert type(lake)(lake.spark, lake.root).sql("SELECT key FROM t_log").collect()[0].key == "a"
    assert (topic.status().records, topic.verify().ok) == (1, True)


@pytest.mark.long
def test_locks_outlive_topics_but_do_not_recreate_a_lake(lake: Lake) -> None:
    topic = lake.create_topic("t", key="STRING", value="STRING")
    lake.delete_topic("t")
    assert Path(str(get_lock_path(lake.spark, topic.bronze))).exists()
    assert not Path(lake.root, "t").exists()
    gone = TableRef.of(lake.root + "-gone", "t", "bronze")
    with table_lock(lake.spark, gone):
        assert not Path(lake.root + "-gone").exists()


def test_client_of_a_remote_server_takes_the_lock_of_native_writers(tmp_path: Path) -> None:
    remote = type("SparkSession", (), {"__module__": "pyspark.sql.connect.session"})()
    table = TableRef.of(str(tmp_path), "orders", "bronze")
    with table_lock(remote, table, creating=True):
        assert list(tmp_path.iterdir()) == [], "the path may be on another machine's disk"
    with table_lock(None, table):
        assert is_locked(table)
    with table_lock(remote, table):
        assert is_locked(table)


def test_file_system_without_locks_needs_a_declared_single_writer(tmp_path, monkeypatch):
    def refuse(descriptor, operation):
        raise OSError(errno.ENOLCK, "No locks available")

    monkeypatch.setattr(fcntl, "flock", refuse)
    table = TableRef.of(str(tmp_path), "orders", "bronze")
    with pytest.raises(NotReady, match="not support locks.*LAKELOG_SINGLE_WRITER=true"), table_lock(None, table):
        pytest.fail("wrote without a lock")
    monkeypatch.setenv("LAKELOG_SINGLE_WRITER", "true")
    with table_lock(None, table):
        assert not is_locked(table)


def test_forked_process_takes_a_lock_that_its_parent_has_used(tmp_path):
    script = """
import os, sys
from lakelog.model.names import TableRef
from lakelog.storage.lock import is_locked, table_lock

table = TableRef.of(sys.argv[1], "orders", "bronze")
with table_lock(None, table):
    pass
if os.fork():
    os.wait()
with table_lock(None, table):
    print(is_locked(table), flush=True)
"""
    result = subprocess.run([sys.executable, "-c", script, str(tmp_path)], capture_output=True, text=True, check=True)
    assert result.stdout.split() == ["True", "True"], result.stderr
