"""The order of MongoDB's changes, by cluster time and by wall time. No Spark."""

import itertools
import random

import pytest

from tests.ingest.change_formats.test_messages import build_mongodb, decode

START_MS = 1_770_000_000_000


def read_position(millis, count, **fields):
    message = build_mongodb("u", {"_id": 1, "name": "A"}, count)
    message["value"]["source"] |= {"ts_ms": START_MS + millis, **fields}
    (record,) = decode("mongodb", [message])
    return record["position"]


def read_wall_position(millis, count):
    return read_position(millis, count, version="3.4.0.Final", wallTime=START_MS + millis)


@pytest.mark.parametrize(
    ("earlier", "later"),
    [((998, 8567), (999, 1)), ((1000, 8568), (1001, 1)), ((500, 7), (500, 8)), ((999, 1), (1000, 2))],
)
def test_later_wall_time_wins(earlier, later):
    assert read_wall_position(*earlier) < read_wall_position(*later)


@pytest.mark.parametrize("skew_ms", [-99, -1, 0, 1, 99])
def test_position_never_falls_when_the_count_restarts(skew_ms):
    generator = random.Random(skew_ms)
    times = sorted(1000 + generator.choice([0, -skew_ms]) + generator.randint(-3, 3) for _ in range(100))
    seconds = itertools.groupby(times, key=lambda millis: (millis + skew_ms) // 1000)
    positions = [read_wall_position(millis, count) for _, same in seconds for count, millis in enumerate(same, 1)]
    assert positions == sorted(positions)
    assert len(set(positions)) >= len(set(times))


@pytest.mark.parametrize(
    "fields", [{}, {"version": "3.3.1.Final", "wallTime": START_MS}, {"version": "3.4.0.Final", "wallTime": None}]
)
def test_cluster_time_keeps_its_stored_position(fields):
    stored = read_position(0, 8567, **fields)
    assert stored == START_MS // 1000 << 30 | 8567
    assert read_wall_position(-1, 9999) < stored < read_wall_position(1, 1)
