"""A source's old positions leave the ledger, and every state that can be restored keeps its own."""

import random

import pytest

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.log import ledger
from lakelog.log.ledger import LedgerEntry, SourceToken
from lakelog.log.loads import Appends
from lakelog.log.source_positions import find_superseded, parse_position
from lakelog.log.stored_rows import LedgerRow
from lakelog.maintenance import ledger_trimming
from lakelog.sources.jdbc.state import ReadState, read_last_state
from lakelog.sources.kafka import offsets
from tests.compaction.topics import DAY


def build_kafka_entries(seed):
    """Return the entries of loads that each read some of the partitions, of which there are ever more."""
    generator = random.Random(seed)
    entries = [offsets.build_ledger_entry({}, offsets.build_start_step({0: 7}))]
    position = {0: 7}
    for number in range(200):
        partitions = generator.choices(range(1 + number // 50), k=2)
        spans = {index: (position.get(index, 0), position.get(index, 0) + 3) for index in partitions}
        step = offsets.OffsetBatch(spans, spans, position | {index: end for index, (_, end) in spans.items()})
        last = {index: (end - 1, number) for index, (_, end) in spans.items() if generator.random() < 0.3}
        entries.append(offsets.build_ledger_entry(position, step, last, generator.choice([None, number])))
        position = dict(step.ends)
    # The clocks of the writers need not agree.
    generator.shuffle(entries)
    return entries


def read_kafka_position(entries):
    by_name = {entry.name: entry for entry in entries}
    starts = offsets.find_original_starts(entry.position for entry in entries)
    readers = offsets.find_consumed_offsets, offsets.find_last_messages, offsets.find_catch_up_time
    return starts, [read(by_name) for read in readers]


@pytest.mark.parametrize("seed", range(10))
def test_a_few_entries_give_the_same_kafka_position_as_all(seed):
    entries = build_kafka_entries(seed)
    superseded = find_superseded([entry.position for entry in entries])
    kept = [entry for index, entry in enumerate(entries) if index not in superseded]
    assert read_kafka_position(kept) == read_kafka_position(entries)
    assert len(kept) <= 13


@pytest.mark.parametrize(
    ("states", "superseded"),
    [
        ([{"layout": "a", "number": 10}, {"layout": "b", "number": 9}], {1}),
        ([{"to": 3}, {"to": 4}], {0}),
        ([{"offsets": [["t", 0, 5], ["t", 1, 2]]}, {"offsets": [["t", 0, 6]]}, {"offsets": [["t", 0, 7]]}], {1}),
        ([{"number": 1}, {"number": 2}], set()),
        ([None, {}], set()),
    ],
    ids=["jdbc", "delta", "change stream", "streaming batches", "files"],
)
def test_superseded_entries_of_each_kind(states, superseded):
    assert find_superseded(list(map(parse_position, states))) == superseded


def select_unneeded(restore_points=(), epochs=(0, 0, 0, 0), **fields):
    """Return which of four loads, of one record each, need no entry."""
    entries = [
        LedgerRow(
            segment=16,
            offset=number,
            epoch=epoch,
            batch=str(number),
            appended_ms=number,
            content={"source": "s", "offsets": {"0": [number, number + 1]}, "more": {"to": number}, **fields},
        )
        for number, epoch in enumerate(epochs)
    ]
    return [row.appended_ms for row in ledger_trimming.select_unneeded(entries, restore_points)]


def test_the_last_entry_of_each_snapshot_and_epoch_stays():
    assert select_unneeded() == [0, 1, 2]
    assert select_unneeded(restore_points=[{0: 2}, {0: 4}]) == [0, 2]
    assert select_unneeded(epochs=(0, 1, 1, 1)) == [1, 2]


@pytest.mark.parametrize("fields", [{"compared": "dump", "records": 0}, {"lives": [[0, 1]]}])
def test_empty_comparisons_and_reinstated_entries_stay(fields):
    assert select_unneeded(**fields) == []


def test_comparisons_that_appended_records_leave():
    assert select_unneeded(compared="dump", records=1) == [0, 1, 2]


@pytest.mark.long
def test_maintain_trims_the_ledger_and_a_restore_finds_its_position(lake, clock, monkeypatch):
    monkeypatch.setattr(ledger_trimming, "MIN_ENTRIES", 2)
    topic = lake.create_topic("t", key="STRING", value="STRING")
    native = Lake(lake.root, clock=clock).topic("t")

    def load(*numbers):
        for number in numbers:
            token = ReadState(number, "layout", None, 0, f"read {number}").build_token("db")
            native.append([{"key": "k", "value": str(number)}], token=token)

    def list_stored():
        return sorted(entry.name for entry in Appends(get_context(topic).log).entries)

    native.append([{"key": "f", "value": "x"}], token=SourceToken.of("folder", [LedgerEntry("a.csv", 1, "digest")]))
    load(1, 2, 3)
    topic.snapshot("early")
    load(4, 5, 6)
    clock.tick(40 * DAY)
    load(7, 8)
    topic.merge()
    topic.maintain()
    assert list_stored() == ["a.csv", "read 3", "read 6", "read 7", "read 8"]
    assert list(ledger.read_entries(get_context(topic).log, "db")) == ["read 8"]

    topic.revert(topic.loads()[3])
    assert topic.get("k")["value"] == "8"
    assert read_last_state(get_context(topic).log, "db").number == 8

    topic.restore("early")
    assert read_last_state(get_context(topic).log, "db").number == 3
    assert topic.verify().problems == []
