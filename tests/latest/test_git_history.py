"""Check the latest table against the histories of two public git repositories, with one record per file change.

At selected commits, the table must match git's own tree (``tree-*.tsv.gz``). The history up to each of those commits
has its own partition, so all are checked at once.
"""

from __future__ import annotations

import random
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from tests.latest.git_history import DATA, TYPES, append_history, load_history, read_trees
from tests.tables import read_versions

if TYPE_CHECKING:
    from lakelog import Lake, Topic

NAMES = ("requests", "kafka")
SHORT, LONG = (
    pytest.param(name, id=name, marks=mark) for name, mark in (("requests", ()), ("kafka", pytest.mark.long))
)
REPOSITORIES = [SHORT, LONG]
# The long suite merges the long history in ten steps. The single-step and shuffled runs (2 minutes each) are soak.
LONGEST = pytest.param("kafka", id="kafka", marks=pytest.mark.soak)
UNEVEN = (0, 1, 2, 9, 13, 30, 31, 55, 70, 99, 100)  # ten steps, in percent of a history


def _merge_twice(lake: Lake, topic: Topic) -> int:
    """Merge twice, assert that the second merge writes nothing, and return the table version."""
    version = topic.merge().version
    before = read_versions(lake.root, topic.name)
    assert topic.merge().version is None
    assert read_versions(lake.root, topic.name) == before
    assert version is not None
    return version


@pytest.mark.long
@pytest.mark.parametrize("repository", [SHORT, LONGEST])
def test_single_merge_matches_git_trees(repository: str, lake: Lake, tmp_path: Path) -> None:
    history = load_history(repository)
    topic = lake.create_topic("files", partitions=len(history.points), **TYPES)
    append_history(topic, tmp_path, {index: history.records[:count] for index, (count, _) in enumerate(history.points)})
    _merge_twice(lake, topic)
    assert read_trees(topic) == {index: tree for index, (_, tree) in enumerate(history.points)}


@pytest.mark.long
@pytest.mark.parametrize("repository", REPOSITORIES)
def test_ten_uneven_merges_match_git_trees(repository: str, lake: Lake, tmp_path: Path) -> None:
    history = load_history(repository)
    topic = lake.create_topic("files", partitions=len(history.points), **TYPES)
    for low, high in zip(UNEVEN, UNEVEN[1:], strict=False):
        pieces = {
            index: history.records[count * low // 100 : count * high // 100]
            for index, (count, _) in enumerate(history.points)
        }
        append_history(topic, tmp_path, {index: piece for index, piece in pieces.items() if piece})
        _merge_twice(lake, topic)
    assert read_trees(topic) == {index: tree for index, (_, tree) in enumerate(history.points)}


@pytest.mark.long
@pytest.mark.parametrize("repository", NAMES)
def test_time_travel_matches_git_trees(repository: str, lake: Lake, tmp_path: Path) -> None:
    """Each earlier table version still shows its tree after all later merges."""
    history = load_history(repository)
    points = history.points
    topic = lake.create_topic("files", **TYPES)
    seen, appended_count = [], 0
    for count, _ in points:
        append_history(topic, tmp_path, {0: history.records[appended_count:count]})
        seen.append(_merge_twice(lake, topic))
        appended_count = count
    for version, (_, tree) in zip(seen, points, strict=True):
        assert read_trees(topic, version)[0] == tree


@pytest.mark.long
@pytest.mark.parametrize("repository", REPOSITORIES)
def test_timestamp_strategy_matches_plain_python(repository: str, lake: Lake) -> None:
    """Some commit times go backwards, and those late records must lose. The gzip file is appended directly."""
    history = load_history(repository)
    expected: dict[str, tuple[int, int]] = {}
    late = 0
    for offset, record in enumerate(history.records):
        rank = (record["timestamp"], offset)
        late += rank < expected.get(record["key"], rank)
        expected[record["key"]] = max(rank, expected.get(record["key"], rank))
    assert late, "this history has late records, or the test shows nothing"
    topic = lake.create_topic("files", settings={"compaction.strategy": "timestamp"}, **TYPES)
    topic.append(str(DATA / repository / "records.ndjson.gz"))
    topic.merge()
    rows = topic.rows().select("key", "offset", "tombstone", "value.commit", "value.blob").collect()
    assert {row["key"]: row["offset"] for row in rows} == {key: offset for key, (_, offset) in expected.items()}
    for row in rows:
        record = history.records[row["offset"]]
        assert (row["tombstone"], row["commit"], row["blob"]) == (
            record["tombstone"],
            record["value"]["commit"],
            record["value"].get("blob"),
        )
    assert topic.status().counts["late"] == late


@pytest.mark.parametrize("repository", [pytest.param("requests", id="requests", marks=pytest.mark.long), LONGEST])
def test_shuffled_history_with_header_versions_matches_git_trees(repository: str, lake: Lake, tmp_path: Path) -> None:
    """With line numbers as header versions, the arrival order does not matter."""
    history = load_history(repository)
    chance = random.Random(20260506)
    config = {"compaction.strategy": "header", "compaction.strategy.header": "line"}
    topic = lake.create_topic("files", partitions=len(history.points), settings=config, **TYPES)
    shuffled = {}
    for index, (count, _) in enumerate(history.points):
        shuffled[index] = [
            {**record, "headers": [["line", number]]} for number, record in enumerate(history.records[:count])
        ]
        chance.shuffle(shuffled[index])
    for third in range(3):
        append_history(topic, tmp_path, {index: records[third::3] for index, records in shuffled.items()})
        topic.merge()
    assert read_trees(topic) == {index: tree for index, (_, tree) in enumerate(history.points)}
