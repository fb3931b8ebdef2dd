"""A publish finds exactly the keys whose rows differ, with NULL in a key and in any part of a value."""

import datetime
import math
import random
from decimal import Decimal

import pytest
from pyspark.sql import functions as F
from pyspark.sql.types import CharType, StructField, StructType

from lakelog.publishing import changes as changes_module
from lakelog.publishing import columns, rows
from lakelog.publishing.changes import Changes
from lakelog.publishing.conversion import Conversion
from tests.properties.rules.frames import assert_same_by_key, collect, describe_topic, to_frame

KEY = "id INT, region STRING"
KEYS = [(number, region) for number in (None, *range(150)) for region in (None, "eu", "EU", "us")]
VALUE = (
    "qty BIGINT, price DOUBLE, unit_name STRING, shop STRING, tags MAP<STRING, INT>, sizes ARRAY<INT>,"
    " address STRUCT<city: STRING, zip: INT, notes: MAP<STRING, INT>>"
)
CHOICES = {
    "qty": [None, 0, 2**53, 2**53 + 1],
    "price": [None, 0.1, 0.1 + 1e-16, math.nan],
    "unit_name": [None, "", "kg", "kg ", "KG"],
    "shop": [None, "", " ", "north"],
    "tags": [None, [], [("a", 1), ("b", None)], [("b", None), ("a", 1)], [("a", None), ("b", 1)], [("a", 1)]],
    "sizes": [None, [], [None], [1, 2], [2, 1]],
    "address": [
        None,
        {"city": None, "zip": None, "notes": None},
        {"city": "Ulm", "zip": None, "notes": None},
        {"city": "Ulm", "zip": 1, "notes": None},
        {"city": "Ulm", "zip": 1, "notes": []},
    ],
}
# The same columns as an owner has declared them. The table is partitioned by the shop.
OWNED = (
    "ADDRESS STRUCT<notes: MAP<STRING, INT>, zip: INT, City: STRING>, sizes ARRAY<INT>, tags MAP<STRING, INT>,"
    " shop STRING, `unit name` STRING, price DOUBLE, qty BIGINT, region STRING, ID INT, own STRING"
)
CHAR_LENGTHS = {"unit name": 4, "region": 3}
GONE = "deleted"


class PlainTable:
    """A table that lakelog has created."""

    ddl = f"{KEY}, {VALUE}"

    def build_conversion(self, log):
        return Conversion(log.types, columns.build_schema(log.types))

    def store(self, key, value):
        return (*key, *value.values())

    def read_back(self, value):
        return value


class OwnedTable:
    """A table with other names and another order, with CHAR, and with a partition column."""

    ddl = OWNED

    def build_conversion(self, log):
        fields = [
            StructField(field.name, CharType(CHAR_LENGTHS[field.name])) if field.name in CHAR_LENGTHS else field
            for field in StructType.fromDDL(OWNED)
        ]
        return Conversion(log.types, StructType(fields), partitioned_by=["shop"])

    def store(self, key, value):
        number, region = key
        address = value["address"]
        stored = value | {
            "address": address and {"notes": address["notes"], "zip": address["zip"], "City": address["city"]},
            "unit_name": None if value["unit_name"] is None else value["unit_name"].ljust(4),
            "shop": value["shop"] or None,
        }
        return (*reversed(stored.values()), region and region.ljust(3), number, "kept")

    def read_back(self, value):
        return value | {"unit_name": value["unit_name"] and value["unit_name"].rstrip(), "shop": value["shop"] or None}


def describe(value):
    """Return a text that is equal for equal values. NaN equals itself, and a map has no order."""
    return repr(value | {"tags": value["tags"] and sorted(value["tags"])})


def draw_tables(seed):
    """Draw the topic's rows and the published ones. Where both have a key, at most one column differs."""
    draw = random.Random(seed)
    live = {}
    published = {}
    for key in KEYS:
        value = {name: draw.choice(choices) for name, choices in CHOICES.items()}
        changed = draw.choice(list(CHOICES))
        if draw.random() < 0.85:
            live[key] = value
        if draw.random() < 0.85:
            published[key] = value | {changed: draw.choice(CHOICES[changed])}
    return live, published


def read_changes(frame):
    found = collect(frame)
    changes = {row[:2]: GONE if row[-1] else describe(dict(zip(CHOICES, row[2:-1], strict=True))) for row in found}
    assert len(changes) == len(found), "A key has several changes."
    return changes


def to_changes(spark, values):
    """Build the changes for a mapping of keys to values, in which None is a delete."""
    listed = [(*key, *(value or dict.fromkeys(CHOICES)).values(), value is None) for key, value in values.items()]
    return to_frame(spark, f"{KEY}, {VALUE}, {rows.DELETED} BOOLEAN", listed)


@pytest.mark.parametrize("table", [PlainTable(), OwnedTable()], ids=["plain", "owned"])
def test_only_the_rows_that_differ_are_changes(spark, table):
    log = describe_topic(spark, KEY, VALUE)
    conversion = table.build_conversion(log)
    live, published = draw_tables(seed=1)
    stored = to_frame(spark, table.ddl, [table.store(*row) for row in published.items()])
    merged = to_changes(spark, {key: live.get(key) for key in KEYS})
    wanted = merged.filter(f"NOT {rows.DELETED}").drop(rows.DELETED)

    def is_published(key):
        return key in published and describe(table.read_back(live[key])) == describe(table.read_back(published[key]))

    deletes = dict.fromkeys(published.keys() - live.keys(), GONE)
    expected = {key: describe(value) for key, value in live.items() if not is_published(key)} | deletes
    assert_same_by_key(read_changes(rows.compare(conversion, wanted, stored)), expected, published)
    assert_same_by_key(read_changes(rows.drop_applied(conversion, merged, stored)), expected, published)
    everything = {key: describe(value) for key, value in live.items()} | deletes
    assert_same_by_key(read_changes(rows.compare(conversion, wanted, stored, every_row=True)), everything)

    # What is written is read back as the topic's row, and then needs no change.
    assignments = conversion.build_assignments()
    written = wanted.selectExpr(*[f"{value} AS {name}" for name, value in assignments.items()])
    read = read_changes(conversion.read(written).withColumn("is_gone", F.lit(False)))
    assert_same_by_key(
        read, {key: describe(table.read_back(value) | {"shop": value["shop"]}) for key, value in live.items()}
    )


def test_a_delivery_counts_as_a_repeat_only_without_any_update_or_delete(spark):
    log = describe_topic(spark, KEY, VALUE)
    table = PlainTable()
    _, published = draw_tables(seed=2)
    stored = to_frame(spark, table.ddl, [table.store(*row) for row in published.items()])
    key = next(key for key in published if key[1] is None)
    repeat = {key: published.get(key) for key in KEYS} | {(-1, None): published[key]}

    def replaces_any(values):
        changes = Changes.compute(log, to_changes(spark, values), at_most=len(values))
        return rows.replaces_any(log, table.build_conversion(log), changes, stored)

    assert not replaces_any(repeat)
    assert replaces_any(repeat | {key: None})
    assert replaces_any(repeat | {key: published[key] | {"qty": -1}})


KEY_PARTS = {
    "number BIGINT": [-(2**63), -1, 0, 31, 32, 33, 10**6, 2**63 - 1],
    "name STRING": ["", "a", "a'", "a\\", "a~", "b" * 32, "b" * 32 + "c", "é", "😀"],
    "amount DECIMAL(38,2)": [Decimal(text) for text in ("-1.01", "0.00", "0.01", "12345678901234567890.12")],
    "day DATE": [datetime.date(*day) for day in ((1900, 1, 1), (2023, 3, 1), (2023, 3, 2), (9999, 12, 31))],
    "at TIMESTAMP": [-1, 1_700_000_000_000_000, 1_700_000_000_000_001, 1_700_000_000_000_999],
    "share DOUBLE": [0.5, 1.5],
}


@pytest.mark.parametrize("is_listed", [True, False], ids=["few", "many"])
@pytest.mark.parametrize("null_column", [None, 0, 1, 5], ids=lambda index: f"null-{index}")
def test_the_conditions_of_a_merge_match_each_changed_key_and_no_other(spark, monkeypatch, null_column, is_listed):
    key = ", ".join(KEY_PARTS)
    log = describe_topic(spark, key, "position INT")
    conversion = Conversion(log.types, columns.build_schema(log.types))
    draw = random.Random(null_column or 0)
    keys = list(dict.fromkeys(tuple(draw.choice([None, *part]) for part in KEY_PARTS.values()) for _ in range(900)))
    listed = [(*parts, position) for position, parts in enumerate(keys)]
    changed = [row for row in listed[::2] if all(part is not None or at == null_column for at, part in enumerate(row))]
    if not is_listed:
        monkeypatch.setattr(changes_module, "MAX_FILTERED_CHANGES", 10)

    ddl = f"{key}, position INT"
    changes = Changes.compute(log, to_frame(spark, ddl, changed), at_most=len(changed))
    assert (changes.count, changes.has_null) == (len(changed), null_column is not None)
    key_sql = conversion.list_key_sql("t.")
    same_key = rows.build_same_key_sql(conversion, has_null=changes.has_null)
    condition = " AND ".join([same_key, changes.build_range_filter(key_sql), changes.build_hash_filter(key_sql)])
    candidates = changes.narrow(log, to_frame(spark, ddl, listed), conversion.list_key_sql())
    pairs = candidates.alias("t").join(changes.source.alias("s"), F.expr(condition)).select("t.position", "s.position")
    assert sorted(collect(pairs)) == [(row[-1], row[-1]) for row in changed]
