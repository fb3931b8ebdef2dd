"""A source delivers whole rows with a flag or a time of its own, and the published table shows them as they are."""

import datetime
import json

import pytest

from lakelog import InvalidRecords, InvalidRequest, Lake
from lakelog.model.soft_deletes import SETTING, SOURCE, VALUES
from tests.ingest.debezium.streams import START_MS, postgresql
from tests.ingest.transforms.shop import succeed
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to
from tests.sources.kafka.test_moved_keys import build_kafka_frame

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")]
BY_TIME = {"key_columns": "id", "delete_when": "deleted_at IS NOT NULL", "soft_delete": "deleted_at"}
BY_FLAG = {"key_columns": "id", "order_by": "none", "delete_when": "is_deleted", "soft_delete": "is_deleted"}


def day(number):
    return datetime.datetime(2024, 1, number, tzinfo=datetime.UTC)


def read_rows(lake, *columns, table="published", topic="t"):
    name = f"delta.`{lake.root}/{topic}/{table}`" if "/" in lake.root else f"{lake.root}.{topic}_{table}"
    return sorted(tuple(row.values()) for row in lake.spark.table(name).select(*columns).toArrow().to_pylist())


@pytest.fixture
def deliver(tmp_path):
    """Return a function that writes a file to the folder ``in``, from words or from objects."""
    (tmp_path / "in").mkdir()

    def write(name, rows):
        lines = rows.split() if isinstance(rows, str) else map(json.dumps, rows)
        (tmp_path / "in" / name).write_text("".join(f"{line}\n" for line in lines))

    return write


def test_a_folder_of_changes_with_a_revert_and_an_erasure(lake, tmp_path, deliver):
    def read():
        return read_rows(lake, "id", "name", "town", "since", "is_deleted")

    header = "id,name,town,since,is_deleted"
    deliver("d1.csv", f"{header} 1,a,Ayr,1,false 2,b,Ely,1,true 3,c,Ayr,1,false 4,d,Ayr,1,false 5,,,,true")
    settings = {"insert.only.columns": "since"}
    config = lake.init("t", tmp_path / "in", sync=False, settings=settings, **BY_FLAG)
    lake.run(config)
    assert read()[1:] == [(2, "b", "Ely", 1, True), (3, "c", "Ayr", 1, False), (4, "d", "Ayr", 1, False)]

    deliver("d2.csv", f"{header} 1,bad,Bad,2,false 3,bad,Bad,2,false 6,bad,Bad,2,true")
    deliver("d3.csv", f"{header} 1,z,,3,true 3,,,,true 4,y,Ely,3,true 6,,,,true")
    lake.run(config)
    kept = [(1, "z", None, 1, True), (2, "b", "Ely", 1, True)]
    last = (4, "y", "Ely", 1, True)
    assert read() == [*kept, (3, "bad", "Bad", 1, True), last, (6, "bad", "Bad", 2, True)]
    topic = lake.topic("t")
    assert topic.get({"id": 2}) is None

    topic.revert("d2.csv", publish=True)
    assert read() == [*kept, (3, "c", "Ayr", 1, True), last]

    topic.erase({"id": 2})
    deliver("d4.csv", f"{header} 2,b,Ely,1,true")
    lake.run(config)
    assert [row[0] for row in read()] == [1, 3, 4]
    assert topic.verify().problems == []


def test_a_delete_with_only_its_key_and_a_tools_metadata(lake, tmp_path, deliver):
    header = "_airbyte_raw_id,_ab_cdc_lsn,_ab_cdc_deleted_at,id,name"
    deliver("2024_01_01_1704074400000_0.csv", f"{header} r1,1,,1,a r2,2,,2,b")
    deliver("2024_01_05_1704420000000_0.csv", f"{header} r3,3,2024-01-04,1, r4,4,2024-01-04,2,z r5,5,2024-01-04,7,")
    options = {"delete_when": "_ab_cdc_deleted_at IS NOT NULL", "soft_delete": "_ab_cdc_deleted_at"}
    lake.run(lake.init("t", tmp_path / "in", key_columns="id", order_by="_ab_cdc_lsn", sync=False, **options))
    assert read_rows(lake, "id", "name", "_ab_cdc_deleted_at") == [(1, "a", day(4)), (2, "z", day(4))]


@pytest.mark.parametrize("select", [None, "*, deleted_at AS _timestamp"])
def test_json_whose_first_file_has_no_delete(lake, tmp_path, deliver, select):
    deliver("d1.ndjson", [{"id": key, "name": "a", "town": "Ayr", "deleted_at": None} for key in (1, 2)])
    options = {**BY_TIME, "order_by": "none", "select": select}
    config = lake.init("t", tmp_path / "in", sync=False, **options)
    lake.run(config)
    rows = [{"id": 1, "name": "b", "deleted_at": "2024-01-04T00:00:00Z"}, {"id": 2, "deleted_at": "2024-01-05"}]
    deliver("d2.ndjson", rows)
    lake.run(config)
    assert read_rows(lake, "id", "name", "town", "deleted_at") == [(1, "b", "Ayr", day(4)), (2, "a", "Ayr", day(5))]
    if select is None:
        deliver("d3.ndjson", [{"id": 1, "name": "b", "deleted_at": "last week"}])
        with pytest.raises(InvalidRecords, match=r"deleted_at should be timestamp but is.*last week"):
            lake.run(config)


def test_dumps_with_a_history_over_spark_connect_in_a_catalog(spark, tmp_path, deliver):
    header = "id,name,updated_at,deleted_at"
    old = "2,b,2024-01-01,2024-01-01 3,c,2024-01-01, 5,e,2024-01-01, 6,f,2024-01-01,"
    deliver("t_2024-01-01.csv", f"{header} 1,a,2024-01-01, 4,d,2024-01-01, {old}")
    deliver("t_2024-01-09.csv", f"{header} 1,z,2024-01-04,2024-01-04 4,d,2024-01-01,2024-01-05 {old}")
    with create_schema(spark) as schema, connect_to(spark) as client:
        lake = Lake(client, schema)
        lake.run(lake.init("t", tmp_path / "in", order_by="updated_at", sync=True, history=True, **BY_TIME))
        flagged = [row for row in read_rows(lake, "id", "name", "deleted_at") if row[2]]
        assert flagged == [(1, "z", day(4)), (2, "b", day(1)), (4, "d", day(5))]
        periods = [row for row in read_rows(lake, "id", "name", "_valid_to", table="periods") if row[2]]
        assert [(key, name, end.day) for key, name, end in periods] == [(1, "a", 4), (4, "d", 5)]
        again = lake.topic("t").sync(str(tmp_path / "in" / "t_2024-01-09.csv"), delete_when=BY_TIME["delete_when"])
        assert (again.inserted, again.updated, again.deleted, again.unchanged) == (0, 0, 0, 3)


@pytest.mark.required
def test_a_revert_removes_the_flagged_rows_that_a_later_dump_lacks(lake, tmp_path, deliver):
    def read():
        return [row for row in read_rows(lake, "id", "name", "deleted_at") if row[2]]

    def read_periods():
        return [row for row in read_rows(lake, "id", "_valid_to", table="history") if row[1]]

    rest = "id,name,rev,deleted_at 5,e,1, 6,f,1, 7,g,1,"
    agreed = "3,y,2,2024-01-02"
    deliver("t_2024-01-01.csv", f"{rest} 1,a,1, 2,b,1,2024-01-01 3,c,1,")
    deliver("t_2024-01-05.csv", f"{rest} {agreed} 1,bad,2,2024-01-04 2,bad,2,2024-01-04 9,bad,2,2024-01-04")
    deliver("t_2024-01-09.csv", f"{rest} {agreed}")
    config = lake.init("t", tmp_path / "in", order_by="rev", sync=True, history=True, **BY_TIME)
    lake.run(config)
    assert read() == [(1, "bad", day(4)), (2, "bad", day(4)), (3, "y", day(2)), (9, "bad", day(4))]
    assert read_periods() == [(1, day(4)), (3, day(2))]

    lake.topic("t").revert("t_2024-01-05.csv", publish=True)
    reverted = read()
    assert [row[:2] for row in reverted] == [(1, "a"), (2, "b"), (3, "y")]
    assert reverted[1:] == [(2, "b", day(1)), (3, "y", day(2))]
    assert read_periods() == [(1, day(9)), (3, day(2))]
    deliver("t_2024-01-10.csv", f"{rest} {agreed}")
    lake.run(config)
    assert read() == reverted


def test_a_revert_keeps_the_timestamp_of_a_delete_that_a_later_dump_repeats(lake, tmp_path, deliver):
    deliver("t_2024-01-01.csv", "id,name,deleted_at 1,a, 2,b, 3,c,")
    deliver("t_2024-01-05.csv", "id,name,deleted_at 1,a,2024-01-02T00:00:00Z 2,bad, 3,c,")
    deliver("t_2024-01-09.csv", "id,name,deleted_at 1,a,2024-01-02T00:00:00Z 2,b, 3,c,")
    options = {**BY_TIME, "soft_delete": None, "select": "id, name, deleted_at AS _timestamp"}
    lake.run(lake.init("t", tmp_path / "in", order_by="none", sync=True, history=True, **options))
    lake.topic("t").revert("t_2024-01-05.csv", publish=True)
    assert read_rows(lake, "id", "_valid_to", table="history") == [(1, day(2)), (2, None), (3, None)]


def test_the_flag_is_the_ordering_column(lake, tmp_path, deliver):
    deliver("t_2024-01-01.csv", "id,name,deleted_at 1,a, 2,b, 3,c,2023-01-01T00:00:00Z")
    deliver("t_2024-01-09.csv", "id,name,deleted_at 1,z,2024-01-04T00:00:00Z 2,b, 3,c,2023-01-01T00:00:00Z")
    lake.run(lake.init("t", tmp_path / "in", order_by="deleted_at", sync=True, history=True, **BY_TIME))
    assert read_rows(lake, "id", "name", "deleted_at")[:2] == [(1, "z", day(4)), (2, "b", None)]
    assert read_rows(lake, "id", "_valid_to", table="history") == [(1, day(4)), (2, None)]
    # The later dump has all these rows too.
    before = read_rows(lake, "id", "name", "deleted_at")
    lake.topic("t").revert("t_2024-01-01.csv", publish=True)
    assert read_rows(lake, "id", "name", "deleted_at") == before


@pytest.mark.classic("The CLI starts its own session")
def test_a_topic_keeps_the_stored_values_until_it_follows_its_source(spark, cli, tmp_path, monkeypatch, deliver):
    def read():
        return read_rows(Lake(spark, str(tmp_path / "lake")), "id", "name", "deleted_at")

    monkeypatch.chdir(tmp_path)
    deliver("t_2024-01-01.csv", "id,name,deleted_at 1,a, 2,b,2024-01-01T00:00:00Z 3,c, 4,d,")
    init = "init t ./in --key-columns id --order-by none --sync --delete-when 'deleted_at IS NOT NULL'"
    init += " --select '*, deleted_at AS _timestamp' --soft-delete deleted_at"
    succeed(cli, init)
    config = tmp_path / "lakelog.toml"
    written = config.read_text()
    assert f'"{SETTING}" = "deleted_at TIMESTAMP"' in written
    succeed(cli, init)
    assert config.read_text() == written

    Lake(spark, str(tmp_path / "lake")).topic("t").configure({VALUES: "stored"})
    succeed(cli, f"{init} --replace --yes")
    deliver("t_2024-01-09.csv", "id,name,deleted_at 1,z,2024-01-04T00:00:00Z 2,b,2024-01-01T00:00:00Z 3,c, 4,d,")
    succeed(cli, "run --all")
    assert read() == [(1, "a", day(4)), (3, "c", None), (4, "d", None)]

    succeed(cli, f"topic configure t {VALUES}={SOURCE}")
    deliver("t_2024-01-10.csv", "id,name,deleted_at 1,z,2024-01-04T00:00:00Z 2,b,2024-01-01T00:00:00Z 3,c, 4,e,")
    succeed(cli, "run --all")
    expected = [(1, "z", day(4)), (2, "b", day(1)), (3, "c", None), (4, "e", None)]
    assert read() == expected
    succeed(cli, f"{init} --replace --yes")
    succeed(cli, "run --all")
    assert read() == expected


def test_a_topic_without_a_choice_stops_at_flagged_records_with_values(lake):
    topic = lake.create_topic("t", key="id INT", value="name STRING", settings={SETTING: "gone", VALUES: "fail"})
    rows = lake.spark.sql("SELECT * FROM VALUES (1, 'a', true), (2, 'b', true), (3, NULL, true) AS t(id, name, gone)")
    with pytest.raises(InvalidRequest, match=VALUES) as stopped:
        topic.append(rows, delete_when="gone")
    assert (stopped.value.details["examples"], topic.ends()) == (["id=1", "id=2"], {0: 0})
    topic.configure({VALUES: "stored"})
    assert topic.append(rows, delete_when="gone").warnings == {}


def test_a_dump_with_flagged_rows_stops_in_a_topic_without_a_choice(lake, write_file):
    topic = lake.create_topic("t", key="id INT", value="name STRING", settings={SETTING: "gone", VALUES: "fail"})
    dump = write_file("dump.csv", "id,name,gone", "1,a,false", "2,b,true")
    with pytest.raises(InvalidRequest, match=VALUES) as stopped:
        topic.sync(dump, delete_when="gone = 'true'")
    assert (stopped.value.details["examples"], topic.ends()) == (["id=2"], {0: 0})
    topic.resume(accept=stopped.value.details["accept"])
    assert topic.sync(dump, delete_when="gone = 'true'").inserted == 1


def test_a_delta_table_with_a_transform(spark, lake, tmp_path):
    table = f"delta.`{tmp_path}/current`"
    spark.sql(
        f"CREATE TABLE {table} USING delta TBLPROPERTIES (delta.enableChangeDataFeed = true) AS SELECT id, 'a' AS name,"
        " if(id = 3, TIMESTAMP'2024-01-01 00:00:00Z', NULL) AS deleted_at FROM range(1, 4)"
    )

    def clean(df):
        return df.selectExpr("id", "upper(name) AS name", "deleted_at")

    config = lake.init("t", tmp_path / "current", transform=clean, order_by="none", removed_rows="delete", **BY_TIME)
    lake.run(config)
    spark.sql(f"UPDATE {table} SET name = 'b', deleted_at = TIMESTAMP'2024-01-04 00:00:00Z' WHERE id = 1")
    lake.run(config)
    assert read_rows(lake, "id", "name", "deleted_at") == [(1, "B", day(4)), (2, "A", None), (3, "A", day(1))]


def test_change_events_outside_the_filter_stay_out(lake, tmp_path, deliver):
    def build(op, key, name, land, deleted_at, position):
        row = {"id": key, "name": name, "land": land, "deleted_at": deleted_at and f"{deleted_at}T00:00:00.000000Z"}
        return {"key": {"id": key}, "value": postgresql(op, row, position), "timestamp": START_MS}

    events = [("c", 1, "a", "UK", None), ("c", 2, "b", "UK", "2024-01-01"), ("c", 3, "c", "FR", "2024-01-01")]
    events.append(("u", 1, "z", "UK", "2024-01-04"))
    deliver("1.ndjson", [build(*event, position) for position, event in enumerate(events, 1)])
    lake.run(lake.init("t", tmp_path / "in", decode="debezium", where="land = 'UK'", **BY_TIME))
    assert read_rows(lake, "id", "name", "deleted_at") == [(1, "z", day(4)), (2, "b", day(1))]


def test_kafka_messages_and_partial_updates(spark, lake):
    settings = {"publish.table": True, SETTING: "gone", VALUES: SOURCE}
    topic = lake.create_topic("t", key="id INT", value="name STRING, town STRING", settings=settings)
    rows = [(1, "a", False), (2, "b", True), (1, "z", True), (3, "c", False)]
    messages = [
        ("t", 0, offset, b"%d" % key, json.dumps({"name": name, "town": "Ayr", "gone": gone}).encode(), START_MS)
        for offset, (key, name, gone) in enumerate(rows)
    ]
    topic.append(build_kafka_frame(spark, messages), decode={"value": "json"}, delete_when="gone")
    topic.append([{"id": 3, "name": "y", "gone": True}, {"id": 2, "town": "Ely"}], delete_when="gone", partial=True)
    topic.merge()
    topic.publish()
    assert read_rows(lake, "*") == [(1, "z", "Ayr", True), (2, "b", "Ely", False), (3, "y", "Ayr", True)]


def test_adopting_a_job_that_copies_flagged_rows(spark, lake, tmp_path, deliver):
    table = f"delta.`{tmp_path}/old`"
    spark.sql(f"CREATE TABLE {table} (id INT, name STRING, is_deleted BOOLEAN) USING delta")

    def run_old_job(name, rows):
        deliver(name, f"id,name,is_deleted {rows}")
        batch = spark.read.csv(str(tmp_path / "in" / name), "id INT, name STRING, is_deleted BOOLEAN", header=True)
        spark.sql(
            f"MERGE INTO {table} t USING {{batch}} s ON t.id = s.id"
            " WHEN MATCHED THEN UPDATE SET * WHEN NOT MATCHED THEN INSERT *",
            batch=batch,
        )

    run_old_job("d1.csv", "1,a,false 2,b,true 3,c,false")
    adopted = lake.adopt("t", str(tmp_path / "old"), source=tmp_path / "in", trial=True, sync=False, **BY_FLAG)
    run_old_job("d2.csv", "1,z,true 4,d,true")
    lake.run(adopted.configuration)
    assert read_rows(lake, "id", "name", "is_deleted") == sorted(map(tuple, spark.table(table).collect()))
