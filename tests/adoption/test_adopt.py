"""Adoption turns an existing table into a topic's published table, and changes nothing that its readers see."""

from __future__ import annotations

import json
import os
import uuid

import pyarrow
import pytest
from deltalake import DeltaTable, write_deltalake

from lakelog import InvalidRequest, Lake, Refused
from lakelog.publishing import publish
from tests.interleaving import run_before_first_call
from tests.publishing.tables import describe, put, read_published, summarize


@pytest.mark.long
def test_adopted_table_stays_as_it_is(lake, spark, tmp_path, cli):
    from delta.tables import DeltaTable as Builder

    path = str(tmp_path / "sales" / "customers")
    builder = Builder.create(spark).location(path).property("owner.team", "sales").partitionedBy("band")
    builder.addColumn("Value", "VARCHAR(9)", comment="the email").addColumn("ID", "BIGINT", nullable=False)
    builder.addColumn("offset", "INT").addColumn("band", "INT", generatedAlwaysAs="offset % 2").execute()
    spark.sql(f"INSERT INTO delta.`{path}` (Value, ID, offset) VALUES ('a', 1, 4), (NULL, 2, NULL), ('c', 3, 4)")

    def read_state():
        table = DeltaTable(path)
        metadata = table.metadata()
        definition = json.loads(table.schema().to_json()), metadata.partition_columns, metadata.configuration
        return metadata.id, definition, table.protocol().min_writer_version, sorted(table.file_uris())

    before = read_state()
    command = f"--root {lake.root} adopt customers {path} --key-columns id --order-by offset"
    assert "would adopt" in cli(f"{command} --dry-run").out
    assert not os.path.exists(lake.root)
    adopted = cli(command)
    assert "with 3 rows" in adopted.out and "not part of the topic: band" in adopted.out, adopted.err
    assert read_state() == before
    assert DeltaTable(path).version() == 2
    customers = lake.topic("customers")
    assert customers.config.flag("deletion.vectors.auto")
    assert customers.publish().version is None
    again = lake.adopt("customers", path, key_columns=["id"], order_by="offset")
    assert again.resumed and DeltaTable(path).version() == 2
    with pytest.raises(Refused, match="published table of the topic customers"):
        lake.adopt("rival", path, key_columns=["id"])

    Lake(lake.root).topic("customers").append(
        [{"key": {"ID": key}, "value": {"Value": "new", "offset": offset}} for key, offset in ((1, 5), (3, 3), (4, 1))]
    )
    customers.merge()
    assert summarize(customers.publish()) == ("incremental", 1, 1, 0)
    rows = sorted(map(tuple, spark.read.format("delta").load(path).collect()), key=lambda row: row[1])
    assert rows == [("new", 1, 5, 1), (None, 2, None, None), ("c", 3, 4, 0), ("new", 4, 1, 1)]


@pytest.mark.long
@pytest.mark.parametrize("history", ["new", "emptied"])
def test_empty_table_is_adopted_and_keeps_its_definition(lake, spark, tmp_path, history):
    path = str(tmp_path / "sales" / "customers")
    table = f"delta.`{path}`"
    spark.sql(
        f"CREATE TABLE {table} (email STRING COMMENT 'at work', id BIGINT NOT NULL) USING delta"
        " TBLPROPERTIES (owner.team = 'sales')"
    )
    if history == "emptied":
        spark.sql(f"INSERT INTO {table} VALUES ('gone', 9)")
        spark.sql(f"DELETE FROM {table}")
    before = describe(spark, table)
    assert lake.adopt("customers", path, key_columns="id").rows == 0
    assert lake.adopt("customers", path, key_columns="id").resumed
    customers = lake.topic("customers")
    put(customers, k1="a", k2="b")
    customers.publish()
    assert read_published(customers) == [("a", 1), ("b", 2)]
    assert describe(spark, table) == before


@pytest.mark.long
def test_bad_keys_are_reported_before_anything_is_written(lake, spark, tmp_path):
    path = str(tmp_path / "sales" / "customers")
    rows = spark.sql("FROM VALUES (1, 'a'), (1, 'b'), (2, 'c'), (NULL, 'd'), (NULL, 'e') AS t(id, email)")
    rows.write.format("delta").save(path)
    with pytest.raises(InvalidRequest, match='1 repeated key, such as {"id":1} in 2 rows, and 2 rows with NULL'):
        lake.adopt("customers", path, key_columns="id")
    with pytest.raises(InvalidRequest, match="'idd' cannot be a key column of .*Did you mean id"):
        lake.adopt("customers", path, key_columns="idd")
    with pytest.raises(InvalidRequest, match="no column besides its key"):
        lake.adopt("customers", path, key_columns="id, email")
    assert not os.path.exists(lake.root)


@pytest.mark.long
def test_a_type_2_history_is_told_from_repeated_rows(lake, tmp_path):
    for name, flags, fix in [("history", [False, True], "cannot be adopted"), ("twice", [True, True], "Correct those")]:
        write_deltalake(tmp_path / name, pyarrow.table({"id": [1, 1], "is_current": flags}))
        with pytest.raises(InvalidRequest, match=fix) as caught:
            lake.adopt("customers", tmp_path / name, key_columns="id")
        assert caught.value.name == "INVALID_KEYS"


@pytest.mark.long
def test_a_table_that_changes_meanwhile_is_not_adopted(lake, spark, tmp_path, monkeypatch):
    path = str(tmp_path / "sales" / "customers")
    spark.sql("SELECT 1L AS id, 'a' AS email").write.format("delta").save(path)
    run_before_first_call(
        monkeypatch, publish, "claim", lambda: spark.sql(f"INSERT INTO delta.`{path}` VALUES (2, 'b')")
    )
    with pytest.raises(Refused, match="differs from the topic customers in 1 key"):
        lake.adopt("customers", path, key_columns="id")
    with pytest.raises(Refused, match="has rows that lakelog did not publish"):
        lake.topic("customers").publish(overwrite=True)
    lake.delete_topic("customers")
    assert lake.adopt("customers", path, key_columns="id").rows == 2


@pytest.mark.long
def test_in_a_catalog_the_table_takes_the_place_of_the_view(spark, clock):
    schema = f"sales_{uuid.uuid4().hex[:8]}"
    spark.sql(f"CREATE SCHEMA {schema}")
    spark.sql(f"CREATE TABLE {schema}.customers USING delta CLUSTER BY (id) AS SELECT 1L AS id, 'a' AS email")
    lake = Lake(spark, schema, clock=clock)
    assert lake.adopt("customers", f"{schema}.customers", key_columns="id").rows == 1
    customers = lake.topic("customers")
    put(customers, k1=None, k2="b")
    assert summarize(customers.publish()) == ("incremental", 1, 0, 1)

    customers.configure({"publish.table": f"{schema}.customers_log"})
    with pytest.raises(Refused, match="is a view"):
        customers.publish()
    customers.configure({"publish.table": True})
    assert customers.publish().table == f"{schema}.customers_published"
    assert read_published(customers) == [(2, "b")]
    lake.delete_topic("customers")
    assert spark.table(f"{schema}.customers").collect() == spark.table(f"{schema}.customers_published").collect()
