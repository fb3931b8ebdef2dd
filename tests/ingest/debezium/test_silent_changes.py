"""What a change stream leaves out or repeats gives the right published rows, or stops before the write."""

import json
import re

import pytest

from lakelog import InvalidRequest, Lake
from lakelog.checks.cdc_order import REDELIVERED
from lakelog.model.acceptance import get_kind
from tests.ingest.change_formats.test_messages import build_dms, build_maxwell, build_mongodb
from tests.ingest.debezium.streams import (
    START_MS,
    Stream,
    append,
    build_event,
    create_vans,
    postgresql,
    read_rows,
    van,
    write_lines,
)
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to
from tests.tiers import require_in_ci

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")]
BY_ARRIVAL = {"compaction.strategy": "offset"}


def with_schema(op, row, lsn, default=None, **arguments):
    """Return a change whose schema has the row's columns. All but the id are text, and ``tier`` has the default."""
    fields = [{"field": name, "type": "int64" if name == "id" else "string"} for name in row]
    fields = [{**field, "default": default} if field["field"] == "tier" else field for field in fields]
    schema = {"type": "struct", "fields": [{"field": "after", "type": "struct", "fields": fields}]}
    return {"schema": schema, "payload": postgresql(op, row, lsn, second=lsn, **arguments)}


def flatten(op, key, name, lsn, second, **fields):
    return {
        **van(key, name),
        "__op": op,
        "__lsn": lsn,
        "__table": "vans",
        "__ts_ms": START_MS + 1000 * second,
        **fields,
    }


def test_a_column_that_is_added_with_a_default(lake, tmp_path):
    stream = Stream(lake, tmp_path, **{"unknown.columns": "add"})
    old = [with_schema("c", van(key, "a"), key) for key in (1, 2)]
    append(stream.topic, tmp_path, *old)
    new = with_schema("u", van(1, "b") | {"tier": "gold"}, 10, "basic")
    stream.send(new)
    stream.stop("added tier with a default, but it is NULL in 1 row .* For example: id=2.*incremental snapshot")
    assert lake.topic("vans").types.value.names == ["name"]
    # With a snapshot of the other row, nothing is left to stop for, even if old messages are redelivered.
    snapshot = with_schema("r", van(2, "a") | {"tier": "basic"}, 20, "basic", snapshot="incremental")
    append(stream.topic, tmp_path, new, old[0], snapshot)
    stream.run()
    assert stream.read("tier") == {1: "gold", 2: "basic"}


@pytest.mark.required
def test_both_schemas_in_the_first_load(lake, tmp_path):
    topic = create_vans(lake, value="name STRING, tier STRING, note STRING")
    old = [with_schema("c", van(key, "a") | {"note": note}, key) for key, note in ((1, "x"), (2, "x"), (3, None))]
    with pytest.raises(InvalidRequest) as stopped:
        append(topic, tmp_path, *old, with_schema("u", van(1, "b") | {"tier": "gold"}, 10, "basic"))
    dropped, added = stopped.value.details["hazards"]
    assert "no longer has the column note, but its value stays in 1 row" in dropped
    assert "added tier with a default, but it is NULL in 2 rows" in added


@pytest.mark.required
def test_a_column_that_is_renamed_within_a_batch(lake, tmp_path):
    topic = create_vans(lake, **{"unknown.columns": "add"})
    changes = [postgresql("c", van(1, "a"), 1), postgresql("c", {"id": 2, "title": "b"}, 2)]
    with pytest.raises(InvalidRequest, match="from the column name to title") as stopped:
        append(topic, tmp_path, *changes)
    append(topic, tmp_path, *changes, select=re.search(r'select "(.*?)"', stopped.value.fix)[1])
    assert sorted(topic.latest(fresh=True).select("id", "name").collect()) == [(1, "a"), (2, "b")]
    # A column that is only added replaces none.
    append(topic, tmp_path, postgresql("u", van(1, "c"), 3), postgresql("u", van(2, "d") | {"tier": "gold"}, 4))
    assert lake.topic("vans").types.value.names == ["name", "tier"]


def test_a_column_that_is_dropped_between_two_runs(lake, tmp_path):
    stream = Stream(lake, tmp_path, value="name STRING, note STRING")
    first = with_schema("c", van(1, "a"), 1)
    append(stream.topic, tmp_path, first, with_schema("c", van(2, "a") | {"note": "x"}, 2))
    # This is from before the column was added.
    append(stream.topic, tmp_path, first)
    stream.send(with_schema("c", van(3, "a"), 10))
    stream.topic.resume(accept=stream.stop("no longer has the column note.* For example: id=2"))
    stream.run()
    assert stream.read("note") == {1: None, 2: "x", 3: None}


@pytest.mark.parametrize("strategy", require_in_ci(["offset", "timestamp", "column"], "timestamp"))
def test_an_unfinished_redelivery_changes_no_row(lake, tmp_path, strategy):
    settings = {"compaction.strategy": strategy, "compaction.strategy.column": "name"}
    stream = Stream(lake, tmp_path, **settings)
    changes = [("c", 1, "a"), ("c", 2, "a"), ("u", 1, "b"), ("d", 2, "a")]
    sent = [postgresql(op, van(key, name), lsn, second=lsn) for lsn, (op, key, name) in enumerate(changes, 1)]
    again = [{**message, "ts_ms": START_MS + 60_000} for message in sent]
    assert REDELIVERED in append(stream.topic, tmp_path, *sent, again[0])
    stream.send(*again[:2])
    assert stream.run() == {1: "b"}


def test_a_flattened_insert_that_waited_for_a_delete(lake, tmp_path):
    def change(op, key, name, lsn, second):
        return flatten(op, key, name, lsn, second, __deleted=str(op == "d").lower())

    stream = Stream(lake, tmp_path)
    redelivered = change("c", 2, "gone", 200, 2)
    deletes = [change("d", key, "", 300 + key, 5) for key in (1, 2, 3)]
    append(stream.topic, tmp_path, change("c", 1, "old", 100, 1), redelivered, *deletes)
    waited, late = change("c", 1, "new", 250, 5), change("c", 3, "late", 150, 1)
    stream.send(waited, {**redelivered, "__ts_ms": START_MS + 9000}, late, deletes[0])
    assert stream.run() == {1: "new"}


def test_a_tombstone_that_is_the_only_trace_of_a_delete(lake, tmp_path):
    stream = Stream(lake, tmp_path)
    # The tombstone of a delete event in the previous file is harmless.
    assert "have their own events" in append(stream.topic, tmp_path, None, postgresql("c", van(1, "a"), 1))
    with pytest.raises(InvalidRequest, match="1 tombstone without a key or a table"):
        append(stream.topic, tmp_path, flatten("u", 1, "b", 2, 2), None)
    stream.send(flatten("u", 1, "b", 2, 2), {"key": {"id": 1}, "value": None})
    assert list(map(get_kind, stream.stop("deleted row would stay", {"table": "vans"}))) == ["lost_delete"]
    assert stream.run() == {}


def test_a_snapshot_without_positions_that_lacks_a_key(lake, tmp_path):
    def read(key, mark, second):
        return build_event("r", van(key, mark), {"table": "vans", "snapshot": mark}, second=second)

    stream = Stream(lake, tmp_path)
    append(stream.topic, tmp_path, read(1, "first", 1), read(2, "true", 2))
    append(stream.topic, tmp_path, read(3, "last", 3), read(1, "first", 60))
    stream.send(build_event("c", van(4, "new"), {"table": "vans"}, second=62), read(3, "last", 61))
    stream.stop("without 1 key that the topic has. For example: id=2")
    assert stream.run({"snapshot.missing.keys": "delete"}) == {1: "first", 3: "last", 4: "new"}


def test_a_truncate_without_a_position_in_one_of_several_partitions(lake, tmp_path):
    def load(*changes):
        messages = []
        for partition, kind, key, second in changes:
            message = build_dms(kind, van(key, "a"))
            message["metadata"]["timestamp"] = f"2020-02-02T10:00:0{second}Z"
            messages.append((json.dumps(message), partition))
        frame = lake.spark.createDataFrame(messages, "value STRING, partition INT").coalesce(1)
        stream.topic.append(frame, decode={"value": "dms", "truncate.handling.mode": "delete"})

    stream = Stream(lake, tmp_path, form="dms", **BY_ARRIVAL)
    truncate = [(1, "insert", 1, 5), (1, "truncate-table", None, 5), (1, "insert", 2, 5)]
    with pytest.raises(InvalidRequest, match="has the timestamp of 1 row in another .* For example: id=3"):
        load(*truncate, (2, "insert", 3, 5))
    load((0, "insert", 3, 6), *truncate, (2, "insert", 4, 4))
    assert stream.run() == {2: "a", 3: "a"}


def test_dms_changes_a_key_after_a_full_load(lake, tmp_path):
    stream = Stream(lake, tmp_path, form="dms", **BY_ARRIVAL)
    stream.send(build_dms("load", van(1, "a")))
    stream.run()
    stream.send(build_dms("update", van(2, "a")))
    stream.stop("updates keys that the topic does not have.* For example: id=2")
    assert stream.read() == {1: "a"}


def test_a_maxwell_insert_that_lacks_a_column(lake, tmp_path):
    def insert(key, **more):
        return build_maxwell("insert", van(key, "a") | more, position=f"binlog.000001:{key}", ts=1_600_000_000)

    stream = Stream(lake, tmp_path, value="name STRING, seats INT", form="maxwell")
    # The first insert precedes the column.
    stream.topic.append(write_lines(tmp_path, insert(1), insert(2, seats=4)), decode="maxwell")
    stream.send(insert(3))
    stream.stop("The insert of 1 row lacks the column seats.* For example: id=3.*absent.columns=null")
    stream.run({"absent.columns": "null"})
    assert stream.read("seats") == {1: None, 2: 4, 3: None}


def test_a_nested_update_without_its_document(lake, tmp_path):
    def update(count, field):
        return build_mongodb("u", None, count, updateDescription={"updatedFields": json.dumps({field: 2})})

    def replace(count, size):
        return build_mongodb("c", {"_id": 1, "name": "a", "engine": {"size": size}}, count)

    settings = {"message.timestamp.after.max.ms": str(2**63 - 1)}
    stream = Stream(lake, tmp_path, value="name STRING, engine STRUCT<size: INT>", form="mongodb", **settings)
    stream.send(replace(1, 1), update(2, "engine.size"), replace(3, 3), update(4, "unstored.size"))
    stream.run()
    stream.send(update(5, "engine.size"))
    stream.stop("changes part of engine.* For example: id=1.*change_streams_update_full")
    assert stream.read("engine.size") == {1: 3}


@pytest.mark.required
def test_a_restart_names_the_keys_that_have_changed_since(lake, tmp_path):
    topic = create_vans(lake)
    append(topic, tmp_path, postgresql("c", van(1, "a"), 900))
    with pytest.raises(InvalidRequest, match=r"positions went back.* For example: id=3\. "):
        append(topic, tmp_path, postgresql("c", van(2, "a"), 901), postgresql("c", van(3, "b"), 5, second=60))
    assert read_rows(topic) == [(1, "a")]


@pytest.mark.classic("starts a Spark Connect server in the session's JVM")
def test_over_spark_connect_in_a_catalog(spark, tmp_path):
    with create_schema(spark) as root, connect_to(spark) as client:
        topic = create_vans(Lake(client, root), **BY_ARRIVAL, **{"unknown.columns": "add"})
        changes = [with_schema("c", van(1, "a"), 1), with_schema("u", van(1, "b"), 2)]
        assert REDELIVERED in append(topic, tmp_path, *changes, changes[0])
        with pytest.raises(InvalidRequest, match="added tier with a default.* For example: id=1"):
            append(topic, tmp_path, with_schema("c", van(2, "a") | {"tier": "gold"}, 10, "basic"))
        assert read_rows(topic) == [(1, "b")]
