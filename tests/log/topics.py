"""Create a topic, append to it and read its log."""

from __future__ import annotations

import uuid
from typing import Any

from pyspark.sql import SparkSession

from lakelog import Lake, Topic
from tests.conftest import CONNECT


def create_orders(lake: Lake, partitions: int = 2, **config: Any) -> Topic:
    return lake.create_topic("orders", key="STRING", value="STRING", partitions=partitions, settings=config)


def append_records(topic: Topic, *pairs: tuple[int, str, str | None], **kwargs: Any) -> None:
    topic.append([{"partition": partition, "key": key, "value": value, **kwargs} for partition, key, value in pairs])


def collect_records(frame: Any) -> list[tuple[int, int, str, str | None]]:
    return [(row["partition"], row["offset"], row["key"], row["value"]) for row in frame.collect()]


def count_jobs(spark: SparkSession, run: Any) -> tuple[int, Any]:
    """Return a call's Spark job count and result. The count is 0 on Spark Connect, which has no status tracker."""
    if CONNECT:
        return 0, run()
    context = spark.sparkContext
    group = uuid.uuid4().hex
    context.setJobGroup(group, "counted")
    try:
        result = run()
    finally:
        context.setLocalProperty("spark.jobGroup.id", None)
    return len(context.statusTracker().getJobIdsForGroup(group)), result
