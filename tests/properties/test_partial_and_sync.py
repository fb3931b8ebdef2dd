"""Partial updates and full dumps against a plain Python model. Each key is an independent random history."""

import random
from collections import Counter
from dataclasses import dataclass

import pytest

from lakelog.checks import late_updates
from tests.conftest import NOON
from tests.tiers import require_in_ci

HEADER = {"compaction.strategy": "header", "compaction.strategy.header": "seq", "compaction.header.encoding": "text"}
COLUMN = {"compaction.strategy": "column", "compaction.strategy.column": "v"}
RULES = {
    "offset": {},
    "timestamp": {"compaction.strategy": "timestamp"},
    "header": {**HEADER, "tombstone.unversioned": "lose"},
    "column": {**COLUMN, "tombstone.unversioned": "lose"},
    "barriers": {**COLUMN, "tombstone.unversioned": "win_by_offset"},
}
FIELDS, KEYS = ("a", "b", "v"), range(300)


@dataclass
class Model:
    """Maps each key to its latest version and value. A deleted key has the value None."""

    rule: str
    rows: dict

    def get(self, key):
        return self.rows.get(key, (None, None))

    def put(self, key, version, value):
        """Apply a record, and return whether it wins."""
        current = self.get(key)[0]
        barrier = self.rule == "barriers" and value is None and version is None
        wins = self.rule == "offset" or barrier or current is None or (version is not None and version >= current)
        if wins:
            self.rows[key] = (version, value)
        return wins

    @property
    def by_column(self):
        return self.rule in ("column", "barriers")

    @property
    def live(self):
        return {key: value for key, (_, value) in self.rows.items() if value is not None}


def draw_value(generator):
    return {name: generator.choice([None, 1, 2, 3]) for name in FIELDS}


def build_record(key, version, value, **fields):
    stamps = {} if version is None else {"timestamp": NOON + version, "headers": [["seq", str(version)]]}
    return {"key": key, "value": value, **stamps, **fields}


def draw_updates(generator, model, *, ignore_nulls=False, partial=True):
    """Return a batch of updates and deletes, and apply it to the model in the order of the rule."""
    records, changes, barriers = [], [], Counter()
    # An update without a version takes the highest that has arrived before it.
    arrived = Model(model.rule, dict(model.rows))
    for key in generator.choices(KEYS, k=700):
        version = generator.choice([None, -1, 1, 2, 3])
        deletes = generator.random() < 0.15
        given = {name: cell for name, cell in draw_value(generator).items() if not partial or generator.random() < 0.6}
        records.append(build_record(key, version, given, tombstone=deletes))
        assigned = {name: cell for name, cell in given.items() if cell is not None or not ignore_nulls}
        current, may_inherit = arrived.get(key)[0], partial and not deletes
        if model.by_column:
            version = assigned["v"] = current if may_inherit and "v" not in assigned else assigned.get("v")
        elif version is None and model.rule == "timestamp":
            version = max(current or 0, 0) if may_inherit else 0
        elif version is None and may_inherit:
            version = current
        arrived.put(key, version, None if deletes else assigned)
        barriers[key] += model.rule == "barriers" and deletes and version is None
        rank = () if model.rule == "offset" else (barriers[key], version is not None, version or 0)
        changes.append((rank, key, version, None if deletes else assigned))
    for _, key, version, assigned in sorted(changes, key=lambda change: change[0]):
        base = model.get(key)[1] or dict.fromkeys(FIELDS)
        model.put(key, version, None if assigned is None else {**base, **assigned})
    return records


def create_topic(lake, rule):
    return lake.create_topic("t", key="INT", value="a INT, b INT, v INT", partitions=2, settings=RULES[rule])


def read_live(topic):
    topic.merge()
    return {row["key"]: {name: row[name] for name in FIELDS} for row in topic.latest().collect()}


@pytest.mark.long
@pytest.mark.parametrize("rule", require_in_ci(RULES, "barriers"))
def test_partial_updates_match_the_model(lake, rule):
    generator, model, topic = random.Random(rule), Model(rule, {}), create_topic(lake, rule)
    topic.append(draw_updates(generator, model, partial=False))
    topic.merge()
    topic.append(draw_updates(generator, model, ignore_nulls=True), partial=True, ignore_nulls=True)
    result = topic.append(draw_updates(generator, model), partial=True)
    assert result.records == 700
    lost = late_updates.WARNING.format("a, b" if model.by_column else "a, b, v")
    assert (lost in result.warnings) == (rule != "offset")
    assert ["v is empty" in warning for warning in result.warnings if warning != lost] == (
        [True] if model.by_column else []
    )
    assert read_live(topic) == model.live


@pytest.mark.long
@pytest.mark.parametrize("rule", require_in_ci(RULES, "column"))
def test_sync_matches_the_model(lake, rule):
    generator, model, topic = random.Random(rule), Model(rule, {}), create_topic(lake, rule)
    topic.append(draw_updates(generator, model, partial=False))
    topic.merge()
    topic.append(draw_updates(generator, model, partial=False))

    dump, counts = [], dict.fromkeys(("inserted", "updated", "deleted", "unchanged", "late"), 0)
    confirmed = 0
    for key in range(len(KEYS) + 30):
        current, old = model.get(key)
        value, version = generator.choice([None, old, old, draw_value(generator)]), generator.choice([None, 1, 3])
        if value is None:
            counts["deleted"] += old is not None
            model.rows.pop(key, None)
            continue
        dump.append(build_record(key, version, value))
        if value == old:
            counts["unchanged"] += 1
            confirmed += rule in ("timestamp", "header") and version is not None and (current or 0) < version
        elif model.put(key, value["v"] if model.by_column else version or current, value):
            counts["updated" if old else "inserted"] += 1
        else:
            counts["late"] += 1

    # The dump has late rows and rows without a version on purpose, to compare what becomes of them with the model.
    topic.configure({"input.hazards": "warn"})
    result = topic.sync(dump)
    assert {name: getattr(result, name) for name in counts} == counts
    assert (
        result.appended.records
        == counts["inserted"] + counts["updated"] + counts["deleted"] + counts["late"] + confirmed
    )
    assert topic.sync(dump).appended.version is None
    assert read_live(topic) == model.live
