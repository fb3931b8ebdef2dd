"""The rules that tell a cut-off file, a dump without ``sync`` and a stray file from correct input, without Spark."""

import datetime
import gzip
import os
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
from pyspark.sql.types import IntegerType, StructField, StructType

from lakelog.checks.unsynced_dumps import Overlap, is_dump_with_deletes
from lakelog.log.ledger import index_entries
from lakelog.model.config import TopicConfig
from lakelog.model.ordering import OrderingRule
from lakelog.model.records import Types
from lakelog.sources.files import subfolders
from lakelog.sources.files.contents import Contents
from lakelog.sources.files.cuts import LineEndings
from lakelog.sources.files.deliveries import Delivery
from lakelog.sources.files.directory import DirectorySource
from lakelog.sources.files.plan import Load
from lakelog.sources.files.superseded import is_superseded
from lakelog.sources.files.suspected_dumps import KeySample, Past, mark_suspects, may_lack_keys

LOADED_AT = 1_766_000_000
WHOLE = b"id,qty\n1,12500\n"
CUT = b"id,qty\n1,12"


def write(folder, name, content, modified=LOADED_AT + 60):
    path = folder / name
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(gzip.compress(content) if name.endswith(".gz") else content)
    os.utime(path, (modified, modified))


def load(source, files):
    """Write files, and return their ledger."""
    for name, content in files.items():
        write(Path(source.directory), name, content, LOADED_AT - 60)
    entries = [Contents().build_entry(file, file.name) for file in source.list_files()]
    return index_entries(replace(entry, taken_ms=LOADED_AT * 1000) for entry in entries)


def find_cuts(source, entries):
    files = source.list_files()
    endings = LineEndings(source, entries, [file for file in files if file.name in entries], Contents())
    loads = [Load(Delivery(file.name, [file])) for file in files if file.name not in entries]
    return [cut.file.name for _, cut in endings.split(loads, is_checked=True) if cut]


@pytest.mark.parametrize(
    ("earlier", "name", "content", "is_cut"),
    [
        ({"d1.csv": WHOLE}, "d2.csv", CUT, True),
        ({"d1.csv": WHOLE}, "d2.csv.gz", CUT, True),
        ({"d1.csv.gz": WHOLE}, "other.csv", CUT, True),
        ({"d1.csv": WHOLE}, "d2.csv", WHOLE.replace(b"\n", b"\r"), False),
        ({"d1.csv": WHOLE}, "d2.csv", WHOLE + b"\x1a", False),
        ({"d1.csv": WHOLE}, "d2.csv", WHOLE.decode().encode("utf-16"), False),
        ({"d1.csv": WHOLE}, "d2.json", b'{"id": 1}', False),
        ({"d1.csv": CUT}, "d2.csv", CUT, False),
        ({"north1.csv": CUT, "south1.csv": WHOLE}, "north2.csv", CUT, False),
        ({}, "d1.csv", CUT, False),
        ({"d1.csv": CUT, "d2.csv": CUT, "d3.csv": b"id,qty\n"}, "d4.csv", CUT, False),
        ({"d1.csv": WHOLE, "d2.csv": CUT, "d3.csv": WHOLE}, "d4.csv", CUT, True),
    ],
)
def test_a_file_is_cut_if_it_lacks_the_line_break_of_its_predecessor(tmp_path, earlier, name, content, is_cut):
    source = DirectorySource(str(tmp_path))
    entries = load(source, earlier)
    write(tmp_path, name, content)
    assert find_cuts(source, entries) == [name] * is_cut


def test_a_ledger_of_format_2_learns_the_line_break_from_the_file(tmp_path):
    source = DirectorySource(str(tmp_path))
    entries = {name: replace(entry, has_final_break=None) for name, entry in load(source, {"d1.csv": WHOLE}).items()}
    write(tmp_path, "d2.csv", CUT)
    assert find_cuts(source, entries) == ["d2.csv"]


@pytest.mark.parametrize(
    ("overlap", "is_overwritten", "expected"),
    [
        (Overlap(kept=99, unchanged=0, missing=1, new=0), False, True),
        (Overlap(kept=9, unchanged=8, missing=1, new=0), False, True),
        (Overlap(kept=2, unchanged=0, missing=1, new=1), True, True),
        (Overlap(kept=9, unchanged=0, missing=1, new=0), False, False),
        (Overlap(kept=100, unchanged=100, missing=0, new=5), False, False),
        (Overlap(kept=29, unchanged=29, missing=336, new=1), False, False),
        (Overlap(kept=99, unchanged=99, missing=1, new=0, changes=1), False, False),
    ],
)
def test_a_dump_has_nearly_all_live_keys_but_lacks_some(overlap, is_overwritten, expected):
    assert is_dump_with_deletes(overlap, is_overwritten=is_overwritten) is expected


@pytest.mark.parametrize(
    ("keys", "share", "is_all", "expected"),
    [
        (range(1, 100), 1, True, True),
        (range(110), 1, True, False),
        (range(110), 1, False, True),
        (range(90, 190), 1, True, False),
        (range(90, 190), 0.1, True, True),
        ([*range(1, 100), 1], 1, True, False),
    ],
    ids=["lacks one", "has grown", "after changes", "other keys", "sample of a large file", "repeats a key"],
)
def test_only_a_likely_dump_is_compared_with_the_topic(keys, share, is_all, expected):
    earlier = KeySample([(str(key),) for key in range(100)])
    assert may_lack_keys(earlier, KeySample([(str(key),) for key in keys], share), is_all=is_all) is expected


def build_topic(**settings):
    types = Types(StructType([StructField("id", IntegerType())]), StructType([StructField("qty", IntegerType())]))
    config = TopicConfig(settings)
    return SimpleNamespace(config=config, types=types, rule=OrderingRule.from_config(config))


def format_dump(keys, qty):
    return "".join(["id,qty\n", *(f"{key},{qty}\n" for key in keys)]).encode()


ALL_KEYS = range(10, 30)
FEWER_KEYS = range(11, 30)


@pytest.mark.parametrize(
    ("loaded", "new", "is_upgraded", "expected"),
    [
        ([(ALL_KEYS, 1)], [(ALL_KEYS, 2), (ALL_KEYS, 3)], False, []),
        ([(ALL_KEYS, 1)], [(FEWER_KEYS, day) for day in range(2, 7)], False, ["d2.csv", "d4.csv"]),
        ([(ALL_KEYS, 1), (FEWER_KEYS, 2)], [(FEWER_KEYS, 3)], True, ["d3.csv"]),
        ([(FEWER_KEYS, 1), (ALL_KEYS, 1)], [(FEWER_KEYS, 1)], False, ["d3.csv"]),
        ([(FEWER_KEYS, 1), ([10], 1)], [(FEWER_KEYS, 1)], False, []),
    ],
    ids=["same keys", "lost early in a backlog", "lost before the upgrade", "changed back", "resent after changes"],
)
def test_a_dump_is_trusted_only_if_it_follows_an_examined_one(tmp_path, loaded, new, is_upgraded, expected):
    source = DirectorySource(str(tmp_path))
    entries = load(source, {f"d{day}.csv": format_dump(*dump) for day, dump in enumerate(loaded, 1)})
    if is_upgraded:
        entries = {name: replace(entry, has_final_break=None) for name, entry in entries.items()}
    for day, dump in enumerate(new, len(loaded) + 1):
        write(tmp_path, f"d{day}.csv", format_dump(*dump))
    files = source.list_files()
    loads = [Load(Delivery(file.name, [file])) for file in files if file.name not in entries]
    past = Past(entries, [file for file in files if file.name in entries], Contents())
    marked = mark_suspects(build_topic(), source, loads, past)
    assert [item.delivery.name for item in marked if item.may_be_dump] == expected


@pytest.mark.parametrize(
    ("days", "settings", "expected"),
    [
        ([1, 2, 3], {}, True),
        ([1, 2, 2], {}, False),
        ([None, 2], {}, False),
        ([1, None], {}, False),
        ([1, 2], {"history.time": "true"}, False),
        ([1, 2], {"soft.delete.column": "gone"}, False),
        ([1, 2], {"insert.only.columns": "qty"}, False),
    ],
)
def test_only_a_later_day_supersedes_a_dump_and_only_if_nothing_of_it_would_stay(days, settings, expected):
    *older, newest = (Load(Delivery("dump", []), day=day and datetime.date(2026, 1, day)) for day in days)
    assert is_superseded(build_topic(**settings), older, newest) is expected


def find_stray(source, entries, withdrawn=()):
    nested = subfolders.list_candidates(source)
    stray = subfolders.select_stray(source, nested, [], entries, Contents(), lambda: withdrawn)
    return [file.name for file in stray]


@pytest.mark.parametrize(
    ("name", "content", "age", "is_stray"),
    [
        ("new/2026-01-06.csv", b"id\n2\n", 0, True),
        ("a/b/2026-01-06.csv.gz", b"id\n2\n", 3600, True),
        ("archive/2026-01-05.csv", WHOLE, 0, False),
        ("archive/2026-01-05.csv.gz", WHOLE, 0, False),
        ("bad/2026-01-05.csv", CUT, 0, False),
        ("north/2026-01-05.csv", CUT, 0, True),
        ("archive/2025-12-01.csv", b"id\n2\n", 0, False),
        ("archive/2026-01-07.csv", b"id\n2\n", 0, False),
        ("notes/readme.csv", b"id\n2\n", 0, False),
        ("excluded/2026-01-06.csv", b"id\n2\n", 0, False),
        ("_temporary/2026-01-06.csv", b"id\n2\n", 0, False),
    ],
)
def test_a_file_in_a_subfolder_is_stray_if_it_is_new_and_named_like_the_data(tmp_path, name, content, age, is_stray):
    source = DirectorySource(str(tmp_path), exclude=("excluded/*",))
    entries = load(source, {"2026-01-05.csv": WHOLE})
    write(tmp_path, name, content, LOADED_AT + 60 - age)
    assert find_stray(source, entries, withdrawn=["2026-01-07.csv"]) == [name] * is_stray


def test_a_dated_folder_that_reuses_the_name_of_the_data(tmp_path):
    source = DirectorySource(str(tmp_path))
    entries = load(source, {"orders.csv": WHOLE})
    write(tmp_path, "archive/orders.csv", WHOLE)
    write(tmp_path, "2026-01-06/orders.csv", WHOLE.replace(b"1", b"2"))
    assert find_stray(source, entries) == ["2026-01-06/orders.csv"]


def test_a_source_whose_only_files_are_in_subfolders(tmp_path):
    for name in ("2026/d1.csv", "archive/d0.csv", "table/part-0.parquet", "table/_delta_log/0.json"):
        write(tmp_path, name, WHOLE)
    assert find_stray(DirectorySource(str(tmp_path)), {}) == ["2026/d1.csv"]
    assert find_stray(DirectorySource(str(tmp_path), recursive=True), {}) == []
