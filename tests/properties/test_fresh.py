"""Fresh reads, lookups and history equal the reference model and a real merge, on both engines and under every rule."""

from __future__ import annotations

import random
from dataclasses import replace

import pytest

from lakelog import Lake
from lakelog.latest import native_ranking
from lakelog.model.records import as_datetime
from tests.oracle import Model, Record
from tests.properties import topics
from tests.strategies import CODES, LAYOUTS, RULE_CASES, decode_record

CASES = [pytest.param(kind, shape, id=str(kind)) for kind, shape in zip(RULE_CASES, LAYOUTS, strict=True)]


def append_random(topic, model, kind, shape, rng, partitions):
    """Append about two records for each of 160 keys per partition. A tenth of the records are redeliveries."""
    batch = {}
    for partition in partitions:
        records = [decode_record(rng.randrange(CODES), struct=kind.struct) for _ in range(300)]
        records = [replace(record, key=b"'" * rng.randrange(40) + record.key) for record in records]
        batch[partition] = records + rng.sample(records + model.log.get(partition, []), 30)
    topic.append(topics.build_batch(batch, kind, shape))
    model.append(batch)


def compute_history(model, ends=None):
    """Map each history row's (partition, offset) to the offset of the record that ends it, or None."""
    rule, ended_by = model.rule, {}
    for partition, records in model.log.items():
        eras = {}  # Each key's offsets, split at barriers.
        for offset, record in enumerate(records[: None if ends is None else ends.get(partition, 0)]):
            if record.key not in eras or rule.is_barrier(record):
                eras.setdefault(record.key, []).append([])
            eras[record.key][-1].append((rule.rank(record, offset), offset, record))
        for of_key in eras.values():
            timeline = []
            for _, offset, record in (entry for era in of_key for entry in sorted(era)):
                previous = records[timeline[-1]] if timeline else None
                is_tie = (
                    previous and rule.version(record) is not None and rule.version(record) == rule.version(previous)
                )
                if is_tie and not record.deletes:
                    timeline[-1] = offset
                elif (
                    rule.version(record)
                    or not previous
                    or record.deletes
                    or previous.deletes
                    or record.value != previous.value
                ):
                    timeline.append(offset)
            for offset, following in zip(timeline, [*timeline[1:], None], strict=True):
                if not records[offset].deletes:
                    ended_by[partition, offset] = following
    return ended_by


def get_bound(model, partition, offset):
    """Return the value of _valid_from or _valid_to for a record."""
    if offset is None or model.rule.strategy == "offset":
        return offset
    record = model.log[partition][offset]
    version = model.rule.version(record)
    if version is None:
        return None
    if model.rule.strategy == "column":
        return record.value[0] if len(version) == 1 else {"v0": record.value[0], "v1": record.value[1]}
    return as_datetime(version[0]) if model.rule.strategy == "timestamp" else version[0]


def collect(rows):
    listed = rows.toArrow().to_pylist()
    by_position = {(row["_partition"], row["_offset"]): row for row in listed}
    assert len(by_position) == len(listed)
    return by_position


def assert_history(rows, model, ends=None):
    assert {position: (row["_valid_from"], row["_valid_to"], row["_is_current"]) for position, row in rows.items()} == {
        (partition, offset): (get_bound(model, partition, offset), get_bound(model, partition, end), end is None)
        for (partition, offset), end in compute_history(model, ends).items()
    }


def list_winners(model, *, deleted=False, ends=None):
    winners = model.latest(ends).items()
    return {(partition, offset) for (partition, _), (offset, record) in winners if record.deletes == deleted}


@pytest.mark.long
@pytest.mark.parametrize(("kind", "shape"), CASES)
def test_reads_equal_model_and_merge(lake, kind, shape, monkeypatch):
    monkeypatch.setattr(native_ranking, "CHUNK_BYTES", 1)
    rng, model = random.Random(kind.name), Model(kind.rule)
    topic = topics.create_topic(lake, kind, partitions=3, shape=shape)
    native = Lake(lake.root).topic(topic.name)
    append_random(topic, model, kind, shape, rng, (0, 1))
    assert collect(native.latest(fresh=True)).keys() == list_winners(model)
    first = topic.merge()
    append_random(topic, model, kind, shape, rng, (1, 2))

    live, deleted = collect(topic.latest(fresh=True)), collect(native.deleted(fresh=True))
    assert (live.keys(), deleted.keys()) == (list_winners(model), list_winners(model, deleted=True))
    assert collect(native.latest(fresh=True)) == live
    assert list(collect(native.latest(fresh=True).orderBy("_partition", "_offset").limit(7))) == sorted(live)[:7]

    history = collect(topic.history(fresh=True, ordered=True))
    assert_history(history, model)
    assert list(collect(native.history(fresh=True)).items()) == list(history.items())
    assert_history(collect(native.history()), model, first.to_offsets)

    wanted = [b"", b"unknown", *(record.key for record in rng.sample(model.log[1], 30))]
    keys = [shape.typed(key) for key in wanted]
    positions = {
        (index, offset) for index, log in model.log.items() for offset, record in enumerate(log) if record.key in wanted
    }
    looked_up = {position: live[position] for position in positions & live.keys()}
    assert collect(native.get_many(keys, fresh=True)) == looked_up

    topic.merge()
    assert (collect(native.latest()), collect(native.deleted())) == (live, deleted)
    assert collect(native.get_many(keys)) == collect(topic.get_many(keys)) == looked_up
    assert collect(native.get_many(keys, first.version)).keys() == positions & list_winners(
        model, ends=first.to_offsets
    )


def compute_periods(model):
    """Map each history row's offset to its bounds in milliseconds, for one partition whose values are only a time."""
    records = model.log[0]
    periods = {}
    for key in {record.key for record in records}:
        eras = [[]]
        for offset, record in enumerate(records):
            if record.key == key:
                if model.rule.is_barrier(record):
                    eras.append([])
                eras[-1].append((model.rule.rank(record, offset), offset, record))
        steps = []  # The offset, version and time of each change.
        last_version = 0
        for _, offset, record in (entry for era in eras for entry in sorted(era)):
            version = record.value[0] or last_version
            if version != last_version:
                steps.append((offset, version, version))
            elif record.deletes or records[steps[-1][0]].deletes:
                steps.append((offset, version, max(version, record.timestamp)))
            else:
                steps[-1] = (offset, *steps[-1][1:])
            if not record.deletes:
                last_version = version
        starts = [max(step[1], min(time for *_, time in steps[index:])) for index, step in enumerate(steps)]
        for (offset, *_), start, end in zip(steps, starts, [*starts[1:], None], strict=True):
            if not records[offset].deletes:
                periods[offset] = (start, end)
    return periods


@pytest.mark.long
def test_deletes_among_times_in_any_order(lake):
    rng = random.Random(0)
    (kind,) = (case for case in RULE_CASES if case.name == "column")
    kind = replace(kind, value="v TIMESTAMP, w STRING")
    model = Model(kind.rule)
    for _ in range(400):
        deletes = rng.random() < 0.4
        time = rng.choice([None, 1000, 3000, 5000] if deletes else [1000, 3000, 5000])
        record = Record(b"%d" % rng.randrange(80), (time, None), rng.randrange(7000), tombstone=deletes)
        model.append({0: [record]})
    dated = [replace(record, value=(record.value[0] and as_datetime(record.value[0]), None)) for record in model.log[0]]
    topic = topics.create_topic(lake, kind, partitions=1)
    topic.append(topics.build_batch({0: dated}, kind))
    expected = {
        offset: [time and {"v0": as_datetime(time), "v1": None} for time in period]
        for offset, period in compute_periods(model).items()
    }
    for reader in (topic, Lake(lake.root).topic(topic.name)):
        rows = collect(reader.history(fresh=True))
        assert {offset: [row["_valid_from"], row["_valid_to"]] for (_, offset), row in rows.items()} == expected
