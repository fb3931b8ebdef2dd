"""Deletion vectors: by themselves in a latest table that has grown, and on request in the published table."""

from __future__ import annotations

import json

import duckdb
import polars
import pyarrow
import pytest
from deltalake import DeltaTable, QueryBuilder
from deltalake.exceptions import DeltaProtocolError

from lakelog import Lake, LakelogWarning
from lakelog.publishing import vectors
from tests.publishing.tables import create_customers, create_published, put, read_published, summarize
from tests.table_sizes import set_table_size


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
    assert not has_vectors(customers, "published")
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
def test_a_wasteful_publish_says_so_once_and_its_advice_works(lake, monkeypatch):
    customers = create_published(lake)
    monkeypatch.setattr(vectors, "ADVICE_MIN_BYTES", 0)
    monkeypatch.setattr(vectors, "ADVICE_ROWS_PER_CHANGE", 2)
    advice = {"deletion.vectors": True, "publish.deletion.vectors": True}
    with pytest.warns(LakelogWarning, match="rewrote .* to change 1 row") as caught:
        for changes in ({"k1": "a2"}, {"k1": "a3", "k2": "b2"}, {"k1": "a4"}):
            put(customers, **changes)
            customers.publish()
    (warning,) = [item for item in caught if item.category is LakelogWarning]
    assert f"configure({advice})" in str(warning.message)

    customers.configure(advice)
    set_table_size(monkeypatch, "large")
    put(customers, k1="a5", k3=None)
    path = customers.publish().table
    table = DeltaTable(path)
    (commit,) = table.history(1)
    assert commit["operationMetrics"]["numTargetRowsCopied"] == "0"

    expected = [(1, "a5"), (2, "b2"), (4, "d")]
    queried = pyarrow.table(QueryBuilder().register("t", table).execute("SELECT * FROM t").read_all())
    assert read_published(customers) == expected
    assert sorted(polars.read_delta(path).rows()) == expected
    assert sorted(duckdb.from_arrow(queried).fetchall()) == expected
    with pytest.raises(DeltaProtocolError):
        table.to_pyarrow_dataset()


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
