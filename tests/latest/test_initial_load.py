"""The fast path for a large first merge gives the same winners and counts as the regular path."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING, Any

import pytest

from lakelog.api.binding.access import get_context
from lakelog.latest import fold, initial_load
from lakelog.latest.compare import compare
from lakelog.metadata.progress import read_progress
from lakelog.storage import tables
from tests.table_sizes import set_table_size
from tests.tables import read_versions

if TYPE_CHECKING:
    from lakelog import Lake

RULES: dict[str, dict[str, Any]] = {
    "offset": {},
    "timestamp": {"compaction.strategy": "timestamp"},
    "header": {"compaction.strategy": "header", "compaction.strategy.header": "seq"},
    "barrier": {
        "compaction.strategy": "column",
        "compaction.strategy.column": "version",
        "tombstone.unversioned": "win_by_offset",
    },
}
COLUMN = RULES["barrier"]


def generate_history(seed: int, keys: int, records: int) -> list[dict[str, Any]]:
    """Generate two partitions with late records, ties, versioned and unversioned deletes, and invalid headers."""
    chance = random.Random(seed)
    results = []
    for number in range(records):
        version = chance.choice([None, *range(6)])
        seq = chance.choice([version, version, {"hex": "00"}])
        results.append(
            {
                "key": f"k{chance.randrange(keys)}",
                "partition": chance.randrange(2),
                "value": {"version": version, "payload": f"v{number}"},
                "headers": [] if seq is None else [["seq", seq]],
                "timestamp": 1_700_000_000_000 + chance.randrange(5),
                "tombstone": chance.random() < 0.25,
            }
        )
    return results


@pytest.mark.long
@pytest.mark.parametrize("rule", RULES)
def test_fast_path_matches_regular_merge(lake: Lake, monkeypatch: pytest.MonkeyPatch, rule: str) -> None:
    topic = lake.create_topic(
        "t", key="STRING", value="version BIGINT, payload STRING", partitions=2, settings=RULES[rule]
    )
    # Many keys with one record; then keys with many records.
    topic.append(generate_history(1, keys=60, records=60))
    first, middle = dict.fromkeys(range(2), 0), topic.ends()
    topic.append(generate_history(2, keys=4, records=90))

    def found(how: Any, start: dict[int, int], ends: dict[int, int]) -> tuple[Any, list[Any]]:
        compared = how(start, ends)
        rows = compared.changes.select(
            "bucket", "partition", "key", "value", "version", "offset", "tombstone", "timestamp", "epoch"
        )
        return compared.counts, sorted(rows.collect(), key=lambda row: (row["partition"], row["key"]))

    version = tables.read_history(lake.spark, topic.bronze, 1)[0]["version"]
    for start, ends in ((first, middle), (middle, topic.ends()), (first, topic.ends())):
        expected = found(
            lambda low, high: compare(
                get_context(topic).log, fold.rank_range(get_context(topic).log, low, high, version), None
            ),
            start,
            ends,
        )
        assert sum(counts["records"] for counts in expected[0].values()) == sum(ends.values()) - sum(start.values())
        for broadcast in (initial_load.BROADCAST_MAX_ROWS, 30, 0):
            monkeypatch.setattr(initial_load, "BROADCAST_MAX_ROWS", broadcast)
            assert (
                found(
                    lambda low, high: initial_load.compute_initial_changes(get_context(topic).log, low, high, version),
                    start,
                    ends,
                )
                == expected
            ), broadcast
        monkeypatch.undo()


@pytest.mark.long
@pytest.mark.parametrize("key", ["BIGINT", "id BIGINT", "id BIGINT, flag BOOLEAN"])
def test_repeats_are_found_among_integer_keys(lake: Lake, key: str) -> None:
    ids = [-(2**63), -65, -64, -1, 0, 1, 31, 32, 63, 64, 2**63 - 1]
    repeats = [63, -1]
    topic = lake.create_topic("t", key=key, value="STRING")
    rest = {"flag": True} if "flag" in key else {}
    keys = [number if key == "BIGINT" else {"id": number, **rest} for number in ids + repeats]
    values = [None, *"a" * len(ids), None]
    version = topic.append([{"key": key, "value": value} for key, value in zip(keys, values, strict=True)]).version

    unique = initial_load.compute_initial_changes(get_context(topic).log, {0: 0}, {0: len(ids)}, version)
    assert (unique.counts[0]["inserted"], unique.counts[0]["deleted"]) == (10, 1)
    repeated = initial_load.compute_initial_changes(get_context(topic).log, {0: 0}, topic.ends(), version)
    assert (repeated.counts[0]["inserted"], repeated.counts[0]["deleted"]) == (9, 2)
    losers = set(range(len(keys))) - {row["offset"] for row in repeated.changes.collect()}
    assert losers == set(map(ids.index, repeats))


@pytest.mark.long
@pytest.mark.parametrize("vectors", [True, False])
def test_fast_path_is_guarded_in_first_merge_and_rebuild(
    lake: Lake, monkeypatch: pytest.MonkeyPatch, vectors: bool
) -> None:
    set_table_size(monkeypatch, "large")
    monkeypatch.setattr(initial_load, "SINGLE_TASK_MAX_RECORDS", 10)
    config = {**COLUMN, "silver.buckets": 3, "deletion.vectors": vectors}
    topic = lake.create_topic("t", key="STRING", value="version BIGINT, payload STRING", partitions=3, settings=config)
    topic.append(generate_history(3, keys=20, records=50))
    other, write, raced = lake.topic("t"), tables.replace, []

    def overtaken(*args: Any, **kwargs: Any) -> int | None:
        if not raced:
            raced.append(True)
            raced.append(other.merge().records)
        return write(*args, **kwargs)

    monkeypatch.setattr(tables, "replace", overtaken)
    merged = topic.merge()
    assert (raced, merged.records, merged.version) == ([True, 50], 0, None), "the other merge left nothing to do"
    assert read_progress(get_context(topic).log).totals()["records"] == 50
    assert topic.verify().problems == []

    topic.append(generate_history(4, keys=30, records=50))
    topic.merge()
    before = topic.latest().orderBy("_partition", "key").collect()
    assert topic.verify().problems == []
    rebuilt = topic.merge(rebuild=True)
    assert (rebuilt.records, topic.latest().orderBy("_partition", "key").collect()) == (100, before)
    assert topic.verify().problems == []
    assert read_versions(lake.root, "t")["silver"] == 3
