"""A lookup returns the fresh rows of its keys, whatever their type, their number and the ordering rule."""

import random

import pytest

from lakelog.api.binding.access import get_context
from lakelog.latest import lookup
from lakelog.latest.fresh import read_fresh_rows, read_topic_state
from lakelog.latest.lookup import collect_keys, look_up_rows
from tests.tiers import keep_in_default

# The key's fields, their values for the number ``n``, and the ordering rule.
CASES = {
    "barriers": (
        "id INT, part STRING",
        ["n AS id", "if(n % 3 = 0, NULL, concat('é$', n % 4)) AS part"],
        {"order_by": "rev", "settings": {"tombstone.unversioned": "win_by_offset", "silver.buckets": 4}},
    ),
    "column": (
        "day DATE, price DECIMAL(9, 2)",
        ["date_from_unix_date(n * 400) AS day", "n AS price"],
        {"order_by": "rev"},
    ),
    "offset": ("id BINARY, share DOUBLE", ["unhex(md5(string(n))) AS id", "double(n) AS share"], {"partitions": 2}),
}


@pytest.mark.parametrize("case", keep_in_default(list(CASES), "barriers"))
def test_a_lookup_has_the_fresh_rows_of_its_keys(lake, spark, monkeypatch, case):
    key, fields, options = CASES[case]
    topic = lake.create_topic("t", key=key, value="rev INT", **options)
    chance = random.Random(5)

    def append():
        deletes = [f"({chance.randrange(40)}, {chance.choice(['NULL', 1, 2, 3])}, true)" for _ in range(20)]
        upserts = [f"({chance.randrange(40)}, {chance.randint(1, 3)}, false)" for _ in range(40)]
        values = ", ".join(chance.sample(deletes + upserts, 60))
        topic.append(
            spark.sql(f"FROM VALUES {values} AS t(n, rev, gone)").selectExpr(*fields, "rev", "gone AS _tombstone")
        )

    def check():
        wanted = spark.sql("SELECT explode(array(0, 3, 3, 4, 5, 6, 7, 8, 9, 10, 11, 30, 31, 32, 33, 34, 99)) AS n")
        wanted = wanted.selectExpr(*fields).selectExpr(f"CAST(struct(*) AS STRUCT<{key}>) AS key")
        state = read_topic_state(get_context(topic).log)
        expected = read_fresh_rows(get_context(topic).log, state).join(wanted, "key", "left_semi").collect()
        found = look_up_rows(get_context(topic).log, state, collect_keys(get_context(topic).log, wanted)).collect()
        assert {row.tombstone for row in expected} == {False, True}
        by_place = [{(row.partition, row.offset): row.asDict() for row in rows} for rows in (found, expected)]
        assert len(found) == len(expected) and by_place[0] == by_place[1]

    append()
    check()
    topic.merge()
    append()
    check()
    monkeypatch.setattr(lookup, "SINGLE_TASK_MAX_RECORDS", 3)
    monkeypatch.setattr(lookup, "BROADCAST_MAX_BYTES", 100)
    check()
