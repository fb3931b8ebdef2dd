"""Lookups, fresh reads and history through Python, the CLI and SQL, and the states in which they are rejected."""

from __future__ import annotations

import datetime
import json
import math
from decimal import Decimal
from pathlib import Path

import pytest

from lakelog import Conflict, InvalidRequest, Lake, Refused
from lakelog.api.binding.access import get_context
from lakelog.errors import IncompleteHistoryWarning
from lakelog.latest.key_filter import KeyFilter
from lakelog.log import state
from lakelog.metadata.tail import read_log_end
from lakelog.model.log_state import RESTORE, Intent
from lakelog.quality.suite_loader import read_builtin_suite
from lakelog.storage.deltars.row_groups import read_matching_rows
from lakelog.storage.deltars.table import Table
from lakelog.storage.local_tables import READER_VARIABLE
from tests.table_sizes import set_table_size

pytestmark = pytest.mark.long

BY_REV = {"compaction.strategy": "column", "compaction.strategy.column": "rev"}
MERGED = [(1, "tin", 100), (1, "gold", 300), (2, "tin", 100), (2, None, 200), (3, "tin", 100), (3, None, 500)]
UNMERGED = [(1, "iron", 200), (2, "iron", 400), (1, "tin", 100)]
FRESH = "SELECT id, tier FROM {}_fresh ORDER BY id"
HISTORY = "SELECT id, tier, _valid_from, _valid_to, _is_current FROM {}_history WHERE id < 3 ORDER BY id, rev"
FRESH_ROWS = [(1, "gold"), (2, "iron")]
MERGED_HISTORY = [(1, "tin", 100, 300, False), (1, "gold", 300, None, True), (2, "tin", 100, 200, False)]


def append(topic, rows):
    topic.append(
        [
            {"key": {"id": key}, "value": {"tier": tier, "rev": rev}, "tombstone": tier is None}
            for key, tier, rev in rows
        ]
    )


def create_tiers(lake, config=None):
    topic = lake.create_topic("tiers", key="id BIGINT", value="tier STRING, rev INT", settings=BY_REV | (config or {}))
    append(topic, MERGED)
    topic.merge()
    append(topic, UNMERGED)
    return topic


def begin_restore(topic):
    """Record a restore's intent, and return a function that withdraws it."""
    end, intent = read_log_end(get_context(topic).log), Intent(RESTORE, "restore")
    states = {0: end.tails[0].state.next(intent.id, intent=intent)}
    assert state.change_state(get_context(topic).log, end, states, "intent", now=get_context(topic).clock())
    return lambda: state.complete_intent(get_context(topic).log, intent, now=get_context(topic).clock())


@pytest.fixture(scope="module")
def tiers(shared_lake, tmp_path_factory):
    """A topic with unmerged records and an empty suites directory."""
    return create_tiers(shared_lake, {"quality.suites": str(tmp_path_factory.mktemp("suites"))})


@pytest.mark.parametrize("engine", ["spark", "duckdb"])
def test_views(shared_lake, tiers, engine):
    assert shared_lake.sql(FRESH.format("tiers"), engine=engine).collect() == FRESH_ROWS
    assert shared_lake.sql(HISTORY.format("tiers"), engine=engine).collect() == MERGED_HISTORY
    for query in (FRESH, HISTORY):
        with pytest.raises(InvalidRequest, match="cannot be combined with time travel"):
            shared_lake.sql(query.format("tiers"), engine=engine, at=1)
    own = "WITH tiers_history AS (SELECT 1 AS n) SELECT * FROM tiers_history"
    assert shared_lake.sql(own, engine=engine, at=1).columns == ["n"]


def test_register_keeps_the_sessions_own_view(shared_lake, tiers, spark):
    spark.sql("SELECT 1 AS mine").createOrReplaceTempView("tiers_history")
    try:
        tiers.register()
        assert spark.table("tiers_history").columns == shared_lake.sql("TABLE tiers_history").columns == ["mine"]
        with pytest.raises(Exception, match="yet to pass a merge suite"):
            spark.table("tiers_fresh").collect()
        with pytest.raises(InvalidRequest, match="time travel"):
            shared_lake.sql("TABLE tiers_fresh", at=1)
    finally:
        for suffix in ("", "_deleted", "_log", "_fresh", "_history"):
            spark.catalog.dropTempView(f"tiers{suffix}")


def test_get(tiers, monkeypatch):
    assert (tiers.get({"id": 1})["tier"], tiers.get(1, 0), tiers.get(2), tiers.get(9)) == ("gold", None, None, None)
    for key in (None, "one", 1.5, {"name": 1}):
        with pytest.raises(InvalidRequest, match="key="):
            tiers.get(key)
    for keys, message in (("12", "pass a list"), (range(10_001), "at most 10,000")):
        with pytest.raises(InvalidRequest, match=message):
            tiers.get_many(keys)
    assert Lake(tiers.root).topic("tiers").get_many([]).collect() == []
    row = tiers.get(2, fresh=True)
    monkeypatch.setenv(READER_VARIABLE, "spark")
    assert (row["tier"], tiers.get(2, fresh=True)) == ("iron", row)


def test_commands(tiers, cli):
    def read_tiers(command):
        result = cli(f"--root {tiers.root} {command} --format json")
        assert (result.code, result.err) == (0, "")
        return [json.loads(line)["tier"] for line in result.out.splitlines()]

    assert read_tiers("get tiers 1 2 9") == ["gold"]
    assert read_tiers("get tiers 1 2 --fresh") == read_tiers("latest tiers --fresh") == ["gold", "iron"]
    assert read_tiers("history tiers 1 --fresh") == ["tin", "iron", "gold"]
    missing = cli(f"--root {tiers.root} get tiers 2")
    assert (missing.code, "KEY_NOT_FOUND" in missing.err, "--fresh" in missing.err) == (5, True, True)


def assert_fresh_reads_fail(shared_lake, error, message):
    for topic in (shared_lake.topic("tiers"), Lake(shared_lake.root).topic("tiers")):
        for read, argument in ((topic.latest, None), (topic.get, 1), (topic.history, None)):
            with pytest.raises(error, match=message):
                read(argument, fresh=True)
    for engine in ("spark", "duckdb"):
        with pytest.raises(error, match=message):
            shared_lake.sql(FRESH.format("tiers"), engine=engine)
    assert shared_lake.sql("SHOW TABLES", engine="duckdb").count() == 5


def test_unvalidated_records_are_not_exposed(shared_lake, tiers):
    suite = Path(tiers.config.text("quality.suites"), "tiers", "merge.json")
    suite.parent.mkdir()
    suite.write_text(read_builtin_suite("merge")[1].replace("position_present", "a").replace("tombstone_flag", "b"))
    try:
        assert_fresh_reads_fail(shared_lake, Refused, "merge suite has not validated")
    finally:
        suite.unlink()


def test_unfinished_restore_is_not_exposed(shared_lake, tiers):
    withdraw = begin_restore(tiers)
    try:
        assert_fresh_reads_fail(shared_lake, Conflict, "restore is in progress")
    finally:
        withdraw()


def test_deferred_merge_and_compaction(lake, clock, cli):
    topic = create_tiers(lake, {"history.keep": True, "delete.retention.ms": 0, "merge.due.ms": 1000})
    deferred = topic.merge(if_due=True)
    assert (deferred.version, deferred.remaining) == (None, 3)
    clock.tick(1000)
    assert topic.merge(if_due=True).records == 3
    topic.roll()
    topic.clean(force=True)
    assert lake.sql(HISTORY.format("tiers"), engine="duckdb").collect() == [
        (1, "tin", 100, 200, False),
        (1, "iron", 200, 300, False),
        (1, "gold", 300, None, True),
        (2, "tin", 100, 200, False),
        (2, "iron", 400, None, True),
    ]

    topic.configure({"history.keep": False, "merge.due.records": 1})
    for _ in range(2):
        topic.clean(force=True)
        clock.tick(1)
    # The tombstone has expired, but its remembered version still outranks a late record.
    append(topic, [(3, "late", 400)])
    assert Lake(lake.root).topic("tiers").deleted(fresh=True).collect() == []
    for engine, reader in (("spark", topic), ("duckdb", Lake(lake.root).topic("tiers"))):
        assert lake.sql(FRESH.format("tiers"), engine=engine).collect() == FRESH_ROWS
        with pytest.warns(IncompleteHistoryWarning, match="below offset 9 in partition 0. Set history.keep"):
            rows = reader.history(fresh=True, ordered=True).collect()
        assert [(row.tier, row["_valid_to"]) for row in rows] == [("gold", None), ("iron", None), ("late", 500)]
    assert cli(f"--root {lake.root} history tiers").err.startswith("Warning: tiers: the history is incomplete")
    assert topic.merge(if_due=True).late_after_delete == 1


def test_catalog_views_give_way_to_a_topic(spark, clock):
    spark.sql("CREATE SCHEMA derived")
    try:
        lake = Lake(spark, "derived", clock=clock)
        topic = create_tiers(lake)
        assert spark.sql(FRESH.format("derived.tiers")).collect() == FRESH_ROWS
        assert spark.sql(HISTORY.format("derived.tiers")).collect() == MERGED_HISTORY
        withdraw = begin_restore(topic)
        with pytest.raises(Exception, match="a restore or another operation is unfinished"):
            spark.table("derived.tiers_fresh").count()
        withdraw()

        lake.create_topic("tiers_history", key="mine INT", value="STRING")
        assert lake.sql("TABLE tiers_history").columns[0] == "mine"
        lake.delete_topic("tiers")
        assert spark.table("derived.tiers_history").columns[0] == "mine"
        assert not spark.catalog.tableExists("derived.tiers_fresh")
    finally:
        spark.sql("DROP SCHEMA derived CASCADE")


@pytest.mark.parametrize("deletion_vectors", [False, True])
def test_every_key_type_and_nested_versions(lake, deletion_vectors, monkeypatch):
    set_table_size(monkeypatch, "large" if deletion_vectors else "tiny")
    time = datetime.datetime(2024, 2, 29, 1, 2, 3, 456789)
    fields = {
        "`it's` STRING": ("é" * 40 + "\\'${a}\x00", ""),
        "raw BINARY": (b"\xff\x00", b""),
        "flag BOOLEAN": (True, False),
        "tiny TINYINT": (-128, 1),
        "big BIGINT": (2**63 - 1, -(2**63)),
        "amount DECIMAL(38,10)": (Decimal("1234567890123456789012345678.0000000001"), Decimal("1E-10")),
        "day DATE": (datetime.date(9999, 12, 31), datetime.date(1900, 1, 1)),
        "at TIMESTAMP": (time, time.replace(year=1960)),
        "wall TIMESTAMP_NTZ": (time, time.replace(year=1960)),
        "ratio DOUBLE": (math.nan, 0.0),
        "inside STRUCT<x: FLOAT>": ({"x": 0.1}, {"x": None}),
    }
    first, second = ({ddl.split()[0].strip("`"): pair[side] for ddl, pair in fields.items()} for side in (0, 1))
    keys = [first, second, {**second, "inside": None}, {**first, "tiny": 1}]
    value = "rev ARRAY<INT>, _is_current MAP<STRING, INT>"
    config = {**BY_REV, "deletion.vectors": deletion_vectors}
    topic = lake.create_topic("typed", key=", ".join(fields), value=value, partitions=2, settings=config)
    records = [{"key": key, "value": {"rev": [1, 1]}, "partition": 0} for key in keys]
    # A redelivery without a version, with its map in another order.
    records += [
        {"key": first, "value": {"_is_current": dict.fromkeys(names, 1)}, "partition": 1} for names in ("ab", "ba")
    ]
    topic.append(records)
    topic.merge()
    later = [(first, [1, None]), ({**second, "ratio": -0.0}, [1, 1, None])]
    topic.append([{"key": key, "value": {"rev": rev}, "partition": 0} for key, rev in later])

    def list_positions(rows):
        return sorted((row["_partition"], row["_offset"]) for row in rows.toArrow().to_pylist())

    for reader in (topic, Lake(lake.root).topic("typed")):
        assert list_positions(reader.get_many(keys[:2], fresh=True)) == [(0, 0), (0, 5), (1, 1)]
        history = reader.history(first)
        assert (history.columns[-1], list_positions(history)) == ("__is_current", [(0, 0), (1, 0)])
    assert [reader.get(key, partition=0)["_offset"] for key in keys] == [0, 1, 2, 3]
    with pytest.raises(InvalidRequest, match=r"live in partitions \[0, 1\]. Pass partition="):
        topic.get(first)

    topic.merge()
    native = Lake(lake.root).topic("typed")
    assert list_positions(native.get_many(keys[:2])) == [(0, 0), (0, 5), (1, 1)]
    assert [native.get(key, partition=0)["_offset"] for key in keys] == [0, 5, 2, 3]
    condition = KeyFilter.parse(keys, native.key).to_arrow_expression()
    assert (read_matching_rows(Table(topic.silver), ["key"], condition, ["key"]) is not None) == deletion_vectors
