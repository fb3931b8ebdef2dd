"""Batch properties.

A rejected batch writes nothing, batches are atomic, merges end on batch boundaries, and a consumer that keeps up sees
every record.
"""

from __future__ import annotations

import random
from typing import TYPE_CHECKING, Any

import pytest
from hypothesis import given

from lakelog.errors import InvalidRecords
from tests.oracle import Model, Record
from tests.properties import topics
from tests.strategies import RULE_CASES, Schedule, histories, limit_examples, random_generators, schedules
from tests.tables import read_versions

if TYPE_CHECKING:
    from lakelog import Lake

HEADER = next(kind for kind in RULE_CASES if kind.name == "header")
STRICT = {
    "compaction.header.invalid": "reject",
    "tombstone.strict": True,
    "max.message.bytes": 40,
    "message.timestamp.after.max.ms": 1000,
}
GOOD = {"key": "k", "value": "v", "headers": [["seq", 1]], "tombstone": False}
BAD: dict[str, tuple[str, dict[str, Any]]] = {
    "no key": ("INVALID_RECORD", {"key": None}),
    "unflagged null": ("INVALID_RECORD", {"value": None}),
    "unusable version": ("INVALID_RECORD", {"headers": [["seq", {"hex": "01"}]]}),
    "no such partition": ("INVALID_RECORD", {"partition": 7}),
    "wrong type": ("INVALID_RECORD", {"value": 5}),
    "unknown field": ("INVALID_RECORD", {"colour": "red"}),
    "far future": ("INVALID_TIMESTAMP", {"timestamp": 1_700_000_001_001}),
    "too large": ("MESSAGE_TOO_LARGE", {"value": "v" * 40}),
}


def _assert_rejected(lake: Lake, examples: int, *, derandomize: bool) -> None:
    topic = topics.create_topic(lake, HEADER, partitions=3, config=STRICT)
    topic.append([{**GOOD, "partition": 1}])
    topic.merge()

    @limit_examples(examples, derandomize=derandomize)
    @given(random_generators())
    def law(chance: random.Random) -> None:
        partitions = [chance.randint(0, 2) for _ in range(chance.randint(1, 6))]
        bad = chance.sample(range(len(partitions)), min(len(partitions), chance.randint(1, 3)))
        wrong = {position: chance.choice(sorted(BAD)) for position in bad}
        records = [
            {**GOOD, "partition": partition, **(BAD[wrong[index]][1] if index in wrong else {})}
            for index, partition in enumerate(partitions)
        ]
        before, ends = read_versions(lake.root, topic.name), topic.ends()
        with pytest.raises(InvalidRecords) as refused:
            topic.append(records)
        names = {BAD[name][0] for name in wrong.values()}
        assert refused.value.name == next(
            name for name in ("INVALID_TIMESTAMP", "INVALID_RECORD", "MESSAGE_TOO_LARGE") if name in names
        )
        assert (refused.value.records, refused.value.count) == (sorted(wrong), len(wrong))
        assert read_versions(lake.root, topic.name) == before
        assert topic.ends() == ends

    law()
    assert topic.append([{**GOOD, "partition": 1}]).offsets == {1: (1, 2)}, "rejected records do not use up offsets"


def test_rejected_batch_changes_no_table(lake: Lake) -> None:
    """A producer can fix the record and resend the batch without checking what was written."""
    _assert_rejected(lake, 6, derandomize=True)


@pytest.mark.long
def test_rejected_batch_changes_no_table_extended(lake: Lake) -> None:
    """The same with many more mixtures of good and bad records."""
    _assert_rejected(lake, 60, derandomize=False)


def _follow(lake: Lake, logs: list[list[Record]], cut: Schedule) -> None:
    topic, model = topics.create_topic(lake, HEADER, partitions=len(logs)), Model(HEADER.rule)
    table = f"{lake.root}/{topic.name}/bronze"
    pieces = [cut.pieces(history, partition) for partition, history in enumerate(logs)]
    position = dict.fromkeys(range(len(logs)), 0)
    read: dict[int, list[Any]] = {partition: [] for partition in position}
    commits = [dict(position)]
    first = version_of_bronze = read_versions(lake.root, topic.name)["bronze"]
    for index in range(cut.batches):
        batch = {partition: piece[index] for partition, piece in enumerate(pieces) if piece[index]}
        if not batch:
            continue
        topic.append(topics.build_batch(batch, HEADER))
        model.append(batch)
        version_of_bronze += 1
        assert read_versions(lake.root, topic.name)["bronze"] == version_of_bronze, "one commit covers all partitions"
        commits.append({partition: len(model.log.get(partition, [])) for partition in position})
        for partition in position:  # a consumer resumes each partition where it stopped
            got = topics.read_log(topic.read(partition=partition, offset=position[partition])).get(partition, [])
            read[partition] += got
            position[partition] = got[-1][0] + 1 if got else position[partition]
        assert position == commits[-1] == topic.ends()
    for partition, records in read.items():
        sent = [
            (offset, record.key, *topics.normalize_record(record))
            for offset, record in enumerate(model.log.get(partition, []))
        ]
        topics.assert_same(topic, model, {partition: records}, {partition: sent})
    for index, ends in enumerate(commits[1:], 1):  # every table version contains only complete appends
        row_count = (
            lake.spark.read.format("delta")
            .option("versionAsOf", first + index)
            .load(table)
            .filter("control IS NULL")
            .groupBy("partition")
            .count()
        )
        assert {row["partition"]: row["count"] for row in row_count.collect()} == {
            partition: end for partition, end in ends.items() if end
        }
    _merge_in_steps(topic, model, commits, cut)


def _merge_in_steps(topic: Any, model: Model, commits: list[dict[int, int]], cut: Schedule) -> None:
    most = cut.max_records or 3
    at = commits[0]
    while at != commits[-1]:
        merged = topic.merge(max_records=most)
        assert merged.from_offsets == at
        assert merged.to_offsets in commits, "a merge ends on whole commits"
        before = commits[commits.index(merged.to_offsets) - 1]
        taken = sum(merged.to_offsets.values()) - sum(at.values())
        assert taken == merged.records
        assert sum(before.values()) - sum(at.values()) < most, "rounded up to whole commits, and no further"
        assert merged.remaining == sum(commits[-1].values()) - sum(merged.to_offsets.values())
        topics.assert_same(topic, model, topics.read_silver(topic), topics.compute_expected(model, merged.to_offsets))
        at = merged.to_offsets


def test_batches_are_atomic_and_consumers_miss_nothing(lake: Lake) -> None:

    @limit_examples(1)
    @given(histories(HEADER, count=4, longest=8), schedules(most=4))
    def law(logs: list[list[Record]], cut: Schedule) -> None:
        _follow(lake, logs, cut)

    law()


def test_merge_ends_at_the_same_batch_in_every_partition(lake: Lake) -> None:
    """Taken alone, partition 0 would reach the limit with the first batch, and partition 1 with the second."""
    topic = lake.create_topic("t", key="INT", value="INT", partitions=2)
    for partitions in ([0, 0, 0, 1], [0, 1, 1, 1]):
        topic.append([{"key": key, "value": 0, "partition": partition} for key, partition in enumerate(partitions)])
    merged = topic.merge(max_records=2)
    assert (merged.to_offsets, merged.remaining) == ({0: 3, 1: 1}, 4)


@pytest.mark.parametrize("tries", [pytest.param(1, marks=pytest.mark.long), pytest.param(8, marks=pytest.mark.soak)])
def test_batches_are_atomic_and_consumers_miss_nothing_extended(tries: int, lake: Lake) -> None:
    """The same with more partitions, batch sizes and histories."""

    @limit_examples(tries, derandomize=False)
    @given(histories(HEADER, count=6, longest=12), schedules(most=6))
    def law(logs: list[list[Record]], cut: Schedule) -> None:
        _follow(lake, logs, cut)

    law()
