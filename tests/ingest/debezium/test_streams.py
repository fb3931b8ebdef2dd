"""Streams with several tables, key changes, renamed columns, new snapshots and restarted positions."""

import pytest

from lakelog import InvalidRequest
from lakelog.log import origins
from tests.ingest.debezium.captures import CONCURRENT
from tests.ingest.debezium.streams import START_MS, append, create_vans, mysql, postgresql, read_rows, van, write_lines

DEPOT = [
    mysql("c", van(1, "Van Alpha"), 100),
    mysql("c", van(2, "Van Beta"), 200),
    mysql("c", van(1, "North loop"), 300, table="routes"),
    mysql("c", {"id": "two", "km": 12}, 400, table="routes"),
    mysql("d", van(2, "South loop"), 500, table="routes"),
]
VANS = [(1, "Van Alpha"), (2, "Van Beta")]
TRUNCATE = {"truncate.handling.mode": "delete"}


@pytest.mark.long
def test_second_table_is_rejected_in_the_same_and_in_a_later_batch(lake, tmp_path):
    topic = create_vans(lake)
    with pytest.raises(InvalidRequest, match=r"several tables.*depot.routes, depot.vans\. Nothing.*table=depot.vans\."):
        append(topic, tmp_path, *DEPOT)
    append(topic, tmp_path, *DEPOT, mysql("t", None, 600, table="routes"), options={"table": "vans"})
    with pytest.raises(InvalidRequest, match=r"has the rows of depot.vans, but .* from depot.routes.*table=\*"):
        append(topic, tmp_path, DEPOT[4])
    assert read_rows(topic) == VANS


@pytest.mark.long
def test_where_chooses_a_table_for_deletes_and_invalid_rows_too(lake, tmp_path):
    truncate = mysql("t", None, 600, table="routes")
    for name, where in (("a", "source.table = 'vans'"), ("b", "_table = 'vans' AND name LIKE 'Van%'")):
        topic = create_vans(lake, name)
        assert append(topic, tmp_path, *DEPOT, truncate, where=where, options=TRUNCATE) == ""
    append(topic, tmp_path, *DEPOT[2:], where=where)
    assert read_rows(lake.topic("a")) == read_rows(topic) == VANS


@pytest.mark.long
def test_where_applies_to_the_real_fields_of_deletes(lake, tmp_path):
    rows = [("vans", "c", van(*row)) for row in VANS] + [("routes", op, van(2, "South loop")) for op in "cd"]
    plain = write_lines(tmp_path, *({"table": table, "type": op, "data": row} for table, op, row in rows))
    topic = lake.create_topic("plain", key="id BIGINT", value="name STRING")
    select = "data.id AS id, data.name AS name"
    topic.append(plain, decode="json", select=select, where="table = 'vans'", delete_when="type = 'd'")
    assert read_rows(topic) == VANS
    flat = [{**row, "__op": op, "__table": table, "__deleted": str(op == "d").lower()} for table, op, row in rows]
    for name, value in (("declared", "name STRING, __table STRING"), ("undeclared", "name STRING")):
        topic = lake.create_topic(name, key="id BIGINT", value=value)
        assert append(topic, tmp_path, *flat, where="__table = 'vans'") == ""
        assert read_rows(topic) == VANS


@pytest.mark.long
def test_shards_are_merged_and_truncated_one_by_one(lake, tmp_path):
    topic = create_vans(lake, key="shard STRING, id BIGINT")

    def load(*events):
        messages = [{"key": event["after"] and {"id": event["after"]["id"]}, "value": event} for event in events]
        return append(topic, tmp_path, *messages, select="_database AS shard, *", options=TRUNCATE)

    # The shards are on different servers, so the lower and later positions of the second are no restart.
    load(mysql("c", van(1, "East 1"), 100, db="east", file=90), mysql("c", van(1, "West 1"), 100, db="west"))
    assert (
        load(mysql("t", None, 300, db="west", second=60), mysql("c", van(2, "West 2"), 400, db="west", second=61)) == ""
    )
    load(mysql("c", van(3, "West late"), 200, db="west"), mysql("c", van(3, "East 3"), 150, db="east", file=90))
    assert read_rows(topic, "shard", "name") == [("east", "East 1"), ("east", "East 3"), ("west", "West 2")]


@pytest.mark.long
def test_topic_follows_a_renamed_table(lake, tmp_path):
    topic, renamed = create_vans(lake), mysql("u", van(1, "Van Ace"), 300, table="fleet")
    append(topic, tmp_path, *DEPOT[:2])
    assert "continues with depot.fleet" in append(topic, tmp_path, renamed, options={"table": "depot.fleet"})
    assert append(topic, tmp_path, mysql("d", van(2, "Van Beta"), 400, table="fleet")) == ""
    assert "No message is from van " in append(topic, tmp_path, renamed, options={"table": "van"})
    assert read_rows(topic) == [(1, "Van Ace")]


@pytest.mark.long
@pytest.mark.parametrize("select", [None, "plate, id, upper(name) AS name"])
def test_update_of_the_key_deletes_the_previous_key(lake, tmp_path, select):
    old, new, gone = ({"id": key, "plate": plate, "name": "A"} for key, plate in ((1, "AB"), (1, "ZZ"), (2, "CD")))
    events = [mysql("c", old, 100), mysql("c", gone, 150), mysql("u", new, 200, before=old), mysql("d", gone, 300)]
    messages = [{"key": {"id": (event["after"] or event["before"])["id"]}, "value": event} for event in events]
    topic = create_vans(lake, key="plate STRING", value="id BIGINT, name STRING")
    append(topic, tmp_path, *messages, {"key": {"id": 2}, "value": None}, messages[0], select=select)
    assert read_rows(topic, "plate", "id") == [("ZZ", 1)]


@pytest.mark.long
def test_key_that_moves_between_rows_in_one_transaction_stays_live(lake, tmp_path):
    def build_message(op, key, name, lsn, **arguments):
        return {"key": {"id": key}, "value": postgresql(op, van(key, name), lsn, commit=900, **arguments)}

    # Each name is deleted with one row and given to another, whose Kafka partition is read first.
    topic = create_vans(lake, key="name STRING", value="id BIGINT")
    moved = [build_message("u", 1, "A", 200, before=van(1, "old")), build_message("c", 2, "B", 400)]
    deletes = [build_message("d", 3, "A", 100), {"key": {"id": 3}, "value": None}, build_message("d", 4, "B", 300)]
    assert append(topic, tmp_path, *moved, *deletes[:2]) + append(topic, tmp_path, deletes[2]) == ""
    assert read_rows(topic) == [(1, "A"), (2, "B")]


@pytest.mark.long
@pytest.mark.parametrize("policy", ["ignore", "add"])
def test_columns_match_in_any_case(lake, tmp_path, policy):
    topic = create_vans(lake, value="name STRING, seats INT", **{"unknown.columns": policy})
    mixed = {"key": {"id": 1}, "value": mysql("c", {"id": 1, "Name": "Van Alpha", "seats": 3}, 100)}
    upper = {"key": {"ID": 2}, "value": mysql("c", {"ID": 2, "NAME": "Van Beta", "SEATS": 4}, 200)}
    assert append(topic, tmp_path, mixed) + append(topic, tmp_path, upper) == ""
    assert read_rows(topic, "id", "name", "seats") == [(1, "Van Alpha", 3), (2, "Van Beta", 4)]


@pytest.mark.long
def test_renamed_column_is_a_hazard_whose_advice_works(lake, tmp_path):
    topic = create_vans(lake, value="driver STRING", **{"unknown.columns": "add", "input.hazards": "fail"})
    first = [postgresql("c", {"id": key, "driver": "north"}, key * 100) for key in (1, 2)]
    second = postgresql("u", {"id": 1, "driver_name": "south"}, 300)
    append(topic, tmp_path, *first)
    with pytest.raises(InvalidRequest, match="has no column driver") as rejected:
        append(topic, tmp_path, second)
    select = str(rejected.value).split('"')[1]
    assert append(topic, tmp_path, first[1], second, select=select) == ""
    assert (read_rows(topic, "id", "driver"), topic.types.value.names) == ([(1, "south"), (2, "north")], ["driver"])


@pytest.mark.long
def test_concurrent_capture_equals_postgresql(lake, tmp_path):
    topic = create_vans(lake, value="status STRING", **{"message.timestamp.after.max.ms": str(2**63 - 1)})
    names = ("shop.transaction", "shop.public.orders", "heartbeat", "shop.message")
    path = write_lines(tmp_path, *(message for name in names for message in CONCURRENT[name]))
    warnings = topic.append(path, decode="debezium").warnings
    # The converter replaced two NULLs before lakelog saw them.
    assert read_rows(topic, "id", "status") == [(1, "again"), (2, "new"), (3, "new")]
    counts = {warning.split(",")[0]: count for warning, count in warnings.items()}
    assert counts.pop("Skipped transaction markers") == len(CONCURRENT["shop.transaction"])
    assert counts.pop("Skipped heartbeats") == len(CONCURRENT["heartbeat"])
    assert counts.pop("Skipped logical decoding messages") == 1
    assert list(counts.values()) == [2]
    assert "replace.null.with.default=false" in " ".join(warnings)


@pytest.mark.long
def test_truncate_separates_the_changes_of_its_own_transaction(lake, tmp_path):
    topic = create_vans(lake)
    # Another transaction committed at 900 while this one was open, so all its changes have the same rank.
    append(topic, tmp_path, postgresql("c", van(1, "before"), 100, commit=900))
    later = postgresql("t", None, 200, commit=900), postgresql("c", van(2, "after"), 300, commit=900)
    append(topic, tmp_path, *later, options=TRUNCATE)
    assert read_rows(topic) == [(2, "after")]


@pytest.mark.long
def test_new_snapshot_deletes_the_keys_that_it_lacks(lake, tmp_path):
    topic = create_vans(lake, **{"input.hazards": "warn"})
    append(topic, tmp_path, *(postgresql("c", van(key, "old"), key * 100) for key in (1, 2, 3, 4)))
    first, late, last = (
        postgresql("r", van(key, "new"), 9000, snapshot=mark, second=60)
        for key, mark in ((1, "first"), (4, "true"), (3, "last"))
    )
    assert "without 1 key that the topic has" in append(topic, tmp_path, first, late, last)
    assert (2, "old") in read_rows(topic)
    # A later snapshot, whose last row overtakes one of its rows, and is overtaken by a transaction that was open.
    first, late, last = (
        postgresql("r", van(key, "newer"), 9500, snapshot=mark, second=120)
        for key, mark in ((1, "first"), (4, "true"), (3, "last"))
    )
    opened = postgresql("c", van(5, "open"), 9400, second=121)
    opened["source"]["sequence"] = '[null,"9400"]'
    options = {"snapshot.missing.keys": "delete"}
    assert append(topic, tmp_path, opened, first, last, options=options) == ""
    append(topic, tmp_path, late, postgresql("c", van(2, "redelivered"), 150), options=options)
    assert read_rows(topic) == [(1, "newer"), (3, "newer"), (4, "newer"), (5, "open")]


@pytest.mark.long
def test_changes_after_a_failover_win(lake, tmp_path):
    topic = create_vans(lake, **{"input.hazards": "warn"})
    old = [mysql("c", van(key, "old"), key * 100, file=412) for key in (1, 2, 3)]
    new = [mysql("u", van(key, f"new {pos}"), pos, file=3, server_id=12, second=60) for key, pos in ((1, 10), (1, 20))]
    append(topic, tmp_path, *old[:2])
    assert "positions went back" in append(topic, tmp_path, old[2], *new)
    assert append(topic, tmp_path, old[0], new[0], mysql("d", van(3, "old"), 30, file=3, server_id=12, second=61)) == ""
    assert read_rows(topic) == [(1, "new 20"), (2, "old")]
    back = mysql("u", van(1, "back"), 5, file=1, second=120)
    assert "from server depot/12 to depot/11" in append(topic, tmp_path, back)
    topic.merge()
    assert read_rows(topic) == [(1, "back"), (2, "old")]
    assert topic.verify().ok


@pytest.mark.long
def test_failover_is_seen_in_the_server_id_alone(lake, tmp_path):
    topic = create_vans(lake, **{"input.hazards": "fail"})
    old, new = mysql("c", van(1, "Van Alpha"), 900, file=412), mysql("u", van(1, "Van Ace"), 300, file=3, server_id=12)
    for event in (old, new):
        del event["source"]["ts_ms"]
    append(topic, tmp_path, old)
    with pytest.raises(InvalidRequest, match=r"positions went back .*hazards.allowed.*restarted_positions"):
        append(topic, tmp_path, new)
    topic.configure({"input.hazards.allowed": "restarted_positions"})
    append(topic, tmp_path, new)
    assert read_rows(topic) == [(1, "Van Ace")]


@pytest.mark.long
def test_snapshot_from_a_new_server_replaces_the_table(lake, tmp_path, monkeypatch):
    # The next append then sees only the tombstone that the snapshot adds.
    monkeypatch.setattr(origins, "RECENT_RECORDS", 1)
    topic = create_vans(lake, **{"input.hazards": "warn"})
    options = {"snapshot.missing.keys": "delete", **TRUNCATE}
    old = [postgresql("t", None, 10**9), *(postgresql("c", van(key, "old"), 10**9 + key) for key in (1, 2))]
    append(topic, tmp_path, *old, options=options)
    snapshot = postgresql("r", van(1, "restored"), 500, snapshot="last", second=600)
    assert "positions went back" in append(topic, tmp_path, snapshot, options=options)
    assert read_rows(topic) == [(1, "restored")]
    changes = postgresql("u", van(1, "new"), 600, second=601), postgresql("c", van(2, "again"), 700, second=602)
    assert append(topic, tmp_path, *changes, snapshot, options=options) == ""
    assert read_rows(topic) == [(1, "new"), (2, "again")]


@pytest.mark.long
def test_early_truncate_is_remembered_under_a_key_of_times_and_bytes(lake, tmp_path):
    topic = create_vans(lake, key="day DATE, at TIMESTAMP, code BINARY")
    append(topic, tmp_path, mysql("t", None, 200), options=TRUNCATE)
    key = {"at": "2020-01-01T00:00:00Z", "code": "AAE="}
    before = mysql("c", {**key, "day": 1, "name": "before"}, 100)
    after = mysql("c", {**key, "day": 2, "name": "after"}, 300)
    append(topic, tmp_path, before, after, options=TRUNCATE)
    assert read_rows(topic, "name") == [("after",)]


@pytest.mark.long
def test_no_change_is_dated_after_its_message(lake, tmp_path):
    def shift(event, hours):
        event["source"]["ts_ms"] += hours * 3_600_000
        return event

    topic = create_vans(lake, **{"history.keep": "true", "history.time": "true"})
    snapshot = [shift(mysql("r", van(key, "Old"), 100, server_id=0), 13) for key in (1, 2)]
    # Only Kafka dates this message.
    snapshot[1] = {"key": {"id": 2}, "timestamp": snapshot[1].pop("ts_ms"), "value": snapshot[1]}
    assert append(topic, tmp_path, *snapshot, mysql("u", van(1, "New"), 200, second=60)) == ""
    assert append(topic, tmp_path, shift(mysql("u", van(2, "New"), 300, second=120), 1)) == ""
    assert read_rows(topic) == [(1, "New"), (2, "New")]
    starts = topic.history(fresh=True).selectExpr("id", "name", f"unix_millis(_valid_from) - {START_MS}").collect()
    assert sorted(map(tuple, starts)) == [(1, "New", 60_000), (1, "Old", 5), (2, "New", 120_005), (2, "Old", 5)]
