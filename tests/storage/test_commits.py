"""Writers report the correct commit version and never recreate a missing table."""

from __future__ import annotations

import json
import shutil
import threading
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.errors import Conflict, ExpectedOffsetMismatch, InvalidRequest, NotFound, Refused
from lakelog.latest import rebuild
from lakelog.log import bronze
from lakelog.maintenance import create
from lakelog.metadata.progress import LogPosition
from lakelog.model.names import TableRef
from lakelog.storage import catalog_files, commit_file, commits, tables
from tests.interleaving import run_before_first_call
from tests.job.catalogs import create_schema
from tests.tables import read_table_version, read_versions

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

    from lakelog import Topic


def make_record(key: str) -> dict[str, object]:
    return {"key": key, "value": "v"}


@pytest.mark.long
def test_versions_ignore_the_callers_own_commits(lake: Lake, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The caller writes its own table between each lakelog commit and the lookup of the session's last version."""
    topic = lake.create_topic("t", key="STRING", value="STRING")
    other = str(tmp_path / "other")
    original = commits.resolve_commit

    def between(spark: SparkSession, table: TableRef, sign: str, before=None) -> commits.WrittenVersion:
        for _ in range(2):
            spark.range(1).write.format("delta").mode("append").save(other)
        return original(spark, table, sign, before)

    monkeypatch.setattr(commits, "resolve_commit", between)
    assert [topic.append([make_record("a")]).version, topic.append([make_record("b")]).version] == [1, 2]
    assert (topic.merge().version, topic.merge(rebuild=True).version) == (1, 2)
    assert read_versions(lake.root, "t") == {"bronze": 2, "silver": 2}


@pytest.mark.long
def test_repeated_token_returns_original_version_after_many_commits(lake: Lake, tmp_path: Path) -> None:
    topic = lake.create_topic("t", key="STRING", value="STRING")
    first = topic.append([make_record("a")], token="one")
    table = Path(lake.root, "t", "bronze")
    # Write 100 no-op commit files directly.
    for version in range(2, 104):
        commit = {"timestamp": 1, "operation": "SET TBLPROPERTIES", "operationParameters": {}, "isBlindAppend": True}
        (table / "_delta_log" / f"{version:020}.json").write_text(json.dumps({"commitInfo": commit}) + "\n")
    again = lake.topic("t").append([make_record("a")], token="one")
    assert (again.repeated, again.version, again.offsets) == (True, first.version, first.offsets)
    assert bronze.find_batch_version(get_context(topic).log, "a batch that never was") is None
    assert read_table_version(table) == 103


@pytest.mark.long
def test_empty_batch_token_is_remembered(lake: Lake) -> None:
    topic = lake.create_topic("t", key="STRING", value="STRING", partitions=2)
    first = topic.append([], token="none")
    assert (first.records, first.offsets, first.version, first.repeated) == (0, {}, 1, False)
    again = topic.append([make_record("a")], token="none")
    assert (again.records, again.offsets, again.version, again.repeated) == (0, {}, 1, True)
    with pytest.raises(ExpectedOffsetMismatch):
        topic.append([], token="other", expected_offset={1: 5})
    assert topic.append([]).version is None
    assert read_versions(lake.root, "t")["bronze"] == 1
    topic.append([make_record("a")])
    assert (topic.merge().inserted, topic.verify().ok) == (1, True)


@pytest.fixture(params=["path", "catalog"])
def lake_with_readable_files(request, lake):
    """A lake under a path, or one in a catalog as a run sees it."""
    if request.param == "path":
        yield lake
        return
    with create_schema(lake.spark) as schema, catalog_files.reading_files():
        yield Lake(lake.spark, schema, clock=lake.clock)


@pytest.mark.long
@pytest.mark.classic("reads a catalog table's files")
def test_only_a_table_that_the_catalog_lacks_is_absent(spark, monkeypatch):
    monkeypatch.delenv(catalog_files.READER_VARIABLE, raising=False)
    with create_schema(spark) as schema, catalog_files.reading_files():
        table = TableRef(name=(schema, "t"))
        assert commit_file.is_absent(spark, table)
        spark.sql(f"CREATE TABLE {schema}.t (id INT) USING delta")
        spark.sql(f"CREATE VIEW {schema}.v AS SELECT 1 AS id")
        for name in ((schema, "t"), (schema, "T"), (schema, "v"), ("no_such_schema", "t")):
            assert not commit_file.is_absent(spark, TableRef(name=name)), name


@pytest.mark.long
@pytest.mark.classic("reads a catalog table's files")
def test_rejection_is_confirmed_without_cached_state(lake_with_readable_files, monkeypatch):
    """A mounted file system can show a stale directory listing."""
    lake = lake_with_readable_files
    own_topic, other = lake.create_topic("t", key="STRING", value="STRING"), lake.topic("t")
    own_topic.append([make_record("a")])
    last = commit_file.find_latest(lake.spark, own_topic.bronze)
    assert last is not None
    other.append([make_record("b")])
    note = commit_file.read_commit_info
    with monkeypatch.context() as mounted:
        # The folder shows no commit after the first append's.
        mounted.setattr(commit_file, "find_latest", lambda spark, table: last)
        mounted.setattr(
            commit_file, "get_if_latest", lambda spark, table, version: last if version == last.version else None
        )
        mounted.setattr(
            commit_file,
            "read_commit_info",
            lambda spark, table, version: note(spark, table, version) if version <= last.version else None,
        )
        assert own_topic.append([make_record("c")], expected_offset={0: 2}).offsets == {0: (2, 3)}
        with pytest.raises(ExpectedOffsetMismatch) as refused:
            other.append([make_record("d")], expected_offset={0: 2})
        assert refused.value.actual == 3
    monkeypatch.setattr(commit_file, "is_table_missing", lambda spark, table: True)
    assert own_topic.append([make_record("d")]).offsets == {0: (3, 4)}


@pytest.mark.long
@pytest.mark.parametrize("by", ["path", "name"])
def test_writers_plan_rows_inside_their_transaction(spark: SparkSession, tmp_path: Path, by: str) -> None:
    """Append and overwrite guards rely on this: earlier commits are read, and later commits conflict."""
    from pyspark.sql import functions as F

    def write(rows: DataFrame, path: str) -> None:
        if by == "path":
            rows.write.format("delta").mode("overwrite").option("partitionOverwriteMode", "static").save(path)
        else:
            tables.replace(rows, TableRef(path=path), F.col("p") == 0, user_metadata=None)

    def begun(name: str) -> tuple[str, DataFrame]:
        path = str(tmp_path / name)
        spark.range(3).withColumn("p", F.lit(0)).write.format("delta").partitionBy("p").save(path)
        # Use one task, leaving a core for the other writer.
        return path, spark.read.table(TableRef(path=path).sql()).filter("p = 0").coalesce(1)

    def meanwhile(path: str) -> None:
        spark.range(100, 101).withColumn("p", F.lit(0)).write.format("delta").mode("append").save(path)

    def ids(path: str) -> list[int]:
        return sorted(row.id for row in spark.read.format("delta").load(path).collect())

    path, rows = begun(f"before_{by}")
    rows = rows.select((F.col("id") + 0).alias("id"), "p")
    meanwhile(path)
    write(rows, path)
    assert ids(path) == [0, 1, 2, 100]

    path, rows = begun(f"during_{by}")
    started, go = tmp_path / f"{by}.started", tmp_path / f"{by}.go"

    @F.udf("long")
    def wait(number):  # type: ignore[no-untyped-def]
        started.touch()
        until = time.monotonic() + 120
        while not go.exists() and time.monotonic() < until:
            time.sleep(0.01)
        return number

    def commit() -> None:
        until = time.monotonic() + 120
        while not started.exists() and time.monotonic() < until:
            time.sleep(0.01)
        meanwhile(path)
        go.touch()

    thread = threading.Thread(target=commit)
    thread.start()
    with pytest.raises(Conflict), tables.translate_errors(path):
        write(rows.select(wait("id").alias("id"), "p"), path)
    thread.join()
    assert ids(path) == [0, 1, 2, 100]


@pytest.mark.long
@pytest.mark.parametrize("locked", [True, False])
def test_rebuild_does_not_recreate_a_deleted_topic(lake: Lake, monkeypatch: pytest.MonkeyPatch, locked: bool) -> None:
    """Locks serialize the deletion and the overwrite. Without locks, the statement itself finds no table."""
    topic = lake.create_topic("t", key="STRING", value="STRING")
    topic.append([make_record("a")])
    topic.merge()
    if locked:
        overwrite = tables.overwrite

        def late(*args: Any, **named: Any) -> int:
            lake.delete_topic("t")
            return overwrite(*args, **named)

        monkeypatch.setattr(tables, "overwrite", late)
    else:
        signed = tables.create_commit_tag

        def later(user_metadata: str | None) -> str:
            lake.delete_topic("t")
            return signed(user_metadata)

        monkeypatch.setattr(tables, "create_commit_tag", later)
    with pytest.raises(NotFound):
        topic.merge(rebuild=True)
    assert list(Path(lake.root, "t").rglob("*.json")) == []
    assert lake.topics() == []
    monkeypatch.undo()
    lake.create_topic("t", key="STRING", value="STRING")


@pytest.mark.long
def test_leftover_files_do_not_block_a_topic_name(lake: Lake, tmp_path: Path) -> None:
    """Covers an orphaned table, data files without a first commit, and a table without its log."""
    lake.create_topic("first")
    note = json.dumps({"lakelog.progress": {}})
    for name, place in (("one", "silver"), ("two", "bronze"), ("three", "silver")):
        rows = (
            lake.spark.sql("SELECT 1 AS n, 0 AS partition, 0 AS bucket")
            .write.format("delta")
            .option("userMetadata", note)
        )
        rows = rows.partitionBy("partition" if place == "bronze" else "bucket")
        rows.save(f"{lake.root}/{name}/{place}")
    for name in ("two", "three"):
        place = "bronze" if name == "two" else "silver"
        shutil.rmtree(Path(lake.root, name, place, "_delta_log"))
    shutil.copytree(Path(lake.root, "two"), Path(lake.root, "five"))
    for name in ("one", "two", "three"):
        assert len(lake.delete_topic(name).tables) == 1
        assert not Path(lake.root, name).exists()
        lake.create_topic(name, key="STRING", value="STRING")
    lake.spark.range(1).write.format("delta").option("userMetadata", note).save(f"{lake.root}/four/silver")
    for name in ("four", "five"):
        topic = lake.create_topic(name, key="STRING", value="STRING")
        topic.append([make_record("a")])
        assert topic.merge().inserted == 1
    # Unrelated files are kept and reported.
    lake.spark.range(1).write.parquet(f"{lake.root}/six/bronze")
    with pytest.raises(NotFound):
        lake.delete_topic("six")
    assert list(Path(lake.root, "six", "bronze").glob("*.parquet"))


@pytest.mark.long
def test_replace_does_not_create_a_missing_latest_table(lake: Lake) -> None:
    topic = lake.create_topic("t", key="STRING", value="STRING")
    lake.delete_topic("t")
    with pytest.raises((NotFound, Refused)):
        rebuild.create(get_context(topic).log, {0: LogPosition(0, 0, None)}, [], replace=True, now=lake.clock())
    assert not Path(lake.root, "t", "silver", "_delta_log").exists()


@pytest.mark.long
def test_slow_creator_keeps_concurrently_created_latest_table(
    lake: Lake, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A deleted topic's leftover latest table is replaced exactly once."""
    old = lake.create_topic("t", key="STRING", value="STRING")
    old.append([make_record("old")])
    old.merge()
    shutil.copytree(f"{lake.root}/t/silver", tmp_path / "silver")
    lake.delete_topic("t")
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(create, "complete", stop)
        lake.create_topic("t", key="STRING", value="STRING")
    shutil.copytree(tmp_path / "silver", f"{lake.root}/t/silver")

    def completed() -> Topic:
        with pytest.raises(InvalidRequest, match="already exists"):
            lake.create_topic("t", key="STRING", value="STRING")
        return lake.topic("t")

    def another() -> None:
        topic = completed()
        topic.append([make_record("a")])
        assert topic.merge().inserted == 1

    run_before_first_call(monkeypatch, create, "_require_empty", another)
    topic = completed()
    assert [row["key"] for row in topic.latest().collect()] == ["a"]
    assert (topic.merge().inserted, topic.verify().problems) == (0, [])


def stop(*_: object, **__: object) -> None:
    raise KeyboardInterrupt
