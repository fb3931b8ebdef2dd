"""An erased key returns only by an append, even if a source still has it."""

import contextlib

import pytest

from lakelog import Lake, LakelogWarning
from lakelog.api.binding.access import get_context
from lakelog.latest.erasure.erased_keys import LEFT_OUT
from lakelog.model.results.erasure import BROUGHT_BACK, OLD_RECORDS
from lakelog.sources.append import append_from
from lakelog.sources.table import TableSource
from tests.job import catalogs
from tests.platforms.connect_server import connect_to

DUMP = [{"id": 1, "email": "a"}, {"id": 2, "email": "b"}]


def create_with_erased_key(lake):
    topic = lake.create_topic("members", key="id INT", value="email STRING")
    topic.erase({"id": 1})
    return topic


def read_rows(topic):
    return sorted(topic.latest(fresh=True).select("id", "email").collect())


@pytest.mark.long
def test_a_dump_leaves_the_key_out_until_it_is_appended(lake, cli, tmp_path):
    topic = create_with_erased_key(lake)
    (tmp_path / "dump.csv").write_text("id,email\n1,a\n2,b\n")
    synced = cli(f"--root {lake.root} sync members {tmp_path}/dump.csv")
    assert "1 new" in synced.out and "their keys have been erased" in synced.err
    native = Lake(lake.root, clock=lake.clock).topic("members")
    appended = native.append([{"id": 1, "email": "back"}])
    assert (appended.offsets, appended.warnings) == ({0: (1, 2)}, {BROUGHT_BACK: 1})
    assert native.append([{"id": 1, "email": "live"}]).warnings == {}
    result = topic.sync(DUMP, dry_run=True)
    assert (result.updated, result.unchanged, result.erased, result.warnings) == (1, 1, 0, {})


@pytest.mark.long
def test_a_copy_in_a_catalog_leaves_the_key_out(spark):
    with catalogs.create_schema(spark) as schema, connect_to(spark) as client:
        lake = Lake(client, schema)
        assert create_with_erased_key(lake).sync(DUMP).warnings == {LEFT_OUT: 1}
        copy = lake.copy_topic("members", "people", key="id BIGINT")
        assert copy.sync(DUMP).erased == 1
        assert read_rows(copy) == [(2, "b")]
        renamed = lake.copy_topic("people", "renamed", select=["id AS member", "email"], key="member STRING")
        assert renamed.sync([{"member": "1", "email": "a"}], dry_run=True).erased == 1


@pytest.mark.long
@pytest.mark.parametrize("feed", ["false", "true"])
def test_full_reads_of_a_delta_table_leave_the_key_out(lake, tmp_path, feed):
    topic = create_with_erased_key(lake)
    path = str(tmp_path / "raw")
    for email in ("first", "reloaded"):
        rows = lake.spark.createDataFrame([(1, email), (2, email)], "id INT, email STRING")
        rows.write.format("delta").option("delta.enableChangeDataFeed", feed).mode("overwrite").save(path)
        is_first = email == "first"
        with contextlib.nullcontext() if is_first else pytest.warns(LakelogWarning, match="members lacks 1 erased key"):
            (taken,) = append_from(get_context(topic), [TableSource(path, reload_without_feed=True)])
        assert (taken.records, OLD_RECORDS in taken.batches[0].warnings) == (1, is_first)
        assert read_rows(topic) == [(2, email)]


@pytest.mark.long
def test_a_replaced_topic_leaves_the_key_out(lake, tmp_path):
    create_with_erased_key(lake)
    (tmp_path / "in").mkdir()
    (tmp_path / "in/dump.csv").write_text("id,email\n1,a\n2,b\n")
    with pytest.warns(LakelogWarning) as warned:
        config = lake.init("members", tmp_path / "in", key_columns="id", sync=True, replace=True)
    assert LEFT_OUT in " ".join(str(warning.message) for warning in warned)
    lake.run(config)
    assert read_rows(lake.topic("members")) == [(2, "b")]


@pytest.mark.long
def test_an_import_of_an_import_leaves_the_key_out(lake, tmp_path):
    topic = create_with_erased_key(lake)
    for name in ("second", "third"):
        topic.export(tmp_path / name)
        topic = lake.import_topic(tmp_path / name, name=name)
    assert topic.sync(DUMP, dry_run=True).erased == 1
