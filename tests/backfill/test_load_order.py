"""A backfill and its undo let the same input win as the runs did."""

import gzip
import os
from dataclasses import replace
from types import SimpleNamespace

import pytest

from lakelog import Refused
from lakelog.backfill import load_order
from lakelog.backfill.load_order import WAITING, Arrival, LoadOrder, match_entries, split_steps
from lakelog.sources.configured import parse_source
from lakelog.sources.files.contents import Contents
from lakelog.sources.files.listing import list_files
from lakelog.sources.remainder import Remainder
from tests.backfill.project import Project

pytestmark = pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")

DOUBLED = "id, line, email, amount * 2 AS amount"


@pytest.mark.parametrize(
    ("runs", "steps"),
    [
        ("a b c", ["a b c"]),
        ("c+a+b", ["a b c"]),
        ("b a c", ["b", "a c"]),
        ("a+c b+d a2", ["a c", "b d", "a2"]),
        ("day1 day3 day2", ["day1 day3 day2"]),
        ("day1 day3 day2+a", ["day1 day3", "a day2"]),
        ("b skipped_a c", ["b skipped_a c"]),
        ("a other_a b", ["a other_a", "b"]),
        ("a b other_a", ["a b other_a"]),
    ],
)
def test_a_step_ends_where_names_and_arrival_disagree(runs, steps):
    timed = [(time, name) for time, run in enumerate(runs.split()) for name in run.split("+")]
    ranked = sorted((name for _, name in timed), key=lambda name: name.removeprefix("skipped_"))
    arrivals = [Arrival(time, "other" in name, ranked.index(name), name, "skipped" not in name) for time, name in timed]

    found = split_steps(arrivals, lambda late, other: "day" in late.name and "day" in other.name)
    assert [" ".join(arrival.name for arrival in step) for step in found] == steps


def test_waiting_input_comes_last():
    arrivals = [Arrival(WAITING, 0, 0, "a"), Arrival(5, 0, 1, "b")]
    assert split_steps(arrivals, lambda late, other: False) == [[arrivals[1]], [arrivals[0]]]


def test_a_file_is_recognized_after_a_copy_a_rename_or_a_compression(tmp_path):
    for name in ("touched", "renamed", "packed", "edited", "2026-01-01"):
        (tmp_path / f"{name}.csv").write_text(name)
    entries = [Contents().build_entry(file, file.name) for file in list_files(str(tmp_path), recursive=False)]
    os.utime(tmp_path / "touched.csv", (1, 1))
    (tmp_path / "renamed.csv").rename(tmp_path / "other.csv")
    (tmp_path / "packed.csv.gz").write_bytes(gzip.compress(b"packed"))
    (tmp_path / "packed.csv").unlink()
    (tmp_path / "edited.csv").write_text("edited again")
    (tmp_path / "2026-01-01.csv").rename(tmp_path / "2026-01-02.csv")

    matches = match_entries(list_files(str(tmp_path), recursive=False), entries)
    names = {name: entry.name for name, entry in matches.items()}
    assert names == {"touched.csv": "touched.csv", "other.csv": "renamed.csv", "packed.csv.gz": "packed.csv"}


@pytest.mark.parametrize(
    ("file_order", "steps", "retimed"),
    [("auto", 1, []), ("arrival", 2, []), ("modified", 1, ["day2.csv"])],
)
def test_the_order_of_a_late_file_follows_the_option(tmp_path, file_order, steps, retimed):
    source = parse_source({"directory": str(tmp_path), "file_order": file_order}, "source", "/")
    entries = []
    for time, name in enumerate(["day2.csv", "day1.csv"], start=1):
        (tmp_path / name).write_text(name)
        os.utime(tmp_path / name, (time, time))
        (file,) = [file for file in source.list_files() if file.name == name]
        entries.append(replace(Contents().build_entry(file, name), taken_ms=time))
    # It was archived, and is put back.
    os.utime(tmp_path / "day2.csv", (3, 3))

    remainder = Remainder(files=source.list_files())
    lost = SimpleNamespace(remainders=[(source, remainder)], loaded={source.identity: entries})
    order = LoadOrder(lost)
    assert (len(order.steps), order.retimed) == (steps, retimed)
    # An undo does not load a file that the earlier topic has.
    assert LoadOrder(lost, present={entries[0].content}).retimed == []


@pytest.mark.long
def test_a_correction_that_arrived_later_wins_in_a_backfill_and_in_its_undo(lake, clock, tmp_path, monkeypatch):
    project = Project(lake, tmp_path / "in put")
    project.load("north.csv", "1,1,a,10", "2,1,b,20")
    clock.tick(1000)
    project.load("corrections.csv", "1,1,a,11")
    clock.tick(1000)

    # With many steps, a single load is tried first.
    monkeypatch.setattr(load_order, "FEW_STEPS", 1)
    project.source["select"] = DOUBLED
    project.backfill()
    assert project.read() == [(1, 22), (2, 40)]

    for name, amount in (("south.csv", 21), ("east.csv", 22)):
        clock.tick(1000)
        project.load(name, f"2,1,b,{amount}")
    del project.source["select"]
    project.backfill(undo=True)
    assert project.read() == [(1, 11), (2, 22)]


@pytest.mark.long
def test_a_dump_replaces_the_changes_that_came_before_it(lake, clock, tmp_path):
    dumps = tmp_path / "dumps"
    dumps.mkdir()
    project = Project(lake, tmp_path / "in")
    project.section["sources"].insert(0, {"directory": str(dumps), "sync": True})
    project.load("day1.csv", "1,1,a,10", "2,1,b,20", "3,1,c,30", "4,1,d,40")
    clock.tick(1000)
    (dumps / "week1.csv").write_text("id,line,email,amount\n1,1,a,11\n3,1,c,30\n4,1,d,40\n")
    project.load("day2.csv", "3,1,c,31")

    assert project.backfill(dry_run=True).differences.is_empty


@pytest.mark.long
def test_a_table_and_a_folder_that_took_turns_with_a_key_need_a_decision(catalog, clock, tmp_path):
    events = str(tmp_path / "events")

    def add_event(key, amount):
        rows = catalog.spark.sql(f"SELECT {key}L AS id, 1 AS line, 'a' AS email, {amount}L AS amount")
        rows.write.format("delta").mode("append").save(events)

    project = Project(catalog, tmp_path / "in")
    project.section["sources"].insert(0, {"table": events, "removed_rows": "ignore"})
    add_event(2, 20)
    project.load("day1.csv", "1,1,a,11")
    clock.tick(1000)
    add_event(1, 12)
    project.run()

    error = project.stop(Refused)
    assert "1 key" in str(error)
    project.section["sources"].reverse()
    assert project.backfill(confirm=True, dry_run=True).differences.is_empty


@pytest.mark.long
def test_an_undo_stops_only_for_turns_since_the_switch(lake, clock, tmp_path):
    events = str(tmp_path / "events")

    def add_event(amount):
        rows = lake.spark.sql(f"SELECT 1L AS id, 1 AS line, 'a' AS email, {amount}L AS amount")
        rows.write.format("delta").mode("append").save(events)

    project = Project(lake, tmp_path / "in")
    project.section["sources"].insert(0, {"table": events, "removed_rows": "ignore"})
    add_event(10)
    project.load("day1.csv", "1,1,a,11")
    project.backfill(confirm=True)
    assert project.backfill(undo=True, dry_run=True).differences.is_empty

    clock.tick(1000)
    project.load("day2.csv", "1,1,a,12")
    clock.tick(1000)
    add_event(13)
    project.run()
    assert project.stop(Refused, undo=True).name == "ORDER_UNKNOWN"
    assert project.read() == [(1, 13)]
