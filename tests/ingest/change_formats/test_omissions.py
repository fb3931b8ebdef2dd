"""What a tool's messages do not say: a TRUNCATE, omitted defaults, a restart of the positions, a change's order."""

import json

import pytest

from lakelog import InvalidRequest
from lakelog.model.changes import PARTIAL_INSERT, POSITION_ORDERING
from tests.ingest.change_formats.test_messages import build_maxwell, build_ogg, decode

START = 1770000000


def maxwell(key, name, file, offset, second, kind="update"):
    position = f"binlog.{file:06}:{offset}"
    return build_maxwell(kind, {"id": key, "name": name}, position=position, ts=START + second, server_id=1)


def ogg(key, name, file, offset, second):
    time = f"2026-02-02 10:{second // 60:02}:{second % 60:02}.000000"
    return build_ogg("U", after={"ID": key, "NAME": name}, pos=f"{file:09}{offset:011}", op_ts=time)


@pytest.fixture
def topic(lake):
    return lake.create_topic("vans", key="id BIGINT", value="name STRING", settings=POSITION_ORDERING)


@pytest.fixture
def append(topic, write_file):
    def append_messages(form, *messages):
        return topic.append(write_file("messages.ndjson", *map(json.dumps, messages)), decode=form).warnings

    return append_messages


def read_rows(topic):
    topic.merge()
    return sorted(map(tuple, topic.latest().select("id", "name").collect()))


@pytest.mark.parametrize(("row", "is_partial"), [({"name": "A"}, True), ({"name": "A", "seats": None}, False)])
def test_minimal_insert_is_marked(row, is_partial):
    (record,) = decode("maxwell", [build_maxwell("insert", {"id": 1, **row})])
    assert (PARTIAL_INSERT in record["marks"]) == is_partial


@pytest.mark.long
def test_insert_of_a_live_key_reveals_a_truncate(append):
    first = [maxwell(key, "old", 1, 100 * key, 0, "insert") for key in (1, 2, 3)]
    reinsert = [maxwell(3, "old", 1, 400, 1, "delete"), maxwell(3, "new", 1, 500, 2, "insert")]
    assert append("maxwell", *first, *reinsert) == {}
    with pytest.raises(InvalidRequest, match="insert 1 key that the topic already has.*For example: id=1"):
        append("maxwell", *first, maxwell(1, "new", 1, 900, 9, "insert"))


@pytest.mark.long
@pytest.mark.parametrize("build", [maxwell, ogg])
def test_restart_is_followed_within_minutes(topic, append, build):
    # The second change of key 1 is from a long statement, so it is older than the first. All three are redelivered.
    before = [build(1, "a", 7, 100, 30), build(2, "a", 7, 200, 31), build(1, "b", 7, 300, 5)]
    assert append(build.__name__, *before, *before) == {}
    topic.configure({"input.hazards": "warn"})
    (warning,) = append(build.__name__, build(3, "c", 1, 100, 90), build(1, "c", 1, 200, 95), build(3, "d", 1, 300, 99))
    assert "log positions went back" in warning
    assert append(build.__name__, build(2, "e", 1, 400, 120), before[0]) == {}
    assert read_rows(topic) == [(1, "c"), (2, "e"), (3, "d")]


def sql_server(change):
    return {"change_lsn": f"00000027:00000758:{change:04x}", "commit_lsn": "00000027:00000758:0009"}


def oracle(change):
    return {"scn": str(700 + change), "commit_scn": "709"}


def move_name(lake, locate, changes):
    """One transaction takes the name Ace from row 1 and then gives it to row 2, whose Kafka partition is read first."""
    topic = lake.create_topic("vans", key="name STRING", value="id BIGINT", settings=POSITION_ORDERING)
    messages = []
    for partition, (key, old, new) in enumerate([(2, "Bee", "Ace"), (1, "Ace", "Cat")]):
        images = {"before": {"id": key, "name": old}, "after": {"id": key, "name": new}}
        value = {"op": "u", **images, "source": {"table": "vans", **locate(changes[key - 1])}}
        messages.append((json.dumps({"id": key}), json.dumps(value), partition))
    frame = lake.spark.createDataFrame(messages, "key STRING, value STRING, partition INT").coalesce(1)
    return topic, topic.append(frame, decode="debezium").warnings


@pytest.mark.long
@pytest.mark.parametrize("locate", [sql_server, oracle])
def test_key_that_moves_between_kafka_partitions_is_kept(lake, locate):
    topic, warnings = move_name(lake, locate, (2, 5))
    assert read_rows(topic) == [(1, "Cat"), (2, "Ace")]
    assert warnings == {}


@pytest.mark.long
def test_move_at_one_scn_is_reported(lake):
    with pytest.raises(InvalidRequest, match="moved 1 key between rows in different Kafka partitions"):
        move_name(lake, oracle, (2, 2))
