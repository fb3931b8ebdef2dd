"""Recovery checks for interrupted cleans and erasures."""

from __future__ import annotations

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.metadata.tail import read_log_end
from tests.conftest import NOON
from tests.oracle import Model, Record, Rule
from tests.properties import topics
from tests.races.operations.state import (
    KIND,
    LATER,
    MERGED,
    MORE,
    WAITING,
    Operation,
    appended,
    holds,
    latest,
    model,
    records,
    wanted,
)
from tests.strategies import RuleCase

DAY, PLAIN = 86_400_000, RuleCase("timestamp", Rule("timestamp"), {"compaction.strategy": "timestamp"})
EARLIER, FULL = NOON - 10 * DAY, b"full" * 5
# Batches by age: past retention, already cleaned (with deletes), and not yet cleaned.
OLD = {index: [Record(b"old", FULL, EARLIER - 5 * DAY)] for index in (0, 1)}
DONE = [
    {0: [Record(b"a", FULL, EARLIER + 3)], 1: [Record(b"a", FULL, EARLIER + 3)]},
    {0: [Record(b"a", None, EARLIER + 5)], 1: [Record(b"b", FULL, EARLIER + 3)]},
    {0: [Record(b"c", FULL, EARLIER + 3)], 1: [Record(b"a", b"by", EARLIER + 4, (), True)]},
]
OPEN = {0: [Record(b"c", b"2", EARLIER + 6), Record(b"c", b"late", EARLIER + 5)], 1: [Record(b"b", b"2", EARLIER + 6)]}
NEW = {0: [Record(b"d", None, NOON)], 1: [Record(b"d", b"1", NOON)]}
LATE = {0: [Record(b"a", b"late", EARLIER + 4)], 1: [Record(b"a", b"late", EARLIER + 3)]}


def expiring(lake: Lake) -> None:
    """Create the ``expiring`` template, ten days old, with expired tombstones and old and idle segments."""
    times = {"segment.ms": DAY, "retention.ms": 12 * DAY, "delete.retention.ms": 0}
    config = {
        **PLAIN.config,
        **times,
        "cleanup.policy": "compact,delete",
        "segment.bytes": 14,
        "min.cleanable.dirty.ratio": 0,
    }
    topic = lake.create_topic("t", partitions=2, settings=config)
    for batch in (OLD, *DONE):
        topic.append(topics.build_batch(batch, PLAIN))
    topic.roll()
    topic.clean()
    topic.append(topics.build_batch(OPEN, PLAIN))


def is_expired(operation: Operation, lake: Lake, other_first: bool, begun: bool) -> None:
    """Old segments and tombstones are gone, versions and winners remain, and another clean does nothing."""
    del begun
    topic, model = lake.topic("t"), Model(Rule("timestamp"))
    for batch in (OLD, *DONE, OPEN, *([NEW] if other_first else [])):
        model.append(batch)
    if other_first:
        topic.append(topics.build_batch(NEW, PLAIN))
    operation.call(lake)
    operation.call(lake)
    wanted = topics.compute_expected(model)
    expired = {(0, b"a"), (1, b"a")}
    assert topics.read_silver(topic) == {place: row for place, row in wanted.items() if place not in expired}
    assert topic.ends() == {index: len(log) for index, log in model.log.items()}
    assert topic.start().offsets == {0: 1, 1: 1}
    rows = {(row["partition"], row["offset"]) for row in topic.read().select("partition", "offset").collect()}
    assert rows == {
        (index, row[0]) for (index, key), row in wanted.items() if key != b"old" and (index, key) not in expired
    }
    version = topic.status().bronze_version
    result = operation.call(lake)
    assert (result.records, result.expired, result.stamped, topic.status().bronze_version) == (0, 0, 0, version)
    topic.append(topics.build_batch(LATE, PLAIN))
    assert topic.merge().late_after_delete == 2
    assert topics.read_silver(topic) == {place: row for place, row in wanted.items() if place not in expired}
    assert topic.verify().problems == []


def segmented(lake: Lake) -> None:
    """Create the ``segments`` template: one segment per append, most with superseded records."""
    topic = lake.create_topic("t", value=KIND.value, partitions=2, settings={**KIND.config, "segment.bytes": 14})
    for batch in (MERGED, WAITING, MORE):
        topic.append(records(batch))


def is_cleaned(operation: Operation, lake: Lake, other_first: bool, begun: bool) -> None:
    """The latest table is unchanged. A retry leaves the winners and active segments, and a third run does nothing."""
    del begun
    topic, batches = lake.topic("t"), [MERGED, WAITING, MORE]
    if other_first:
        appended(topic, LATER)
        batches.append(LATER)
    operation.call(lake)
    holds(topic, *batches)
    winners = {(index, offset) for (index, _), (offset, _) in model(tuple(batches)).latest().items()}
    first = {index: tail.active for index, tail in read_log_end(get_context(topic).log).tails.items()}
    remaining = {(row["partition"], row["offset"]) for row in topic.read().collect()}
    assert winners <= remaining and all(place in winners or place[1] >= first[place[0]] for place in remaining)
    version = topic.status().bronze_version
    assert (operation.call(lake).records, topic.status().bronze_version) == (0, version)


def is_erased(operation: Operation, lake: Lake, other_first: bool, begun: bool) -> None:
    """The key is gone everywhere, nothing else has changed, and a restore does not bring it back."""
    topic, batches = lake.topic("t"), [MERGED, WAITING]
    if other_first:
        # The list of digests is stored first, and has no effect until the intent refers to it.
        status = topic.status()
        appended(topic, LATER)
        batches.append(LATER)
        if status.intent or status.erasures:
            assert not topic.read().filter("key = binary('a')").count(), "the next write finishes the erasure"
    operation.call(lake)
    topic.merge()
    assert latest(topic) == {place: row for place, row in wanted(*batches).items() if place[1] != b"a"}
    assert not topic.read().filter("key = binary('a')").count()
    assert {bytes(row["key"]) for row in topic.latest("s").collect()} == {b"b", b"c", b"d"}
    assert topic.verify().problems == []
    topic.restore("s")
    assert {bytes(row["key"]) for row in topic.latest().collect()} == {b"b", b"c", b"d"}
    assert (topic.verify().problems, set(operation.call(lake).removed.values())) == ([], {0})
