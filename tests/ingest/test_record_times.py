"""A DATE can be a record's timestamp, with Spark and without."""

import datetime

import pyarrow

from lakelog.ingest.values.conversion import convert_timestamp

DAY = datetime.date(2024, 1, 4)
MIDNIGHT = datetime.datetime(2024, 1, 4, tzinfo=datetime.UTC)


def test_without_spark(stored):
    topic = stored.topic("orders")
    topic.append(pyarrow.table({"id": [77], "_timestamp": [DAY]}))
    assert [row["_timestamp"] for row in topic.to_arrow(fresh=True).to_pylist() if row["id"] == 77] == [MIDNIGHT]


def test_with_spark(spark):
    rows = spark.sql(f"SELECT DATE'{DAY}' AS day")
    stamp, problem = convert_timestamp(rows["day"], rows.schema["day"].dataType, "day", text=False)
    assert rows.select(stamp.alias("stamp"), problem.alias("problem")).toArrow().to_pylist() == [
        {"stamp": MIDNIGHT, "problem": None}
    ]
