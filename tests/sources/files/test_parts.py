"""With ``parts_by_date``, the files of one date are one dump."""

import pytest

from lakelog.sources.configured import parse_source
from lakelog.sources.files.parts import find_parts
from tests.sources.files.folders import Folder, PlannedTopic
from tests.sources.files.sender import encode


@pytest.fixture
def topic():
    return PlannedTopic(Folder(), sync=True, parts_by_date=True)


def deliver(topic, files):
    """Write files with the given keys, run, and return the table's keys."""
    for name, keys in files.items():
        topic.folder.write(name, encode([(key, 1) for key in keys]))
    assert topic.run() is None
    return sorted(topic.rows)


@pytest.mark.parametrize(
    "name",
    [
        "stock_202601{day}_00{part}.csv",
        "depot{part}_{day}Jan2026.csv",
        "depot{part}/stock_{day}.01.2026.csv",
        "2026/01/{day}/{part}.csv",
        "stock_2026-01-{day}_part{part}.csv",
    ],
)
def test_date_loads_once_it_has_its_parts(topic, name):
    assert deliver(topic, {name.format(day=20, part=0): [1, 2], name.format(day=20, part=1): [3, 4]}) == [1, 2, 3, 4]
    assert deliver(topic, {name.format(day=22, part=0): [1, 5]}) == [1, 2, 3, 4]
    assert "it has 1 part" in str(topic.plan().waiting)
    assert deliver(topic, {name.format(day=22, part=1): [3, 4]}) == [1, 3, 4, 5]
    assert deliver(topic, {name.format(day=21, part=0): [6], name.format(day=21, part=1): [7]}) == [1, 3, 4, 5]


@pytest.mark.parametrize("remedy", ["setting", "marker", "next date"])
def test_table_that_has_shrunk_by_a_part_loads(topic, remedy):
    deliver(topic, {"a_20260101.csv": [1, 2], "b_20260101.csv": [3]})
    assert deliver(topic, {"a_20260102.csv": [1, 2]}) == [1, 2, 3]
    if remedy == "setting":
        topic.settings["done_file"] = ""
    assert deliver(topic, {"marker": {"_SUCCESS": []}, "next date": {"a_20260103.csv": [1, 2]}}.get(remedy, {})) == [
        1,
        2,
    ]
    assert topic.plan().waiting == {}


def test_fewer_parts_of_the_same_size_load(topic):
    deliver(topic, {"a_20260101.csv": range(50), "b_20260101.csv": range(50, 100)})
    assert deliver(topic, {"a_20260102.csv": range(99)}) == list(range(99))


def test_upload_holds_back_its_date(topic):
    assert deliver(topic, {"a_20260101.csv": [1], "b_20260101.csv.tmp": [2]}) == []
    topic.folder.move("b_20260101.csv.tmp", "b_20260101.csv")
    assert deliver(topic, {}) == [1, 2]


@pytest.mark.parametrize(
    ("name", "keys", "settings", "are_parts"),
    [
        ("b_20260101.csv", [3, 4], {}, True),
        ("b_20260101.csv", [3, 4], {"parts_by_date": False}, False),
        ("b_20260101.csv", [2, 3], {}, False),
        ("b_20260101.csv", [], {}, False),
        ("b_20260102.csv", [3, 4], {}, False),
    ],
)
def test_parts_share_a_date_and_no_keys(tmp_path, name, keys, settings, are_parts):
    (tmp_path / "a_20260101.csv").write_bytes(encode([(1, 1), (2, 1)]))
    (tmp_path / name).write_bytes(encode([(key, 1) for key in keys]))
    source = parse_source({"directory": str(tmp_path), "sync": True, **settings}, "source", "/")
    assert bool(find_parts(source, ["id"])) == are_parts


def test_an_excluded_kind_of_file_is_no_part_but_an_excluded_part_takes_its_dump_along():
    topic = PlannedTopic(Folder(), sync=True, parts_by_date=True, exclude=["summary_*", "b_20260102.csv"])
    assert deliver(topic, {"a_20260101.csv": [1], "b_20260101.csv": [2], "summary_20260101.csv": [9]}) == [1, 2]
    assert deliver(topic, {"a_20260102.csv": [1, 3, 4, 5, 6], "b_20260102.csv": [2]}) == [1, 2]
