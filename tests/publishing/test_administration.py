"""An administrator's commits that change no row, and expired history, change no result."""

from __future__ import annotations

import os
import uuid
from pathlib import Path

import pyarrow
import pytest
from deltalake import DeltaTable, write_deltalake

from lakelog import Damaged, Lake, Refused
from lakelog.api.binding.access import get_context
from lakelog.metadata.commit_effects import Effect, read_effect
from lakelog.model.names import TableRef
from lakelog.publishing import state, target
from lakelog.storage import tables
from lakelog.storage.reader import open_table
from tests.platforms.connect_server import connect_to
from tests.publishing.tables import create_customers, create_published, get_name, put, read_published, summarize
from tests.tables import expire_history

ROWS = pyarrow.table({"id": [1], "email": ["a"]})
NO_ROWS = ROWS.slice(0, 0)


@pytest.fixture(params=["path", "connect"])
def customers(request, lake, monkeypatch):
    """A published topic under a path, or in a catalog that only Spark Connect can read."""
    if request.param == "path":
        yield create_published(lake)
        return
    monkeypatch.setenv("LAKELOG_METADATA_READER", "spark")
    schema = f"s{uuid.uuid4().hex}"
    with connect_to(lake.spark) as client:
        client.sql(f"CREATE SCHEMA {schema}")
        topic = create_customers(Lake(client, schema))
        put(topic, k1="a", k2="b", k3="c", k4="d")
        topic.publish()
        yield topic
        client.sql(f"DROP SCHEMA {schema} CASCADE")


def find_folder(topic, table):
    return Path(table.path or tables.read_detail(topic.spark, table)["location"].removeprefix("file:"))


def read_state(topic):
    reader = Lake(topic.root).topic(topic.name) if "/" in topic.root else topic
    return reader.status().published.state


@pytest.mark.parametrize(
    ("change", "is_harmless"),
    [
        (lambda table: table.alter.set_table_description("Customers"), True),
        (lambda table: table.alter.set_column_metadata("email", {"comment": "Private"}), True),
        (lambda table: write_deltalake(table, NO_ROWS, mode="append"), True),
        (lambda table: write_deltalake(table, NO_ROWS, mode="overwrite"), False),
        (lambda table: write_deltalake(table, ROWS, mode="append"), False),
        (lambda table: table.delete("id = 1"), False),
    ],
)
def test_a_commit_is_judged_by_its_actions(tmp_path, change, is_harmless):
    write_deltalake(tmp_path, ROWS)
    change(DeltaTable(tmp_path))
    table = TableRef(path=str(tmp_path))
    (commit,) = open_table(None, table).history(1)
    for name in (commit["operation"], "A NEW OPERATION"):
        assert read_effect(None, table, {**commit, "operation": name}).is_harmless == is_harmless


def test_a_changed_schema_names_the_lost_columns(tmp_path):
    write_deltalake(tmp_path, NO_ROWS)
    write_deltalake(tmp_path, NO_ROWS.rename_columns(["id", "mail"]), mode="overwrite", schema_mode="overwrite")
    table = TableRef(path=str(tmp_path))
    assert read_effect(None, table, open_table(None, table).history(1)[0]) == Effect(columns=frozenset({"email"}))


@pytest.mark.parametrize(
    ("metrics", "is_harmless"), [({"numUpdatedRows": "0"}, True), ({"numUpdatedRows": "1"}, False), (None, False)]
)
def test_metrics_decide_without_access_to_the_files(metrics, is_harmless):
    commit = {"version": 3, "operation": "UPDATE", "operationParameters": {}, "operationMetrics": metrics}
    assert read_effect(None, TableRef(name=("sales", "orders")), commit).is_harmless == is_harmless


@pytest.mark.long
def test_commits_that_change_no_row_stop_nothing(customers):
    spark = customers.spark
    published = target.locate(get_context(customers).log)
    for table in (customers.bronze, published):
        folder = find_folder(customers, table)
        DeltaTable(folder).alter.set_table_description("Customers")
        compacted = spark.table(table.sql()).coalesce(1)
        compacted.write.format("delta").option("dataChange", False).mode("overwrite").save(str(folder))
    for clause in (
        "SET TBLPROPERTIES ('delta.columnMapping.mode' = 'name')",
        "ADD COLUMN note STRING",
        "RENAME COLUMN note TO `email.note`",
        "DROP COLUMN `email.note`",
    ):
        spark.sql(f"ALTER TABLE {published.sql()} {clause}")
    assert read_state(customers) == "current"
    put(customers, k1="a2")
    assert summarize(customers.publish()) == ("incremental", 0, 1, 0)

    spark.sql(f"ALTER TABLE {published.sql()} DROP COLUMN email")
    spark.sql(f"ALTER TABLE {published.sql()} ADD COLUMN email STRING")
    with pytest.raises(Refused, match="another writer changed .*DROP COLUMNS"):
        customers.publish()
    spark.sql(f"INSERT INTO {customers.bronze.sql()} SELECT * FROM {customers.bronze.sql()} LIMIT 1")
    with pytest.raises(Damaged, match="another writer changed the log"):
        customers.merge()


@pytest.mark.long
def test_expired_history_changes_nothing(customers):
    customers.configure({"publish.time.column": "at"})
    customers.publish()
    before = read_published(customers)
    for table in (customers.bronze, customers.silver):
        expire_history(find_folder(customers, table))
    assert not state.is_due(get_context(customers).log)
    assert [load.merged for load in customers.loads()] == [True]

    expire_history(find_folder(customers, target.locate(get_context(customers).log)))
    assert read_state(customers) == "current"
    put(customers, k4="d2")
    assert read_state(customers) == "behind"
    assert summarize(customers.publish()) == ("compare", 0, 1, 0)
    assert read_published(customers)[:3] == before[:3]


@pytest.mark.long
def test_own_column_keeps_its_values_and_makes_room(lake):
    customers = create_published(lake)
    name = get_name(customers)
    lake.spark.sql(f"ALTER TABLE {name} ADD COLUMN seen TIMESTAMP")
    lake.spark.sql(f"UPDATE {name} SET seen = TIMESTAMP '2020-01-01'")
    expire_history(Path(target.locate(get_context(customers).log).path))
    report = customers.verify()
    assert (report.problems, report.warnings) == ([], [])
    with pytest.raises(Refused, match="would overwrite the table's own column seen"):
        customers.configure({"publish.time.column": "seen"})
    assert summarize(customers.publish()) == ("compare", 0, 0, 0)

    lake.spark.sql(f"ALTER TABLE {name} SET TBLPROPERTIES ('delta.columnMapping.mode' = 'name')")
    lake.spark.sql(f"ALTER TABLE {name} RENAME COLUMN seen TO first_seen")
    customers.configure(value="email STRING, seen INT")
    customers.publish()
    assert lake.spark.table(name).selectExpr("count(first_seen)", "count(seen)").first() == (4, 0)


@pytest.mark.long
def test_maintenance_renews_an_old_publish(lake):
    customers = create_published(lake)
    table = target.locate(get_context(customers).log)
    for commit in Path(table.path, "_delta_log").glob("*.json"):
        old = commit.stat().st_mtime - 86_400
        os.utime(commit, (old, old))
    customers.maintain()
    renewed = state.read_state(get_context(customers).log, table)
    assert renewed.commit["version"] == renewed.version > 1
    assert renewed.cursor.version == DeltaTable(customers.silver.path).version()
    put(customers, k1="a2")
    assert summarize(customers.publish()) == ("incremental", 0, 1, 0)


@pytest.mark.long
def test_a_copy_takes_over_a_table_whose_history_has_expired(lake):
    customers = create_published(lake)
    expire_history(Path(target.locate(get_context(customers).log).path))
    clients = lake.copy_topic("customers", "clients", select="id, email AS address", take_published=True)
    assert lake.spark.table(get_name(clients)).columns == ["id", "address"]
    assert read_published(clients) == [(1, "a"), (2, "b"), (3, "c"), (4, "d")]
