"""Soft deletes from a folder of changes, from change events, and from Kafka's tombstones."""

import datetime

import pytest
from deltalake import DeltaTable

from tests.conftest import NOON
from tests.ingest.debezium.streams import append, create_vans, postgresql, van
from tests.sources.kafka.test_moved_keys import build_kafka_frame

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")]
SETTINGS = {"publish.table": True, "soft.delete.column": "gone"}


def read_rows(topic, *columns):
    table = DeltaTable(f"{topic.root}/{topic.name}/published").to_pyarrow_table(
        engine="datafusion", columns=list(columns)
    )
    return sorted(tuple(row.values()) for row in table.to_pylist())


def publish(topic):
    topic.merge()
    topic.publish()
    return read_rows(topic, "id", "name", "gone")


def test_a_folder_whose_own_flag_marks_the_deletes(lake, tmp_path):
    folder = tmp_path / "in"
    folder.mkdir()

    def deliver(number, rows, header="id,name,rev,gone"):
        (folder / f"{number}.csv").write_text("\n".join([header, *rows.split()]) + "\n")

    def read():
        return read_rows(topic, "id", "name", "rev", "gone")

    # One backlog, in which 7 is deleted before its row arrives, and 1 twice.
    deliver(8, "1,a,1,false 2,a,1,false 3,a,1,false")
    deliver(9, "1,b,2,false 6,new,2,false")
    deliver(10, "1,,3,true 6,,3,true 7,,3,true")
    deliver(11, "1,,4,true 7,late,2,false 2,,4,true")
    options = {"key_columns": "id", "order_by": "rev", "delete_when": "gone", "soft_delete": "gone"}
    config = lake.init("people", folder, **options)
    lake.run(config)
    topic = lake.topic("people")
    first = [(1, "b", 4, True), (2, "a", 4, True), (3, "a", 1, False), (6, "new", 3, True)]
    assert read() == first

    good = topic.snapshot("good")
    deliver(12, "2,back,5,false,Ayr 3,,5,true,", header="id,name,rev,gone,town")
    lake.run(config)
    assert read() == [first[0], (2, "back", 5, False), (3, "a", 5, True), first[3]]
    assert read_rows(topic, "id", "town") == [(1, None), (2, "Ayr"), (3, None), (6, None)]
    topic.refresh()
    topic.restore(good, publish=True)
    assert read() == first

    # The values of 1 and 2 are in files that are gone.
    for number in (8, 9, 12):
        (folder / f"{number}.csv").unlink()
    config = lake.init("people", folder, replace=True, **options)
    topic = lake.topic("people")
    lake.run(config)
    assert read() == first


def test_the_flag_can_have_the_times_of_the_source(lake, tmp_path):
    folder = tmp_path / "in"
    folder.mkdir()
    (folder / "1.csv").write_text("id,name,deleted_at\n1,a,\n2,a,\n1,,2020-01-05T06:00:00Z\n")
    options = {"key_columns": "id", "order_by": "none", "delete_when": "deleted_at IS NOT NULL"}
    lake.run(lake.init("people", folder, soft_delete="deleted_at", **options))
    deleted = datetime.datetime(2020, 1, 5, 6, tzinfo=datetime.UTC)
    assert read_rows(lake.topic("people"), "id", "name", "deleted_at") == [(1, "a", deleted), (2, "a", None)]


def test_rows_that_leave_a_table_with_a_transform(spark, lake, tmp_path):
    table = f"delta.`{tmp_path}/current`"
    spark.sql(
        f"CREATE TABLE {table} USING delta TBLPROPERTIES (delta.enableChangeDataFeed = true) AS"
        " SELECT id, 'a' AS name, 1 AS rev FROM range(1, 4)"
    )

    def clean(df):
        return df.selectExpr("id", "upper(name) AS name", "rev")

    options = {"key_columns": "id", "order_by": "rev", "removed_rows": "delete", "soft_delete": "gone"}
    config = lake.init("people", tmp_path / "current", transform=clean, **options)
    lake.run(config)
    spark.sql(f"UPDATE {table} SET name = 'b', rev = 2 WHERE id = 1")
    spark.sql(f"DELETE FROM {table} WHERE id = 1")
    spark.sql(f"UPDATE {table} SET id = 4 WHERE id = 2")
    lake.run(config)
    rows = read_rows(lake.topic("people"), "id", "name", "rev", "gone")
    assert rows == [(1, "B", 2, True), (2, "A", 1, True), (3, "A", 1, False), (4, "A", 1, False)]


def test_change_events_and_a_truncate(lake, tmp_path):
    topic = create_vans(lake, **SETTINGS)
    # The row of a delete has only the key.
    changes = [("c", 1, "a"), ("c", 2, "a"), ("c", 3, "a"), ("u", 1, "b"), ("d", 1, None)]
    messages = [postgresql(op, van(key, name), 10 * at) for at, (op, key, name) in enumerate(changes, 1)]
    append(topic, tmp_path, *messages)
    # The connector restarts, and repeats the last two changes.
    later = [*messages[3:], postgresql("t", None, 60), postgresql("c", van(3, "back"), 70)]
    append(topic, tmp_path, *later, options={"truncate.handling.mode": "delete"})
    assert publish(topic) == [(1, "b", True), (2, "a", True), (3, "back", False)]


def test_tombstones_from_kafka(lake, spark):
    topic = lake.create_topic("t", key="id INT", value="name STRING", partitions=2, settings=SETTINGS)
    messages = [(1, b"a"), (2, b"a"), (1, b"b"), (1, None), (9, None), (1, None), (2, None), (2, b"back"), (2, None)]
    rows = [
        ("t", key % 2, offset, b"%d" % key, name and b'{"name": "%s"}' % name, NOON + offset)
        for offset, (key, name) in enumerate(messages)
    ]
    topic.append([{"id": 4, "name": "d"}])
    for batch in (rows[:5], rows[5:]):
        topic.append(build_kafka_frame(spark, sorted(batch)), decode={"value": "json"})
    flagged = [(1, "b", True), (2, "back", True)]
    assert publish(topic) == [*flagged, (4, "d", False)]

    # The setting is removed by mistake. Its column stays in the table, and is not taken for the user's own.
    topic.configure({"soft.delete.column": ""})
    assert publish(topic) == [(4, "d", False)]
    topic.configure({"soft.delete.column": "gone"})
    assert publish(topic) == [*flagged, (4, "d", False)]
