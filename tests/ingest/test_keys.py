"""A user-supplied key matches the stored key, for every type and local time zone."""

from __future__ import annotations

import time
from collections.abc import Iterator
from dataclasses import replace

import pytest
from pyspark.sql import functions as F

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.erasure.targets import KeyDigests
from lakelog.ingest.inputs import keys
from lakelog.latest.erasure import erased
from lakelog.model.records import Types, format_ddl, parse_declared_type

# (type, SQL literal, NDJSON value) for every key type.
EVERY_TYPE = [
    ("BOOLEAN", "true", True),
    ("TINYINT", "-7", -7),
    ("BIGINT", "9007199254740993", 9007199254740993),
    ("FLOAT", "0.1", 0.1),
    ("DOUBLE", "-0.0D", -0.0),
    ("DOUBLE", "'NaN'", "NaN"),
    ("DECIMAL(38,18)", "12345678901234567890.000000000000000001BD", "12345678901234567890.000000000000000001"),
    ("STRING", "'größe'", "größe"),
    ("BINARY", "X'00FF'", {"hex": "00ff"}),
    ("DATE", "DATE '0001-01-02'", "0001-01-02"),
    ("TIMESTAMP", "TIMESTAMP '2026-05-06 10:00:00.000001Z'", "2026-05-06T10:00:00.000001Z"),
    ("TIMESTAMP", "TIMESTAMP '0001-01-01 00:00:00Z'", "0001-01-01T00:00:00Z"),
    ("TIMESTAMP_NTZ", "TIMESTAMP_NTZ '2026-03-08 02:30:00.000001'", "2026-03-08T02:30:00.000001"),
]


@pytest.fixture
def new_york(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Set the process's time zone."""
    monkeypatch.setenv("TZ", "America/New_York")
    time.tzset()
    yield
    monkeypatch.undo()
    time.tzset()


@pytest.mark.long
def test_keys_of_every_type_match(lake: Lake, new_york: None) -> None:
    """Includes a TIMESTAMP_NTZ in the daylight saving gap, and an instant that is in year 0 in local time."""
    log = get_context(lake.create_topic("t", key="STRING", value="INT")).log
    fields = {
        f"f{n}": (kind, sql, value) for n, (kind, sql, value) in enumerate([*EVERY_TYPE, ("STRING", "NULL", None)])
    }
    whole = (
        ", ".join(f"{name} {kind}" for name, (kind, _, _) in fields.items()),
        f"named_struct({', '.join(f'{name!r}, CAST({sql} AS {kind})' for name, (kind, sql, _) in fields.items())})",
        {name: value for name, (_, _, value) in fields.items()},
    )
    for text, sql, value in [*EVERY_TYPE, whole]:
        kind = parse_declared_type(text, what="key")
        key = keys.parse_key(lake.spark, value, kind)
        rows = lake.spark.sql(f"SELECT CAST({sql} AS {format_ddl(kind)}) AS key")
        actual = rows.select(key.test(), F.expr(erased.build_key_digest_sql(log.uuid, kind))).collect()
        target = KeyDigests.from_keys(replace(log, types=Types(kind, log.types.value)), [value, key.shown])
        assert [tuple(row) for row in actual] == [(True, target.digest)], text


@pytest.mark.long
def test_erase_reports_nested_timestamp_key_in_statistics(lake: Lake, new_york: None) -> None:
    """Delta's statistics hold each file's minimum and maximum key, with timestamps truncated to milliseconds."""
    topic = lake.create_topic(
        "t", key="n TIMESTAMP_NTZ, day DATE, inner STRUCT<at: TIMESTAMP, by: STRING>", value="INT"
    )
    key = {
        "n": "2026-03-08T02:30:00.000001",
        "day": "0999-12-31",
        "inner": {"at": "2026-05-06T10:00:00.000001Z", "by": None},
    }
    other = {**key, "inner": {"at": "2026-05-06T10:00:00.000001Z", "by": "x"}}
    topic.append([{"key": key, "value": 1}, {"key": {**key, "day": "2026-01-01"}, "value": 2}])
    topic.merge()
    assert [record.value for record in topic.explain(key).partitions[0].records] == [1]
    assert [record for part in topic.explain(other).partitions for record in part.records] == []
    erased = topic.erase(key)
    assert (erased.removed["log"], erased.removed["silver"]) == (1, 1)
    assert [holder for holder in erased.held if holder.where.startswith("commit files of")] != [], [
        holder.where for holder in erased.held
    ]
    assert [row["value"] for row in topic.latest().collect()] == [2]
