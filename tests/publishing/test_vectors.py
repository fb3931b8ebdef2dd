"""Deletion vectors: by themselves in a latest table that has grown, and in a published table that is new."""

from __future__ import annotations

import json
import re

import duckdb
import polars
import pytest
from deltalake import DeltaTable
from deltalake.exceptions import DeltaProtocolError

from lakelog import Lake, LakelogWarning
from lakelog.api.binding.access import get_context
from lakelog.publishing import vectors
from lakelog.publishing.layout import ICEBERG_PROPERTIES, Layout
from lakelog.storage.statement import override_conf
from tests.publishing.tables import create_customers, create_published, put, read_published, summarize
from tests.table_sizes import set_table_size

DAY_MS = 86_400_000


def has_vectors(topic, table):
    properties = DeltaTable(f"{topic.root}/{topic.name}/{table}").metadata().configuration
    return properties.get("delta.enableDeletionVectors") == "true"


def read_without_java(topic):
    return sorted((row["id"], row["email"]) for row in Lake(topic.root).topic(topic.name).to_arrow().to_pylist())


@pytest.mark.long
def test_the_latest_table_gets_them_once_it_is_large(lake, monkeypatch):
    customers = create_published(lake)
    customers.configure({"deletion.vectors.auto": True})
    put(customers, k1="a2")
    assert not has_vectors(customers, "silver")
    set_table_size(monkeypatch, "large")
    put(customers, k2="b2")
    assert has_vectors(customers, "silver") and customers.config.flag("deletion.vectors")
    assert summarize(customers.publish()) == ("incremental", 0, 2, 0)
    assert read_without_java(customers) == [(1, "a2"), (2, "b2"), (3, "c"), (4, "d")]


@pytest.mark.long
@pytest.mark.parametrize("settings", [{}, {"deletion_vectors_auto": True, "deletion_vectors": False}])
def test_other_topics_keep_their_protocol(lake, monkeypatch, settings):
    set_table_size(monkeypatch, "large")
    customers = create_customers(lake, **settings)
    put(customers, k1="a")
    assert DeltaTable(customers.silver.path).protocol().min_reader_version == 1


@pytest.mark.long
def test_revert_restore_and_erase_across_the_switch(lake, monkeypatch):
    customers = create_published(lake)
    customers.configure({"deletion.vectors.auto": True})
    early = Lake(lake.root, clock=lake.clock).topic("customers").append([{"id": 1, "email": "bad"}])
    original = customers.merge().version - 1
    set_table_size(monkeypatch, "large")
    put(customers, k2="b2", k3=None)
    customers.publish()

    customers.revert(early, publish=False)
    assert summarize(customers.publish()) == ("incremental", 0, 1, 0)
    assert read_without_java(customers) == read_published(customers) == [(1, "a"), (2, "b2"), (4, "d")]
    customers.restore(original, publish=False)
    assert summarize(customers.publish()) == ("incremental", 1, 1, 0)
    assert has_vectors(customers, "silver")
    customers.erase({"id": 4})
    assert read_without_java(customers) == read_published(customers) == [(1, "a"), (2, "b"), (3, "c")]


@pytest.mark.long
def test_a_wasteful_publish_says_so_once_and_its_advice_works(lake, tmp_path, monkeypatch):
    lake.spark.sql(f"CREATE TABLE delta.`{tmp_path}/own` (id BIGINT, email STRING) USING delta")
    customers = create_customers(lake, f"{tmp_path}/own")
    put(customers, k1="a", k2="b", k3="c", k4="d")
    customers.publish()
    monkeypatch.setattr(vectors, "ADVICE_MIN_BYTES", 0)
    monkeypatch.setattr(vectors, "ADVICE_ROWS_PER_CHANGE", 2)
    advice = {"deletion.vectors": True, "publish.deletion.vectors": True}
    with pytest.warns(LakelogWarning, match="rewrote .* to change 1 row") as caught:
        for changes in ({"k1": "a2"}, {"k1": "a3", "k2": "b2"}, {"k1": "a4"}):
            put(customers, **changes)
            customers.publish()
    (warning,) = [item for item in caught if item.category is LakelogWarning]
    assert f"configure({advice})" in str(warning.message)

    assert DeltaTable(tmp_path / "own").protocol().min_reader_version == 1

    customers.configure(advice)
    set_table_size(monkeypatch, "large")
    put(customers, k1="a5", k3=None)
    path = customers.publish().table
    table = DeltaTable(path)
    (commit,) = table.history(1)
    assert commit["operationMetrics"]["numTargetRowsCopied"] == "0"

    expected = [(1, "a5"), (2, "b2"), (4, "d")]
    queried = table.to_pyarrow_table(engine="datafusion")
    assert read_published(customers) == expected
    assert sorted(polars.read_delta(path).rows()) == expected
    assert sorted(duckdb.from_arrow(queried).fetchall()) == expected
    with pytest.raises(DeltaProtocolError):
        table.to_pyarrow_dataset()


def count_hiding_files(topic, table):
    return DeltaTable(f"{topic.root}/{topic.name}/{table}").deletion_vectors().read_all().num_rows


@pytest.mark.long
@pytest.mark.required
def test_new_tables_write_them_once_they_are_large_and_are_purged_within_the_lag(lake, clock, monkeypatch):
    settings = {"publish_history_table": True, "history_keep": True, "max_compaction_lag_ms": 10 * DAY_MS}
    customers = create_customers(lake, **settings)
    tables = ("published", "history")
    put(customers, k1="a", k2="b", k3="c")
    customers.publish()
    put(customers, k1="a2")
    customers.publish()
    assert [has_vectors(customers, table) for table in tables] == [True, True]
    assert [count_hiding_files(customers, table) for table in tables] == [0, 0]

    set_table_size(monkeypatch, "large")
    put(customers, k2=None)
    path = customers.publish().table
    assert [count_hiding_files(customers, table) for table in tables] == [1, 1]
    assert sorted(polars.read_delta(path).rows()) == [(1, "a2"), (3, "c")]

    clock.tick(9 * DAY_MS)
    customers.maintain()
    assert [count_hiding_files(customers, table) for table in tables] == [0, 0]
    assert read_published(customers) == [(1, "a2"), (3, "c")]


@pytest.mark.parametrize(
    ("properties", "expected"),
    [
        ({}, True),
        ({"delta.universalFormat.enabledFormats": "hudi"}, True),
        ({"delta.universalFormat.enabledFormats": "hudi,iceberg"}, False),
        ({"delta.enableIcebergCompatV3": "TRUE"}, False),
        ({"delta.enableIcebergCompatV2": "false"}, True),
    ],
)
def test_none_are_written_to_a_table_for_iceberg_readers(properties, expected):
    layout = Layout(10**9, {"delta.enableDeletionVectors": "true", **properties}, [], is_clustered=False)
    assert layout.has_vectors == expected


@pytest.mark.long
def test_an_erasure_writes_none_to_a_table_for_iceberg_readers(lake, monkeypatch):
    # Delta's own properties for Iceberg need its UniForm package.
    monkeypatch.setitem(ICEBERG_PROPERTIES, "readers", "iceberg")
    customers = create_customers(lake, publish_deletion_vectors=True)
    put(customers, k1="a", k2="b", k3="c")
    customers.publish()
    path = f"{customers.root}/{customers.name}/published"
    lake.spark.sql(f"ALTER TABLE delta.`{path}` SET TBLPROPERTIES ('readers' = 'iceberg')")
    customers.erase(2)
    delete = next(commit for commit in DeltaTable(path).history() if commit["operation"] == "MERGE")
    metrics = delete["operationMetrics"]
    assert (metrics["numTargetRowsDeleted"], metrics["numTargetDeletionVectorsAdded"]) == ("1", "0")


@pytest.mark.long
def test_a_session_that_creates_tables_for_iceberg_readers_gets_none(lake):
    log = get_context(create_customers(lake)).log
    assert vectors.choose_for_new_table(log) == {"delta.enableDeletionVectors": "true"}
    with override_conf(lake.spark, {f"{vectors.DEFAULTS_PREFIX}enableIcebergCompatV2": "true"}):
        assert vectors.choose_for_new_table(log) == {"delta.enableDeletionVectors": "false"}


@pytest.mark.long
def test_init_says_how_to_do_without_them(spark, cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "in").mkdir()
    (tmp_path / "in" / "a.csv").write_text("id,email\n1,a\n")
    said = cli("init t ./in --key-columns id").out
    (command,) = re.findall(r"deletion vectors[^`]+`lakelog ([^`]+)`", said)
    assert cli(command).code == 0
    assert cli("run --all").code == 0
    assert DeltaTable("lake/t/published").protocol().min_reader_version == 1


def test_init_declares_them(cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "in").mkdir()
    (tmp_path / "in" / "a.csv").write_text("id,email\n1,a\n")

    def list_settings(flag):
        section = json.loads(cli(f"init t ./in --key-columns id --dry-run --json {flag}").out)["section"]
        return {name: value for name, value in section["settings"].items() if "vectors" in name}

    assert list_settings("") == {"deletion.vectors.auto": True}
    assert list_settings("--deletion-vectors") == {"deletion.vectors": True, "publish.deletion.vectors": True}
    (tmp_path / "lakelog.toml").write_text('[defaults.settings]\n"publish.table" = false\n')
    assert list_settings("") == {}


@pytest.mark.long
def test_adopt_turns_them_on_for_both_tables(lake, cli, tmp_path):
    table = str(tmp_path / "theirs")
    lake.spark.sql("SELECT 1 AS id, 'a' AS email").write.format("delta").save(table)
    assert cli(f"--root {lake.root} adopt customers {table} --key-columns id --deletion-vectors").code == 0
    assert has_vectors(lake.topic("customers"), "silver")
    assert "deletionVectors" in DeltaTable(table).protocol().reader_features
    assert lake.topic("customers").status().published.state == "current"
