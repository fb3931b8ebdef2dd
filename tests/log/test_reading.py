"""Reading from a position returns every record exactly once, even if the log changes between reads."""

from __future__ import annotations

import datetime
from typing import TYPE_CHECKING, Any

import pytest

from lakelog import FencedEpoch, InvalidRequest, OffsetOutOfRange, Position
from tests.conftest import CONNECT, NOON
from tests.log.topics import append_records, collect_records, count_jobs, create_orders

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from lakelog import Lake
    from tests.conftest import Clock


@pytest.mark.long
def test_polling_unchanged_log_runs_no_spark_job(lake: Lake, spark: SparkSession) -> None:
    topic = create_orders(lake)
    begin = topic.position()
    assert (begin.offsets, begin.epoch, begin.uuid) == ({0: 0, 1: 0}, 0, topic.uuid)
    append_records(topic, (0, "a", "1"), (1, "b", "1"), (0, "a", None))

    first = topic.read(since=begin)
    assert first.moved and first.next.offsets == {0: 2, 1: 1}
    append_records(topic, (1, "c", "1"))
    assert collect_records(first.records) == [(0, 0, "a", "1"), (0, 1, "a", None), (1, 0, "b", "1")], (
        "bounded by the end at the start of the read"
    )
    second = topic.read(since=Position.from_json(first.next.to_json()))
    assert (collect_records(second.records), second.next.offsets) == ([(1, 1, "c", "1")], {0: 2, 1: 2})

    def poll() -> Any:
        frame = topic.read(since=second.next)
        return frame.moved, frame.records.collect(), frame.next == second.next

    assert count_jobs(spark, poll) == (0, (False, [], True))
    again = lake.topic("orders")
    assert count_jobs(spark, lambda: again.read(since=second.next).records.collect()) == (0, [])
    assert CONNECT or count_jobs(spark, lambda: again.read(since=first.next).records.collect())[0] > 0, (
        "reading records runs jobs, so the counter works"
    )


@pytest.mark.long
def test_read_from_offset_is_pinned_to_log_end(lake: Lake, spark: SparkSession) -> None:
    """The result does not depend on when it is evaluated, and a cached log end needs no Spark job."""
    topic = create_orders(lake)
    append_records(topic, (0, "a", "1"), (0, "b", "1"), (1, "c", "1"))
    single, every = topic.read(0, 1), topic.read(offset=0)
    count, again = count_jobs(spark, lambda: topic.read(0, 1))
    nothing, plain = topic.read(1, 1), topic.read(0)
    append_records(topic, (0, "d", "1"), (1, "e", "1"))
    assert (count, collect_records(single), collect_records(again)) == (0, [(0, 1, "b", "1")], [(0, 1, "b", "1")])
    assert collect_records(every) == [(0, 0, "a", "1"), (0, 1, "b", "1"), (1, 0, "c", "1")]
    assert collect_records(nothing) == [], "the read started at the log end"
    assert [row[2] for row in collect_records(topic.read(0, 1))] == ["b", "d"]
    assert [row[2] for row in collect_records(plain)] == ["a", "b", "d"], "a read without an offset is not pinned"


@pytest.mark.long
def test_follow_yields_bounded_batches(lake: Lake) -> None:
    topic = create_orders(lake)
    append_records(topic, *[(number % 2, f"k{number}", str(number)) for number in range(7)])
    collected, sizes = [], []
    for batch in topic.follow(max_records=3):
        rows = collect_records(batch.records)
        collected += rows
        sizes.append(len(rows))
        if len(sizes) == 2:
            append_records(topic, (1, "late", "x"))
    assert sizes == [3, 3, 2]
    assert sorted(collected) == sorted([*[(n % 2, n // 2, f"k{n}", str(n)) for n in range(7)], (1, 3, "late", "x")])
    assert [batch.next.offsets for batch in topic.follow(Position({0: 3, 1: 1}, 0), max_records=2)] == [
        {0: 4, 1: 2},
        {0: 4, 1: 4},
    ]


@pytest.mark.long
def test_offset_for_time(lake: Lake, clock: Clock) -> None:
    topic = create_orders(lake)
    append_records(topic, (0, "a", "1"), (1, "b", "1"), timestamp=NOON)
    append_records(topic, (0, "a", "2"), timestamp=NOON + 5000)
    append_records(topic, (0, "a", "3"), timestamp=NOON + 1000)
    at = datetime.datetime.fromtimestamp(NOON / 1000 + 1, tz=datetime.UTC)

    assert topic.offset_for(at).offsets == {0: 1, 1: 1}
    assert topic.offset_for(at.isoformat()) == topic.offset_for(at.replace(tzinfo=None))
    assert topic.offset_for("1970-01-01").offsets == {0: 0, 1: 0}
    assert topic.offset_for("2100-01-01").offsets == {0: 3, 1: 1}
    with pytest.raises(InvalidRequest):
        topic.offset_for("5")


def test_bootstrap_and_log_cover_all_changes(lake: Lake) -> None:
    topic = create_orders(lake)
    append_records(topic, (0, "a", "1"), (1, "b", "1"), (0, "c", "1"))
    early = topic.merge().version
    append_records(topic, (0, "a", None), (1, "b", "2"))

    for begin in (topic.bootstrap(), topic.bootstrap(early)):
        assert begin.position.offsets == {0: 2, 1: 1}
        table = {(row["partition"], row["key"]): row["value"] for row in begin.rows.collect() if not row["tombstone"]}
        assert table == {(0, "a"): "1", (1, "b"): "1", (0, "c"): "1"}
        assert {row["key"] for row in begin.latest.collect()} == {"a", "b", "c"}
        assert collect_records(topic.read(since=begin.position).records) == [(0, 2, "a", None), (1, 1, "b", "2")]
    singly = [collect_records(batch.records) for batch in topic.follow(begin.position, max_records=1)]
    assert sorted(singly) == [[(0, 2, "a", None)], [(1, 1, "b", "2")]]
    topic.merge()
    assert topic.bootstrap().position.offsets == {0: 3, 1: 2} and topic.bootstrap(early).version == early


@pytest.mark.long
def test_invalid_position_is_rejected(lake: Lake) -> None:
    topic = create_orders(lake)
    append_records(topic, (0, "a", "1"))
    for wrong, message in (
        (Position({0: 0}, 0), "every partition"),
        (Position({0: 0, 1: 0, 2: 0}, 0), "every partition"),
        (Position({0: 0, 1: 0}, 1), "epoch 1"),
        (Position({0: 0, 1: 0}, 0, "another"), "another topic"),
    ):
        for call in (lambda wrong=wrong: topic.read(since=wrong), lambda wrong=wrong: topic.commit("g", wrong)):
            with pytest.raises(InvalidRequest, match=message):
                call()
    for beyond in (Position({0: 2, 1: 0}, 0), Position({0: 0, 1: -1}, 0)):
        with pytest.raises(OffsetOutOfRange, match="out of range"):
            topic.read(since=beyond)
    with pytest.raises(InvalidRequest, match="max_records requires since"):
        topic.read(max_records=5)  # type: ignore[call-overload]


@pytest.mark.long
def test_readers_rewind_after_repair(lake: Lake, spark: SparkSession) -> None:
    topic = create_orders(lake, 1)
    append_records(topic, (0, "a", "1"))
    before = topic.position()
    version = spark.sql(f"DESCRIBE HISTORY {topic.bronze.sql()} LIMIT 1").collect()[0]["version"]
    append_records(topic, (0, "b", "1"), (0, "c", "1"))
    beyond = topic.position()
    spark.sql(f"RESTORE {topic.bronze.sql()} TO VERSION AS OF {version}")
    topic.repair()
    append_records(topic, (0, "d", "1"), (0, "e", "1"), (0, "f", "1"))

    with pytest.raises(FencedEpoch) as raised:
        topic.read(since=beyond)
    back = Position.from_dict(raised.value.expected)
    assert back.offsets == {0: 1}
    assert topic.validate(beyond).answer == "DIVERGING" and topic.validate(beyond).position == back
    assert [row[2] for row in collect_records(topic.read(since=back).records)] == ["d", "e", "f"]
    assert [row[2] for row in collect_records(topic.read(since=before).records)] == ["d", "e", "f"], (
        "this reader did not diverge"
    )
    assert topic.fetch(0, 3, 0).to_dict() == {
        **topic.fetch(0, 3, 0).to_dict(),
        "answer": "DIVERGING",
        "offset": 1,
        "epoch": 0,
    }


@pytest.mark.long
def test_expired_delete_forces_bootstrap_from_start(lake: Lake, clock: Clock) -> None:
    """In the log, the late record looks like the latest of its key. Only the latest table shows that it lost."""
    topic = create_orders(lake, 1, **{"compaction.strategy": "timestamp", "delete.retention.ms": 0})
    append_records(topic, (0, "a", None), timestamp=20)
    append_records(topic, (0, "b", "1"), timestamp=20)
    topic.roll()
    start = topic.start()
    assert collect_records(topic.read(since=start).records) == [(0, 0, "a", None), (0, 1, "b", "1")]
    for _ in range(2):
        topic.clean(force=True)
        clock.tick(1)
    append_records(topic, (0, "a", "late"), timestamp=5)
    assert topic.merge().late_after_delete == 1
    for call in (
        lambda: topic.read(since=start),
        lambda: next(iter(topic.follow(start))),
        lambda: topic.commit("g", start),
    ):
        with pytest.raises(
            OffsetOutOfRange, match=r"deletes below 1 were removed, so the read could miss one\. Bootstrap"
        ):
            call()
    begin = topic.bootstrap()
    assert [row["key"] for row in begin.latest.collect()] == ["b"]
    assert collect_records(topic.read(since=begin.position).records) == []
