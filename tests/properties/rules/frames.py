"""Topics without tables, and DataFrames of Python values."""

import pyarrow
from pyspark.sql.types import StructType

from lakelog.model.config import TopicConfig
from lakelog.model.names import TableRef
from lakelog.model.ordering import OrderingRule
from lakelog.model.records import HEADERS, Types, parse_declared_type
from lakelog.model.topic_log import TopicLog
from lakelog.storage.workarounds.arrow_schemas import to_arrow_schema

ROOT = "/no-such-lake"


def describe_topic(spark, key, value, settings=None):
    """Describe a topic for the functions that read no table."""
    config = TopicConfig({name: str(text) for name, text in (settings or {}).items()}, {})
    return TopicLog(
        name="t",
        root=ROOT,
        uuid="id",
        spark=spark,
        table=TableRef.of(ROOT, "t", "bronze"),
        silver=TableRef.of(ROOT, "t", "silver"),
        types=Types(parse_declared_type(key, what="key"), parse_declared_type(value, what="value")),
        partitions=2,
        config=config,
        rule=OrderingRule.from_config(config),
    )


def to_frame(spark, schema, rows):
    """Build a DataFrame of one task from tuples. A time may be given in microseconds, and a date in days."""
    schema = StructType.fromDDL(schema) if isinstance(schema, str) else schema
    fields = to_arrow_schema(schema)
    arrays = [pyarrow.array([row[index] for row in rows], field.type) for index, field in enumerate(fields)]
    return spark.createDataFrame(pyarrow.table(arrays, schema=fields), schema).coalesce(1)


def to_records(log, partitions, encode_value=lambda value: value):
    """Turn the `oracle.Record`s of each partition into rows of the log, with their versions."""
    schema = StructType.fromDDL(f"partition INT, offset BIGINT, timestamp TIMESTAMP, headers {HEADERS}")
    schema.add("tombstone", "boolean").add("key", log.types.key).add("value", log.types.value)
    rows = [
        (index, offset, record.timestamp * 1000, record.headers, record.deletes, record.key, encode_value(record.value))
        for index, records in partitions.items()
        for offset, record in enumerate(records)
    ]
    constants = ["0 AS epoch", "string(NULL) AS control"]
    return to_frame(log.spark, schema, rows).selectExpr("*", f"{log.rule.version_sql()} AS version", *constants)


def collect(frame):
    """Return the rows as tuples. A struct is a dict, a map a list of pairs, and a timestamp is in UTC."""
    return list(zip(*(column.to_pylist() for column in frame.toArrow().columns), strict=True))


def assert_same_by_key(actual, expected, cases=None):
    """Compare two mappings. A failure shows the first few keys that differ, each with its entry in ``cases``."""
    keys = sorted((key for key in actual.keys() | expected.keys() if actual.get(key) != expected.get(key)), key=repr)
    shown = [
        f"{key}:\n  found    {actual.get(key)}\n  expected {expected.get(key)}\n  from     {(cases or {}).get(key)}"
        for key in keys[:5]
    ]
    assert not keys, "\n".join([f"{len(keys)} of {len(expected)} differ.", *shown])
