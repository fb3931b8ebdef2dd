"""Check the latest table against the histories of two public git repositories, with one record per file change.

At selected commits, the table must match git's own tree (``tree-*.tsv.gz``). The history up to each of those commits
has its own partition, so all are checked at once.
"""

from __future__ import annotations

import gzip
import json
import random
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from tests.tables import read_versions

if TYPE_CHECKING:
    from lakelog import Lake, Topic

DATA = Path(__file__).parent.parent / "data" / "git-history"
TYPES = {"key": "STRING", "value": "commit STRING, blob STRING, mode STRING"}
NAMES = ("requests", "kafka")
SHORT, LONG = (
    pytest.param(name, id=name, marks=mark) for name, mark in (("requests", ()), ("kafka", pytest.mark.long))
)
REPOSITORIES = [SHORT, LONG]
# The long suite merges the long history in ten steps. The single-step and shuffled runs (2 minutes each) are soak.
LONGEST = pytest.param("kafka", id="kafka", marks=pytest.mark.soak)
UNEVEN = (0, 1, 2, 9, 13, 30, 31, 55, 70, 99, 100)  # ten steps, in percent of a history


@dataclass(frozen=True)
class History:
    """A repository's records, and (record count, file-to-blob mapping) at each selected commit."""

    records: list[dict[str, Any]]
    points: list[tuple[int, dict[str, str]]]


def _load_history(repository: str) -> History:
    folder = DATA / repository
    with gzip.open(folder / "records.ndjson.gz", "rt", encoding="utf-8") as lines:
        records = [json.loads(line) for line in lines]
    points = []
    for name, count in json.loads((folder / "points.json").read_text(encoding="utf-8"))["points"].items():
        with gzip.open(folder / f"tree-{name}.tsv.gz", "rt", encoding="utf-8", newline="\n") as lines:
            points.append((count, dict(line.rstrip("\n").rsplit("\t", 1) for line in lines)))
    assert points[-1][0] == len(records)
    return History(records, points)


def _append(topic: Topic, folder: Path, by_partition: dict[int, list[dict[str, Any]]]) -> None:
    """Append records as one NDJSON file, each to its partition."""
    path = folder / "batch.ndjson"
    with path.open("w", encoding="utf-8") as file:
        for partition, records in by_partition.items():
            file.writelines(json.dumps({**record, "partition": partition}) + "\n" for record in records)
    topic.append(str(path))


def _read_trees(topic: Topic, at: int | None = None) -> dict[int, dict[str, str]]:
    """Read the live rows as a file-to-blob mapping per partition."""
    actual: dict[int, dict[str, str]] = {}
    for row in topic.latest(at).select("_partition", "key", "blob").collect():
        assert row["key"] not in actual.setdefault(row["_partition"], {}), "one live row per file"
        actual[row["_partition"]][row["key"]] = row["blob"]
    return actual


def _merge_twice(lake: Lake, topic: Topic) -> int:
    """Merge twice, assert that the second merge writes nothing, and return the table version."""
    version = topic.merge().version
    before = read_versions(lake.root, topic.name)
    assert topic.merge().version is None
    assert read_versions(lake.root, topic.name) == before
    assert version is not None
    return version


@pytest.mark.parametrize("repository", [SHORT, LONGEST])
def test_single_merge_matches_git_trees(repository: str, lake: Lake, tmp_path: Path) -> None:
    history = _load_history(repository)
    topic = lake.create_topic("files", partitions=len(history.points), **TYPES)
    _append(topic, tmp_path, {index: history.records[:count] for index, (count, _) in enumerate(history.points)})
    _merge_twice(lake, topic)
    assert _read_trees(topic) == {index: tree for index, (_, tree) in enumerate(history.points)}


@pytest.mark.long
@pytest.mark.parametrize("repository", REPOSITORIES)
def test_ten_uneven_merges_match_git_trees(repository: str, lake: Lake, tmp_path: Path) -> None:
    history = _load_history(repository)
    topic = lake.create_topic("files", partitions=len(history.points), **TYPES)
    for low, high in zip(UNEVEN, UNEVEN[1:], strict=False):
        pieces = {
            index: history.records[count * low // 100 : count * high // 100]
            for index, (count, _) in enumerate(history.points)
        }
        _append(topic, tmp_path, {index: piece for index, piece in pieces.items() if piece})
        _merge_twice(lake, topic)
    assert _read_trees(topic) == {index: tree for index, (_, tree) in enumerate(history.points)}


@pytest.mark.long
@pytest.mark.parametrize("repository", NAMES)
def test_time_travel_matches_git_trees(repository: str, lake: Lake, tmp_path: Path) -> None:
    """Each earlier table version still shows its tree after all later merges."""
    history = _load_history(repository)
    points = history.points
    topic = lake.create_topic("files", **TYPES)
    seen, appended_count = [], 0
    for count, _ in points:
        _append(topic, tmp_path, {0: history.records[appended_count:count]})
        seen.append(_merge_twice(lake, topic))
        appended_count = count
    for version, (_, tree) in zip(seen, points, strict=True):
        assert _read_trees(topic, version)[0] == tree


@pytest.mark.long
@pytest.mark.parametrize("repository", REPOSITORIES)
def test_timestamp_strategy_matches_plain_python(repository: str, lake: Lake) -> None:
    """Some commit times go backwards, and those late records must lose. The gzip file is appended directly."""
    history = _load_history(repository)
    expected: dict[str, tuple[int, int]] = {}
    late = 0
    for offset, record in enumerate(history.records):
        rank = (record["timestamp"], offset)
        late += rank < expected.get(record["key"], rank)
        expected[record["key"]] = max(rank, expected.get(record["key"], rank))
    assert late, "this history has late records, or the test shows nothing"
    topic = lake.create_topic("files", config={"compaction.strategy": "timestamp"}, **TYPES)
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
    history = _load_history(repository)
    chance = random.Random(20260506)
    config = {"compaction.strategy": "header", "compaction.strategy.header": "line"}
    topic = lake.create_topic("files", partitions=len(history.points), config=config, **TYPES)
    shuffled = {}
    for index, (count, _) in enumerate(history.points):
        shuffled[index] = [
            {**record, "headers": [["line", number]]} for number, record in enumerate(history.records[:count])
        ]
        chance.shuffle(shuffled[index])
    for third in range(3):
        _append(topic, tmp_path, {index: records[third::3] for index, records in shuffled.items()})
        topic.merge()
    assert _read_trees(topic) == {index: tree for index, (_, tree) in enumerate(history.points)}
