"""Mapping and schema drift from the input to the latest table."""

import datetime
import json

import pyarrow
import pytest
from pyarrow import parquet

from lakelog import ExpectedOffsetMismatch, GateFailed, InvalidRecords, InvalidRequest
from lakelog.maintenance import configure
from tests.quality.folders import rows, write

ADD = {"unknown.columns": "add"}


def read_latest(topic, *columns):
    topic.merge()
    return sorted(topic.latest().select(*columns).collect())


@pytest.fixture
def dms(tmp_path):
    folder = tmp_path / "in"
    folder.mkdir()
    parquet.write_table(pyarrow.table({"id": [1, 2], "item": ["bolt", "nut"]}), folder / "LOAD00000001.parquet")
    changes = {"Op": ["U", "D", "I"], "id": [1, 2, 3], "item": ["bolt-v2", None, "pin"]}
    parquet.write_table(pyarrow.table(changes), folder / "20260301-090000123.parquet")
    return folder


@pytest.mark.long
def test_dms_directory_takes_the_full_load_first(lake, cli, dms):
    topic = lake.create_topic("t", key="id BIGINT", value="item STRING")
    command = f"append t --root {lake.root} --from {dms} --preset dms"
    assert cli(command).code == 0
    assert read_latest(topic, "id", "item") == [(1, "bolt-v2"), (3, "pin")]
    (dms / "LOAD00000002.parquet").write_bytes((dms / "LOAD00000001.parquet").read_bytes())
    assert "LOAD00000002.parquet arrived after change files" in " ".join(cli(command).err.split())
    assert read_latest(topic, "id", "item") == [(1, "bolt-v2"), (3, "pin")]


@pytest.mark.long
def test_named_dms_files_take_the_full_load_first(lake, dms):
    topic = lake.create_topic("t", key="id BIGINT", value="item STRING")
    assert topic.append(sorted(dms.iterdir()), preset="dms", where="id != 2").offsets == {0: (0, 3)}
    assert read_latest(topic, "id", "item") == [(1, "bolt-v2"), (3, "pin")]


@pytest.mark.long
def test_only_an_accepted_batch_adds_columns(lake):
    topic = lake.create_topic("t", key="id BIGINT", value="lines ARRAY<STRUCT<qty: INT>>", settings=ADD)
    before = topic.types
    record = {"key": {"id": 1}, "value": {"lines": [{"qty": 1, "tax": 2}]}}
    with pytest.raises(InvalidRecords):
        topic.append([record, {"key": {"id": "x"}, "value": {}}])
    with pytest.raises(ExpectedOffsetMismatch):
        topic.append(record, expected_offset={0: 5})
    with pytest.raises(InvalidRequest, match="Cannot add cost"):
        topic.append(lake.spark.sql("SELECT 1 id, named_struct('unit price', 2) cost"))
    assert lake.topic("t").types == before
    result = topic.append(iter([record]), expected_offset={0: 0})
    assert list(result.warnings) == ["Added to the topic under unknown.columns=add: lines.element.tax bigint."]
    assert read_latest(topic, "id", "lines") == [(1, [(1, 2)])]


@pytest.mark.long
def test_old_rows_read_null_in_added_nested_fields(lake, cli):
    value = "lines ARRAY<STRUCT<qty: INT>>, named MAP<STRING, STRUCT<qty: INT>>"
    topic = lake.create_topic("t", key="id BIGINT", value=value)
    topic.append({"key": {"id": 1}, "value": {"lines": [{"qty": 1}], "named": {"k": {"qty": 2}}}})
    version = topic.merge().version
    topic.configure(value=value.replace("qty", "tax: INT, qty") + ", seen TIMESTAMP_NTZ")
    seen = datetime.datetime(2020, 1, 2)
    topic.append({"key": {"id": 2}, "value": {"lines": [{"tax": 3}], "seen": seen}})
    old = (1, [(1, None)], {"k": (2, None)}, None)
    assert read_latest(topic, "id", "lines", "named", "seen") == [old, (2, [(None, 3)], None, seen)]
    assert topic.latest(at=version).select("id", "lines", "named", "seen").collect() == [old]
    # delta-rs cannot read the old files of such a map, so the command falls back to Spark.
    printed = cli(f"latest t --root {lake.root}")
    assert printed.code == 0 and printed.out.count('{"k": {"qty": 2, "tax": null}}') == 1, printed
    topic.configure(value=topic.types.value.simpleString().replace("qty:int", "qty:bigint")[:-1] + ",more:variant>")
    assert topic.verify().ok


@pytest.mark.long
def test_quality_rules_run_before_columns_are_added(lake, tmp_path):
    suites = write(tmp_path / "suites", "t", append=[rows("positive", "qty > 0")])
    topic = lake.create_topic("t", key="id BIGINT", value="qty INT", settings={**ADD, "quality.suites": suites})
    frame = lake.spark.sql("SELECT * FROM VALUES (1, 1, 'red'), (2, -1, 'blue') t(id, qty, colour)")
    with pytest.raises(GateFailed):
        topic.append(frame)
    assert lake.topic("t").types.value.names == ["qty"]
    topic.configure({"quality.on.failure": "quarantine"})
    assert topic.append(frame).quarantined == 1
    assert read_latest(topic, "id", "colour") == [(1, "red")]


@pytest.mark.long
def test_bulk_load_adds_columns_after_a_concurrent_change(lake, tmp_path, monkeypatch):
    settings = {**ADD, "input.hazards.allowed": "renamed_column"}
    topic = lake.create_topic("t", key="id BIGINT", value="qty INT", settings=settings)
    widen = configure.widen

    def lose_race(*args, **kwargs):
        monkeypatch.undo()
        lake.topic("t").configure(value="qty INT, size INT")
        widen(*args, **kwargs)

    monkeypatch.setattr(configure, "widen", lose_race)
    (tmp_path / "a.csv").write_text("id,colour\n1,red\n2,blue\n3,green\n")
    assert topic.load(str(tmp_path / "a.csv"), identity="a", chunk=1, where="id != 2").chunks == 2
    assert read_latest(topic, "id", "size", "colour") == [(1, None, "red"), (3, None, "green")]


@pytest.mark.long
def test_topic_from_messages_follows_a_directory(lake, cli, tmp_path):
    def write_change(name, lsn, **row):
        change = {"op": "u", "after": row, "source": {"connector": "postgresql", "lsn": lsn}}
        (tmp_path / "in" / name).write_text(json.dumps(change) + "\nnull\n")

    (tmp_path / "in").mkdir()
    write_change("1.txt", 20, id=1, item="new")
    write_change("2.txt", 10, id=1, item="redelivered")
    write_change("3.txt", 30, id=2, item="nut", colour="red")
    config = tmp_path / "lakelog.toml"
    config.write_text(
        f'root = "{lake.root}"\n[[topics.t.sources]]\ndirectory = "in"\ndecode = "debezium"\nwhere = "id < 5"\n'
    )
    like = f"--like {tmp_path}/in/1.txt --decode debezium --key-columns id"
    created = cli(f"--config {config} topic create t {like} --set unknown.columns=add --yes")
    assert created.code == 0, created.err
    run = cli(f"--config {config} run t")
    assert run.code == 0 and "colour string" in run.err, run
    assert read_latest(lake.topic("t"), "id", "item", "colour") == [(1, "new", None), (2, "nut", "red")]
