"""Files as pandas, Spark and DuckDB write them, and column names as people write them."""

import datetime
import json

import duckdb
import pandas
import pyarrow
import pytest
from pyarrow import parquet
from pyspark.sql import functions as F

from lakelog import InvalidRecords, Lake, types_like
from lakelog.model.mapping import RowMapping
from lakelog.model.records import Types
from lakelog.sources.table.changes import Changes, RemovedKeys, build_records

KEY = "order_id BIGINT"
VALUE = "customer STRING, amount DECIMAL(12,2), quantity INT, paid BOOLEAN, order_date DATE, updated_at TIMESTAMP"
QUERY = """SELECT * FROM (VALUES
    (1001, 'Ann/Berg', 1250.50, 3, true, DATE '2026-03-14', TIMESTAMP '2026-03-14 10:00:00'),
    (1002, 'Bo Lind', 19.90, NULL, false, DATE '2026-04-02', TIMESTAMP '2026-04-02 11:30:00.25')
) t(order_id, customer, amount, quantity, paid, order_date, updated_at)"""
ORDERS = [
    "{1001} {Ann/Berg, 1250.50, 3, true, 2026-03-14, 2026-03-14 10:00:00}",
    "{1002} {Bo Lind, 19.90, null, false, 2026-04-02, 2026-04-02 11:30:00.25}",
]


@pytest.fixture
def orders():
    """The orders as pandas holds them: floats for numbers with gaps, and timestamps for dates."""
    return duckdb.sql(QUERY).df().astype({"quantity": float, "order_date": "M8[ns]", "updated_at": "M8[ns]"})


@pytest.mark.long
def test_json_lines_of_pandas_spark_and_duckdb(spark, read_texts, orders, tmp_path):
    folder = tmp_path / "in"
    spark.sql(QUERY).coalesce(1).write.json(str(folder))
    duckdb.sql(f"COPY ({QUERY}) TO '{folder}/duckdb.json'")
    orders.to_json(folder / "pandas.json", orient="records", lines=True)
    orders.to_json(folder / "pandas-iso.json", orient="records", lines=True, date_format="iso", date_unit="ns")
    orders.rename(columns=lambda name: f"{name.upper()} ").to_json(folder / "upper.json", orient="records", lines=True)
    orders.to_json(folder / "whole-columns.json")
    *rows, problem = read_texts(str(folder), KEY, VALUE, format="json")
    assert rows == ORDERS * 5
    assert problem.endswith("to_json(orient='records')")


@pytest.mark.long
def test_json_arrays_of_pandas_and_duckdb(read_texts, orders, tmp_path):
    duckdb.sql(f"COPY ({QUERY}) TO '{tmp_path}/duckdb.json' (ARRAY true)")
    orders.to_json(tmp_path / "pandas.json", orient="records")
    records = [
        {"key": {"order_id": row.pop("order_id")}, "value": row} for row in json.loads(orders.to_json(orient="records"))
    ]
    (tmp_path / "records.json").write_text(json.dumps(records, indent=2))
    assert read_texts(sorted(tmp_path.glob("*.json")), KEY, VALUE) == ORDERS * 3


@pytest.mark.long
@pytest.mark.parametrize("form", ["csv", "parquet"])
def test_pandas_defaults_with_other_spellings_of_the_names(read_texts, orders, tmp_path, form):
    frame = orders.rename(columns={"order_id": "ORDER_ID", "customer": "customer ", "order_date": "Order Date"})
    getattr(frame.set_axis([4, 9]), f"to_{form}")(tmp_path / f"in.{form}")
    assert read_texts(tmp_path / f"in.{form}", KEY, VALUE) == ORDERS


@pytest.mark.long
def test_flat_rows_and_records_mix(parse_rows):
    records = [
        {"id": 1, "key": "OPS-1", "value": 5, "_timestamp": "1970-01-01T00:00:01Z"},
        {"Key": {"ID": 2}, "value": {"Key": "OPS-2"}, "timestamp": 7},
        {"id": 3, "key": None, "_tombstone": True},
        {"key": {"id": 4}},
        {"id": 5, "Value": 1, "VALUE": 2},
        {"id": 6, "Remarks": "x"},
        {"no": 7},
    ]
    rows = parse_rows(records, "id INT", "key STRING, value INT")
    rows = rows.selectExpr("key.id", "value", "unix_millis(timestamp)", "tombstone", "absent", "problem").collect()
    assert rows[:4] == [
        (1, ("OPS-1", 5), 1000, False, [], None),
        (2, ("OPS-2", None), 7, False, ["value"], None),
        (3, None, None, True, ["value"], None),
        (4, None, None, False, ["key", "value"], None),
    ]
    for row, reason in zip(rows[4:], ("differ only in case", "unknown field Remarks", "include id"), strict=True):
        assert reason in row.problem


@pytest.mark.long
def test_flat_json_for_single_types_and_many_fields(read_texts):
    wide = ", ".join(f"c{index} INT" for index in range(10))
    fields, ones = {f"c{index}": "1.0" for index in range(10)}, ", ".join("1" * 10)
    records = [{"key": "a", **fields, "o": fields}, {"key": "b", "o": {"c9": "x"}}, {"key": "c", "value": None}]
    assert read_texts(records, "STRING", f"{wide}, o STRUCT<{wide}>") == [
        f"a {{{ones}, {{{ones}}}}}",
        'value.o.c9 should be int but is "x"',
        "c",
    ]
    records = [{"a": 1, "b": 2, "value": 3, "x": 0}, {"a": 1, "b": 2, "valeu": 3}, {"a": 1, "bb": 2, "value": 3}]
    valid, misspelled, incomplete = read_texts(records, "a INT, b INT", "INT", policy="ignore")
    assert valid == "{1, 2} 3" and "unknown field valeu" in misspelled and "has no field b" in incomplete


@pytest.mark.long
def test_flat_metadata_beside_a_single_type_key_and_value(lake, parse_rows, write_file):
    records = [
        {"key": "a", "value": 1, "_tombstone": False, "_timestamp": "2026-03-14T10:00:00Z"},
        {"key": "b", "value": None, "_tombstone": True, "_timestamp": "2026-03-14T10:00:00Z"},
    ]
    table = write_file("in.csv", pandas.DataFrame(records).to_csv(index=False))
    columns = "problem", "key", "value", "tombstone", "unix_seconds(timestamp)"
    expected = [(None, "a", 1, False, 1773482400), (None, "b", None, True, 1773482400)]
    for source in (table, write_file("in.jsonl", *map(json.dumps, records))):
        assert parse_rows(source, "STRING", "INT").selectExpr(*columns).collect() == expected
    invalid = {
        "has an unknown field valeu": {"key": "a", "valeu": 1, "_partition": 0},
        "has an unknown field _tombstone": {"key": "a", "tombstone": False, "_tombstone": True},
        "has no key": {"value": 1, "_tombstone": False},
    }
    rows = parse_rows(list(invalid.values()), "STRING", "INT", policy="ignore").select("problem").collect()
    lake.create_topic("t", key="STRING", value="INT", settings={"unknown.columns": "ignore"})
    native = Lake(lake.root).topic("t")
    for (reason, record), row in zip(invalid.items(), rows, strict=True):
        assert reason in row.problem
        with pytest.raises(InvalidRecords, match=reason):
            native.append([record])
    native.append(records)
    assert lake.topic("t").read().orderBy("offset").selectExpr("NULL", *columns[1:]).collect() == expected


@pytest.mark.long
def test_directories_that_spark_wrote(spark, read_texts, tmp_path):
    for form in ("csv", "json", "parquet"):
        spark.sql(QUERY).coalesce(1).write.save(str(tmp_path / f"as-{form}"), form, header=True, compression="gzip")
        assert read_texts(tmp_path / f"as-{form}", KEY, VALUE) == ORDERS
    # DuckDB's timestamps have no zone, and Spark's do.
    duckdb.sql(QUERY).write_parquet(str(tmp_path / "duckdb.parquet"))
    spark.read.parquet(str(tmp_path / "duckdb.parquet")).withColumn(
        "updated_at", F.col("updated_at").cast("timestamp")
    ).write.parquet(str(tmp_path / "zoned"))
    assert read_texts([tmp_path / "duckdb.parquet", tmp_path / "zoned"], KEY, VALUE) == ORDERS * 2


@pytest.mark.long
def test_names_match_under_drift_and_mappings(read_texts, write_file):
    table = write_file("in.csv", "ID,key,Unit Price,extra", '1,a,"9,5",x', "2,b,1,y")
    records = [{"ID": 1, "key": "a", "Unit Price": "9,5", "extra": "x"}, {"id": 2, "key": "b", "Unit Price": 1}]
    lines = write_file("in.jsonl", *map(json.dumps, records))
    mapping = {"where": "`Unit Price` > 5", "select": "* EXCEPT (extra), `Unit Price` / 2 AS half"}
    types = "id INT", "key STRING, unit_price DECIMAL(4,2), half DECIMAL(4,2)"
    for path in (table, lines):
        assert read_texts(path, *types, policy="add", decimal_comma=True)[0] == "{1} {a, 9.50, null, x}"
        assert read_texts(path, *types, mapping=mapping, decimal_comma=True) == ["{1} {a, 9.50, 4.75}"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "text", "key", "value", "row"),
    [
        (
            "spaces.csv",
            "Part No,Unit Price (EUR),Sold\n1,2.5,14.03.2026",
            "Part No",
            "unit_price_eur DECIMAL(18,2), `Sold` DATE",
            "2.50, 2026-03-14",
        ),
        ("dots.csv", "part.no,price.net,rev-no\n1,3,2", "part.no", "`price.net` BIGINT, `rev-no` BIGINT", "3, 2"),
        ("key.csv", "id,key,summary\n1,OPS-1,lamp broken", "id", "key STRING, summary STRING", "OPS-1, lamp broken"),
        (
            "flat.jsonl",
            '{"ID": 1, "Net Price": 12.00, "value": "2026/03/14"}',
            "id",
            "net_price DECIMAL(18,2), value DATE",
            "12.00, 2026-03-14",
        ),
    ],
    ids=["spaces", "dots", "key", "json"],
)
def test_like_gives_types_that_load_the_sample(spark, read_texts, write_file, name, text, key, value, row):
    path = write_file(name, text)
    types = types_like(spark, path, [key])
    assert types["value"] == value
    assert read_texts(path, **types) == [f"{{1}} {{{row}}}"]


@pytest.mark.long
def test_key_column_named_key(lake, write_file):
    path = write_file("in.csv", "key,value", "OPS-1,12.50", "OPS-2,1.25")
    topic = lake.create_topic("t", like=path, key_columns=["key"])
    topic.append(path)
    topic.append([{"key": "OPS-1", "value": 1000.25}, {"key": {"key": "OPS-2"}, "tombstone": True}])
    topic.merge()
    assert topic.latest().selectExpr("key", "string(value)").collect() == [("OPS-1", "1000.25")]


@pytest.mark.long
@pytest.mark.parametrize("mapping", [{}, {"where": "id > 0"}])
def test_change_feed_deletes_a_row_with_a_column_named_key(spark, parse_rows, mapping):
    removed, added = (spark.sql(f"SELECT {number} AS id, 'OPS' AS key") for number in (1, 2))
    types = Types(added.select("id").schema, added.select("key").schema)
    changes = Changes(removed, added)
    records = build_records(changes, RemovedKeys(changes, added, types, RowMapping.of(**mapping)).tombstones)
    rows = parse_rows(records, "id INT", "key STRING", policy="ignore", mapping=mapping)
    assert rows.select("key.id", "tombstone").collect() == [(1, True), (2, False)]


@pytest.mark.long
def test_int96_timestamps_are_exact(read_texts, tmp_path):
    def write(name, times, data_type, **options):
        table = pyarrow.table({"id": [1] * len(times), "at": pyarrow.array(times, data_type)})
        parquet.write_table(table, tmp_path / name, **options)
        return tmp_path / name

    int96, extremes = {"use_deprecated_int96_timestamps": True}, [datetime.datetime.min, datetime.datetime.max]
    wide = write("a.parquet", extremes, pyarrow.timestamp("us"), **int96)
    nanos = write("b.parquet", [1000], pyarrow.timestamp("ns", "UTC"))
    assert read_texts([wide, nanos], "id INT", "at TIMESTAMP") == [
        "{1} {0001-01-01 00:00:00}",
        "{1} {9999-12-31 23:59:59.999999}",
        "{1} {1970-01-01 00:00:00.000001}",
    ]
    fine = write("c.parquet", [None, pandas.Timestamp(123456789)], pyarrow.timestamp("ns"), **int96)
    assert read_texts(fine, "id INT", "at TIMESTAMP") == [
        "{1} {null}",
        "at has nanoseconds, but timestamps store microseconds: 1970-01-01 00:00:00.123456789",
    ]
