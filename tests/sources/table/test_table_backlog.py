"""Consecutive appends of a Delta source load together, and as if each had loaded alone."""

import contextlib
import datetime
import decimal

import pyarrow
import pytest
from deltalake import DeltaTable, write_deltalake

from lakelog import InvalidRecords, Lake
from lakelog.api.binding.access import get_context
from lakelog.sources.append import append_from
from lakelog.sources.table import TableSource, appends, find_position
from tests.job.catalogs import create_schema
from tests.log.topics import count_jobs
from tests.platforms.connect_server import connect_to
from tests.sources.table.bronze import FEED, Bronze, deny_commit_files

MAPPED = "delta.columnMapping.mode = 'name'"


def play_backlog(lake, location, properties="", empty_loads=()):
    """Load appends with upkeep between them. Without an ordering column, only the order of commits decides."""
    bronze = Bronze(
        lake,
        location,
        properties=properties,
        clause="PARTITIONED BY (day)",
        settings={},
        removed_rows="ignore",
        starting_version=0,
        select="id, qty + coalesce(bonus, 0) AS qty, rev, day",
    )
    bronze.insert("(1, 10, 1, 'I', 1), (2, 20, 1, 'I', 2), (3, 30, 1, 'I', 2)")
    bronze.insert("(2, 21, 2, 'U', 2), (3, 30, 2, 'D', 3)")
    bronze.sql("OPTIMIZE {}")
    bronze.sql("DELETE FROM {} WHERE day < 2")
    bronze.sql("ALTER TABLE {} ADD COLUMN bonus INT")
    bronze.insert("(2, 20, 3, 'U', NULL, 2)")
    *earlier, batch = bronze.run()
    assert [(load["names"], load["records"]) for load in earlier] == [([name], 0) for name in empty_loads]
    assert batch["names"] == ["version 1", "version 2", "version 6"]
    assert bronze.read_published("array(qty, day)") == {1: [10, 1], 2: [22, None]}

    bronze.topic.revert(f"{str(location).rpartition('/')[2]}@v2", publish=True)
    assert bronze.run() == []
    assert bronze.read_published() == {1: 10, 2: 22, 3: 30}


@pytest.mark.long
def test_backlog_in_a_catalog_over_spark_connect(spark):
    with create_schema(spark) as schema, connect_to(spark) as client:
        play_backlog(Lake(client, schema), f"{schema}.bronze")


@pytest.mark.long
def test_backlog_on_a_path(lake, tmp_path):
    play_backlog(lake, tmp_path / "new bronze+")


@pytest.mark.long
@pytest.mark.parametrize("properties", [MAPPED, f"{MAPPED}, {FEED}"], ids=["plain", "feed"])
def test_backlog_with_column_mapping(lake, tmp_path, properties):
    play_backlog(lake, tmp_path / "new bronze+", properties)


@pytest.mark.long
@pytest.mark.parametrize("properties", ["", FEED], ids=["plain", "feed"])
def test_backlog_of_a_protected_table(spark, monkeypatch, properties):
    deny_commit_files(monkeypatch)
    with create_schema(spark) as schema, connect_to(spark) as client:
        # Without its commit file, only a read shows that CREATE TABLE has added no rows.
        play_backlog(Lake(client, schema), f"{schema}.bronze", properties, empty_loads=["version 0"])


@pytest.mark.long
def test_every_way_of_reading_gives_the_same_rows(lake, tmp_path, monkeypatch):
    path = tmp_path / "raw"
    day = datetime.date(2020, 2, 29)
    expected = []
    for version, regions in enumerate([["eu"], ["a b+c%/é", "eu"], [None, "eu"]]):
        price = decimal.Decimal(f"{version + 1}.50")
        rows = [{"region": name, "price": price, "day": day, "_metadata": {"file_path": "x"}} for name in regions]
        options = {} if version else {"configuration": {"delta.enableChangeDataFeed": "true"}}
        write_deltalake(path, pyarrow.Table.from_pylist(rows), mode="append", partition_by=["day", "region"], **options)
        expected += [(name, price, day, ("x",), version) for name in regions if version]
    DeltaTable(path).optimize.compact()
    source = TableSource(str(path), starting_version=1)
    position = find_position(get_context(lake.create_topic("t", key="STRING", value="STRING")), source)

    def check(*, without):
        with contextlib.ExitStack() as settings, monkeypatch.context() as patch:
            for name in without:
                patch.setattr(f"lakelog.sources.table.appends.{name}", lambda *arguments: None)
            rows = appends.read_appends(lake.spark, source.ref, position, [1, 2], settings).collect()
        assert (len(rows), set(rows)) == (4, set(expected)), without

    check(without=["change_feed.read_inserts", "_read_versions"])
    check(without=["_read_parquet", "_read_versions"])
    check(without=["_read_parquet", "change_feed.read_inserts"])
    check(without=["list_added_files", "change_feed.read_inserts"])


def commit_each(path, *rows):
    for row in rows:
        schema = pyarrow.schema([(name, pyarrow.int64()) for name in row])
        write_deltalake(path, pyarrow.Table.from_pylist([row], schema), mode="append", schema_mode="merge")


@pytest.mark.long
def test_jobs_do_not_grow_with_commits_and_a_bad_one_stops_alone(lake, tmp_path):
    topic = lake.create_topic("t", key="id BIGINT", value="qty BIGINT")
    source = TableSource(str(tmp_path / "raw"), starting_version=1)
    jobs = []
    for count in (6, 37):
        commit_each(source.table, *({"id": 1, "qty": qty} for qty in range(count)))
        jobs.append(count_jobs(lake.spark, lambda: append_from(get_context(topic), [source]))[0])
    assert jobs[1] <= jobs[0]

    commit_each(source.table, {"id": 2, "qty": 1}, {"id": None, "qty": 2}, {"id": 3, "qty": 3})
    with pytest.raises(InvalidRecords, match="raw@v44, row 1") as stopped:
        append_from(get_context(topic), [source])
    assert stopped.value.details["taken"]["position"] == 43
    assert dict(topic.latest(fresh=True).select("id", "qty").collect()) == {1: 36, 2: 1}


@pytest.mark.long
def test_new_column_quarantine_and_insert_only_merge(lake, tmp_path):
    config = {"unknown.columns": "add", "quality.on.failure": "quarantine", "input.hazards": "fail"}
    topic = lake.create_topic("t", key="id BIGINT", value="qty BIGINT", partitions=2, settings=config)
    source = TableSource(str(tmp_path / "raw"), starting_version=1)
    commit_each(source.table, *({"id": 1, "qty": qty} for qty in range(3)), {"id": 2, "qty": 1, "rev": 7})
    append_from(get_context(topic), [source])
    commit_each(source.table, {"id": None, "qty": 1})
    lake.spark.sql(
        f"MERGE INTO {source.ref.sql()} t USING (VALUES (2L, 9L, 7L), (3L, 3L, 8L) AS v(id, qty, rev)) s"
        " ON t.rev = s.rev WHEN NOT MATCHED THEN INSERT *"
    )
    (taken,) = append_from(get_context(topic), [source])
    assert [(batch.names, batch.quarantined) for batch in taken.batches] == [(["version 4", "version 5"], 1)]
    rows = topic.latest(fresh=True).select("id", "qty", "rev").collect()
    assert sorted(rows) == [(1, 2, None), (2, 1, 7), (3, 3, 8)]
