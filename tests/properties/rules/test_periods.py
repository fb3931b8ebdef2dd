"""The history's query starts and ends each period where the model does."""

import hashlib
import random
from collections import Counter

import pytest

from lakelog.latest.history import build_flat_intervals_sql
from lakelog.storage.session_conf import override_conf
from tests.properties.rules.frames import assert_same_by_key, describe_topic, to_records
from tests.properties.rules.histories import ARRIVALS, HISTORIES, draw_record, expect_periods, to_period

KEYS = 500
RECORDS = 2500


def compute_history(spark, history, records, **settings):
    log = describe_topic(spark, "INT", history.value, history.settings | settings)
    query = build_flat_intervals_sql(log, "SELECT * FROM {records}")
    with override_conf(spark, {"spark.sql.session.timeZone": "Asia/Kathmandu"}):
        return spark.sql(query, records=to_records(log, {0: records}, history.encode_value)).toArrow().to_pylist()


def draw_records(history):
    draw = random.Random(history.name)
    return [draw_record(draw, history, draw.randrange(KEYS)) for _ in range(RECORDS)]


@pytest.mark.parametrize("history", HISTORIES, ids=str)
def test_periods_equal_the_model(spark, history):
    records = draw_records(history)
    actual = {}
    for row in sorted(compute_history(spark, history, records), key=lambda row: row["_offset"]):
        actual.setdefault(row["key"], []).append(to_period(row))
    cases = {key: [item for item in enumerate(records) if item[1].key == key] for key in actual}
    assert_same_by_key(actual, expect_periods(history, enumerate(records)), cases)


def test_each_period_has_its_stored_id_and_only_current_ones_the_open_end(spark):
    rows = compute_history(spark, ARRIVALS, draw_records(ARRIVALS), **{"history.open.end": "9999-12-31"})
    numbers = Counter()
    for row in sorted(rows, key=lambda row: row["_offset"]):
        text = f"0 {row['key']} {to_period(row).start * 1000}"
        numbers[text] += 1
        digest = hashlib.sha256(f"{text} {numbers[text]}".encode()).digest()
        assert row["_period_id"] == int.from_bytes(digest[:8], "big", signed=True), row
        assert (row["_valid_to"].year == 9999) == row["_is_current"], row
    assert max(numbers.values()) > 1
