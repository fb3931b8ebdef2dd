"""Rows that would do lasting damage are hazards for every writer, and rows that only resemble them are not."""

import functools
import json
import re

import pyarrow
import pytest

from lakelog import Lake
from lakelog.errors import Invalid
from tests.job.catalogs import create_schema
from tests.log.topics import count_jobs
from tests.platforms.connect_server import connect_to

NAMES = ("id", "zip", "code", "at")
DAY = "2020-01-02"
STORED = [("A1", "1", "1", DAY), ("B ", "1", "1", DAY), ("B", "1", "1", DAY), ("N", "1", "1", None)]
# A known padded key, one without a twin, keys that have no ordering value yet, and zeros in a declared integer.
HARMLESS = [("B ", "1", "1", DAY), ("C ", "0", "1", DAY), ("N", "1", "1", None), ("D", "1", "007", None)]
HARMFUL = [
    ("A1", "1", "1", None),
    ("D", "1", "1", "2962-01-02"),
    ("A1 ", "1", "1", DAY),
    ("E", "02134", "007", DAY),
    ("E", "1", "1", None),
    (" E", "1", "1", DAY),
]
PROBLEMS = [
    " (like 1 other row): at is empty, so this update loses to the row that its key has.",
    ": at is '2962-01-02 00:00:00', so this row wins over every update of its key until then.",
    " (like 1 other row): id is 'A1 ', which becomes a second key beside 'A1'.",
    ": zip has leading zeros, but was inferred to be an integer, so '02134' becomes 2134.",
]
CONFIG = {
    "compaction.strategy": "column",
    "compaction.strategy.column": "at",
    "inferred.columns": "*,-code",
    "input.hazards": "ignore",
}


def to_records(rows):
    return [dict(zip(NAMES, row, strict=True)) for row in rows]


def create_topic(lake):
    topic = lake.create_topic("t", key="id STRING", value="code INT, zip BIGINT, at TIMESTAMP", settings=CONFIG)
    topic.append(pyarrow.Table.from_pylist(to_records(STORED)))
    topic.configure({"input.hazards": "fail"})
    return topic


@pytest.fixture
def write_csv(write_file):
    return lambda rows: write_file("in.csv", *[",".join(cell or "" for cell in row) for row in (NAMES, *rows)])


def reject(write, source, **options):
    with pytest.raises(Invalid) as caught:
        write(source, **options)
    return caught.value


def expect(unit, first):
    return [f"{unit} {number}{problem}" for number, problem in enumerate(PROBLEMS, first + len(HARMLESS))]


@pytest.mark.long
def test_both_writers_name_the_row_and_the_value(lake, write_csv):
    topic = create_topic(lake)
    path = write_csv(HARMLESS + HARMFUL)
    assert reject(topic.append, path).details["hazards"] == expect(f"{path}, line", 2)
    native = Lake(lake.root).topic("t")
    records = to_records(HARMLESS + HARMFUL)
    table = pyarrow.Table.from_pylist(records)
    assert reject(native.append, table).details["hazards"] == expect("record", 0)

    topic.configure({"input.hazards.allowed": "empty_order,future_order,padded_key"})
    error = reject(native.append, table)
    assert error.details["hazards"] == expect("record", 0)[3:]
    assert "'empty_order,future_order,padded_key,leading_zeros'" in error.fix
    assert native.append(to_records(HARMLESS)).offsets == {0: (4, 8)}
    # Records never stop.
    assert set(expect("record", 0)[3:]) <= set(native.append(records).warnings)


@pytest.mark.long
def test_padded_composite_key_in_json(lake, write_file):
    """The check joins on the parsed key. If Spark traces it back to the text, planning runs out of memory."""
    key = "site STRING, aisle STRING, shelf STRING, day DATE"
    topic = lake.create_topic("t", key=key, value="count INT", settings={"input.hazards": "fail"})
    rows = [{"site": site, "aisle": "2", "shelf": "C", "day": DAY, "count": 1} for site in ("A1", "A1 ")]
    path = write_file("in.json", *map(json.dumps, rows))
    (hazard,) = reject(topic.append, path).details["hazards"]
    assert "line 2: site is 'A1 '" in hazard


@pytest.mark.long
def test_json_and_dumps_over_spark_connect_in_a_catalog(spark, write_file, write_csv):
    with create_schema(spark) as schema, connect_to(spark) as client:
        topic = create_topic(Lake(client, schema))
        topic.merge()
        path = write_file("in.json", *map(json.dumps, to_records(HARMLESS + HARMFUL)))
        assert reject(topic.append, path, where="id != ''").details["hazards"] == expect(f"{path}, line", 1)
        topic.configure({"column.aliases": "sku=id"})
        path = write_file("in.json", json.dumps({"data": [{"sku": "A1 ", "zip": 1, "code": 1, "time": DAY}]}))
        assert reject(topic.append, path, record_path="data").details["aliases"] == "sku=id,time=at"
        dump = write_csv(HARMFUL[:4])
        hazards = reject(topic.sync, dump, confirm=True).details["hazards"]
        assert [hazard.partition(":")[0] for hazard in hazards] == [f"{dump}, line {line}" for line in (2, 3, 4, 5)]


@pytest.mark.long
def test_the_advised_mappings_give_the_right_rows(lake, write_csv):
    topic = create_topic(lake)
    path = write_csv([("A1\t", "2", "2", DAY), ("B", "3", "3", "2962-01-02")])
    options = dict(re.findall(r'(select|where) = "(.*?)"', reject(topic.load, path, identity="a").fix))
    topic.append(path, **options)
    path = write_csv([("B", "4", "4", None)])
    (select,) = re.findall(r'select = "(.*?)"', reject(topic.append, path).fix)
    topic.append(path, select=select.replace("VALUE", f"'{DAY}'"))
    assert dict(topic.latest(fresh=True).select("id", "zip").collect()) == {"A1": 2, "B": 4, "B ": 1, "N": 1}


@pytest.mark.long
def test_messages_and_record_timestamps(lake, write_file):
    config = {"compaction.strategy": "timestamp", "inferred.columns": "*", "input.hazards": "fail"}
    topic = lake.create_topic("t", key="id INT", value="qty INT", settings=config)
    frame = lake.spark.sql("""SELECT binary('017') AS key, binary('{"qty": 1}') AS value""")
    assert "'017' becomes 17" in str(reject(topic.append, frame, decode={"value": "json"}))
    path = write_file("in.json", '{"id": "017", "qty": 1}')
    assert "id has leading zeros" in str(reject(topic.append, path, decode="json"))
    for writer in (topic, Lake(lake.root).topic("t")):
        (notice,) = writer.append({"id": 1, "qty": 1, "_timestamp": 32503680000000}).warnings
        assert "record 0: timestamp is '3000-01-01 00:00:00'" in notice


@pytest.mark.long
def test_a_clean_batch_costs_no_job(lake, write_file):
    topic = create_topic(lake)
    jobs = []
    for hazards, unknown in (("ignore", "fail"), ("fail", "add")):
        # A repeated append of one file would be skipped.
        path = write_file(f"{hazards}.json", *map(json.dumps, to_records(STORED[:1])))
        topic.configure({"input.hazards": hazards, "unknown.columns": unknown})
        append = functools.partial(topic.append, path)
        # count_jobs names its group after the function, which therefore has to stay alive.
        jobs.append((count_jobs(lake.spark, append)[0], append))
    assert jobs[0][0] == jobs[1][0]


@pytest.mark.long
def test_a_total_is_suspicious_but_not_a_company_of_that_name(lake, write_file):
    topic = lake.create_topic("t", key="id STRING", value="city STRING, qty INT", settings={"input.hazards": "fail"})
    path = write_file("in.csv", "id,city,qty", "Total,Paris,1", "Eni,,2", "Grand Total,,3")
    error = reject(topic.append, path)
    assert error.problem.startswith(f"{path}, line 4: id is 'Grand Total'")
    (where,) = re.findall(r'where = "(.*?)"', error.fix)
    assert topic.append(path, where=where).records == 2
