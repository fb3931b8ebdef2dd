"""One topic and its model, with everything that operations and checks share."""

from __future__ import annotations

import itertools
import random
from collections import Counter
from collections.abc import Iterable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from lakelog import Lake, Topic
from tests.conftest import Clock
from tests.properties.stateful.model import Message, Model

STRATEGIES = {
    "offset": {},
    "timestamp": {},
    "header": {"compaction.strategy.header": "seq"},
    "column": {"compaction.strategy.column": "rev"},
}
STEP_MS = 1000


class Episode:
    """Eight consecutive seeds cover the four ordering rules, with and without deletion vectors.

    Attributes:
        topic: The topic, with Spark.
        native: The same topic without Spark.
        types: The type of each value field.
        widened: Whether the tables have Delta's type widening feature, which only Spark can read.
        followed: The version up to which the change feed has been checked.
        published_history: What the topic's history table should have, once it has been published.
        sent: The requests with a token, which a producer may send again.
        files: The files of a directory source.
        neighbor: Another topic of the lake, with its own model, once a run has needed it.
        notes: What the current step has done, for the report of a failure.
    """

    def __init__(self, spark: Any, directory: Path, seed: int, keys: int, *, beside: Episode | None = None) -> None:
        self.keys = range(keys)
        self.random, self.directory, self.step = random.Random(seed), directory, 0
        self.clock = Clock() if beside is None else beside.clock
        self.lake = Lake(spark, str(directory / "lake"), clock=self.clock) if beside is None else beside.lake
        self.neighbor: Episode | None = None
        self.types = {"name": "STRING", "qty": "INT", "rev": "INT"}
        self.sent: list[tuple[Any, ...]] = []
        self.files: dict[str, list[Message]] = {}
        self.notes: list[str] = []
        self._names = itertools.count(1)

        strategy = list(STRATEGIES)[seed % 4]
        barriers = strategy in ("header", "column") and self.random.random() < 0.5
        self.config = {
            "compaction.strategy": strategy,
            **STRATEGIES[strategy],
            # With an odd seed, they come once the table counts as large.
            "deletion.vectors.auto" if seed % 2 else "deletion.vectors": seed % 8 >= 4,
            "delete.retention.ms": STEP_MS,
            # The model keeps what a partial update took from a reverted load, has records without a version, and
            # loads again what a restore has removed.
            "input.hazards.allowed": "derived_rows,empty_order,restored_input",
        }
        if strategy in ("header", "column"):
            self.config["tombstone.unversioned"] = "win_by_offset" if barriers else "lose"
        self.model = Model(strategy, barriers, self.random.choice([1, 2, 2]), list(self.types))
        name, partitions = self.create_name("t" if beside is None else "neighbor"), self.model.partitions
        self.use(
            self.lake.create_topic(name, key="id INT", value=self.ddl, partitions=partitions, settings=self.config)
        )

    @property
    def ddl(self) -> str:
        return ", ".join(f"{name} {kind}" for name, kind in self.types.items())

    @property
    def reader(self) -> Topic:
        """The cheapest way to read the topic."""
        return self.topic if self.widened else self.native

    def use(self, topic: Topic) -> None:
        """Continue with a new topic."""
        self.topic, self.native = topic, Lake(self.lake.root, clock=self.clock).topic(topic.name)
        self.widened, self.followed = False, 0
        self.published_history: Any = None

    def create_name(self, prefix: str) -> str:
        return f"{prefix}{next(self._names)}"

    def note(self, text: str) -> None:
        self.notes.append(text)

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def draw_message(self, key: int, *, deletes: float = 0.2, partial: bool = False) -> Message:
        """Draw a message. Versions rise slowly and values are few, so ties, late records and repeats are common."""

        def draw_version() -> int | None:
            return None if self.chance(0.2) else self.step // 4 + self.random.randint(-2, 2)

        version = draw_version()
        timestamp = None if version is None else Clock().now + 4 * STEP_MS * version + STEP_MS // 2
        if self.chance(deletes):
            return Message(key, None if version is None else {"rev": version}, timestamp, version, tombstone=True)
        choices = {"STRING": [None, "a", "b"], "INT": [None, 1, 2], "BIGINT": [None, 1, 2**40]}
        value = {name: self.random.choice(choices[kind]) for name, kind in self.types.items()} | {"rev": version}
        if partial:
            value = {name: cell for name, cell in value.items() if self.chance(0.5)}
        return Message(key, value, timestamp, version)

    def draw_batch(self, *, partial: bool = False) -> list[Message]:
        keys = self.random.choices(self.keys, k=self.random.randint(1, len(self.keys) * 5 // 6))
        return [self.draw_message(key, partial=partial) for key in keys]


def encode(messages: list[Message]) -> list[dict[str, Any]]:
    """Convert messages to the records that `Topic.append` takes."""
    return [
        {
            "key": {"id": message.key},
            "value": message.value,
            "tombstone": message.tombstone,
            **({} if message.timestamp is None else {"timestamp": message.timestamp}),
            **({} if message.sequence is None else {"headers": [["seq", message.sequence]]}),
        }
        for message in messages
    ]


def collect(rows: Any) -> list[dict[str, Any]]:
    """Read the rows of either engine as dicts."""
    return rows.toArrow().to_pylist()


def to_number(cell):
    """Convert a time to milliseconds. Other cells stay as they are."""
    if not isinstance(cell, datetime):
        return cell
    return round((cell if cell.tzinfo else cell.replace(tzinfo=UTC)).timestamp() * 1000)


def assert_same(what: str, actual: Iterable, expected: Iterable) -> None:
    """Assert that two collections have the same items, in any order."""
    actual, expected = Counter(actual), Counter(expected)
    assert actual == expected, (
        f"{what} differs from the model\n  missing:    {sorted(expected - actual, key=repr)}"
        f"\n  unexpected: {sorted(actual - expected, key=repr)}"
    )
