"""Under every ordering rule, a reverted topic equals the reference model without that load."""

from __future__ import annotations

import random
from dataclasses import replace

import pytest

from tests.oracle import Model
from tests.properties import topics
from tests.recovery.revert.lakes import without_spark
from tests.strategies import CODES, RULE_CASES, decode_record
from tests.tiers import require_in_ci

KEYS, LOADS = 150, 5
BY_HEADER = next(kind for kind in RULE_CASES if kind.name == "header")
# Each way to commit: by offsets, with deletion vectors in several buckets, and by MERGE.
STORAGE = [{}, {"deletion.vectors": True, "silver.buckets": 3}, None]


def expect(kind, loads, reverted):
    """Compute the latest table, in which the other loads keep their offsets."""
    model, offsets, ends = Model(kind.rule), {0: [], 1: []}, {0: 0, 1: 0}
    for number, load in enumerate(loads):
        for index, records in load.items():
            if number not in reverted:
                model.append({index: records})
                offsets[index] += range(ends[index], ends[index] + len(records))
            ends[index] += len(records)
    return {key: (offsets[key[0]][place], *row) for key, (place, *row) in topics.compute_expected(model).items()}


@pytest.mark.long
@pytest.mark.parametrize("kind", require_in_ci(RULE_CASES, BY_HEADER), ids=str)
def test_revert_drops_the_load(lake, kind):
    generator, config = random.Random(kind.name), STORAGE[RULE_CASES.index(kind) % len(STORAGE)]
    topic = topics.create_topic(lake, kind, partitions=2, config=config)
    if config is None:
        lake.spark.sql(f"ALTER TABLE {topic.silver.sql()} SET TBLPROPERTIES (delta.enableChangeDataFeed = true)")

    def draw():
        record = decode_record(generator.randrange(CODES), struct=kind.struct)
        return replace(record, key=str(generator.randrange(KEYS)).encode())

    loads = [{index: [draw() for _ in range(KEYS)] for index in (0, 1)} for _ in range(LOADS)]
    ids = []
    for number, load in enumerate(loads):
        ids.append(without_spark(topic).append(topics.build_batch(load, kind)).batch)
        if number in (0, LOADS - 1):
            topic.merge()
    topic.revert(ids[2])
    assert topics.read_silver(topic) == expect(kind, loads, {2})
    topic.roll()
    assert topic.clean(force=True).records
    topic.revert(ids[1], ids[4])
    assert topics.read_silver(topic) == expect(kind, loads, {1, 2, 4})
    assert topic.verify().problems == []
