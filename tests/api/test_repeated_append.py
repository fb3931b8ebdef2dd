"""An append of named files is skipped only if it would write the rows of the last load again."""

import datetime
import os
from pathlib import Path

import pytest

from lakelog import Refused
from lakelog.ingest.files.delta import find_last_commit
from lakelog.ingest.identity import InputIdentity, identify_files
from lakelog.log.input_tokens import InputToken, find_repeated
from lakelog.log.stored_rows import StoredRow
from lakelog.model.loads import Load

TOKEN = InputToken("a", InputIdentity("a", ("a.csv",), (("a.csv", 1, 5_000_000),)), "", "now")
CURRENT = {"written": 5_000_000, "options": "", "columns": "now"}


def build_load(batch, **fields):
    return Load(batch, datetime.datetime(2026, 1, 1), None, [], None, None, 1, {0: (0, 1)}, **fields)


@pytest.mark.parametrize(
    ("stored", "appended_ms", "loads", "outcome"),
    [
        (CURRENT, 9, [build_load("a")], "skip"),
        (CURRENT | {"written": 1}, 9, [build_load("a")], "skip"),
        (CURRENT | {"columns": "earlier"}, 9, [build_load("a")], "load"),
        (CURRENT, 9, [build_load("a", reverted=True)], "load"),
        (CURRENT, 9, [build_load("a", reverted_files=["a.csv"])], "load"),
        (CURRENT, 9, [build_load("b", reverted=True), build_load("a")], "skip"),
        (CURRENT, 9, [build_load("b"), build_load("a")], "stop"),
        (CURRENT | {"columns": "earlier"}, 9, [build_load("b"), build_load("a")], "stop"),
        (CURRENT | {"written": 1}, 9, [build_load("b"), build_load("a")], "load"),
        (CURRENT | {"records": 0}, 9, [build_load("b")], "skip"),
        (CURRENT | {"records": 0, "columns": "earlier"}, 9, [], "load"),
        # The rows that a job of release 0.10.0 stored.
        ({}, 9, [build_load("a")], "skip"),
        ({}, 9, [build_load("b"), build_load("a")], "stop"),
        ({}, 4, [build_load("b"), build_load("a")], "load"),
    ],
)
def test_rule(stored, appended_ms, loads, outcome):
    use = StoredRow(0, 0, 0, "a", appended_ms, {"records": 1, **stored})
    if outcome == "stop":
        with pytest.raises(Refused, match=r"already has a\.csv as load a, .* pass a new token="):
            find_repeated("t", TOKEN, [use], loads)
    else:
        assert find_repeated("t", TOKEN, [use], loads) is {"skip": use, "load": None}[outcome]


def test_directory_may_get_a_file_during_its_append(tmp_path, write_file):
    write_file("a.csv", "id", "1")
    token = InputToken("a", identify_files([str(tmp_path)]))
    write_file("b.csv", "id", "2")
    token.require_unchanged()
    write_file("a.csv", "id", "1", "3")
    with pytest.raises(Refused, match=r"a\.csv changed while it was being read"):
        token.require_unchanged()


def test_last_commit_identifies_a_delta_table(tmp_path, write_file):
    assert find_last_commit(write_file("a.csv", "id")) is None
    assert find_last_commit(str(tmp_path)) is None
    (tmp_path / "_delta_log").mkdir()
    for name in (f"{9:020}.json", f"{10:020}.json", f"{10:020}.crc", "_last_checkpoint"):
        write_file(f"_delta_log/{name}")
    assert find_last_commit(f"{tmp_path}/") == f"{tmp_path}/_delta_log/{10:020}.json"


def publish(topic):
    topic.merge()
    topic.publish()
    return sorted(map(tuple, topic.spark.read.format("delta").load(f"{topic.root}/{topic.name}/published").collect()))


def create(lake, value="v STRING", **settings):
    return lake.create_topic("t", key="id BIGINT", value=value, settings={"publish.table": True, **settings})


@pytest.mark.long
def test_same_file_in_another_partition_folder_loads(lake, tmp_path, write_file, caplog):
    topic = create(lake, "v STRING, day STRING")
    (tmp_path / "in" / "day=1").mkdir(parents=True)
    write_file("in/day=1/a.csv", "id,v", "1,a")
    assert [topic.append(tmp_path / "in", format="csv").repeated for _ in range(2)] == [False, True]
    assert "so nothing was written. To append the rows anyway, pass a new token=" in caplog.text

    (tmp_path / "in" / "day=1").rename(tmp_path / "in" / "day=2")
    assert not topic.append(tmp_path / "in", format="csv").repeated
    assert publish(topic) == [(1, "a", "2")]


@pytest.mark.long
def test_file_loads_again_after_a_change_of_columns_that_it_did_not_make(lake, write_file):
    topic = create(lake, **{"unknown.columns": "ignore"})
    file = write_file("a.csv", "id,v,w", "1,a,b")
    topic.append(file)
    topic.configure({"unknown.columns": "add"})
    assert [topic.append(file).repeated for _ in range(2)] == [False, True]
    assert publish(topic) == [(1, "a", "b")]


@pytest.mark.long
def test_pattern_loads_again_after_a_revert_of_one_file(lake, tmp_path, write_file):
    topic = create(lake)
    write_file("a.csv", "id,v", "1,a")
    second = write_file("b.csv", "id,v", "2,b")
    topic.append(f"{tmp_path}/*.csv")
    topic.revert(second, publish=False)
    assert [topic.append(f"{tmp_path}/*.csv").repeated for _ in range(2)] == [False, True]
    assert publish(topic) == [(1, "a"), (2, "b")]


@pytest.mark.long
def test_retry_of_an_earlier_release_s_job_with_options(lake, clock, write_file):
    topic = create(lake)
    file = write_file("a.csv", "id;v", "1;a")
    os.utime(file, (1, 1))
    topic.append(file, delimiter=";", token=identify_files([file]).text)
    assert topic.append(file, delimiter=";").repeated

    clock.now += 1000
    topic.append([{"id": 1, "v": "later"}])
    topic.roll()
    topic.clean(force=True)
    assert topic.read().count() == 1
    with pytest.raises(Refused, match="other loads have followed"):
        topic.append(file, delimiter=";")


@pytest.mark.long
def test_delta_table_may_get_a_file_during_its_append(lake, tmp_path, monkeypatch):
    topic = create(lake)
    table = str(tmp_path / "table")
    lake.spark.sql("SELECT 1L AS id, 'a' AS v").write.format("delta").save(table)

    def identify_and_write(paths):
        identity = identify_files(paths)
        Path(table, "uncommitted.parquet").write_bytes(b"PAR1")
        return identity

    monkeypatch.setattr("lakelog.api.operations.appending.named_files.identify_files", identify_and_write)
    assert [topic.append(table).repeated for _ in range(2)] == [False, True]
    lake.spark.sql("SELECT 2L AS id, 'b' AS v").write.format("delta").mode("append").save(table)
    assert topic.append(table).records == 2
