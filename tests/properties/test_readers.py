"""Consumer properties: a snapshot plus the later log equals the latest table, and no record is skipped.

The consumer is a dict that uses the reference model's ordering. It sees only positions and records.
"""

from __future__ import annotations

import random
from typing import TYPE_CHECKING, Any

import pytest
from hypothesis import given

from lakelog import OffsetOutOfRange, Position
from tests.oracle import Model, Record
from tests.properties import topics
from tests.properties.readers import Held, apply, load_state, normalize_state
from tests.strategies import RULE_CASES, RuleCase, histories, limit_examples, random_generators

if TYPE_CHECKING:
    from lakelog import Lake, Topic


def catch_up(topic: Topic, model: Model, held: Held, position: Position, most: int | None) -> Held:
    """Read the log from a position in batches and return the state, serializing the position after each batch."""
    batches = [topic.read(since=position)] if most is None else topic.follow(position, max_records=most)
    for batch in batches:
        assert batch.position == position
        log = topics.read_log(batch.records)
        for index, records in log.items():
            assert all(position.offsets[index] <= record[0] < batch.next.offsets[index] for record in records)
        apply(model, held, log)
        position = Position.from_json(batch.next.to_json())
    assert position.offsets == topic.ends()
    return held


def _check_snapshot_and_tail(lake: Lake, kind: RuleCase, logs: list[list[Record]], chance: random.Random) -> None:
    topic, model = (
        topics.create_topic(
            lake,
            kind,
            partitions=len(logs),
            config={"segment.bytes": chance.choice([40, 400, 1 << 30]), "min.cleanable.dirty.ratio": 0},
        ),
        Model(kind.rule),
    )
    left = {partition: list(history) for partition, history in enumerate(logs)}
    taken: list[tuple[str, dict[int, int]]] = []
    keeping_up: Held = {}
    cleaned = 0
    position, seen = topic.position(), dict[int, list[Any]]()
    for step in range(4):
        batch = {
            partition: [records.pop(0) for _ in range(min(len(records), chance.randint(0, 6)))]
            for partition, records in left.items()
        }
        batch = {partition: records for partition, records in batch.items() if records}
        if batch:
            topic.append(topics.build_batch(batch, kind))
            model.append(batch)
        if chance.random() < 0.6:
            topic.merge()
        # A consumer that keeps up sees every record, even if the log is truncated behind it.
        fetched = topic.read(since=position)
        log = topics.read_log(fetched.records)
        for index, records in log.items():
            seen.setdefault(index, []).extend(records)
        apply(model, keeping_up, log)
        position = fetched.next
        taken.append((f"s{step}", dict(topic.snapshot(f"s{step}", keep="0 days").ends)))
        if step and chance.random() < 0.3:
            topic.truncate(chance.choice(taken[-2:])[0])
        if step and chance.random() < 0.7:
            topic.roll()
            cleaned += topic.clean().records
    wanted = topics.compute_expected(model)
    everything = {
        index: [(offset, record.key, *topics.normalize_record(record)) for offset, record in enumerate(records)]
        for index, records in model.log.items()
    }
    topics.assert_same(topic, model, seen, {index: records for index, records in everything.items() if records})
    topics.assert_same(topic, model, normalize_state(keeping_up), wanted)
    starts = topic.start().offsets
    for name, ends in taken:
        cut = any(ends[index] < start for index, start in starts.items())
        # No tombstone expires here, so barriers are all that a consumer above the log start can lose to cleaning.
        missed = cleaned > 0 and kind.rule.barriers and topic.validate(Position(ends, 0)).answer == "SNAPSHOT"
        if not cut and not missed:
            begin = topic.bootstrap(name)
            assert begin.position.offsets == ends
            state = catch_up(
                topic, model, load_state(begin.rows, kind.rule), begin.position, chance.choice([None, 3, 50])
            )
            topics.assert_same(topic, model, normalize_state(state), wanted)
        else:
            with pytest.raises(OffsetOutOfRange):
                topic.bootstrap(name)
            with pytest.raises(OffsetOutOfRange, match="Load the snapshot s" if not cleaned else None):
                topic.read(since=Position(ends, 0))
    begin = topic.bootstrap()
    topics.assert_same(
        topic,
        model,
        normalize_state(catch_up(topic, model, load_state(begin.rows, kind.rule), begin.position, None)),
        wanted,
    )
    verified = topic.verify()
    assert verified.problems == []
    assert (cleaned and kind.rule.barriers) or (verified.base is None) == (not any(starts.values()))


@pytest.mark.long
@pytest.mark.parametrize(
    "kind", [kind for kind in RULE_CASES if kind.name in ("offset", "header-barriers", "column")], ids=str
)
def test_snapshot_plus_log_equals_latest_table(kind: RuleCase, lake: Lake) -> None:
    """A consumer can start at any snapshot, pause and resume. It either converges or is told what to load."""

    @limit_examples(1)
    @given(histories(kind, count=40, longest=8, beside=10), random_generators())
    def law(logs: list[list[Record]], chance: random.Random) -> None:
        _check_snapshot_and_tail(lake, kind, logs, chance)

    law()


@pytest.mark.soak
@pytest.mark.parametrize("kind", RULE_CASES, ids=str)
def test_snapshot_plus_log_equals_latest_table_extended(kind: RuleCase, lake: Lake) -> None:
    """The same with more histories, batch sizes and truncations."""

    @limit_examples(2, derandomize=False)
    @given(histories(kind, count=80, longest=12, beside=20), random_generators())
    def law(logs: list[list[Record]], chance: random.Random) -> None:
        _check_snapshot_and_tail(lake, kind, logs, chance)

    law()
