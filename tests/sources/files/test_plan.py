"""Single decisions of the plan that the year of careless deliveries does not reach."""

import gzip
import uuid
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import pytest

from lakelog import InvalidConfig, Refused
from lakelog.errors import InvalidRequest
from lakelog.model.config import TopicConfig
from lakelog.model.hazards import apply_policy, locate_hazard
from lakelog.sources.files import bad_files, batches, parts
from lakelog.sources.files.advice import describe_equal_changes, describe_equal_dump, describe_late_dump
from lakelog.sources.files.directory import DirectorySource
from lakelog.sources.files.listing import File
from tests.sources.files.folders import START, Folder, PlannedTopic
from tests.sources.files.sender import ERROR_PAGE, encode


def deliver(topic, *files):
    """Write files that each set the key 1, given as ``name:qty``, and run. Return that key's quantity, or the error."""
    for file in files:
        name, _, qty = file.partition(":")
        topic.folder.write(name, encode([(1, qty)]) if qty else b"")
    return topic.run() or topic.rows.get(1)


def create(**settings):
    return PlannedTopic(Folder(), **settings)


@pytest.mark.parametrize(
    "names",
    [
        "12-31-2025.csv 01-01-2026.csv",
        "x31.12.2025.csv x1.1.2026.csv x2.1.2026.csv.gz x1.2.2026.csv",
        "12312025.csv 01012026.csv",
        "31DEC25.csv 01JAN26.csv 01FEB26.csv",
        "December_9_2025.csv April_1_2026.csv",
        "sales_nov_2025.csv sales_dec_2025.csv sales_jan_2026.csv",
        "12-2025.csv 01-2026.csv",
        "2026-1-10.csv 2026-10-1.csv 2026-10-2.csv",
        "2026-9-30.csv 2026-10-1.csv",
        "full_20260101.csv delta_20260102_0900.csv delta_20260102_1000.csv",
        "12-31-2025/stock.csv 01-01-2026/stock.csv",
        "2026-01-01.csv done/2026-03-01/2026-01-02.csv 2026-01-03.csv",
        "2026-01-01.csv 2026-01-01-fixed.csv",
        "2026-W52.csv 2027-W01.csv",
    ],
)
def test_names_sort_by_their_dates(names):
    assert DirectorySource("/in").sort(names.split()[::-1]) == names.split()


@pytest.mark.parametrize(("reading", "qty"), [("day_first", 2), ("month_first", 1)])
def test_ambiguous_dates_that_contradict_the_times_are_asked_about(reading, qty):
    topic = create(sync=True)
    assert f'file_order = "{reading}"' in deliver(topic, "02-01-2026.csv:1", "01-02-2026.csv:2")
    topic.settings["file_order"] = reading
    assert deliver(topic) == qty


def test_ambiguous_dates_that_agree_with_the_times_load():
    assert deliver(create(sync=True), "01-02-2026.csv:1", "02-01-2026.csv:2") == 2


def test_dumps_named_after_weekdays():
    topic = create(sync=True)
    assert 'file_order = "modified"' in deliver(topic, "tuesday.csv:1", "friday.csv:2")
    topic.settings["file_order"] = "modified"
    assert [deliver(topic), deliver(topic, "tuesday.csv:3"), deliver(topic, "monday.csv:2")] == [2, 3, 2]


@pytest.mark.parametrize("sync", [False, True])
@pytest.mark.parametrize(
    "names",
    [
        "e_83412 e_10233 e_55120",
        "20260101_83412 20260101_10233 20260101_55120",
        "zebra mango apple",
        "tmpz9k1x tmpb7q2c tmpa3f8d",
    ],
)
def test_names_without_an_order_raise_no_alarm(names, sync):
    topic = create(sync=sync)
    assert [deliver(topic, f"{name}.csv:{qty}") for qty, name in enumerate(names.split())] == [0, 1, 2]


@pytest.mark.parametrize("times", ["T1800 T0930", "_18-00-00 _09-30-00", "180000 093000", "_v3 _v2"])
def test_late_dump_of_the_same_day(times):
    topic = create(sync=True)
    assert [deliver(topic, f"20260101{time}.csv:{qty}") for qty, time in enumerate(times.split())] == [0, 0]


def test_a_mistyped_year_does_not_outdate_later_dumps():
    topic = create(sync=True)
    assert [deliver(topic, file) for file in ("2062-01-01.csv:1", "2026-01-02.csv:2", "2026-01-01.csv:3")] == [1, 2, 2]


def test_equal_dump_under_a_name_that_tells_nothing_stops():
    topic = create(sync=True)
    deliver(topic, "d1.csv:1", "d2.csv:2")
    assert 'already loaded as d1.csv, so it brings back old rows. If it is a copy, set exclude = ["x[[]1].csv"]' in (
        deliver(topic, "x[1].csv:1")
    )
    topic.settings["exclude"] = ["x[[]1].csv"]
    assert (deliver(topic), deliver(topic, "d3.csv:1")) == (2, 1)


def test_equal_changes_that_are_named_like_the_others_stop():
    topic = create()
    deliver(topic, "j1001.csv:1", "j1587.csv:2")
    assert 'file_order = "modified"' in deliver(topic, "j2210.csv:1")
    topic.settings["file_order"] = "modified"
    assert deliver(topic) == 1


def test_each_job_that_appends_to_one_folder_writes_a_dump():
    topic = create(sync=True)
    for key, digit in enumerate("fa3c"):
        topic.folder.write(f"part-00000-{uuid.UUID(digit * 32)}-c000.csv", encode([(key, 1)]))
        topic.folder.write("_SUCCESS", b"")
        assert (topic.run(), topic.rows) == (None, {key: 1})


def test_copies_among_new_files():
    assert deliver(create(), "d1.csv:1", "d2.csv:2", "again.csv:2", "resent.csv:1") == 2


def test_equal_files_of_other_partitions_are_no_copies():
    topic = create()
    deliver(topic, "depot=north/a.csv:1", "depot=south/a.csv:1")
    assert [entry.skipped for entry in topic.ledger] == ["", ""]


def test_arrival_order_takes_late_and_resent_files_but_no_compressed_ones():
    topic = create(file_order="arrival")
    assert [deliver(topic, file) for file in ("d3.csv:3", "d2.csv:2", "again.csv:3")] == [3, 2, 3]
    topic.folder.write("d2.csv.gz", gzip.compress(topic.folder.remove("d2.csv")[0]))
    assert deliver(topic) == 3


@pytest.mark.parametrize("name", ["changes.csv", "s3export.csv", "feed_v2.csv"])
def test_a_reused_name_loads(name):
    topic = create()
    assert [deliver(topic, f"{name}:{qty}") for qty in (1, 2, 1)] == [1, 2, 1]


def test_an_edited_old_file_is_no_new_delivery():
    topic = create()
    deliver(topic, "a.csv:1", "b.csv:2")
    assert 'set exclude = ["a.csv"]' in deliver(topic, "a.csv:3")
    assert deliver(topic, "b.csv:4") == 4


def test_an_old_version_of_a_reused_name_is_not_loaded_from_the_archive():
    topic = create()
    assert [deliver(topic, file) for file in ("changes.csv:1", "changes.csv:2", "old/monday.csv:1")] == [1, 2, 2]


def test_an_archived_version_of_an_overwritten_dump_is_a_copy():
    topic = create(sync=True)
    deliver(topic, "all.csv:1")
    archived = topic.folder.files["all.csv"]
    deliver(topic, "all.csv:2")
    topic.folder.write("previous.csv", *archived)
    assert [deliver(topic), deliver(topic, "all.csv:3")] == [2, 3]


def test_files_that_may_be_data_are_no_companions():
    topic = create()
    for name in ("d1.csv", "d1.xml", "d2.xlsx", "notes.txt", "manifest_lines.csv", "d1.manifest.json", "README"):
        topic.folder.write(name, name.encode())
    assert sorted(topic.plan().skipped) == ["README", "d1.manifest.json", "d1.xml", "notes.txt"]


@pytest.mark.parametrize("name", ["d{}.csv.ready", "d{}.done", "2026-01-0{}/manifest.csv"])
@pytest.mark.parametrize(("is_empty", "qty"), [(False, 2), (True, None)])
def test_files_like_those_that_had_records_are_no_companions(name, is_empty, qty):
    topic = create(format="csv")
    topic.folder.write(name.format(1), encode([] if is_empty else [(1, 1)]))
    (file,) = topic.folder.list_files()
    entry = topic.folder.build_entry(file, file.name)
    topic.ledger.append(replace(entry, taken_ms=(START + 100) * 1000, is_empty=is_empty))
    assert deliver(topic, f"{name.format(2)}:2", f"{name.format(2)}.md5:3") == qty


@pytest.mark.parametrize(
    ("names", "dumps"),
    [
        ("d1.csv d2.csv _SUCCESS", ["d1.csv", "d2.csv"]),
        ("part-00000-a.csv part-00001-a.csv _SUCCESS", ["*"]),
        ("d1/north.csv d1/south.csv d1/_SUCCESS d2/north.csv", ["d1/*"]),
        ("d1/depot=n/part-0.csv d1/depot=s/part-0.csv d1/_SUCCESS", ["d1/*"]),
        ("day=2026-01-01/part-0.csv day=2026-01-02/part-0.csv _SUCCESS", ["day=2026-01-01/*", "day=2026-01-02/*"]),
        ("d1/part-0.csv d1/part-1.csv.tmp d1/_SUCCESS", []),
        ("d1/part-00000.csv d1/.part-00000.csv.crc d1/_SUCCESS", ["d1/*"]),
        ("d1/stock.csv d2/stock.csv", ["d1/stock.csv", "d2/stock.csv"]),
        ("20260101/0900.csv 20260101/1500.csv", ["20260101/0900.csv", "20260101/1500.csv"]),
        ("data_1_5_2026.csv data_1_6_2026.csv", ["data_1_5_2026.csv", "data_1_6_2026.csv"]),
        ("d1/part-0.csv _SUCCESS", []),
    ],
)
def test_which_files_form_a_complete_dump(names, dumps):
    topic = create(sync=True)
    for name in names.split():
        topic.folder.write(name, name.encode())
    assert [load.delivery.name for load in topic.plan().loads] == dumps


def test_dump_without_a_marker_is_synced_again_when_a_part_follows():
    topic = create(sync=True)
    assert deliver(topic, "x_20260101_part1.csv:1") is None
    assert 'done_file = ""' in topic.plan().waiting["x_20260101_*"]
    topic.settings["done_file"] = ""
    assert deliver(topic) == 1
    topic.folder.write("x_20260101_part2.csv", encode([(2, 2)]))
    assert (topic.run(), topic.rows) == (None, {1: 1, 2: 2})


@pytest.mark.parametrize("part", ["data_0_{}_0", "000{}_part_00", "00000{}_0", "x-00000000000{}", "x_chunk{}"])
def test_parts_of_other_exporters_are_one_dump(part):
    topic = create(sync=True)
    for key in range(2):
        topic.folder.write(f"2026-01-01/{part.format(key)}.csv", encode([(key, 1)]))
    assert 'done_file = ""' in topic.plan().waiting["2026-01-01/*"]
    topic.settings["done_file"] = ""
    assert (topic.run(), topic.rows) == (None, {0: 1, 1: 1})


def explain_mass_delete(topic, **counts):
    plan = topic.plan()
    error = Refused("Use --confirm.", name="SYNC_UNCONFIRMED", counts=counts)
    return str(
        parts.explain_mass_delete(
            error,
            "t",
            plan.loads[0].delivery,
            source=topic.source,
            files=[*plan.loaded, *plan.new],
            keys=["id"],
            allowed_hazards=["padded_key"],
        )
    )


def test_a_possible_part_is_not_to_be_confirmed():
    topic = create(sync=True)
    deliver(topic, "2026-01-01/north.csv:1")
    topic.folder.write("2026-01-01/south.csv", encode([(2, 2)]))
    message = explain_mass_delete(topic, new=1, deleted=1)
    assert 'done_file = ""' in message and "--confirm" not in message
    topic.settings["done_file"] = ""
    assert (topic.run(), topic.rows) == (None, {1: 1, 2: 2})


def test_a_mass_delete_has_a_lasting_remedy():
    topic = create(sync=True)
    topic.folder.write("d1.csv", encode([(2, 2)]))
    assert "sync.max.delete.ratio" in explain_mass_delete(topic, new=1, deleted=9)
    assert "empty_dump" not in explain_mass_delete(topic, new=1, deleted=9)
    both = 'configure({"sync.max.delete.ratio": "1", "input.hazards.allowed": "padded_key,empty_dump"})'
    assert both in explain_mass_delete(topic, new=0, deleted=9)


@pytest.mark.parametrize("problem", ["t: the dump is empty.", "the dump is empty."])
def test_a_stop_names_its_topic_and_then_its_file(problem):
    topic = create(sync=True)
    topic.folder.write("d1.csv", encode([(2, 2)]))
    error = Refused(problem, effect="Nothing was written.")
    bad_files.explain_stop(error, "t", DirectorySource("/in"), topic.plan().loads[0].delivery, waiting=1)
    assert error.problem == "t: /in/d1.csv: the dump is empty."


@pytest.mark.parametrize(
    "describe", [describe_equal_dump, describe_equal_changes, partial(describe_late_dump, by_name=True)]
)
def test_a_stop_proposes_exclude_once(describe):
    topic = create(sync=True)
    topic.folder.write("d2.csv", encode([(2, 2)]))
    hazard = locate_hazard(describe("d2.csv", "d1.csv"), "/in/d2.csv")
    with pytest.raises(InvalidRequest) as stopped:
        apply_policy(SimpleNamespace(name="t", accepted=(), config=TopicConfig({"input.hazards": "fail"})), {hazard: 0})
    bad_files.explain_stop(stopped.value, "t", DirectorySource("/in"), topic.plan().loads[0].delivery, waiting=1)
    assert str(stopped.value).count('exclude = ["d2.csv"]') == 1


def test_overwritten_dump_waits_for_a_new_marker():
    topic = create(sync=True)
    assert deliver(topic, "all/part-0-a.csv:1", "all/_SUCCESS") == 1
    assert [deliver(topic, "all/part-0-a.csv:2"), deliver(topic, "all/_SUCCESS")] == [1, 2]
    topic.folder.remove("all/part-0-a.csv")
    assert [deliver(topic, "all/part-0-b.csv:1"), deliver(topic, "all/_SUCCESS")] == [2, 1]


def test_dump_whose_bad_part_was_removed_deletes_nothing():
    topic = create(sync=True, has_quarantine=True)
    topic.folder.write("d2/part-1.csv", ERROR_PAGE)
    assert deliver(topic, "d1/part-0.csv:1", "d1/_SUCCESS", "d2/part-0.csv:2", "d2/_SUCCESS") == 1
    topic.folder.remove("d2/part-1.csv")
    topic.ledger = [replace(entry, settings=entry.settings and "other settings") for entry in topic.ledger]
    assert deliver(topic) == 1


def test_parts_wait_for_their_marker_and_then_stop_even_if_parts_once_loaded_singly():
    topic = create(sync=True)
    topic.folder.write("d1/part-0.csv", encode([(1, 1)]))
    (file,) = topic.folder.list_files()
    topic.ledger.append(replace(topic.folder.build_entry(file, file.name), taken_ms=(START + 100) * 1000))
    assert [deliver(topic), deliver(topic, "d2/part-0.csv:2")] == [None, None]
    topic.folder.now += 3600
    assert "seems incomplete: _SUCCESS has not followed its parts" in deliver(topic)
    topic.settings["done_file"] = ""
    assert deliver(topic) == 2


def test_a_dump_keeps_waiting_while_a_part_is_being_written():
    topic = create(sync=True)
    deliver(topic, "d1/part-0.csv:1")
    topic.folder.now += 3600
    assert deliver(topic, "d1/part-1.csv.tmp:2") is None
    topic.folder.now += 3600
    assert "seems incomplete" in deliver(topic)


@pytest.mark.parametrize("names", [("d1", "d2"), ("2026-01-01", "2026-01-02"), ("zebra", "apple")])
def test_an_incomplete_dump_does_not_stop_a_later_one(names):
    topic = create(sync=True)
    deliver(topic, f"{names[0]}/part-0.csv:1")
    topic.folder.now += 86_400
    assert [deliver(topic, f"{names[1]}/part-0.csv:2", f"{names[1]}/_SUCCESS"), deliver(topic)] == [2, 2]


@pytest.mark.parametrize(
    "settings", [{"file_order": "date"}, {"exclude": [1]}, {"file_order": "name", "preset": "dms"}]
)
def test_invalid_settings(settings):
    with pytest.raises(InvalidConfig, match=next(iter(settings))):
        create(**settings).plan()


@pytest.mark.parametrize(
    ("cores", "size", "count"), [(1, 1, 1000), (2, 64 << 20, 4), (64, 64 << 20, 64), (640, 1, 2000)]
)
def test_an_append_grows_with_the_cores(monkeypatch, cores, size, count):
    monkeypatch.setattr(batches, "count_cores", lambda spark: cores)
    file = File("a.csv", "/in/a.csv", size, 0)
    assert [batches.BatchLimit(None).admits([file] * length, file) for length in (count - 1, count)] == [True, False]
