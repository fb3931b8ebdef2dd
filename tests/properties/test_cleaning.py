"""Cleaning never changes the state derived from the log, under any rule and any order of operations."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable
from typing import TYPE_CHECKING

import pytest
from pyspark.sql import functions as F

from lakelog.api.binding.access import get_context
from lakelog.metadata.progress import read_progress
from lakelog.metadata.tail import read_log_end
from lakelog.model.positions import would_miss_records
from tests.conftest import Clock
from tests.oracle import Model, Record
from tests.properties import topics
from tests.properties.readers import Held, apply, load_state, normalize_state
from tests.strategies import CODES, RULE_CASES, RULE_CASES_BY_SUITE, RuleCase, decode_record, make_oldest_record

if TYPE_CHECKING:
    from lakelog import Lake

HISTORIES, STEPS, DAY = 36, 5, 86_400_000


class CleaningHarness:
    """A topic with a history in each partition, and a reference model that is never cleaned."""

    def __init__(self, lake: Lake, clock: Clock, kind: RuleCase) -> None:
        config = {"segment.bytes": 14, "min.cleanable.dirty.ratio": 0, "delete.retention.ms": DAY}
        self.kind, self.clock, self.model = kind, clock, Model(kind.rule)
        self.topic = topics.create_topic(lake, kind, partitions=HISTORIES, config=config)
        self.cleans, self.expired, self.late = Counter[int](), set[int](), set[int]()
        self.held: Held = {}
        self.position: dict[int, int] = {}

    def append(self, dice: random.Random) -> None:
        """Append up to four more records to most partitions."""
        batch: dict[int, list[Record]] = {
            index: [decode_record(dice.randrange(CODES), struct=self.kind.struct) for _ in range(dice.randint(1, 4))]
            for index in range(HISTORIES)
            if dice.random() < 0.8
        }
        self.topic.append(topics.build_batch(batch, self.kind))
        self.model.append(batch)

    def append_late(self) -> None:
        """Append a record with the lowest possible version for every deleted key."""
        batch: dict[int, list[Record]] = {}
        for (partition, key), row in topics.compute_expected(self.model).items():
            if row[-1]:
                batch.setdefault(partition, []).append(make_oldest_record(key, struct=self.kind.struct))
        self.topic.append(topics.build_batch(batch, self.kind))
        self.model.append(batch)

    def merge(self) -> None:
        """Merge, compare with the model, and track records that arrived after their key's tombstone expired."""
        self.topic.merge()
        self.same()

    def same(self) -> None:
        """Check that the live rows match the model. Deleted keys may still have a tombstone."""
        rows, wanted = topics.read_silver(self.topic), topics.compute_expected(self.model)
        assert {key: row for key, row in rows.items() if not row[-1]} == {
            key: row for key, row in wanted.items() if not row[-1]
        }
        assert {key: row for key, row in rows.items() if row[-1]}.items() <= wanted.items()

    def clean(self) -> None:
        """Clean, and check that the dry run matches, offsets are preserved and every live winner is kept."""
        ends = self.topic.ends()
        planned, cleaned = self.topic.clean(dry_run=True), self.topic.clean()
        assert {**planned.to_dict(), "dry_run": False} == cleaned.to_dict()
        assert self.topic.ends() == ends == {index: len(self.model.log.get(index, [])) for index in range(HISTORIES)}
        for cleaning in cleaned.partitions:
            self.cleans[cleaning.partition] += cleaning.total("dropped") > 0
            if cleaning.total("expired"):
                self.expired.add(cleaning.partition)
        left = {(row["partition"], row["offset"]) for row in self.topic.read().select("partition", "offset").collect()}
        assert {
            (index, row[0]) for (index, _), row in topics.compute_expected(self.model).items() if not row[-1]
        } <= left
        self.same()

    def begin_to_read(self) -> None:
        """Bootstrap a consumer from the current latest table."""
        begin = self.topic.bootstrap()
        self.held, self.position = load_state(begin.rows, self.kind.rule), dict(begin.position.offsets)

    def read_on(self) -> int:
        """Check a consumer against the model where the log is complete from its position. Count those partitions."""
        tails = read_log_end(get_context(self.topic).log).tails
        partitions = {
            index
            for index, tail in tails.items()
            if not would_miss_records(
                tail.state, self.position[index], versioned=get_context(self.topic).log.rule.versioned
            )
        }
        log = topics.read_log(self.topic.read().filter(F.col("partition").isin(sorted(partitions))))
        behind = {
            index: [record for record in records if record[0] >= self.position[index]] for index, records in log.items()
        }
        apply(self.model, self.held, behind)
        actual, wanted = (
            {key: row for key, row in rows.items() if key[0] in partitions and not row[-1]}
            for rows in (normalize_state(self.held), topics.compute_expected(self.model))
        )
        topics.assert_same(self.topic, self.model, actual, wanted)
        return len(partitions)

    def end(self) -> None:
        """Check that the final log has only the winners and reproduces the table, with the right late counts."""
        self.topic.merge()
        for _ in range(2):
            self.clock.now += 3 * DAY
            self.topic.roll()
            self.clean()
        self.append_late()
        self.merge()
        self.topic.roll()
        self.clean()
        rows = self.topic.read().select("partition", "offset", "key", "tombstone").collect()
        live = {place: row[0] for place, row in topics.compute_expected(self.model).items() if not row[-1]}
        actual = {(row["partition"], bytes(row["key"])): row["offset"] for row in rows if row["key"] is not None}
        assert len(actual) == len(rows) and actual == live
        counts = read_progress(get_context(self.topic).log, from_rows=True).controls
        self.late = {index for index, control in counts.items() if control["counts"].get("late_after_delete")}
        assert self.topic.verify().problems == []


@pytest.mark.parametrize("kind", RULE_CASES_BY_SUITE)
def test_cleaning_random_histories_preserves_the_latest_table(
    kind: RuleCase, lake: Lake, clock: Clock, record_property: Callable[[str, object], None]
) -> None:
    dice, topic = random.Random(RULE_CASES.index(kind)), CleaningHarness(lake, clock, kind)
    for step in range(STEPS):
        if step == STEPS // 2:
            topic.begin_to_read()
        topic.append(dice)
        clock.now += dice.choice([1, DAY // 2, DAY, 2 * DAY])
        if dice.random() < 0.4:
            topic.merge()
        if dice.random() < 0.8:
            topic.clean()
    told = topic.read_on()
    topic.end()
    twice = sum(count >= 2 for count in topic.cleans.values())
    record_property(
        "of 36 histories", {"expired": len(topic.expired), "twice": twice, "late": len(topic.late), "told": told}
    )
    # Across the 216 histories of all rules, each case occurs at least 50 times.
    assert min(len(topic.expired), twice) >= 24 and told > 0, (topic.expired, twice, told)
    assert len(topic.late) >= (0 if kind.rule.strategy == "offset" else 12), topic.late
