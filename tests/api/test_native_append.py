"""Appends and the commit log without Spark, on a lake that Spark wrote."""

import errno
import itertools
import os
import pickle
import shutil
import subprocess
import sys
import tarfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pyarrow
import pytest
from deltalake import DeltaTable

from lakelog import CommitLog, ExpectedOffsetMismatch, FencedEpoch, InvalidRecords, Lake, LakelogError, TopicNotFound
from lakelog.model.names import TableRef
from lakelog.storage.deltars import opening


@pytest.fixture
def orders(tmp_path, clock):
    """Key ``id``, value ``status, revision``, two partitions that end at 4, epoch 1."""
    with tarfile.open(Path(__file__).parent.parent / "data" / "format-3.tar.gz") as archive:
        archive.extractall(tmp_path, filter="data")
    return Lake(str(tmp_path / "lake"), clock=clock).topic("orders")


def order(number=1, **fields):
    return {"key": {"id": number}, "value": {"status": "new", **fields}, "partition": 0}


def set_property(path, name, value):
    DeltaTable(path).alter.set_table_properties({f"lakelog.{name}": value}, raise_if_not_exists=False)


def assert_rejected(topic, source, message, name="NEEDS_SPARK"):
    before = set(Path(topic.root).rglob("*.*"))
    with pytest.raises(LakelogError, match=message) as caught:
        topic.append(source)
    assert (caught.value.name, set(Path(topic.root).rglob("*.*"))) == (name, before)


def fail_with(code):
    def fail(*arguments):
        raise OSError(code, os.strerror(code))

    return fail


def test_tokens_and_epochs(orders, clock):
    assert orders.append([order()], token="last").offsets == {0: (3, 4)}
    written = orders.append([order()], token="wrong", epoch=orders.position().epoch)
    again = orders.append([order()], token="wrong", expected_offset={0: 0})
    assert (written.repeated, again.repeated, again.version, again.offsets) == (
        False,
        True,
        written.version,
        {0: (4, 5)},
    )
    clock.tick(7 * 86_400_000 - 1)
    assert orders.append([order()], token="wrong").repeated
    clock.tick(1)
    assert orders.append([order()], token="wrong").offsets == {0: (5, 6)}
    with pytest.raises(FencedEpoch):
        orders.append([order()], epoch=0)
    assert pickle.loads(pickle.dumps(orders)).append(order()).offsets == {0: (6, 7)}


def expect(number, offset):
    return order(number) | {"expected_offset": offset}


def test_expected_offsets_of_records(orders):
    batch = [expect(7, 4), order(8), expect(9, 6)]
    assert orders.append(batch).offsets == {0: (4, 7)}
    for records, details in [(batch, (0, 4, 7, 4)), ([expect(7, 7), expect(8, 9)], (1, 9, 8, None))]:
        with pytest.raises(ExpectedOffsetMismatch) as caught:
            orders.append(records)
        assert tuple(caught.value.details[name] for name in ("record", "expected", "actual", "duplicate_of")) == details
    assert orders.ends() == {0: 7, 1: 4}


def test_expected_offsets_of_keys(orders):
    set_property(orders.bronze.path, "check.expected.offsets.scope", "key")
    orders.append([order(7), order(8)])
    for records, last in [([order(9), expect(7, 4)], 4), ([expect(8, 0)], 5), ([expect(9, 6), expect(9, 6)], 6)]:
        assert_rejected(orders, records, f"its key's last offset, {last}", ExpectedOffsetMismatch.name)
    assert orders.append([expect(7, 5), expect(9, 0)]).offsets == {0: (6, 8)}


def test_commit_log_needs_no_pyspark(orders):
    program = """
import sys
sys.modules["pyspark"] = None
import datetime, decimal, pyarrow
from lakelog import CommitLog, Lake
topic = Lake(sys.argv[1]).topic("orders")
log = CommitLog(topic)
log.bootstrap().collect()
log.append([{"key": {"id": decimal.Decimal(7)}, "value": {"status": datetime.date(2026, 1, 1)}}])
topic.append(pyarrow.table({"id": [8], "status": ["new"], "_partition": [0]}), token="arrow")
print([(row.offset, row.key.id) for row in log.catch_up()])
"""
    result = subprocess.run([sys.executable, "-c", program, orders.root], capture_output=True, text=True)
    assert result.stdout == "[(5, 8)]\n", result.stderr


def test_contending_writers_open_the_table_only_for_checkpoints(orders, monkeypatch, clock):
    shutil.rmtree(Path(orders.root, "orders/quarantine"))
    other = Lake(orders.root, clock=clock).topic("orders")
    other.append(order(revision=1), token="warm")
    log, opened, real = CommitLog(orders), [], opening._open_with_retry
    assert log.bootstrap().collect() == orders.read(0).collect()
    monkeypatch.setattr(opening, "_open_with_retry", lambda *arguments: opened.append(1) or real(*arguments))
    for number in range(55):
        other.append(order(number, revision=1), token=str(number))
        with pytest.raises(ExpectedOffsetMismatch) as caught:
            log.append([order(0, revision=1)])
        assert caught.value.duplicate_of == (None if number else 5)
        assert [row.key.id for row in log.catch_up()] == [number]
        log.append([{"ID": number, "status": "flat", "revision": 1}])
    assert len(opened) == 1
    assert Path(orders.bronze.path, f"_delta_log/{100:020}.checkpoint.parquet").exists()
    assert (log.catch_up().count(), orders.ends()) == (0, {0: 115, 1: 4})


def test_threads_share_a_topic(orders):
    with ThreadPoolExecutor(4) as pool:
        offsets = list(pool.map(lambda number: orders.append(order(number)).offsets[0][0], range(20)))
    assert {row.offset: row.key.id for row in orders.read(0, 4)} == dict(zip(offsets, range(20), strict=True))


def test_settings_that_change_during_an_append_apply(orders, monkeypatch):
    def change_lake_default():
        yield order()
        set_property(f"{orders.root}/_lakelog/runs", "message.max.bytes", "9")

    with pytest.raises(InvalidRecords, match="more than max.message.bytes=9"):
        orders.append(change_lake_default())
    set_property(orders.bronze.path, "max.message.bytes", "99")
    link = os.link

    def commit_first(*paths):
        monkeypatch.undo()
        set_property(orders.bronze.path, "segment.ms", "99")
        link(*paths)

    monkeypatch.setattr(os, "link", commit_first)
    assert orders.append(order()).offsets == {0: (4, 5)}
    assert orders.read(0, 4).count() == 1


def test_unknown_columns(orders):
    sources = [order(color="red"), pyarrow.table({"id": [1], "color": ["red"]})]
    set_property(orders.bronze.path, "unknown.columns", "add")
    for source in sources:
        assert_rejected(orders, source, "Adding the column .*color")
    set_property(orders.bronze.path, "unknown.columns", "ignore")
    set_property(orders.bronze.path, "input.hazards", "warn")
    assert [orders.append(source).records for source in sources] == [1, 1]
    set_property(orders.bronze.path, "inferred.columns", "color")
    assert_rejected(orders, sources[1], "would ignore the columns in inferred.columns")


def test_inputs_and_topics_that_need_spark(orders, tmp_path):
    assert_rejected(orders, "orders.csv", "files")
    assert_rejected(orders, pyarrow.table({"id": range(100_001)}), "more than 100,000 records")
    assert_rejected(orders, itertools.repeat(order(status="x" * 2**20)), "64 MiB")
    DeltaTable(orders.bronze.path).alter.add_constraint({"known": "epoch >= 0"})
    assert_rejected(orders, order(), "delta.constraints.known")
    (tmp_path / "orders").mkdir()
    (tmp_path / "orders/append.json").write_text('{"name": "orders.append", "expectations": []}')
    set_property(orders.bronze.path, "quality.suites", str(tmp_path))
    assert_rejected(orders, order(), "quality suite")


def test_storage_without_mutual_exclusion(orders, monkeypatch):
    monkeypatch.setattr(os, "link", fail_with(errno.ENOTSUP))
    assert_rejected(orders, order(), "no hard links", "NOT_READY")
    monkeypatch.setattr("fcntl.flock", fail_with(errno.ENOLCK))
    assert_rejected(orders, order(), "does not support locks", "NOT_READY")
    monkeypatch.setenv("LAKELOG_SINGLE_WRITER", "true")
    assert_rejected(orders, order(), "without locks")
    monkeypatch.setattr(opening, "_open_with_retry", lambda *arguments: pytest.fail("opened the table"))
    orders.bronze = TableRef.of("s3a://bucket/lake", "orders", "bronze")
    assert_rejected(orders, order(), "object store")


def test_write_failures(orders, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(os, "fsync", fail_with(errno.ENOSPC))
        assert_rejected(orders, order(), "No space left", "NOT_READY")
    link = os.link
    monkeypatch.setattr(os, "link", lambda *paths: link(*paths) or fail_with(errno.EIO)())
    with pytest.raises(LakelogError, match="may have been written"):
        orders.append(order(), token="lost")
    assert orders.append(order(), token="lost").repeated
    assert orders.read(0, 4).count() == 1


def test_external_change_and_deletion_are_detected(orders):
    orders.append(order())
    DeltaTable(orders.bronze.path).delete('"partition" = 1 AND segment >= 0')
    with pytest.raises(LakelogError, match="another writer changed the log"):
        orders.append(order())
    shutil.rmtree(orders.bronze.path)
    with pytest.raises(TopicNotFound):
        orders.append(order())
