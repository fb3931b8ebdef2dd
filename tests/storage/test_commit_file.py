"""Cached table state is valid only until another writer commits."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from lakelog.api.binding.access import get_context
from lakelog.errors import Damaged, InvalidRecords, NotFound, TopicNotFound
from lakelog.ingest.inputs.opening import parse_request
from lakelog.ingest.staging import spark as staging
from lakelog.log import bronze
from lakelog.metadata.tail import advance_log_end, read_log_end
from lakelog.model.names import TableRef
from lakelog.storage import commit_file, tables
from tests.conftest import CONNECT
from tests.log.long_logs import write_long_log
from tests.tables import read_versions

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from lakelog import Lake, Topic
    from lakelog.model.topic_log import TopicLog


def make_record(key: str, partition: int = 0) -> dict[str, object]:
    return {"key": key, "value": "v", "partition": partition}


def create_topic(lake: Lake, name: str, partitions: int = 1) -> Topic:
    return lake.create_topic(name, key="STRING", value="STRING", partitions=partitions)


@pytest.mark.long
def test_latest_commit_is_the_highest_numbered_file(spark: SparkSession, tmp_path: Path) -> None:
    table = TableRef.of(str(tmp_path), "t", "bronze")
    assert commit_file.find_latest(spark, table) is None
    folder = tmp_path / "t" / "bronze" / "_delta_log"
    folder.mkdir(parents=True)
    assert commit_file.find_latest(spark, table) is None
    for name in ("9.json", "10.json"):
        (folder / name.zfill(25)).write_text("{}")
    for name in ("_last_checkpoint", f"{12:020}.checkpoint.parquet", f"{11:020}.crc", f".{13:020}.json.tmp"):
        (folder / name).touch()

    latest = commit_file.find_latest(spark, table)
    assert latest is not None
    assert latest.version == 10
    for scheme in ("file:", "file://"):
        assert latest == commit_file.get_if_latest(spark, TableRef(path=f"{scheme}{table.path}"), 10)
    assert commit_file.get_if_latest(spark, table, 9) is None
    assert commit_file.is_current(spark, table, latest)
    os.utime(folder / f"{10:020}.json", ns=(0, 0))
    touched = commit_file.find_latest(spark, table)
    assert touched != latest
    assert commit_file.is_current(spark, table, touched)
    (folder / f"{11:020}.json").touch()
    assert [commit_file.is_current(spark, table, seen) for seen in (latest, touched, None)] == [False, False, False]
    for elsewhere in (TableRef(path="s3a://bucket/t/bronze"), TableRef.of("main.sales", "t", "bronze")):
        assert commit_file.find_latest(spark, elsewhere) is None


@pytest.mark.long
def test_commit_file_matches_describe_history(lake: Lake) -> None:
    """Covers lakelog and external commits. Also checks that no Spark job runs, except over Spark Connect."""
    topic, spark = create_topic(lake, "t"), lake.spark
    bronze_, silver = topic.bronze, topic.silver
    jobs = (lambda: 0) if CONNECT else spark.sparkContext._jsc.sc().dagScheduler().numTotalJobs
    statements = (
        lambda: topic.append([make_record("a")]),
        topic.merge,
        lambda: topic.append([make_record("a")]),
        topic.roll,
        lambda: topic.clean(force=True),
        lambda: spark.sql(f"ALTER TABLE {bronze_.sql()} SET TBLPROPERTIES ('a' = 'b')"),
        lambda: spark.sql(f"DELETE FROM {bronze_.sql()} WHERE offset = 0"),
        lambda: spark.sql(f"OPTIMIZE {bronze_.sql()}"),
        lambda: spark.sql(f"RESTORE {bronze_.sql()} TO VERSION AS OF 2"),
        lambda: spark.sql(f"MERGE INTO {silver.sql()} USING (SELECT 'a' AS k) ON key = k WHEN MATCHED THEN DELETE"),
        lambda: spark.sql(f"RESTORE {silver.sql()} TO VERSION AS OF 0"),
    )
    kinds = set()
    for statement in statements:
        statement()
        for table in (bronze_, silver):
            (described,) = spark.sql(f"DESCRIBE HISTORY {table.sql()} LIMIT 1").collect()
            before = jobs()
            (commit,) = tables.read_history(spark, table, 1)
            unlike = {
                name: (commit[name], value) for name, value in described.asDict().items() if commit[name] != value
            }
            assert (unlike, jobs()) == ({}, before)
            kinds.add(commit["operation"])
    assert kinds >= {"WRITE", "MERGE", "SET TBLPROPERTIES", "DELETE", "RESTORE"}


@pytest.mark.long
def test_append_sees_other_writers_settings_and_records(lake: Lake) -> None:
    own_topic = create_topic(lake, "t")
    own_topic.append([make_record("a")])
    assert (
        read_log_end(get_context(own_topic).log, known=get_context(own_topic).cached_end)
        is get_context(own_topic).cached_end
    )
    lake.spark.sql(f"ALTER TABLE {own_topic.bronze.sql()} SET TBLPROPERTIES ('lakelog.max.message.bytes' = '5')")
    before = read_versions(lake.root, "t")
    with pytest.raises(InvalidRecords, match="max.message.bytes=5"):
        own_topic.append([make_record("a long key")])
    assert read_versions(lake.root, "t") == before
    lake.topic("t").append([make_record("b")])
    assert own_topic.append([make_record("c")]).offsets == {0: (2, 3)}
    lake.spark.sql(
        f"INSERT INTO {own_topic.bronze.sql()} SELECT * FROM {own_topic.bronze.sql()} WHERE offset = 0 AND control IS"
        " NULL"
    )
    with pytest.raises(Damaged, match="another writer changed the log: version 5 .*WRITE by"):
        own_topic.append([make_record("d")])


@pytest.mark.long
def test_changed_lake_default_applies_immediately(lake: Lake) -> None:
    own_topic = create_topic(lake, "t")
    own_topic.append([make_record("a")])
    type(lake)(lake.spark, lake.root, clock=lake.clock).configure({"message.max.bytes": 5})
    with pytest.raises(InvalidRecords, match="max.message.bytes=5"):
        own_topic.append([make_record("a long key")])


@pytest.mark.long
def test_recreated_topic_invalidates_the_cache(lake: Lake) -> None:
    own_topic = create_topic(lake, "t")
    own_topic.append([make_record("a")])
    known = get_context(own_topic).cached_end
    other = type(lake)(lake.spark, lake.root, clock=lake.clock)
    other.delete_topic("t")
    create_topic(other, "t").append([make_record("x"), make_record("y")])
    assert commit_file.find_latest(lake.spark, own_topic.bronze).version == known.file.version

    assert own_topic.merge().inserted == 2
    assert own_topic.append([make_record("z")]).offsets == {0: (2, 3)}
    assert own_topic.uuid == other.topic("t").uuid


@pytest.mark.long
def test_topic_widened_deleted_or_recreated_during_append(lake: Lake) -> None:
    """The change happens just before the INSERT, which must not write to the wrong table or create a new one."""

    def overtaken(name: str, meanwhile: Callable[[Topic], object]) -> tuple[TopicLog, Callable[[], object]]:
        topic = lake.create_topic(name, key="STRING", value="n INT")
        topic.append([{"key": "before", "value": {"n": 1}}])
        log, captured, now = get_context(topic).log, read_log_end(get_context(topic).log), lake.clock()
        batch = staging.stage_request(
            log, parse_request(lake.spark, [{"key": "k", "value": {"n": 2}}], None, topic.types), now
        )
        meanwhile(lake.topic(name))
        return log, lambda: bronze.append(
            log, batch, batch_id="x", now=now, conditions=bronze.AppendConditions(), captured=captured
        )

    stale, append = overtaken("wider", lambda topic: topic.configure(value="n BIGINT"))
    append()
    # The append detects the new state and types. A process that cached the old types can still read the log.
    assert read_log_end(stale).ends() == {0: 2}
    _, append = overtaken("more", lambda topic: topic.configure(value="m STRING, n INT"))
    append()
    for name, columns in (("wider", ["key", "n"]), ("more", ["key", "n", "m"])):
        topic = lake.topic(name)
        assert topic.append([{"key": "after", "value": {"n": 3}}]).offsets == {0: (2, 3)}
        assert topic.merge().inserted == 3
        rows = topic.latest()
        assert rows.columns[:-4] == columns
        assert {(row.key, row.n) for row in rows.collect()} == {("before", 1), ("k", 2), ("after", 3)}
        assert topic.verify().ok

    _, append = overtaken("gone", lambda topic: lake.delete_topic(topic.name))
    with pytest.raises(TopicNotFound, match="deleted during the append"):
        append()
    assert not Path(lake.root, "gone").exists()

    def recreate(topic: Topic) -> None:
        lake.delete_topic(topic.name)
        lake.create_topic(topic.name, key="STRING", value="n INT").append([{"key": "before", "value": {"n": 1}}])

    _, append = overtaken("recreated", recreate)
    before = read_versions(lake.root, "recreated")
    with pytest.raises(TopicNotFound, match="deleted during the append"):
        append()
    assert read_versions(lake.root, "recreated") == before
    # If the directory remains, the guard itself detects the missing log.
    _, append = overtaken("folder", lambda topic: shutil.rmtree(topic.bronze.path or ""))
    (Path(lake.root) / "folder" / "bronze" / "_delta_log").mkdir(parents=True)
    with pytest.raises(NotFound):
        append()
    assert not list(Path(lake.root, "folder", "bronze").rglob("*.*"))


@pytest.mark.long
def test_concurrent_append_to_another_partition_is_merged(lake: Lake) -> None:
    """The guard ignores other partitions, so their cached ends must not be trusted afterwards."""
    own_topic, other = create_topic(lake, "t", partitions=2), lake.topic("t")
    captured, now = read_log_end(get_context(own_topic).log), lake.clock()
    batch = staging.stage_request(
        get_context(own_topic).log, parse_request(lake.spark, [make_record("a", 0)], None, own_topic.types), now
    )
    other.append([make_record("b", 1)])

    version, _, end = bronze.append(
        get_context(own_topic).log,
        batch,
        batch_id="x",
        now=now,
        conditions=bronze.AppendConditions(),
        captured=captured,
    )

    assert (version, end) == (captured.version + 2, None)
    get_context(own_topic).cached_end = end
    merged = own_topic.merge()
    assert (merged.inserted, merged.remaining, merged.to_offsets) == (2, 0, {0: 1, 1: 1})


@pytest.mark.long
def test_only_appends_are_tracked_through_commit_metadata(lake: Lake) -> None:
    own_topic, other = create_topic(lake, "t", partitions=3), lake.topic("t")
    own_topic.append([make_record("a", 0)])
    known = get_context(own_topic).cached_end
    assert advance_log_end(get_context(own_topic).log, known) == known
    other.append([make_record("b", 1), make_record("c", 2)])
    other.configure({"segment.ms": 1})
    assert advance_log_end(get_context(own_topic).log, known) is None
    own_topic.append([make_record("d", 0)])
    known = get_context(own_topic).cached_end
    lake.clock.tick(10)
    other.append([make_record("e", 0)], token="e")
    other.append([make_record("f", 2)])
    advanced, read = advance_log_end(get_context(own_topic).log, known), read_log_end(get_context(own_topic).log)
    assert (advanced.version, advanced.tails, advanced.batch, advanced.file, advanced.ends()) == (
        read.version,
        read.tails,
        read.batch,
        read.file,
        read.ends(),
    )
    assert advanced.tails[0].segment == 2
    assert own_topic.append([make_record("g", 0)]).offsets == {0: (3, 4)}
    known = get_context(own_topic).cached_end
    lake.delete_topic("t")
    again = create_topic(lake, "t", partitions=3)
    for key in "abcdefg":
        again.append([make_record(key, 0)])
    assert advance_log_end(get_context(own_topic).log, known) is None
    assert own_topic.append([make_record("h", 0)]).offsets == {0: (7, 8)}


@pytest.mark.long
def test_guard_bypasses_the_spark_cache(lake: Lake) -> None:
    """Spark's cache misses other processes' commits, which would let the guard assign duplicate offsets."""
    topic = create_topic(lake, "t")
    captured, now = read_log_end(get_context(topic).log), lake.clock()
    tables.read(lake.spark, topic.bronze).cache().count()
    write_long_log(Path(lake.root) / "t" / "bronze", 3, now - 3)
    batch = staging.stage_request(
        get_context(topic).log, parse_request(lake.spark, [make_record("a")], None, topic.types), now
    )

    bronze.append(
        get_context(topic).log, batch, batch_id="x", now=now, conditions=bronze.AppendConditions(), captured=captured
    )
    assert lake.topic("t").ends() == {0: 4}
    tables.read(lake.spark, topic.bronze).cache().count()
    assert topic.append([make_record("b")]).offsets == {0: (4, 5)}
    assert topic.verify().ok
