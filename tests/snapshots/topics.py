"""Create topics for the tests of snapshots, restores and repairs."""

from __future__ import annotations

import datetime
import os
import re
import shutil
from pathlib import Path
from typing import Any

from pyspark.sql import functions as F

from lakelog import Lake, Topic
from lakelog.metadata.commit_metadata import get_metadata
from lakelog.storage import tables
from tests.conftest import NOON, Clock
from tests.templates import cache_lake

DAY = 86_400_000
LATE = [{"key": "k", "value": "late", "timestamp": NOON - 500, "partition": 0}]


@cache_lake
def create_topic(lake: Lake, **config: Any) -> Topic:
    """Create a topic with two partitions and string keys and values."""
    return lake.create_topic(
        "t",
        key="STRING",
        value="STRING",
        partitions=2,
        settings={name.replace("_", "."): v for name, v in config.items()},
    )


def append_records(topic: Topic, **values: str | None) -> None:
    """Append records to partition 0."""
    topic.append([{"key": key, "value": value, "partition": 0} for key, value in values.items()])


def read_live(topic: Topic, at: Any = None) -> dict[str, str]:
    """Return the live rows as a dict."""
    return {row["key"]: row["value"] for row in topic.latest(at).collect()}


@cache_lake
def create_with_expired_tombstone(lake: Lake, name: str = "t") -> Topic:
    """Create a topic in which the tombstone of k has expired and silver retains only its version."""
    config = {"compaction.strategy": "timestamp", "min.cleanable.dirty.ratio": "0", "delete.retention.ms": str(DAY)}
    orders = lake.create_topic(name, key="STRING", value="STRING", settings=config)
    orders.append([{"key": key, "value": "old", "timestamp": NOON - 1000} for key in ("k", "a")])
    orders.append([{"key": "k", "value": None, "timestamp": NOON - 100}])
    orders.roll()
    orders.append([{"key": "b", "value": "1", "timestamp": NOON}])
    orders.merge()
    orders.clean(force=True)
    lake.clock.tick(2 * DAY)  # type: ignore[attr-defined]
    assert orders.clean(force=True).expired == 1
    return orders


def restore_bronze(orders: Topic, version: int) -> None:
    """RESTORE bronze, bypassing lakelog."""
    orders.spark.sql(f"RESTORE TABLE {orders.bronze.sql()} TO VERSION AS OF {version}").collect()


def read_version(orders: Topic) -> int:
    return int(tables.read_history(orders.spark, orders.bronze, 1)[0]["version"])


def find_intent_version(orders: Topic, kind: str = "intent") -> int:
    """Return the version of the newest commit that started an operation."""
    return next(
        int(row["version"])
        for row in tables.read_history(orders.spark, orders.bronze, 1000)
        if get_metadata(row).get("lakelog") == kind
    )


@cache_lake
def create_truncated_topic(lake: Lake) -> Topic:
    """Create a topic truncated to snapshot s (offset 2 of partition 0), with one later record."""
    orders = create_topic(lake)
    append_records(orders, a="1", b="1")
    orders.snapshot("s")
    append_records(orders, c="1")
    orders.truncate("s")
    orders.merge()
    return orders


def copy_backdated(lake: Lake, clock: Clock, days: int, *, checkpoints: bool = False) -> Lake:
    """Advance the clock and return a copy of the lake with every file, commit and removal backdated.

    A copy is needed because Delta caches by path. ``checkpoints`` allows checkpoint files, whose removal times are not
    backdated.
    """
    clock.tick(days * DAY)
    later = shutil.copytree(lake.root, f"{lake.root}-later")
    for folder, _, names in os.walk(later):
        for path in (Path(folder, name) for name in names):
            if path.match(".*.json.crc"):
                path.unlink()  # The commit file is about to change.
                continue
            seen = path.stat().st_mtime - days * 86_400
            if path.suffix == ".json" and path.parent.name == "_delta_log":
                text = re.sub(
                    r'"deletionTimestamp":(\d+)',
                    lambda match: f'"deletionTimestamp":{int(match[1]) - days * DAY}',
                    path.read_text(),
                )
                path.write_text(text)
            os.utime(path, (seen, seen))
        assert checkpoints or not any(name.endswith(".checkpoint.parquet") for name in names), (
            "checkpoints also contain removal times"
        )
    return Lake(lake.spark, str(later), clock=clock)


def read_commit_time(topic: Topic, version: int) -> str:
    """Return a latest-table version's commit time plus 1 ms, in ISO 8601."""
    rows = topic.spark.sql(f"DESCRIBE HISTORY {topic.silver.sql()}").filter(F.col("version") == version)
    ms = rows.select(F.unix_millis("timestamp")).collect()[0][0] + 1
    return datetime.datetime.fromtimestamp(ms / 1000, tz=datetime.UTC).isoformat()
