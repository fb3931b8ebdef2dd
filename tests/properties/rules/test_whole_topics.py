"""Hundreds of keys pass through merges, publishes and reverts at once, and both published tables equal the model."""

import datetime
import random
from dataclasses import replace
from pathlib import Path

import pyarrow
import pytest

from lakelog import Lake
from lakelog.latest import fold
from tests.oracle import Model
from tests.properties.incidents.operators import read_rows
from tests.properties.rules.frames import assert_same_by_key
from tests.properties.rules.histories import (
    ARRIVALS,
    FIELDS,
    TWO_COLUMNS,
    draw_record,
    expect_periods,
    to_period,
)
from tests.table_sizes import set_table_size

pytestmark = [pytest.mark.long, pytest.mark.required, pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")]
KEYS = [(number, region) for number in range(100) for region in (None, "eu", "us")]
PUBLISHED = {"publish.table": True, "publish.history.table": True, "input.hazards": "ignore"}
VECTORS = {"deletion.vectors": True, "publish.deletion.vectors": True}


def read_table(topic, name):
    return read_rows(Path(topic.root, topic.name, name))


def group_by_key(rows, describe):
    """Map each key to the sorted descriptions of its rows."""
    grouped = {}
    for row in rows:
        grouped.setdefault((row["id"], row["region"]), []).append(describe(row))
    return {key: sorted(own, key=repr) for key, own in grouped.items()}


def select_value(row):
    return tuple(time.timestamp() if isinstance(time := row[name], datetime.datetime) else time for name in FIELDS)


class Loads:
    """A topic with random loads, which it appends without Spark, and the records that are in effect."""

    def __init__(self, lake, history, settings):
        self.history = history
        self.topic = lake.create_topic(
            "t", key="id INT, region STRING", value=history.value, settings=history.settings | PUBLISHED | settings
        )
        self.native = Lake(lake.root, clock=lake.clock).topic("t")
        self.draw = random.Random(history.name)
        self.records = {}

    def append(self, count):
        """Append a load. Its first and last record have keys of their own, so a wrong range of offsets shows."""
        records = [draw_record(self.draw, self.history, key) for key in self.draw.choices(KEYS, k=count)]
        row = next(record for record in records if not record.deletes)
        records[0], records[-1] = (replace(row, key=(1000 + len(self.records), end)) for end in ("first", "last"))
        appended = self.native.append([self._encode(record) for record in records])
        self.records |= zip(range(*appended.offsets[0]), records, strict=True)
        return appended

    def revert(self, appended):
        """Revert a load, and check the counts of the result."""
        before = self._find_live()
        result = self.topic.revert(appended.batch, publish=True)
        for offset in range(*appended.offsets[0]):
            del self.records[offset]
        after = self._find_live()
        assert (result.added, result.removed) == (len(after.keys() - before), len(before.keys() - after))
        assert result.changed == sum(before[key] is not after[key] for key in before.keys() & after)

    def _find_live(self):
        return {record.key: record for _, record in self.model.latest().values() if not record.deletes}

    def _encode(self, record):
        return {
            "key": dict(zip(("id", "region"), record.key, strict=True)),
            "value": self.history.encode_value(record.value),
            "timestamp": record.timestamp,
            "headers": [[name, {"hex": data.hex()}] for name, data in record.headers],
            "tombstone": record.tombstone,
        }

    @property
    def model(self):
        return Model(self.history.shape.rule, {0: list(self.records.values())})

    def _select_value(self, record):
        return select_value(self.history.encode_value(record.value))

    def assert_rows(self, rows):
        expected = {key: [self._select_value(record)] for key, record in self._find_live().items()}
        assert_same_by_key(group_by_key(rows, select_value), expected)

    def assert_periods(self, rows, end=None):
        def describe(period):
            return self._select_value(self.records[period.offset]), *period[1:]

        periods = expect_periods(self.history, list(self.records.items())[:end])
        expected = {key: sorted(map(describe, own), key=repr) for key, own in periods.items()}
        actual = group_by_key(rows, lambda row: (select_value(row), *to_period(row | {"_offset": None})[1:]))
        assert_same_by_key(actual, expected)

    def assert_published(self):
        self.assert_rows(read_table(self.topic, "published"))
        self.assert_periods(read_table(self.topic, "history"))

    def assert_unmerged(self, merged):
        """Check that only fresh reads show the records after the first ``merged``, with Spark and without it."""

        def to_rows(frame):
            return pyarrow.table(frame.toArrow()).to_pylist()

        for reader in (self.topic, self.native):
            self.assert_rows(to_rows(reader.latest(fresh=True)))
            self.assert_periods(to_rows(reader.history()), end=merged)
        self.assert_periods(to_rows(self.native.history(fresh=True)))


@pytest.mark.parametrize(
    ("history", "settings"), [(TWO_COLUMNS, VECTORS), (ARRIVALS, {})], ids=["two-columns-with-vectors", "arrivals"]
)
def test_loads_and_a_revert_are_published(lake, monkeypatch, history, settings):
    """The tables and the second merge count as large. The incidents and `test_latest` have the plans for small ones."""
    set_table_size(monkeypatch, "large")
    monkeypatch.setattr(fold, "SINGLE_TASK_MAX_RECORDS", 450)
    loads = Loads(lake, history, settings)
    topic = loads.topic
    loads.append(400)
    topic.merge()
    topic.publish()
    bad = loads.append(250)
    loads.append(250)
    loads.assert_unmerged(merged=400)
    topic.merge()
    assert topic.publish().method == "incremental"
    loads.assert_published()
    counts = loads.model.counts()
    assert {name: topic.status().counts[name] for name in counts} == counts

    loads.revert(bad)
    loads.assert_published()


def test_reverted_dumps_leave_what_the_others_would_have_loaded(lake, clock, tmp_path):
    """A dump appends nothing for a row that it agrees with, so later dumps rely on records of the reverted one."""
    config = PUBLISHED | {"history.time": True}
    topic = lake.create_topic("t", key="id INT, region STRING", value="plan STRING", settings=config)
    draw = random.Random(1)
    dumps = {day: {key: plan for key in KEYS if (plan := draw.choice(["a", "b", None]))} for day in (1, 3, 5, 7)}
    for day, dump in dumps.items():
        path = tmp_path / f"plans_2023-03-{day:02}.csv"
        lines = [f"{number},{region or ''},{plan}\n" for (number, region), plan in dump.items()]
        path.write_text("".join(["id,region,plan\n", *lines]))
        clock.tick(1000)
        topic.sync(str(path), confirm=True)
    topic.merge()
    topic.revert("plans_2023-03-03.csv", publish=True)
    del dumps[3]

    published = group_by_key(read_table(topic, "published"), lambda row: row["plan"])
    assert_same_by_key(published, {key: [plan] for key, plan in dumps[7].items()})
    periods = group_by_key(
        read_table(topic, "history"),
        lambda row: (row["plan"], row["_valid_from"].day, row["_valid_to"] and row["_valid_to"].day),
    )
    assert_same_by_key(periods, {key: own for key in KEYS if (own := list_dump_periods(dumps, key))})


def list_dump_periods(dumps, key):
    """List a key's values in successive dumps, each with the days on which it appears and ends."""
    starts = []
    for day, dump in dumps.items():
        if not starts or starts[-1][0] != dump.get(key):
            starts.append((dump.get(key), day))
    ends = [*(day for _, day in starts[1:]), None]
    return sorted(((*start, end) for start, end in zip(starts, ends, strict=True) if start[0]), key=repr)
