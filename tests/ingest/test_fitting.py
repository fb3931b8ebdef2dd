"""Inferred types widen as far as the input needs, in every format."""

import datetime
from decimal import Decimal

import pyarrow
import pytest
from pyarrow import parquet

from lakelog import InvalidRecords, InvalidRequest
from lakelog.ingest.inputs.fitting import fit_types
from lakelog.model.widening import plan_type_changes
from lakelog.storage import frames

# The current type, the texts in a file, and the type that holds them.
CASES = [
    ("DECIMAL(18,2)", ("1.29999995", "100"), "decimal(24,8)"),
    ("DECIMAL(18,2)", ("1.2500", "0"), "decimal(18,2)"),
    ("DECIMAL(18,2)", ("1e-20", "1"), "decimal(36,20)"),
    ("DECIMAL(18,2)", ("1e-30", "1"), "decimal(18,2)"),
    ("DECIMAL(18,2)", ("1" * 20 + ".125", "1"), "decimal(27,3)"),
    ("INT", ("3000000000", "1"), "bigint"),
    ("BIGINT", ("2.5", "1"), "decimal(22,2)"),
    ("BIGINT", ("9" * 19, "1"), "decimal(20,0)"),
    ("BIGINT", ("1" * 30, "1"), "decimal(34,0)"),
    ("BIGINT", ("A7", "1"), "bigint"),
    ("DATE", ("2026-05-06T10:00:00Z", "2026-05-06"), "timestamp_ntz"),
    ("DATE", ("2026-05-06", "2026-05-06 00:00"), "date"),
]


def test_types_widen_without_loss(spark, parse_rows, write_file):
    names = [f"c{index}" for index in range(len(CASES))]
    lines = [",".join(["1", *(texts[row] for _, texts, _ in CASES)]) for row in (0, 1)]
    path = write_file("in.csv", ",".join(["id", *names]), *lines)
    ddl = ", ".join(f"{name} {case[0]}" for name, case in zip(names, CASES, strict=True))
    value = frames.parse_type(spark, ddl, what="value")
    fitted = fit_types(value, names, lambda trial: parse_rows(path, "id INT", trial.simpleString()))
    assert [field.dataType.simpleString() for field in fitted] == [case[2] for case in CASES]
    assert len(plan_type_changes(value, fitted)) == 8


@pytest.mark.long
def test_append_widens_an_inferred_column(lake, write_file):
    topic = lake.create_topic("t", key="id INT", value="n INT", settings={"inferred.columns": "n"})
    (notice,) = topic.append(write_file("1.csv", "id,n", "1,1.125")).warnings
    assert "the topic now has n decimal(13,3)" in notice
    assert topic.latest(fresh=True).first()["n"] == Decimal("1.125")


@pytest.mark.long
def test_nested_json_and_parquet(lake, write_file, tmp_path):
    config = {"inferred.columns": "geo,n,at,cost", "quality.on.failure": "quarantine"}
    topic = lake.create_topic("t", key="id INT", value="geo STRUCT<xy: ARRAY<BIGINT>>, n INT, own INT", settings=config)
    line = '{"id": 1, "op": "I", "geo": {"xy": [1, 2.125]}, "at": "2026-05-06T10:00:00Z", "cost": null}'
    assert topic.append(write_file("1.json", line), delete_when="op = 'D'").records == 1
    parquet.write_table(pyarrow.table({"id": [2], "n": [2**40], "cost": [0.5]}), tmp_path / "2.parquet")
    assert topic.append(str(tmp_path / "2.parquet")).records == 1
    assert topic.types.value.simpleString() == (
        "struct<geo:struct<xy:array<decimal(23,3)>>,n:bigint,own:int,at:timestamp,cost:double>"
    )
    rows = sorted(topic.latest(fresh=True).selectExpr("id", "geo.xy", "n", "date(at)").collect())
    assert rows == [(1, [1, Decimal("2.125")], None, datetime.date(2026, 5, 6)), (2, None, 2**40, None)]


@pytest.mark.long
def test_rejected_input_changes_no_type(lake, write_file):
    topic = lake.create_topic("t", key="id INT", value="n INT, own INT", settings={"inferred.columns": "n,later"})
    with pytest.raises(InvalidRecords, match="own should be int but is 1.5"):
        topic.append(write_file("1.csv", "id,n,own,later", "1,1.5,1.5,x"))
    with pytest.raises(InvalidRequest, match="Unknown column other"):
        topic.append(write_file("2.csv", "id,n,own,other", "1,1.5,1,x"))
    assert lake.topic("t").types.value.simpleString() == "struct<n:int,own:int>"
    assert topic.append(write_file("3.csv", "id,n,own,later", "1,,NULL,"), null="NULL").records == 1


@pytest.mark.long
def test_typed_times_widen_inferred_dates(lake, spark):
    value = "day DATE, stops ARRAY<STRUCT<at: DATE>>"
    topic = lake.create_topic("t", key="id INT", value=value, settings={"inferred.columns": "day,stops"})
    for key, time in enumerate(["DATE '2026-05-06'", "TIMESTAMP '2026-05-07 10:30:00+02:00'"]):
        topic.append(spark.sql(f"SELECT {key} AS id, {time} AS day, array(struct({time} AS at)) AS stops"))
    rows = sorted(topic.latest(fresh=True).selectExpr("id", "string(day)", "string(stops[0].at)").collect())
    assert rows == [
        (0, "2026-05-06 00:00:00", "2026-05-06 00:00:00"),
        (1, "2026-05-07 08:30:00", "2026-05-07 08:30:00"),
    ]
