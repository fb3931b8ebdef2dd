"""Helpers for tests of published tables."""

from __future__ import annotations

import json

from deltalake import DeltaTable

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.publishing import target
from tests.templates import cache_lake

# What Delta itself changes in a table's metadata.
BOOKKEEPING = (
    "delta.identity.highWaterMark",
    "delta.columnMapping.maxColumnId",
    "delta.requireCheckpointProtectionBeforeVersion",
)


def create_customers(lake, published=True, *, name="customers", value="email STRING", partitions=1, **settings):
    config = {"publish.table": published, **{key.replace("_", "."): text for key, text in settings.items()}}
    return lake.create_topic(name, key="id BIGINT", value=value, partitions=partitions, settings=config)


def put(topic, **emails):
    """Append and merge rows given as ``k1="a@x"``. None deletes the key."""
    writer = Lake(topic.root, clock=get_context(topic).clock).topic(topic.name) if "/" in topic.root else topic
    writer.append(
        [
            {"key": {"id": int(name[1:])}, "value": email and {"email": email}, "tombstone": email is None}
            for name, email in emails.items()
        ]
    )
    return topic.merge()


@cache_lake
def create_published(lake):
    """Create a topic whose rows 1 to 4 are published beside it."""
    customers = create_customers(lake)
    put(customers, k1="a", k2="b", k3="c", k4="d")
    customers.publish()
    return customers


def get_name(topic):
    return target.locate(get_context(topic).log).sql()


def read_published(topic):
    return sorted(tuple(row) for row in topic.spark.table(get_name(topic)).collect())


def read_feed(topic, version):
    reader = topic.spark.read.format("delta").options(readChangeFeed=True, startingVersion=version)
    rows = reader.table(get_name(topic)).drop("_commit_version", "_commit_timestamp").collect()
    return sorted(tuple(row) for row in rows)


def describe(spark, name):
    """Read a table's definition, with its columns from the Delta log."""
    detail = spark.sql(f"DESCRIBE DETAIL {name}").first().asDict()
    fields = json.loads(DeltaTable(detail["location"].removeprefix("file:")).schema().to_json())["fields"]
    for entries in [detail["properties"], *(field["metadata"] for field in fields)]:
        for entry in BOOKKEEPING:
            entries.pop(entry, None)
    kept = ("id", "description", "location", "partitionColumns", "clusteringColumns", "properties", "minReaderVersion")
    return {item: detail[item] for item in kept} | {
        "columns": {field["name"]: field for field in fields},
        "features": set(detail["tableFeatures"]) - {"checkpointProtection"},
    }


def summarize(result):
    return result.method, result.inserted, result.updated, result.deleted
