"""Erasure from tables whose features and retention were chosen by a platform or an administrator."""

import datetime
from pathlib import Path
from types import SimpleNamespace

import pyarrow.parquet
import pytest

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.cli.console.erasure import print_erased
from lakelog.erasure import commit_files, erase, old_files, receipt
from lakelog.ingest.inputs.keys import parse_key
from lakelog.latest.erasure import erased
from lakelog.model.names import TableRef, strip_file_scheme
from lakelog.model.records import as_datetime
from lakelog.quality import quarantine
from lakelog.storage import history, table_properties, tables
from lakelog.storage.statement import override_conf
from tests.administrator import list_data_files
from tests.publishing.tables import create_customers, put, read_published

DAY = 86_400_000


@pytest.mark.long
def test_hidden_rows_are_purged_where_executors_cannot_run_reorg(lake, monkeypatch):
    commit = history.run_maintenance

    def commit_on_a_cluster(spark, table, statement, *arguments):
        if statement.startswith("REORG"):
            raise RuntimeError("Job aborted: [INTERNAL_ERROR] No active or default Spark session found")
        return commit(spark, table, statement, *arguments)

    monkeypatch.setattr(history, "run_maintenance", commit_on_a_cluster)
    topic = create_customers(lake, deletion_vectors=True, publish_deletion_vectors=True)
    put(topic, k1="secret", k2="b")
    published = TableRef(path=topic.publish().table)
    topic.erase({"id": 1})
    for table in (topic.silver, published):
        assert [row["operation"] for row in tables.read_history(lake.spark, table, 20)].count("OPTIMIZE") == 1
        stored = [pyarrow.parquet.ParquetFile(file).read().to_pylist() for file in list_data_files(lake.spark, table)]
        assert "secret" not in str(stored)
    put(topic, k3="c")
    topic.publish()
    assert read_published(topic) == [(2, "b"), (3, "c")]


@pytest.mark.long
def test_deletion_vectors_and_long_retention_in_a_catalog(spark, tmp_path, clock, monkeypatch):
    spark.sql("CREATE SCHEMA managed_erasure")
    topic = Lake(spark, "spark_catalog.managed_erasure", clock=clock).create_topic(
        "people", key="STRING", value="STRING", settings={"scratch.directory": str(tmp_path)}
    )
    topic.append([{"key": key, "value": "v"} for key in ("ann", "bob")])
    records = spark.table(topic.bronze.sql()).filter("control IS NULL")
    quarantine.add_removed(
        get_context(topic).log, records, [], reason=quarantine.RESTORED, source="test", now=clock.now
    )
    table_properties.change(spark, get_context(topic).log.quarantine, {"delta.enableDeletionVectors": "true"})
    retentions = ("delta.logRetentionDuration", "delta.deletedFileRetentionDuration")
    table_properties.change(spark, topic.bronze, dict.fromkeys(retentions, "interval 365 days"))
    abandoned = Path(tmp_path, f"lakelog-{clock.now}-{'0' * 32}")
    abandoned.mkdir()

    def read_live_files():
        files = tables.read(spark, get_context(topic).log.quarantine).inputFiles()
        return {key for file in files for key in pyarrow.parquet.read_table(strip_file_scheme(file))["key"].to_pylist()}

    # No file is old enough by Delta's clock.
    monkeypatch.setattr(erase, "vacuum", lambda log, end: [])
    with monkeypatch.context() as patch:
        patch.setattr(erase, "purge", lambda log: ["t: the catalog does not allow REORG."])
        assert [holder.where for holder in topic.erase("ann").held if holder.until is None] == [
            f"temporary files in {abandoned}: not searched",
            "files of t: the catalog does not allow REORG",
        ]
    assert read_live_files() == {"ann", "bob"}
    abandoned.rmdir()

    clock.tick(400 * DAY)
    result = topic.erase("ann")
    assert read_live_files() == {"bob"}
    assert {holder.where.split(",")[0]: (holder.until - as_datetime(clock.now)).days for holder in result.held} == {
        f"old files of {topic.bronze}": 365,
        f"old files of {topic.silver}": 30,
        f"commit files of {topic.silver}": 30,
        f"old files of {get_context(topic).log.quarantine}": 7,
        "old files of the lake's runs": 7,
    }, "the retention counts from the purge"

    clock.tick(365 * DAY)
    result, lines = topic.erase("ann"), []
    assert (result.complete, result.to_dict()["verified"], len(result.unsearched)) == (True, False, 5)
    print_erased(result, line=lines.append)
    assert "complete, but not verified" in lines[-6]


@pytest.mark.parametrize(
    ("properties", "searchable"),
    [
        ({}, [True, True]),
        ({"delta.columnMapping.mode": "name"}, [False, False]),
        ({"delta.enableChangeDataFeed": "true"}, [False, True]),
        ({"delta.checkpointPolicy": "v2"}, [True, False]),
    ],
)
def test_features_that_hide_keys_from_a_search(monkeypatch, properties, searchable):
    stored = {**properties, "delta.logRetentionDuration": "INTERVAL 2 WEEKS 1.5 seconds 7 milliseconds"}
    monkeypatch.setattr(table_properties, "read", lambda spark, table: stored)
    monkeypatch.setattr(old_files, "_list_former_features", lambda spark, table: set())
    described = old_files.describe_old_files(None, TableRef(path="/t"))
    assert [not files.obstacle for files in described] == searchable
    assert [files.retention_ms for files in described] == [7 * DAY, 14 * DAY + 1507]


@pytest.mark.long
def test_dropped_copies_are_listed(spark, clock):
    """Only Databricks has SHOW TABLES DROPPED, so its result is imitated."""
    assert old_files.list_recoverable_tables(spark, "default", datetime.date.max) == []
    dropped = spark.sql("""
        VALUES ('t_snapshot_aaaaaaaaaaaa', '2023-11-14 AD at 18:17:56 UTC'), ('t_snapshot_bbbbbbbbbbbb', '2023-12-01'),
               ('t_snapshot_cccccccccccc', 'unknown'), ('u_snapshot_dddddddddddd', '2023-01-01') t(tableName, createdAt)
    """)
    log = SimpleNamespace(spark=SimpleNamespace(sql=lambda text: dropped), root="c.s", name="t", table=TableRef())
    assert [holder.where.split(",")[0] for holder in receipt._find_dropped_copies(log, clock.now)] == [
        f"the dropped table c.s.t_snapshot_{letter * 12}" for letter in "ac"
    ]


@pytest.mark.long
def test_keys_are_found_in_commit_predicates(spark, tmp_path):
    rows, path = spark.sql("SELECT 'kim' AS key"), tmp_path / "t"
    rows.write.format("delta").save(str(path), mode="overwrite", replaceWhere="key >= 'a.n@x' AND key <= 'zoe'")
    tables.merge(
        rows, TableRef(path=str(path)), on="t.key = s.key AND t.key >= 'a.n@x'", clauses="WHEN MATCHED THEN DELETE"
    )

    def count(key):
        parsed = parse_key(spark, key, rows.schema["key"].dataType)
        return commit_files._select_predicate_matches(
            SimpleNamespace(spark=spark), f"{path}/_delta_log", parsed, 0
        ).count()

    assert [count(key) for key in ("a.n@x", "zoe", "zo")] == [2, 1, 0]


@pytest.mark.long
def test_column_mapping_and_restore_under_a_path(lake, clock, monkeypatch):
    monkeypatch.setattr(erase, "vacuum", lambda log, end: [])
    with override_conf(lake.spark, {"spark.databricks.delta.properties.defaults.columnMapping.mode": "name"}):
        topic = lake.create_topic("t", key="STRING", value="STRING", settings={"deletion.vectors": True})
    topic.append([{"key": key, "value": "v"} for key in ("ann", "bob")])
    version, result = topic.merge().version, topic.erase("ann")
    assert f"old files of {topic.bronze}, which uses column mapping: not searched" in [h.where for h in result.held]
    clock.tick(DAY)
    # Without a later change, the restore would have nothing to do.
    topic.append([{"key": "bob", "value": "later"}])
    topic.merge()
    topic.restore(version)
    files = tables.read(lake.spark, topic.silver).inputFiles()
    stored = str([pyarrow.parquet.ParquetFile(strip_file_scheme(file)).read().to_pylist() for file in files])
    assert "'bob'" in stored and "'ann'" not in stored
    (erasure,) = erased.read_erasures(lake.spark, lake.root, topic.uuid)
    assert erased.read_purge_times(get_context(topic).log, [erasure.id]) == [clock.now - DAY, clock.now]
