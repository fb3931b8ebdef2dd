"""Partial updates from each kind of input, and under concurrent writers."""

import json

import pytest

from lakelog import InvalidRecords
from lakelog.log import append
from tests.quality.folders import rows as row_rule
from tests.quality.folders import write


def create_topic(lake, **config):
    topic = lake.create_topic("t", key="id INT", value="a INT, b INT", settings=config)
    topic.append([{"id": key, "a": 1, "b": 1} for key in (1, 2, 3)])
    return topic


def read_rows(topic):
    topic.merge()
    return sorted(map(tuple, topic.latest().select("id", *topic.types.value.names).collect()))


@pytest.mark.long
def test_concurrent_updates_of_different_columns_both_survive(lake, clock, monkeypatch):
    topic = create_topic(lake, **{"compaction.strategy": "timestamp"})

    def commit_after_other_writer(*arguments):
        monkeypatch.undo()
        clock.tick(1000)
        lake.topic("t").append({"id": 1, "b": 3}, partial=True)
        return append.admit_and_commit(*arguments)

    monkeypatch.setattr(append, "admit_and_commit", commit_after_other_writer)
    assert topic.append(iter([{"id": 1, "a": 2}]), partial=True).offsets == {0: (4, 5)}
    assert read_rows(topic)[0] == (1, 2, 3)


@pytest.mark.long
def test_files_and_messages_are_completed(lake, cli, tmp_path):
    topic = create_topic(lake, **{"unknown.columns": "add", "input.hazards": "fail"})
    (tmp_path / "new.csv").write_text("id,a,c\n1,,x\n2,5,\n")
    result = cli(f"--root {lake.root} append t {tmp_path / 'new.csv'} --ignore-nulls")
    assert result.code == 0, result.err
    messages = [(json.dumps({"id": key}), value) for key, value in ((1, '{"b": null}'), (3, None), (3, '{"a": 7}'))]
    frame = lake.spark.createDataFrame(messages, "key STRING, value STRING")
    topic.append(frame, decode={"key": "json", "value": "json"}, partial=True)
    assert read_rows(topic) == [(1, 1, None, "x"), (2, 5, 1, None), (3, 7, None, None)]


@pytest.mark.long
def test_mapping_and_rules_apply_to_partial_records(lake, tmp_path):
    suites = write(tmp_path, "t", append=[row_rule("complete", "a IS NOT NULL AND b IS NOT NULL")])
    topic = create_topic(lake, **{"quality.suites": suites, "quality.on.failure": "quarantine"})
    records = [{"id": 9, "z": 1}, {"id": 1, "x": 2, "y": 3}, {"id": 3, "x": 1}, {"id": 2, "z": 4}]
    result = topic.append(records, select="id, x + y AS a, z AS b", partial=True)
    assert (result.records, result.quarantined) == (2, 2)
    assert read_rows(topic) == [(1, 5, 1), (2, 1, 4), (3, 1, 1)]
    assert topic.quarantined().filter("reason LIKE '%has no value for y%'").count() == 1


@pytest.mark.long
def test_ordering_columns_are_given_together(lake):
    topic = create_topic(lake, **{"compaction.strategy": "column", "compaction.strategy.column": "a,b"})
    with pytest.raises(InvalidRecords, match="record 1: has only some of the ordering columns a, b") as error:
        topic.append([{"id": 1}, {"id": 2, "a": 2}, {"id": 3, "a": 2, "b": 0}], partial=True)
    assert error.value.count == 1


@pytest.mark.long
def test_quarantined_update_passes_nothing_on(lake, tmp_path):
    suites = write(tmp_path, "t", append=[row_rule("small", "a < 10 AND b < 10")])
    topic = create_topic(lake, **{"quality.suites": suites, "quality.on.failure": "quarantine"})
    records = [{"id": 1, "a": 50, "b": 5}, {"id": 1, "a": 2}, {"id": 2, "a": 50}, {"id": 2, "b": 3}, {"id": 2, "a": 4}]
    assert topic.append(records, partial=True).quarantined == 2
    assert read_rows(topic) == [(1, 2, 1), (2, 4, 3), (3, 1, 1)]
