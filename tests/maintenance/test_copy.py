"""Copying a topic to other columns, types and partitions."""

import json
from pathlib import Path

import pytest

from lakelog import InvalidConfig, InvalidRecords, InvalidRequest, Lake
from lakelog.api.binding.access import get_context
from lakelog.api.binding.lake_table import LakeTable
from lakelog.api.operations import publishing
from lakelog.api.operations.topics import copying
from lakelog.errors import IncompleteHistoryWarning
from lakelog.maintenance import create
from lakelog.sources.files.directory import DirectorySource
from lakelog.sources.files.loading import append_new_files

BY_REV = {"compaction.strategy": "column", "compaction.strategy.column": "rev"}


def read(topic, *columns, view="latest", **options):
    rows = getattr(Lake(topic.root).topic(topic.name), view)(**options).toArrow().to_pylist()
    return sorted(tuple(row[name] for name in columns) for row in rows)


def write(topic, records, **options):
    return Lake(topic.root, clock=get_context(topic).clock).topic(topic.name).append(records, **options)


@pytest.mark.long
def test_the_command_renames_drops_converts_and_repartitions(lake, cli):
    old = lake.create_topic("old", key="id INT", value="name STRING, fax STRING, rev INT", settings=BY_REV)
    records = [{"id": key, "name": f"n{rev}", "rev": rev} for rev in (2, 3, 1) for key in range(4)]
    write(old, [*records, {"id": 0, "rev": 5, "_tombstone": True}], token="load")
    options = "--select 'id AS code, name AS label, rev AS revision' --key 'code STRING' --partitions 3"
    printed = cli(f"--root {lake.root} topic copy old new {options}")
    assert (printed.code, printed.out) == (
        0,
        "copied old to new: key struct<code:string>, value struct<label:string,revision:int>, 3 partitions,"
        " rule column(revision)\n",
    ), printed.err
    new = lake.topic("new")
    assert read(new, "code", "label") == [("1", "n3"), ("2", "n3"), ("3", "n3")]
    assert cli(f"--root {lake.root} loads new").out.endswith("copy of old\n")
    intervals = ("_valid_from", "_is_current")
    assert read(new, "label", *intervals, view="history") == read(old, "name", *intervals, view="history", fresh=True)
    assert write(new, [{"code": "9", "revision": 1}], token="load").repeated
    write(new, [{"code": "0", "label": "replayed", "revision": 3}, {"code": "1", "label": "next", "revision": 4}])
    assert read(new, "code", "label", fresh=True) == [("1", "next"), ("2", "n3"), ("3", "n3")]


@pytest.fixture(scope="module")
def source(shared_lake):
    topic = shared_lake.create_topic("source", key="id STRING", value="name STRING, rev INT", settings=BY_REV)
    rows = [("a", "1", 9), ("a", "x", 10), ("A", "2", 1)]
    write(topic, [{"id": key, "name": name, "rev": rev} for key, name, rev in rows])
    return topic


@pytest.mark.long
@pytest.mark.parametrize(
    ("options", "error", "message"),
    [
        ({"select": "lower(id) AS id, name, rev"}, InvalidRequest, "keys .*A.* and .*a.* would become one key"),
        ({"select": "concat(id, name) AS id, name, rev"}, InvalidRequest, "would get different keys"),
        ({"select": "nullif(id, 'a') AS id, name, rev"}, InvalidRecords, "the new key is NULL"),
        ({"value": "name INT, rev INT"}, InvalidRecords, "cannot be copied: name .*x"),
        ({"value": "name STRING, rev STRING"}, InvalidRecords, "rank its records differently"),
        ({"select": "id, raise_error('bad') IS NULL AS name, rev"}, InvalidRequest, "failed on a row"),
        ({"value": "label STRING, rev INT"}, InvalidRequest, r"`\* EXCEPT \(name\), name AS label`"),
        ({"value": "name ARRAY<INT>, rev INT"}, InvalidRequest, "no lossless conversion"),
        ({"select": "name, rev"}, InvalidRequest, "needs the key column id"),
        ({"select": "id, name"}, InvalidConfig, "no field 'rev'"),
        ({"select": "id, nam, rev"}, InvalidRequest, "Its columns are id, name, rev"),
        ({"select": "*, upper(name) AS name"}, InvalidRequest, "name twice"),
        ({"select": "id, explode(array(name, name)) AS name, rev"}, InvalidRequest, "invalid select"),
        ({"settings": {"compaction.strategy": "offset"}}, InvalidConfig, "keeps the ordering rule"),
        ({"partitions": 0}, InvalidConfig, "from 1 to 10000"),
    ],
)
def test_a_rejected_copy_writes_nothing(shared_lake, source, options, error, message):
    with pytest.raises(error, match=message):
        shared_lake.copy_topic("source", "target", **options)
    assert not (Path(shared_lake.root) / "target").exists()


@pytest.mark.long
def test_an_existing_topic_is_not_overwritten(shared_lake, source):
    with pytest.raises(InvalidRequest, match="already exists"):
        shared_lake.copy_topic("source", "source")


@pytest.mark.long
@pytest.mark.parametrize(
    "change", [{"value": "rev INT"}, {"settings": {"partitions": 8}}, {"settings": {"silver.buckets": 8}}]
)
def test_changes_that_need_a_copy_name_it(source, change):
    with pytest.raises(InvalidConfig, match=r"copy_topic\("):
        source.configure(**change)


@pytest.mark.long
@pytest.mark.parametrize(
    "config",
    [
        {"compaction.strategy": "column", "compaction.strategy.column": "rev,minor"},
        {"compaction.strategy": "header", "compaction.strategy.header": "seq"},
    ],
)
def test_remembered_deletes_and_truncated_rows_survive(lake, config):
    def build(key, rev, **fields):
        return {"key": key, "value": {"rev": rev, "minor": 0}, "headers": [["seq", rev]], **fields}

    settings = {**config, "delete.retention.ms": 0}
    old = lake.create_topic("old", key="INT", value="rev INT, minor INT", settings=settings)
    write(old, [build(1, 1), build(2, 1), build(2, 5, tombstone=True)])
    old.roll()
    old.clean(force=True)
    old.clean(force=True)
    old.truncate(old.snapshot().id)
    assert read(old, "key", view="deleted") == read(old, "key", view="read") == []
    new = lake.copy_topic("old", "new", key="BIGINT", partitions=2)
    write(new, [build(2, 4)])
    assert read(new, "key", fresh=True) == [(1,)]
    assert read(new, "key", view="deleted") == [(2,)]
    with pytest.warns(IncompleteHistoryWarning):
        read(new, "key", view="history")
    assert new.verify().problems == []


@pytest.mark.long
def test_no_file_loads_twice_after_a_copy_or_an_import(lake, tmp_path):
    (tmp_path / "in").mkdir()
    directory = DirectorySource(str(tmp_path / "in"))

    def load(topic, key):
        (tmp_path / "in" / f"{key}.ndjson").write_text(json.dumps({"key": key, "value": "v"}))
        append_new_files(get_context(topic), directory)
        return read(topic, "key", view="read")

    old = lake.create_topic("old", key="INT", value="STRING")
    load(old, 1)
    new = lake.copy_topic("old", "new")
    assert load(new, 2) == [(1,), (2,)]
    new.export(tmp_path / "export")
    imported = lake.import_topic(tmp_path / "export", name="imported")
    assert load(imported, 3) == [(2,), (3,)]
    with pytest.warns(UserWarning, match="old: its log has changed"):
        write(old, [{"key": 9, "value": "late"}])
        assert lake.copy_topic("old", "new").uuid == new.uuid


@pytest.mark.long
def test_an_interrupted_copy_resumes_and_takes_over_the_published_table(lake, tmp_path, monkeypatch):
    table = str(tmp_path / "published")
    old = lake.create_topic("old", key="id INT", value="name STRING", settings={"publish.table": table})
    write(old, [{"id": 1, "name": "Ana"}])
    old.merge()
    old.publish()
    options = {"select": "id, name AS label", "take_published": True}

    class Killed(BaseException):
        """Passes every handler that could clean up."""

    def kill(*arguments, **keywords):
        raise Killed

    for owner, name in (
        (create, "complete"),
        (copying, "merge_topic"),
        (LakeTable, "register_topic"),
        (publishing, "publish_topic"),
    ):
        with monkeypatch.context() as patch, pytest.raises(Killed):
            patch.setattr(owner, name, kill)
            lake.copy_topic("old", "new", **options)
        assert lake.topics() == (["new", "old"] if owner is publishing else ["old"])
    new = lake.copy_topic("old", "new", **options)
    assert (read(new, "id", "label"), new.ends()) == ([(1, "Ana")], {0: 1})
    assert [row.asDict() for row in lake.spark.read.format("delta").load(table).collect()] == [
        {"id": 1, "label": "Ana"}
    ]
