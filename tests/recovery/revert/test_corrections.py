"""A corrected file takes the place of the reverted one, so it does not undo the loads after it."""

from __future__ import annotations

import pytest

from lakelog import InvalidRequest, Refused
from lakelog.api.binding.access import get_context
from lakelog.log.loads import Appends
from lakelog.recovery.revert import correction
from lakelog.recovery.revert.places import LoadOrder
from lakelog.sources.files.directory import DirectorySource
from tests.recovery.revert.lakes import COLUMN, append, compact, create, revert_accepting, vacuum, without_spark

SKIPPED = correction.WARNINGS[correction.SUPERSEDED]


def write(path, *rows):
    path.parent.mkdir(exist_ok=True)
    path.write_text("id,v,rev\n" + "".join(f"{row}\n" for row in rows))
    return str(path)


def read_fresh(topic):
    return {row["id"]: (row["v"], row["rev"]) for row in without_spark(topic).latest(fresh=True).collect()}


@pytest.mark.long
@pytest.mark.required
def test_corrected_files_of_a_source_keep_later_updates_deletes_and_their_own_order(lake, tmp_path):
    topic, source = create(lake, partitions=2), DirectorySource(str(tmp_path / "in"))
    write(tmp_path / "in" / "01.csv", "1,bad,0", "2,bad,0", "3,bad,0", "4,bad,0")
    write(tmp_path / "in" / "02.csv", "4,bad,0")
    write(tmp_path / "in" / "03.csv", "1,good,25")
    source.append(get_context(topic))
    append(topic, "deleted", [-2])
    topic.append([{"id": 3, "rev": 7}], partial=True)
    revert_accepting(topic, "01.csv", "02.csv")

    write(tmp_path / "in" / "01.csv", "1,fixed,10", "2,fixed,10", "3,fixed,10", "4,fixed,10", "5,fixed,10")
    write(tmp_path / "in" / "02.csv", "4,fixed,20", "1,fixed,20")
    loaded = source.append(get_context(topic))
    assert read_fresh(topic) == {1: ("good", 25), 3: ("fixed", 7), 4: ("fixed", 20), 5: ("fixed", 10)}
    assert [(batch.records, batch.warnings) for batch in loaded.batches] == [(3, {SKIPPED: 2}), (1, {SKIPPED: 1})]
    assert source.append(get_context(topic)).files == 0


@pytest.mark.long
@pytest.mark.required
def test_a_corrected_file_that_is_appended_directly_loses_ties_and_wins_with_a_higher_version(lake, tmp_path):
    topic, file = create(lake, COLUMN), tmp_path / "monday.csv"
    topic.append(write(file, "1,bad,1", "2,bad,1"))
    append(topic, "good", [1, 2], rev=2)
    topic.revert("monday.csv")
    with pytest.raises(Refused, match="later loads have changed all of its keys.*give the file another name"):
        topic.append(write(file, "1,fixed,2"))
    topic.append(write(file, "1,fixed,2", "2,fixed,3"))
    assert read_fresh(topic) == {1: ("good", 2), 2: ("fixed", 3)}
    # The next file of that name is new data.
    assert not LoadOrder(Appends(get_context(without_spark(topic)).log)).list_uncorrected()


@pytest.mark.long
def test_a_corrected_file_does_not_bring_back_a_key_whose_later_delete_has_expired(lake, tmp_path, clock):
    topic, file = create(lake, {"delete.retention.ms": 0}), tmp_path / "monday.csv"
    topic.append(write(file, "1,bad,1"))
    append(topic, "deleted", [-1])
    topic.revert("monday.csv")
    compact(topic)
    clock.tick(1)
    topic.clean(force=True)
    assert without_spark(topic).deleted().count() == 0
    topic.append(write(file, "1,fixed,1", "2,fixed,1"))
    assert read_fresh(topic) == {2: ("fixed", 1)}


@pytest.mark.long
def test_a_corrected_file_is_refused_if_a_copy_has_lost_its_place(lake, tmp_path):
    topic, source = create(lake), DirectorySource(str(tmp_path / "in"))
    write(tmp_path / "in" / "01.csv", "1,bad,1")
    source.append(get_context(topic))
    append(topic, "good", [1])
    topic.revert("01.csv")
    with pytest.warns(UserWarning, match="quarantined"):
        copy = lake.copy_topic("t", "copy")
    write(tmp_path / "in" / "01.csv", "1,fixed,1", "2,fixed,1")
    with pytest.raises(Refused, match="whether 1 record would replace later changes"):
        source.append(get_context(copy))
    (tmp_path / "in" / "01.csv").unlink()
    write(tmp_path / "in" / "01-rest.csv", "2,fixed,1")
    source.append(get_context(copy))
    assert read_fresh(copy) == {1: ("good", 1), 2: ("fixed", 1)}


@pytest.mark.long
def test_a_later_dump_that_changed_nothing_is_noticed_by_the_revert_and_the_correction(lake, tmp_path):
    topic, source = create(lake), DirectorySource(str(tmp_path / "in"), sync=True)
    append(topic, "first", [1])
    write(tmp_path / "in" / "01.csv", "1,second,1")
    write(tmp_path / "in" / "02.csv", "1,second,1")
    assert [batch.records for batch in source.append(get_context(topic)).batches] == [1, 0]
    topic.merge()
    assert (topic.revert("01.csv").kept, read_fresh(topic)) == (1, {1: ("second", 1)})
    write(tmp_path / "in" / "01.csv", "1,fixed,1", "2,fixed,1")
    (batch,) = source.append(get_context(topic)).batches
    assert (batch.records, batch.warnings) == (0, {SKIPPED: 2})


@pytest.mark.long
def test_corrections_that_cannot_take_their_place_are_rejected(lake, tmp_path):
    topic = create(lake)
    first, good, last = (write(tmp_path / f"{day}.csv", f"1,day{day},0") for day in (1, 2, 3))
    for file in (first, good, last):
        topic.append(file)
    topic.revert("1.csv", "3.csv")
    write(tmp_path / "1.csv", "1,fixed,10", "2,fixed,10")
    write(tmp_path / "3.csv", "1,fixed,30")
    with pytest.raises(Refused, match="Append them one at a time"):
        topic.append([first, last])
    with pytest.raises(Refused, match="Append it in one batch"):
        topic.load(first, identity="corrected")
    topic.append(first)
    topic.append(last)
    assert read_fresh(topic) == {1: ("fixed", 30), 2: ("fixed", 10)}


@pytest.mark.long
def test_a_path_that_was_loaded_again_before_the_revert_does_not_overwrite_that_load_unasked(lake, tmp_path):
    topic, file = create(lake), tmp_path / "daily.csv"
    monday = topic.append(write(file, "1,bad,1", "2,bad,1"))
    topic.append(write(file, "1,tuesday,2"))
    topic.revert(monday)
    with pytest.raises(Refused, match="1 record would replace later changes.*append it once with epoch=1"):
        topic.append(write(file, "1,fixed,1", "2,fixed,1"))
    assert read_fresh(topic) == {1: ("tuesday", 2)}
    topic.append(write(file, "1,wednesday,3"), epoch=1)
    topic.append(write(file, "1,thursday,4"))
    assert read_fresh(topic) == {1: ("thursday", 4)}


@pytest.mark.long
def test_corrected_records_without_a_time_and_deletes_without_a_version_do_not_win_by_arriving_last(lake, tmp_path):
    by_time = lake.create_topic(
        "timed", key="id INT", value="v STRING, rev BIGINT", settings={"compaction.strategy": "timestamp"}
    )
    for topic in (by_time, create(lake, COLUMN)):
        file = tmp_path / f"{topic.name}.csv"
        append(topic, "first", [1, 2, 3, 4])
        topic.append(write(file, "1,bad,1"))
        append(topic, "good", [1, 2], rev=2)
        topic.revert(file)
        lake.clock.tick(1000)
        topic.append(write(file, "1,fixed,1", "2,gone,", "3,gone,", "4,fixed,1"), delete_when="v = 'gone'")
        assert read_fresh(topic) == {1: ("good", 2), 2: ("good", 2), 4: ("fixed", 1)}, topic.name


@pytest.mark.long
def test_a_corrected_file_is_a_hazard_if_later_deletes_are_beyond_time_travel(lake, tmp_path, clock):
    topic = create(lake, {"delete.retention.ms": 0, "input.hazards": "fail"})
    file = tmp_path / "monday.csv"
    topic.append(write(file, "1,bad,1"))
    append(topic, "good", [-1, 2])
    topic.revert(file)
    compact(topic)
    clock.tick(1)
    topic.clean(force=True)
    vacuum(topic.bronze)
    with pytest.raises(InvalidRequest, match="1 record whose keys a later load may have deleted"):
        topic.append(write(file, "1,fixed,1", "2,fixed,1"))
    assert read_fresh(topic) == {2: ("good", 1)}


@pytest.mark.long
def test_a_file_that_was_reverted_before_a_restore_replaces_only_the_restored_rows(lake, tmp_path):
    topic = create(lake)
    source = DirectorySource(str(tmp_path / "in"))
    append(topic, "first", [1, 2])
    good = topic.merge().version
    write(tmp_path / "in" / "01.csv", "1,bad,1")
    source.append(get_context(topic))
    topic.revert("01.csv")
    topic.restore(good)
    append(topic, "later", [2])
    write(tmp_path / "in" / "01.csv", "1,fixed,1", "2,fixed,1")
    with pytest.raises(Refused, match="whether 1 record would replace later changes"):
        source.append(get_context(topic))
    write(tmp_path / "in" / "01.csv", "1,fixed,1")
    source.append(get_context(topic))
    assert read_fresh(topic) == {1: ("fixed", 1), 2: ("later", 1)}


def create_partitioned(lake):
    """Create a topic with two partitions, and return it with two ids of the first and one of the second."""
    topic = create(lake, {"input.hazards": "fail"}, partitions=2)
    append(topic, "first", range(1, 13))
    records = without_spark(topic).read().collect()
    ids = [[row["key"]["id"] for row in records if row["partition"] == index] for index in (0, 1)]
    return topic, ids[0][0], ids[0][1], ids[1][0]


def truncate(topic):
    """Remove all records. Each partition then knows only its last load."""
    topic.snapshot("end")
    topic.truncate("end")


@pytest.mark.long
@pytest.mark.parametrize("is_partly_left", [False, True])
def test_a_late_file_is_a_hazard_if_truncation_has_removed_the_newer_one(lake, tmp_path, is_partly_left):
    topic, changed, neighbor, elsewhere = create_partitioned(lake)
    source = DirectorySource(str(tmp_path / "in"), file_order="name")
    write(tmp_path / "in" / "02.csv", f"{changed},newer,1", f"{elsewhere if is_partly_left else neighbor},newer,1")
    source.append(get_context(topic))
    append(topic, "last", [neighbor])
    truncate(topic)
    before = read_fresh(topic)
    write(tmp_path / "in" / "01.csv", f"{changed},late,1")
    with pytest.raises(InvalidRequest, match="The log no longer has those loads"):
        source.append(get_context(topic))
    assert read_fresh(topic) == before


@pytest.mark.long
def test_a_late_file_is_a_hazard_if_truncation_has_removed_a_later_load_from_another_partition(lake, tmp_path):
    topic, changed, neighbor, elsewhere = create_partitioned(lake)
    source = DirectorySource(str(tmp_path / "in"), file_order="name")
    write(tmp_path / "in" / "02.csv", f"{elsewhere},newer,1")
    source.append(get_context(topic))
    append(topic, "good", [changed])
    append(topic, "last", [neighbor])
    truncate(topic)
    before = read_fresh(topic)
    write(tmp_path / "in" / "01.csv", f"{changed},late,1", f"{elsewhere},late,1")
    with pytest.raises(InvalidRequest, match="The log no longer has those loads"):
        source.append(get_context(topic))
    # The log still shows that both of these keys changed later.
    write(tmp_path / "in" / "01.csv", f"{neighbor},late,1", f"{elsewhere},late,1")
    source.append(get_context(topic))
    assert read_fresh(topic) == before


@pytest.mark.long
def test_a_corrected_file_is_refused_if_truncation_has_removed_a_later_load_from_another_partition(lake, tmp_path):
    topic, changed, neighbor, elsewhere = create_partitioned(lake)
    file = tmp_path / "monday.csv"
    topic.append(write(file, f"{changed},bad,1", f"{elsewhere},bad,1"))
    append(topic, "good", [changed])
    append(topic, "last", [neighbor])
    topic.revert(file)
    truncate(topic)
    with pytest.raises(Refused, match="whether 1 record would replace later changes"):
        topic.append(write(file, f"{changed},fixed,1", f"{elsewhere},fixed,1"))
    topic.append(write(file, f"{elsewhere},fixed,1"))
    assert [read_fresh(topic)[number][0] for number in (changed, elsewhere)] == ["good", "fixed"]
