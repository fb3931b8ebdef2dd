"""Test data and shared assertions for the interrupted operations."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from lakelog import Lake, Topic
from tests.oracle import Model, Record, Rule
from tests.properties import topics
from tests.properties.readers import apply, load_state, normalize_state
from tests.strategies import NOON, RuleCase

KIND = RuleCase(
    "column",
    Rule("column", columns=(0, 1), barriers=True),
    {"compaction.strategy": "column", "compaction.strategy.column": "v, w"},
    value="v INT, w STRING",
)
WIDER = "v BIGINT, w STRING, x INT"
SETTINGS = {"segment.bytes": 1000, "snapshot.retention.ms": 3_600_000, "segment.ms": None}
# The lifetime of the interrupted snapshot, which exceeds silver's retention.
KEEP_DAYS = 60
Batch = dict[int, list[Record]]


def _batch(first: list[tuple[bytes, Any]], second: list[tuple[bytes, Any]]) -> Batch:
    return {index: [Record(key, value, NOON) for key, value in pairs] for index, pairs in enumerate((first, second))}


# Merged, appended, and appended later: with late records, tombstones, and keys that come back.
MERGED = _batch([(b"a", (1, "m")), (b"b", (2, "n")), (b"c", (1, "m"))], [(b"a", (5, "q")), (b"d", (1, None))])
WAITING = _batch([(b"a", (0, "late")), (b"b", None), (b"e", (3, "z"))], [(b"a", (6, "r"))])
MORE = _batch([(b"b", (0, "back")), (b"c", (0, "late"))], [(b"d", (2, "s")), (b"f", (1, "f"))])
LATER = _batch([(b"e", None), (b"g", (1, "g"))], [(b"d", (3, "t"))])
ENDS = {0: 6, 1: 3}
# For a gate that rejects values of 100 or more: valid, quarantined and corrected records.
FLOWS = _batch([(b"h", (7, "a")), (b"a", (8, "b"))], [(b"i", (9, "c"))])
ASIDE = _batch([(b"y", (100, "d")), (b"z", (101, "e"))], [(b"z", (102, "f"))])
MENDED = _batch([(b"y", (0, "d")), (b"z", (1, "e"))], [(b"z", (2, "f"))])
LOW = {
    "type": "expect_rows_to_satisfy",
    "kwargs": {"name": "low", "expression": "_tombstone OR v < 100"},
    "description": "v is below 100",
}


def records(batch: Batch) -> list[dict[str, Any]]:
    """Convert a batch to records for `Topic.append`."""
    return topics.build_batch(batch, KIND)


def latest(topic: Topic) -> dict[Any, Any]:
    """Map silver's (partition, key) to (offset, value, tombstone), omitting fields that were added later."""
    rows = {}
    for key, (offset, value, _, _, tombstone) in topics.read_silver(topic).items():
        assert value is None or set(value[2:]) <= {None}
        rows[key] = (offset, value and value[:2], tombstone)
    return rows


def model(batches: tuple[Batch, ...]) -> Model:
    model = Model(KIND.rule)
    for batch in batches:
        model.append(batch)
    return model


def wanted(*batches: Batch) -> dict[Any, Any]:
    """Return the expected result of `latest` after these batches."""
    return {key: (offset, record.value, record.deletes) for key, (offset, record) in model(batches).latest().items()}


def holds(topic: Topic, *batches: Batch) -> None:
    """Assert that the log contains exactly these batches, silver matches them, and the topic verifies."""
    assert topic.verify().problems == []
    assert topic.ends() == {index: len(log) for index, log in model(batches).log.items()}
    assert latest(topic) == wanted(*batches)


def reads_on(topic: Topic, snapshot: str | None, *batches: Batch) -> None:
    """Assert that a snapshot (None for the latest table) plus the log after it gives the result of these batches.

    The log must have records after the snapshot, or only the snapshot would be checked.
    """
    begin = topic.bootstrap(snapshot)
    state, tail = load_state(begin.rows, KIND.rule), topics.read_log(topic.read(since=begin.position).records)
    assert tail, "nothing lies beyond the snapshot"
    apply(model(batches), state, tail)
    assert normalize_state(state) == topics.compute_expected(model(batches))


def appended(topic: Topic, batch: Batch) -> None:
    """Append and merge."""
    topic.append(records(batch))
    topic.merge()


@dataclass(frozen=True)
class Operation:
    """An operation to interrupt: its name, template lake, call and recovery check.

    ``afterwards`` receives the lake, whether another write precedes the retry, and whether the operation had started.
    """

    name: str
    template: str
    call: Callable[[Lake], Any]
    afterwards: Callable[[Operation, Lake, bool, bool], None]


def create(lake: Lake) -> Topic:
    """Create the template topic."""
    return lake.create_topic("t", value=KIND.value, partitions=2, settings={**KIND.config, "segment.ms": 1_000_000})
