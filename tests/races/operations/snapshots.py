"""Recovery checks for interrupted snapshots, restores and maintenance."""

from __future__ import annotations

from lakelog import Lake, Refused, Topic
from lakelog.model.records import as_datetime
from lakelog.storage import table_properties
from tests.conftest import NOON
from tests.properties import topics
from tests.races.operations.state import (
    KEEP_DAYS,
    KIND,
    LATER,
    MERGED,
    MORE,
    WAITING,
    Batch,
    Operation,
    appended,
    create,
    holds,
    latest,
    model,
    reads_on,
    records,
    wanted,
)


def named(lake: Lake) -> None:
    """Create the template topic with a snapshot ``s`` of its first batch, older than silver's retention."""
    topic = lake.create_topic(
        "t", value=KIND.value, partitions=2, settings={**KIND.config, "snapshot.retention.ms": 1000}
    )
    topic.append(records(MERGED))
    topic.snapshot("s", keep="60 days")
    topic.append(records(WAITING))
    topic.merge()


def branched(lake: Lake) -> None:
    """Create the template topic with a snapshot ``later`` whose second batch a restore has replaced with another."""
    topic = create(lake)
    topic.append(records(MERGED))
    topic.snapshot("s")
    topic.append(records(WAITING))
    topic.snapshot("later")
    topic.restore("s")
    appended(topic, MORE)


def is_reinstated(operation: Operation, lake: Lake, other_first: bool, begun: bool) -> None:
    """The next write finishes the restore, and each record is either in the log or in the quarantine."""
    topic = lake.topic("t")
    if other_first:
        appended(topic, LATER)
        holds(topic, MERGED, WAITING if begun else MORE, LATER)
    operation.call(lake)
    holds(topic, MERGED, WAITING)
    assert len(topic.loads()) == 2
    assert topic.quarantined().count() == len(records(MORE)) + (len(records(LATER)) if other_first else 0)
    reads_on(topic, "s", MERGED, WAITING)


def at_snapshot(topic: Topic) -> None:
    """Assert that the snapshot ``s`` contains the result of the first batch."""
    rows = topic.latest("s").collect()
    wanted = {
        (key[0], key[1], *record.value) for key, (_, record) in model((MERGED,)).latest().items() if not record.deletes
    }
    assert {(row["_partition"], bytes(row["key"]), row["v"], row["w"]) for row in rows} == wanted


def kept_snapshots(topic: Topic, *batches: Batch) -> list[str | None]:
    """Assert that every visible snapshot is complete and covered by silver's retention. Return their names."""
    seen = topic.snapshots()
    properties = table_properties.read(topic.spark, topic.silver) or {}
    days = {
        int(properties[name].split()[1]) // 86_400
        for name in ("delta.logRetentionDuration", "delta.deletedFileRetentionDuration")
    }
    for snapshot in seen:
        assert (snapshot.form, snapshot.kept_until) == ("version", as_datetime(NOON + KEEP_DAYS * 86_400_000))
        assert min(days) >= KEEP_DAYS
        assert topics.collect_latest(topic.rows(snapshot.name)) == topics.compute_expected(
            model(batches), dict(snapshot.ends)
        )
    return [snapshot.name for snapshot in seen]


def is_kept(operation: Operation, lake: Lake, other_first: bool, begun: bool) -> None:
    """The snapshot is atomic, and a retry succeeds unless the name now refers to an earlier state."""
    del begun
    topic = lake.topic("t")
    there = kept_snapshots(topic, MERGED, WAITING)
    if other_first:
        appended(topic, LATER)
    try:
        operation.call(lake)
    except Refused as error:
        assert error.name == "SNAPSHOT_EXISTS"
        assert other_first and there, "the state is the same"
    assert kept_snapshots(topic, MERGED, WAITING, LATER) == ["x"]
    first = {0: 6, 1: 3} if there or not other_first else {0: 8, 1: 4}
    assert topic.describe_snapshot("x").ends == first
    if not other_first:
        appended(topic, LATER)
    holds(topic, MERGED, WAITING, LATER)
    topic.append(records(MORE))
    reads_on(topic, "x", MERGED, WAITING, LATER, MORE)


def is_truncated(operation: Operation, lake: Lake, other_first: bool, begun: bool) -> None:
    """The next write finishes the restore, and the truncated records are quarantined once."""
    topic = lake.topic("t")
    if other_first:
        appended(topic, LATER)
        if begun:
            holds(topic, MERGED, LATER)
    operation.call(lake)
    holds(topic, MERGED)
    at_snapshot(topic)
    aside = [
        (row["partition"], row["offset"], row["epoch"], bytes(row["key"])) for row in topic.quarantined().collect()
    ]
    assert len(aside) == len(set(aside))
    left = {
        (index, len(MERGED[index]) + place, 0, record.key)
        for index, batch in WAITING.items()
        for place, record in enumerate(batch)
    }
    assert {row for row in aside if row[2] == 0} >= left
    appended(topic, MORE)
    holds(topic, MERGED, MORE)
    reads_on(topic, "s", MERGED, MORE)


def is_rewound(operation: Operation, lake: Lake, other_first: bool, begun: bool) -> None:
    """The next write finishes the restore, and the next merge replays the log."""
    topic, batches = lake.topic("t"), [MERGED, WAITING]
    if other_first:
        topic.append(records(LATER))
        assert latest(topic) == wanted(*([MERGED] if begun else batches)), (
            "silver is rewound before anything is appended"
        )
        batches.append(LATER)
        topic.merge()
        holds(topic, *batches)
    operation.call(lake)
    assert (topic.status().epoch, latest(topic)) == (0, wanted(MERGED))
    reads_on(topic, None, *batches)
    topic.merge()
    holds(topic, *batches)
    at_snapshot(topic)
    reads_on(topic, "s", *batches)


def is_maintained(operation: Operation, lake: Lake, other_first: bool, begun: bool) -> None:
    """No snapshot is lost, and a retry copies those that outlive the retention to separate tables."""
    del begun
    topic = lake.topic("t")
    at_snapshot(topic)
    if other_first:
        appended(topic, LATER)
    operation.call(lake)
    assert topic.describe_snapshot("s").form == "table"
    at_snapshot(topic)
    batches = [MERGED, WAITING, *([LATER] if other_first else [])]
    holds(topic, *batches)
    reads_on(topic, "s", *batches)
    topic.restore("s")
    holds(topic, MERGED)
