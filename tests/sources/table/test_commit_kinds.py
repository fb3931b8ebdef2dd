"""A commit is judged by what it did, whatever its writer calls it."""

import contextlib

import pytest
from deltalake import DeltaTable

from lakelog import InvalidRequest, Lake, Refused
from lakelog.api.binding.access import get_context
from lakelog.model.names import TableRef
from lakelog.sources.append import append_from
from lakelog.sources.table import TableSource, appends, find_position
from lakelog.sources.table.actions import Actions
from lakelog.sources.table.commits import classify_commits
from lakelog.storage.deltars.table import Table
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to
from tests.sources.table.bronze import deny_commit_files
from tests.sources.table.writers import (
    KERNEL_CREATE,
    NO_INFO,
    TRINO_CHANGE,
    TRINO_INSERT,
    ForeignTable,
    create_topic,
    load,
)


def write_events(path):
    table = ForeignTable(path)
    table.write({1: 10, 2: 20, 3: 30}, info=KERNEL_CREATE)
    table.write({2: 21}, day=2, info=TRINO_INSERT)
    table.write({4: 40}, day=3, mode="overwrite", predicate="day = 3")
    table.delete("id = 1", info=TRINO_CHANGE)
    table.delete("day = 1", info=NO_INFO)
    return table


def test_actions_decide_where_the_name_proves_nothing(tmp_path):
    table = write_events(tmp_path / "raw")
    table.write({5: 50}, day=3, info=NO_INFO)
    DeltaTable(table.path).optimize.compact()
    table.update("qty + 1")
    table.write({4: 41}, day=3, mode="overwrite", predicate="day = 3")
    ref = TableRef(path=str(table.path))
    kinds = [commit.kind.name for commit in classify_commits(None, ref, Table(ref).history(9)).values()]
    assert kinds == ["APPEND", "APPEND", "APPEND", "UNKNOWN", "REMOVAL", "APPEND", "MAINTENANCE", "REWRITE", "REWRITE"]


@pytest.mark.parametrize(("path", "deleted", "expected"), [("a", 3, True), ("a", 1, False), ("b", 3, False)])
def test_only_a_larger_deletion_vector_adds_no_rows(path, deleted, expected):
    remove = {"path": "a", "deletionVector": {"cardinality": 2}}
    add = {"path": path, "deletionVector": {"cardinality": deleted}}
    assert Actions.of([{"remove": remove}, {"add": add}]).adds_no_rows is expected


def play_events(lake, table, name):
    topic = create_topic(lake)
    source = TableSource(name, starting_version=0, removed_rows="ignore")
    assert load(topic, source) == {1: 10, 2: 21, 3: 30, 4: 40}
    assert topic.ends() == {0: 5}, "the rows that the delete copied are not loaded again"

    table.update("qty + 1", info=TRINO_CHANGE)
    with pytest.raises(Refused, match="version 5 .*reload_without_feed"):
        append_from(get_context(topic), [source])


@pytest.mark.long
def test_events_of_other_writers_survive_trimming(lake, tmp_path):
    table = write_events(tmp_path / "raw +1")
    play_events(lake, table, str(table.path))


@pytest.mark.long
@pytest.mark.parametrize("access", ["open", "protected"])
def test_events_in_a_catalog_over_spark_connect(spark, tmp_path, monkeypatch, access):
    table = write_events(tmp_path / "raw")
    if access == "protected":
        deny_commit_files(monkeypatch)
    with create_schema(spark) as schema, connect_to(spark) as client:
        client.sql(f"CREATE TABLE {schema}.raw USING delta LOCATION '{table.path}'")
        play_events(Lake(client, schema), table, f"{schema}.raw")


@pytest.mark.long
def test_removal_without_extended_metadata_deletes_its_keys(lake, tmp_path):
    table = ForeignTable(tmp_path / "raw", has_feed=True)
    table.write({1: 10, 2: 20})
    table.write({2: 21, 3: 30}, day=2)
    table.delete("day = 2", info=TRINO_CHANGE)
    topic = create_topic(lake)
    source = TableSource(str(table.path), starting_version=0, removed_rows="delete")
    with pytest.raises(InvalidRequest, match="removed the current row of 1 key.*For example: id=2") as stopped:
        append_from(get_context(topic), [source])
    topic.resume(accept=stopped.value.details["accept"])
    assert load(topic, source) == {1: 10, 2: 21}


@pytest.mark.long
def test_batches_that_overwrite_a_staging_table_need_no_feed(lake, tmp_path):
    table = ForeignTable(tmp_path / "raw")
    for batch in ({1: 10, 2: 20}, {2: 21}, {3: 30, 4: -1}):
        table.write(batch, mode="overwrite")
    source = TableSource(str(table.path), starting_version=0, removed_rows="ignore")
    topic = create_topic(lake)
    assert load(topic, source) == {1: 10, 2: 21, 3: 30, 4: -1}

    topic.revert("raw@v2")
    table.write({3: 30, 4: 40}, mode="overwrite")
    assert load(topic, source) == {1: 10, 2: 21, 3: 30, 4: 40}


@pytest.mark.long
def test_incomplete_listing_of_files_loses_no_row(lake, tmp_path, monkeypatch):
    table = ForeignTable(tmp_path / "raw")
    for key in range(3):
        table.write({key: 1})
    deny_commit_files(monkeypatch)
    monkeypatch.setattr(appends, "list_file_names", lambda rows: set())
    source = TableSource(str(table.path), starting_version=1)
    position = find_position(get_context(create_topic(lake)), source)
    with contextlib.ExitStack() as settings:
        rows = appends.read_appends(lake.spark, source.ref, position, [1, 2], settings)
        assert sorted(rows.select("id", appends.VERSION).collect()) == [(1, 1), (2, 2)]
