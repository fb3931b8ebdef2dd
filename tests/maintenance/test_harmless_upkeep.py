"""Upkeep changes no row, keeps files at a useful size, and works on tables that other writers have touched."""

import json
from pathlib import Path
from types import SimpleNamespace

import pytest

from lakelog import Conflict, InvalidConfig
from lakelog.api.binding.access import get_context
from lakelog.latest import layout
from lakelog.maintenance import clustering, small_files
from lakelog.maintenance.maintain import compact_bookkeeping
from lakelog.model.names import TableRef
from lakelog.publishing import owner_layout, target, vacuum
from lakelog.publishing.owner_layout import ZOrder
from lakelog.storage import history, purging, tables
from lakelog.storage.errors import denies_path_access
from lakelog.storage.local_tables import READER_VARIABLE
from tests.interleaving import run_before_first_call
from tests.publishing.tables import create_customers, create_published, put, read_published
from tests.serverless import simulate_serverless
from tests.table_sizes import set_table_size

# What Databricks answers to a read of a managed table's files.
OVERLAP = "[RequestId=1 ErrorClass=INVALID_PARAMETER_VALUE.LOCATION_OVERLAP] Input path url overlaps with another"


@pytest.mark.long
@pytest.mark.required
def test_a_column_that_is_added_during_a_sort_keeps_its_values(lake, monkeypatch):
    customers = create_published(lake)
    columns = ["email STRING"]

    def add_column():
        name = f"c{len(columns)}"
        columns.append(f"{name} STRING")
        writer = lake.topic("customers")
        writer.configure(value=", ".join(columns))
        writer.append([{"id": len(columns), "email": "new", name: "kept"}])
        writer.merge()

    with monkeypatch.context() as patch:
        run_before_first_call(patch, clustering, "measure_buckets", add_column)
        clustering.cluster_latest_table(get_context(customers).log, force=True)
    # Only storage without locks lets a writer in this late.
    with monkeypatch.context() as patch, pytest.raises(Conflict):
        run_before_first_call(patch, tables, "replace", add_column)
        clustering.cluster_latest_table(get_context(lake.topic("customers")).log, force=True)
    customers = lake.topic("customers")
    customers.publish()
    assert read_published(customers)[1:3] == [(2, "new", "kept", None), (3, "new", None, "kept")]


@pytest.mark.long
@pytest.mark.parametrize("is_in_catalog", [False, True])
def test_a_creation_that_failed_on_a_full_disk_does_not_block_the_next(lake, spark, tmp_path, is_in_catalog):
    schema = f"full_{tmp_path.name.lower()[-1]}"
    folder = Path(lake.root, "customers", "published")
    if is_in_catalog:
        spark.sql(f"CREATE SCHEMA {schema} LOCATION '{tmp_path}/schema'")
        folder = tmp_path / "schema" / "customers"
    customers = create_customers(lake, f"{schema}.customers" if is_in_catalog else True)
    put(customers, k1="a")
    (folder / "_delta_log" / "_staged_commits").mkdir(parents=True)
    (folder / "_delta_log" / f".{0:020}.json.1.tmp").touch()
    customers.publish()
    assert read_published(customers) == [(1, "a")]
    spark.sql(f"DROP SCHEMA IF EXISTS {schema} CASCADE")


@pytest.mark.long
def test_small_loads_are_combined_after_the_control_rows_were(lake, monkeypatch):
    monkeypatch.setattr(small_files, "MIN_SMALL_FILES", 4)
    customers = create_customers(lake, published=False)
    writer = type(lake)(lake.root, clock=lake.clock).topic("customers")
    for key in range(5):
        writer.append([{"id": key, "email": "a"}], token=f"load {key}")
    monkeypatch.setattr("lakelog.maintenance.maintain.MIN_FILES_TO_COMPACT", 2)
    assert compact_bookkeeping(get_context(customers).log, get_context(customers).prepare_write()).files["bronze"]
    customers.maintain()
    files = history.list_input_files(tables.read(lake.spark, customers.bronze))
    assert len([file for file in files if "partition=0/segment=0/" in file]) == 1


@pytest.mark.long
def test_a_purge_leaves_a_clustered_table_its_large_file(lake, spark, tmp_path):
    name = f"delta.`{tmp_path}/own`"
    spark.sql(
        f"CREATE TABLE {name} (id BIGINT, email STRING) USING delta CLUSTER BY (id)"
        " TBLPROPERTIES (delta.enableDeletionVectors = true)"
    )
    spark.sql(f"INSERT INTO {name} SELECT id, sha2(string(id), 512) FROM range(0, 20000, 1, 1)")
    lake.adopt("t", f"{tmp_path}/own", key_columns="id", deletion_vectors=True)
    topic = lake.topic("t")
    put(topic, k5=None)
    topic.publish()
    table = target.locate(get_context(topic).log)
    facts = SimpleNamespace(spark=spark, is_clustered=True)
    with small_files.limit_file_sizes(facts, small_files.MIN_LIMIT):
        assert purging.purge_files(spark, table, is_clustered=True) == (1, 1)
    assert purging._copy_all_files(spark, table) == (1, 1)
    assert not purging._has_hidden_rows(spark, table) and spark.table(name).count() == 19999


def test_a_z_order_leaves_out_a_dropped_field():
    from pyspark.sql.types import IntegerType, StructType

    schema = StructType().add("id", IntegerType()).add("address", StructType().add("zip", IntegerType()))
    definition = SimpleNamespace(schema=schema, partitioned_by=[])
    z_order = ZOrder(["address.city", "address.ZIP", "id.x", "gone", "id"], 0)
    assert owner_layout.list_stored_columns(definition, z_order) == ["`address`.`ZIP`", "`id`"]


@pytest.mark.long
def test_a_commit_without_an_operation_does_not_stop_maintenance(lake, monkeypatch):
    from lakelog.api.operations.snapshots import maintain_topic

    customers = create_published(lake)
    table = target.locate(get_context(customers).log)
    version = tables.read_latest_version(lake.spark, table) + 1
    commit = json.dumps({"commitInfo": {"timestamp": lake.clock()}})
    Path(table.path, "_delta_log", f"{version:020}.json").write_text(commit)
    monkeypatch.setenv(READER_VARIABLE, "spark")
    assert maintain_topic(get_context(customers), is_vacuum_due=False).skipped == []
    assert tables.read_history(lake.spark, table, 2)[-1]["operation"] == "WRITE"


@pytest.mark.long
def test_a_backtick_in_a_name_is_refused_unless_the_table_has_no_feed(lake, spark, tmp_path):
    with pytest.raises(InvalidConfig, match="has a backtick: a`b"):
        create_customers(lake, value="`a``b` STRING")
    with pytest.raises(InvalidConfig, match="has a backtick: a`b"):
        create_customers(lake, name="plain").configure(value="email STRING, `a``b` STRING")
    spark.sql(f"CREATE TABLE delta.`{tmp_path}/own` (id BIGINT) USING delta")
    topic = create_customers(lake, f"{tmp_path}/own", value="`a``b` STRING")
    for text in ("first", "second"):
        topic.append([{"id": 1, "a`b": text}])
        topic.merge()
        topic.publish()
        assert read_published(topic) == [(1, text)]


# ---- Databricks ----


def test_a_managed_table_whose_files_cannot_be_read_counts_as_purged_by_reorg(monkeypatch):
    def read_files(spark, table, message=OVERLAP):
        raise RuntimeError(message)

    monkeypatch.setattr(purging, "_reorganize", lambda spark, table: (2, 1))
    monkeypatch.setattr(purging, "_has_hidden_rows", read_files)
    assert purging.purge_files(None, TableRef(name=("t",)), is_clustered=True) == (2, 1)
    monkeypatch.setattr(purging, "_has_hidden_rows", lambda spark, table: read_files(spark, table, "timed out"))
    with pytest.raises(RuntimeError, match="timed out"):
        purging.purge_files(None, TableRef(name=("t",)), is_clustered=True)
    assert denies_path_access(RuntimeError("[INSUFFICIENT_PERMISSIONS] User does not have permission"))


@pytest.mark.parametrize("location", [None, ""])
def test_a_table_without_a_location_has_no_other_files(location):
    assert vacuum.find_other_file(SimpleNamespace(spark=None, detail={"location": location})) is None


@pytest.mark.long
def test_a_z_order_that_does_nothing_is_no_purge(lake, monkeypatch):
    set_table_size(monkeypatch, "large")
    customers = create_published(lake)
    table = target.locate(get_context(customers).log)
    history.optimize(lake.spark, table, z_order=["email"])
    put(customers, k2=None)
    customers.publish()
    assert purging._has_hidden_rows(lake.spark, table)
    monkeypatch.setattr(owner_layout, "repeat_z_order", lambda definition, last: (0, 0))
    customers.maintain(full=True)
    assert not purging._has_hidden_rows(lake.spark, table)


@pytest.mark.long
def test_sorted_files_survive_a_platform_that_optimizes_writes(lake, spark, tmp_path):
    table = TableRef(str(tmp_path / "own"))
    spark.sql(
        f"CREATE TABLE {table.sql()} (id BIGINT) USING delta TBLPROPERTIES (delta.autoOptimize.optimizeWrite = true)"
    )
    with simulate_serverless(spark):
        tables.replace(spark.range(0, 90, 1, 3), table, "true", user_metadata=None, conf=layout.KEEP_ORDER_CONF)
    assert tables.read_detail(spark, table)["numFiles"] == 3


def test_only_the_known_defects_of_reorg_are_worked_around(monkeypatch):
    def purge(message):
        def fail(*args):
            raise RuntimeError(message)

        monkeypatch.setattr(history, "run_maintenance", fail)
        return purging.purge_files(None, TableRef(name=("t",)), is_clustered=False)

    assert purge("IllegalStateException: No active or default Spark session found") is None
    assert purge("NoSuchMethodError: 'void parquet.ParquetToSparkSchemaConverter.<init>(boolean, boolean)'") is None
    with pytest.raises(RuntimeError):
        purge("No space left on device")
