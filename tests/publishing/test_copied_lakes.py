"""A copy of a lake never writes to its original's tables, and a moved lake keeps its own."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from lakelog import Lake, LakelogWarning, Refused
from lakelog.api.binding.access import get_context
from lakelog.model.warning import record_warnings
from lakelog.publishing.ownership import find_owned
from lakelog.storage.home import Home, Relation
from lakelog.storage.session_state import get_state
from tests.job import catalogs
from tests.platforms.connect_server import connect_to
from tests.printed import run_printed
from tests.publishing.tables import create_customers, create_published, put, read_published
from tests.tables import expire_history

PROJECT = 'root = "./lake"\n[topics.customers.settings]\n"publish.table" = "./out/customers"\n'


def list_files(folder):
    return {path: path.stat().st_mtime_ns for path in folder.rglob("*") if path.is_file()}


def test_a_copy_is_told_from_a_move_and_from_another_spelling(stored, tmp_path):
    home = Home.at(stored.root)
    other = str(tmp_path / "other")
    (tmp_path / "link").symlink_to(stored.root)
    for spelling in (f"file://{stored.root}/", str(tmp_path / "link")):
        assert home.relate(None, spelling) is Relation.SAME
    assert Home.at("s3://bucket/lake").relate(None, "s3a://bucket/lake") is Relation.SAME
    assert Home.at("s3://bucket/lake").relate(None, "s3://bucket/copy") is Relation.MOVED_OR_COPIED
    assert home.relate(None, other) is Relation.COPIED
    Path(stored.root).rename(other)
    assert home.relate(None, other) is Relation.MOVED
    assert home._replace(host="another").relate(None, other) is Relation.MOVED_OR_COPIED


@pytest.mark.long
def test_a_root_on_a_cluster_may_be_spelled_with_its_scheme(spark, monkeypatch):
    monkeypatch.setattr(get_state(spark).platform, "default_filesystem", "dbfs:")
    home = Home.at("/mnt/lake")
    for spelling in ("dbfs:/mnt/lake", "dbfs:///mnt/lake/"):
        assert home.relate(spark, spelling) is Relation.SAME
    assert home.relate(spark, "dbfs:/mnt/copy") is Relation.MOVED_OR_COPIED
    assert Home.at("abfs://data@account/lake").relate(spark, "abfss://data@account/lake") is Relation.SAME


@pytest.mark.long
def test_a_copied_or_moved_project_publishes_only_its_own_table(spark, clock, cli, tmp_path):
    original = tmp_path / "shop"
    customers = create_published(Lake(spark, str(original / "lake"), clock=clock))
    (original / "lakelog.toml").write_text(PROJECT)
    customers.configure({"publish.table": str(original / "out/customers")})
    customers.publish()
    before = list_files(original)

    copy = shutil.copytree(original, tmp_path / "copy")
    copied = Lake(spark, str(copy / "lake"), clock=clock).topic("customers")
    put(copied, k1="copy")
    stopped = cli(f"--config {copy}/lakelog.toml run --all")
    assert stopped.code == 2
    with pytest.raises(Refused, match=f"was published from {original}/lake"):
        copied.publish(overwrite=True)
    assert find_owned(get_context(copied).log) is None
    run_printed(cli, stopped.err, "apply")
    assert copied.publish().table == str(copy / "out/customers")
    assert read_published(copied)[0] == (1, "copy")
    assert list_files(original) == before

    moved = original.rename(tmp_path / "store")
    with pytest.raises(Refused, match="copied or moved"):
        Lake(spark, str(moved / "lake")).topic("customers").publish()
    assert not original.exists()


@pytest.mark.long
def test_a_copy_erases_nothing_of_the_original_until_it_replaces_it(lake, tmp_path):
    shared = tmp_path / "shared"
    customers = create_published(lake)
    customers.configure({"publish.table": str(shared / "table")})
    customers.publish()
    customers.export(shared / "export")
    expire_history(shared / "table")
    before = list_files(shared)
    copied = Lake(lake.spark, str(shutil.copytree(lake.root, tmp_path / "copy")), clock=lake.clock).topic("customers")
    receipt = copied.erase({"id": 1})
    assert sum(f"belongs to the lake at {lake.root}" in str(holder) for holder in receipt.held) == 2
    assert list_files(shared) == before

    shutil.rmtree(lake.root)
    assert copied.publish().deleted == 1


@pytest.mark.long
def test_a_catalog_table_is_taken_over_only_on_request(spark, tmp_path):
    with catalogs.create_schema(spark) as schema, connect_to(spark) as client:
        customers = create_customers(Lake(client, str(tmp_path / "lake")), f"{schema}.customers")
        put(customers, k1="a")
        customers.publish()
        copied = Lake(client, str(shutil.copytree(tmp_path / "lake", tmp_path / "copy"))).topic("customers")
        put(copied, k1="copy")
        with pytest.raises(Refused, match="copied or moved.*overwrite"):
            copied.publish()
        assert read_published(customers) == [(1, "a")]
        copied.publish(overwrite=True)
        with pytest.raises(Refused, match="copied or moved"):
            customers.publish()
        assert read_published(customers) == [(1, "copy")]


@pytest.mark.long
def test_a_copy_with_the_same_root_on_another_host_warns(lake, tmp_path, monkeypatch):
    def publish_as(host, root):
        # The two folders stand for one path on two machines.
        monkeypatch.setattr(Home, "at", lambda _: Home(str(copy), host))
        topic = Lake(lake.spark, root, clock=lake.clock).topic("customers")
        put(topic, k1=host)
        topic.publish()

    customers = create_published(lake)
    customers.configure({"publish.table": str(tmp_path / "shared")})
    customers.publish()
    copy = shutil.copytree(lake.root, tmp_path / "copy")
    with record_warnings(warnings := []):
        publish_as("production", lake.root)
    assert warnings == [], "a new container continues the same lake"
    with pytest.warns(LakelogWarning, match="last published by the host production"):
        publish_as("laptop", str(copy))
