"""After any reverts, the table equals the newest remaining dump."""

from __future__ import annotations

import json

import pytest

from lakelog import InvalidRequest, LogIncomplete, Topic
from lakelog.api.binding.access import get_context
from lakelog.log import bronze
from lakelog.recovery.revert import steps
from lakelog.sources.files.directory import DirectorySource
from tests.interleaving import run_before_first_call
from tests.recovery.revert.lakes import COLUMN, append, compact, create, read, revert_accepting, vacuum, without_spark

ANY_DELETES = {"sync.max.delete.ratio": 1}
FIRST = {1: "10", 2: "20", 4: "40"}
BAD = {1: "0", 2: "21", 5: "50"}
THIRD = {1: "10", 2: "21", 5: "50"}


def write(path, rows):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("id,v,rev\n" + "".join(f"{number},{v},1\n" for number, v in rows.items()))
    return str(path)


def sync(topic, rows, revisions=None, **options):
    records = [{"id": number, "v": v, "rev": (revisions or {}).get(number, 1)} for number, v in rows.items()]
    return topic.sync(records, **options).appended


@pytest.mark.long
def test_the_second_dump_is_reverted_and_then_the_third(lake):
    topic = create(lake, partitions=2)
    for number, v in FIRST.items():
        append(topic, v, [number])
    bad = sync(topic, BAD)
    third = sync(topic, THIRD)
    topic.merge()
    result = topic.revert(bad)
    assert (read(topic), result.records, result.kept, result.dumps, result.derived) == (THIRD, 4, 3, [third.batch], 0)
    assert [load.reverted for load in topic.loads()[:2]] == [False, True]
    assert (topic.quarantined().count(), topic.revert(bad).repeated) == (1, True)
    result = topic.revert(third)
    assert (read(topic), result.added, result.changed, result.removed) == (FIRST, 1, 2, 1)


@pytest.mark.long
@pytest.mark.parametrize("order", ["23", "32"])
def test_an_identical_dump_in_parts_counts_although_its_files_are_gone(lake, tmp_path, order):
    topic = create(lake)
    for day, rows in enumerate((FIRST, BAD, BAD), 1):
        folder = tmp_path / "in" / f"2024-01-0{day}"
        for part, number in enumerate(rows):
            write(folder / f"part-0000{part}.csv", {number: rows[number]})
        (folder / "_SUCCESS").touch()
    taken = DirectorySource(str(tmp_path / "in"), sync=True, recursive=True).append(get_context(topic))
    assert [batch.records for batch in taken.batches] == [3, 4, 0]
    (tmp_path / "in").rename(tmp_path / "archive")
    topic.merge()
    for day, expected in zip(order, (BAD, FIRST), strict=True):
        assert (topic.revert(f"2024-01-0{day}").derived, read(topic)) == (0, expected)
    assert topic.verify().problems == []


@pytest.mark.long
def test_rows_that_were_late_for_the_bad_dump_win_after_compaction(lake):
    topic = create(lake, COLUMN)
    sync(topic, FIRST)
    topic.merge()
    bad = sync(topic, BAD, {1: 9, 2: 2})
    newest = {**THIRD, 1: "11"}
    third = sync(topic, newest, {1: 3, 2: 2})
    assert sync(topic, newest, {1: 3, 2: 2}).version is None
    compact(topic)
    assert read(topic) == BAD
    assert (topic.revert(bad).derived, read(topic), topic.verify().problems) == (0, newest, [])
    topic.revert(third)
    assert (read(topic), topic.verify().problems) == (FIRST, [])


@pytest.mark.long
@pytest.mark.parametrize("compacts_first", [False, True])
def test_a_compacted_kept_record_returns_or_is_missed(lake, compacts_first):
    topic = create(lake)
    loads = [sync(topic, rows) for rows in (FIRST, BAD, THIRD, {**THIRD, 2: "22"})]
    if compacts_first:
        compact(topic)
    topic.revert(loads[1])
    if not compacts_first:
        compact(topic)
    assert read(topic) == {**THIRD, 2: "22"}
    if compacts_first:
        with pytest.raises(LogIncomplete):
            topic.revert(loads[3])
    else:
        topic.revert(loads[3])
        assert (read(topic), topic.verify().problems) == (THIRD, [])


@pytest.mark.long
def test_a_confirmed_sync_is_reverted_with_its_repeat_but_not_with_another_file(lake, tmp_path):
    topic = create(lake, ANY_DELETES)
    append(topic, "first", [1, 2])
    topic.sync(write(tmp_path / "in" / "2.csv", BAD))
    assert DirectorySource(str(tmp_path / "in"), sync=True).append(get_context(topic)).records == 0
    topic.sync(write(tmp_path / "3.csv", BAD))
    topic.merge()
    assert (topic.revert("2.csv").dumps, read(topic)) == ([str(tmp_path / "3.csv")], BAD)
    topic.revert("3.csv")
    assert read(topic) == {1: "first", 2: "first"}


@pytest.mark.long
def test_a_quarantined_row_keeps_nothing_and_the_next_writer_finishes(lake, tmp_path, monkeypatch):
    rule = {"type": "expect_rows_to_satisfy", "kwargs": {"name": "valid", "expression": "v != 'invalid'"}}
    suite = {"name": "append", "expectations": [{**rule, "description": "Valid"}]}
    (tmp_path / "suites" / "t").mkdir(parents=True)
    (tmp_path / "suites" / "t" / "append.json").write_text(json.dumps(suite))
    topic = create(lake)
    append(topic, "first", [1, 2])
    bad = append(topic, "bad", [1, 2])
    topic.configure({"quality.suites": str(tmp_path / "suites"), "quality.on.failure": "quarantine"})
    assert sync(topic, {1: "invalid", 2: "bad", 3: "new"}).quarantined == 1
    topic.merge()

    def stop(*arguments, **options):
        raise InterruptedError

    with monkeypatch.context() as patch, pytest.raises(InterruptedError):
        patch.setattr(steps, "_update_log", stop)
        topic.revert(bad)
    topic.merge()
    assert (read(topic), topic.verify().problems) == ({1: "first", 2: "bad", 3: "new"}, [])
    assert [row["offset"] for row in without_spark(topic).read().collect()] == [0, 1, 3, 4]


@pytest.mark.long
def test_an_interrupted_revert_keeps_the_rows_of_a_dump_after_time_travel_has_ended(lake, monkeypatch):
    topic = create(lake)
    append(topic, "first", [1, 2])
    bad = append(topic, "bad", [1, 2])
    rows = {1: "bad", 2: "dump"}
    sync(topic, rows)
    compact(topic)
    with monkeypatch.context() as patch, pytest.raises(ZeroDivisionError):
        run_before_first_call(patch, steps, "_update_log", lambda: 1 / 0)
        topic.revert(bad)
    vacuum(topic.bronze)
    topic.merge()
    assert (read(topic), topic.verify().problems) == (rows, [])
    assert [load.reverted for load in topic.loads()] == [False, True, False]
    assert [row["offset"] for row in without_spark(topic).read().collect()] == [2, 4]


@pytest.mark.long
def test_dumps_of_only_late_rows_win_once_the_bad_load_is_reverted(lake):
    topic = create(lake, {**COLUMN, "unknown.columns": "add"})
    bad = append(topic, "bad", [1], rev=9)
    sync(topic, {1: "second"}, {1: 2})
    corrected = lake.spark.sql("SELECT 1 AS id, 'corrected' AS v, 2L AS rev, map('new', 'column') AS tags")
    topic.sync(corrected)
    assert topic.sync(corrected).appended.version is None
    topic.merge()
    topic.revert(bad)
    assert read(topic) == {1: "corrected"}


@pytest.mark.long
def test_a_dump_that_changed_nothing_counts_again_after_its_revert_is_undone(lake, tmp_path):
    topic = create(lake)
    bad = append(topic, "same", [1])
    topic.sync(write(tmp_path / "dump.csv", {1: "same"}))
    topic.merge()
    eval(topic.revert("dump.csv").undo, {"lake": lake})
    assert (topic.revert(bad).kept, read(topic)) == (1, {1: "same"})


@pytest.mark.long
def test_one_part_keeps_its_whole_dump_out_after_a_restore(lake, tmp_path):
    topic = create(lake, ANY_DELETES)
    source = DirectorySource(str(tmp_path / "in"), sync=True, recursive=True)
    for day, rows in enumerate((FIRST, BAD), 1):
        folder = tmp_path / "in" / f"2024-01-0{day}"
        for part, number in enumerate(rows):
            write(folder / f"part-0000{part}.csv", {number: rows[number]})
        (folder / "_SUCCESS").touch()
    source.append(get_context(topic))
    topic.restore(0)
    with pytest.raises(InvalidRequest, match="matches several files that a restore removed"):
        topic.revert("part-00000.csv")
    assert len(topic.revert("2024-01-02/part-00000.csv").files) == 3
    source.append(get_context(topic))
    topic.merge()
    assert read(topic) == FIRST


def revert_before_an_unmarked_dump(topic, folder, monkeypatch, revert=Topic.revert):
    """Sync three dumps without the mark of a whole dump, which 0.5.0 did not write, and revert the second."""
    with monkeypatch.context() as patch:
        patch.setattr(bronze, "_add_field", lambda row, *_: row)
        for day, rows in enumerate((FIRST, BAD, THIRD), 1):
            topic.sync(write(folder / f"day{day}.csv", rows))
    topic.merge()
    return revert(topic, "day2.csv")


@pytest.mark.long
def test_an_unmarked_dump_is_whole_in_a_topic_without_versions(lake, tmp_path, monkeypatch):
    topic = create(lake)
    result = revert_before_an_unmarked_dump(topic, tmp_path, monkeypatch)
    assert (read(topic), result.kept, result.derived) == (THIRD, 3, 0)


@pytest.mark.long
def test_keys_of_an_unmarked_dump_with_versions_are_reported_and_synced_again(lake, tmp_path, monkeypatch):
    topic = create(lake, COLUMN)
    result = revert_before_an_unmarked_dump(topic, tmp_path, monkeypatch, revert_accepting)
    assert (result.kept, sorted(key["id"] for key in result.derived_keys)) == (0, [1, 2, 4, 5])
    sync(topic, THIRD)
    topic.merge()
    assert read(topic) == THIRD
