"""The recovery check for an interrupted revert."""

from __future__ import annotations

from lakelog import Lake, Topic
from tests.races.operations.state import LATER, MERGED, MORE, WAITING, Batch, Operation, create, latest, records, wanted


def compacted(lake: Lake) -> None:
    """Create a topic whose second load is to be reverted. Compaction has removed the rows that it replaced."""
    topic = create(lake)
    topic.append(records(MERGED))
    topic.merge()
    topic.append(records(WAITING), token="bad")
    topic.append(records(MORE))
    topic.roll()
    topic.clean(force=True)


def revert(lake: Lake) -> None:
    topic = lake.topic("t")
    topic.revert(*[load for load in topic.loads() if load.token == "bad"])


def has_rows(topic: Topic, *batches: Batch) -> bool:
    """Return whether the latest table has the result of these batches, at any offsets."""
    actual, expected = ({key: row[1:] for key, row in rows.items()} for rows in (latest(topic), wanted(*batches)))
    return actual == expected


def is_reverted(operation: Operation, lake: Lake, other_first: bool, begun: bool) -> None:
    """Readers see the table with or without the load. The next write finishes the revert."""
    topic, later = lake.topic("t"), [LATER] * other_first
    assert has_rows(topic, MERGED, WAITING, MORE) or has_rows(topic, MERGED, MORE)
    if other_first:
        topic.append(records(LATER))
        assert [load.token for load in topic.loads() if load.reverted] == ["bad"] * begun
        topic.merge()
    operation.call(lake)
    assert has_rows(topic, MERGED, MORE, *later)
    assert topic.verify().problems == []
    # The other records of the load had been superseded, and compaction removed them.
    assert sorted(topic.quarantined().select("partition", "offset").collect()) == [(0, 5), (1, 2)]


def dumped(lake: Lake) -> None:
    """Create a topic in which a dump corrected one of the bad load's rows, and agreed with the other."""
    topic = lake.create_topic("t", key="STRING", value="INT")
    topic.append([{"key": "a", "value": 0}, {"key": "b", "value": 2}], token="bad")
    topic.sync([{"key": "a", "value": 1}, {"key": "b", "value": 2}])
    topic.merge()


def equals_dump(operation: Operation, lake: Lake, other_first: bool, begun: bool) -> None:
    """Whoever finishes the revert keeps the record that the dump agreed with."""
    topic = lake.topic("t")
    if other_first:
        topic.merge()
    operation.call(lake)
    for rows in (topic.latest(), topic.read()):
        assert sorted(rows.select("key", "value").collect()) == [("a", 1), ("b", 2)]
    assert topic.quarantined().select("key", "value").collect() == [("a", 0)]
    assert topic.verify().problems == []
