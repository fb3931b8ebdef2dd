"""Partial updates and dumps, combined with ordering rules, history, restore and the quarantine."""

import datetime

import pyarrow
import pytest

from lakelog import InvalidRecords, InvalidRequest, Lake, Refused
from tests.conftest import NOON
from tests.quality.folders import rows as row_rule
from tests.quality.folders import write

BY_REV = {"compaction.strategy": "column", "compaction.strategy.column": "rev"}
BY_HEADER = {"compaction.strategy": "header", "compaction.strategy.header": "seq", "compaction.header.encoding": "text"}
BY_TIME = {"compaction.strategy": "timestamp"}
DAY = 86_400_000


def read_live(topic, *columns):
    return sorted(tuple(row) for row in topic.latest(fresh=True).select("id", *columns).collect())


def to_comparable(value):
    return value.timestamp() if isinstance(value, datetime.datetime) else value


def read_history(lake, topic):
    """Return the history, which Spark and the native reader must agree on."""
    columns = ("id", "tier", "_valid_from", "_valid_to", "_is_current")
    by_spark, native = (
        [tuple(to_comparable(row[name]) for name in columns) for row in reader.history(fresh=True).collect()]
        for reader in (topic, Lake(lake.root).topic(topic.name))
    )
    assert by_spark == native
    return by_spark


def build_row(key, tier, rev=None):
    """Build a record that has its version both in a column and in a header."""
    if rev is None:
        return {"id": key, "tier": tier}
    return {"id": key, "tier": tier, "rev": rev, "_headers": [["seq", str(rev)]]}


@pytest.mark.long
@pytest.mark.parametrize("config", [BY_REV, BY_HEADER], ids=["column", "header"])
@pytest.mark.required
def test_deletes_and_updates_without_a_version_keep_the_history(lake, config):
    topic = lake.create_topic("t", key="id INT", value="tier STRING, rev INT", settings=config)
    kept = [build_row(2, "x", 1), build_row(3, "y", 1)]
    Lake(lake.root).topic("t").append([build_row(1, "basic", 1), build_row(1, "gold", 5), build_row(4, "z", 2), *kept])
    assert topic.sync(kept).deleted == 2
    result = topic.append([build_row(1, "back"), build_row(2, "x2"), build_row(3, "y")], partial=True)
    assert result.warnings == {}
    assert read_history(lake, topic) == [
        (1, "basic", 1, 5, False),
        (1, "gold", 5, 5, False),
        (1, "back", 5, None, True),
        (2, "x", 1, 1, False),
        (2, "x2", 1, None, True),
        (3, "y", 1, None, True),
        (4, "z", 2, 2, False),
    ]


@pytest.mark.long
def test_an_update_inherits_several_ordering_columns_from_an_expired_delete(lake, clock):
    config = {**BY_REV, "compaction.strategy.column": "day,rev", "segment.ms": 1}
    topic = lake.create_topic("t", key="id INT", value="tier STRING, day INT, rev INT", settings=config)
    topic.append([{"id": 1, "tier": "gone", "day": 3, "rev": None, "_tombstone": True}])
    expire_tombstones(topic, clock)
    topic.append([{"id": 1, "tier": "back"}], partial=True)
    assert read_live(topic, "tier", "day", "rev") == [(1, "back", 3, None)]


def expire_tombstones(topic, clock):
    topic.merge()
    topic.roll()
    for _ in range(2):
        clock.now += 2 * DAY
        topic.clean(force=True)
    assert topic.status().tombstones == 0


@pytest.mark.long
def test_a_complete_dump_undoes_an_incomplete_one_under_timestamp_ordering(lake, clock):
    topic = lake.create_topic("t", key="id INT", value="tier STRING", settings=BY_TIME)
    rows = [{"id": key, "tier": "a", "_timestamp": NOON - 9 * DAY} for key in (1, 2, 3)]
    topic.sync(rows)
    topic.sync(rows[:2])
    expire_tombstones(topic, clock)
    result = topic.sync(rows)
    assert (result.inserted, result.late, result.warnings) == (1, 0, {})
    # This change is older than the sync's delete too.
    assert topic.sync([*rows[:2], {"id": 3, "tier": "b", "_timestamp": NOON - 8 * DAY}]).updated == 1
    assert read_live(topic, "tier") == [(1, "a"), (2, "a"), (3, "b")]
    topic.merge()
    assert topic.verify().problems == []


@pytest.mark.long
@pytest.mark.parametrize("config", [BY_TIME, BY_HEADER], ids=["timestamp", "header"])
@pytest.mark.required
def test_an_unchanged_row_defeats_a_delayed_change(lake, config):
    def build(key, tier, version):
        return {"id": key, "tier": tier, "_timestamp": version, "_headers": [["seq", str(version)]]}

    topic = lake.create_topic("t", key="id INT", value="tier STRING", settings=config)
    topic.append([build(1, "a", 1), build(2, "a", 1), build(3, "a", 1)])
    result = topic.sync([build(1, "a", 3), build(2, "a", 3), build(3, "a", 1)])
    assert (result.unchanged, result.updated, result.appended.records) == (3, 0, 2)
    topic.append([build(1, "delayed", 2)])
    assert read_live(topic, "tier") == [(1, "a"), (2, "a"), (3, "a")]
    assert [row[:2] for row in read_history(lake, topic)] == [(1, "a"), (1, "delayed"), (1, "a"), (2, "a"), (3, "a")]


@pytest.mark.long
def test_undoing_the_delete_of_a_sync_is_a_hazard(lake):
    topic = lake.create_topic("t", key="id INT", value="tier STRING, rev INT", settings=BY_REV, partitions=2)
    native, rows = Lake(lake.root).topic("t"), [build_row(key, "a", 5) for key in range(6)]
    native.append(rows)
    topic.sync(rows[:3])
    for writer, key in ((topic, 3), (native, 4)):
        (warning,) = writer.append([rows[0], rows[key], build_row(5, "late", 4)]).warnings
        assert "brings back 1 deleted key" in warning
    for writer in (topic, native):
        with pytest.raises(InvalidRequest, match="brings back 1 deleted key"):
            writer.append(pyarrow.table({"id": [5], "tier": ["a"], "rev": [5]}))
    assert topic.sync(rows[:3]).deleted == 2
    assert native.append([build_row(5, "new", 6)]).warnings == {}
    assert read_live(topic, "tier") == [(0, "a"), (1, "a"), (2, "a"), (5, "new")]


@pytest.mark.long
def test_a_restore_forgets_the_token_of_a_sync_without_differences(lake):
    topic = lake.create_topic("t", key="id INT", value="v STRING")
    topic.append([{"id": 1, "v": "mon"}])
    before, dump = topic.merge().version, [{"id": 1, "v": "tue"}]
    topic.sync(dump, token="tue")
    topic.sync(dump, token="wed")
    repeated = topic.sync(dump, token="wed").appended
    assert (repeated.repeated, repeated.offsets) == (True, {})
    topic.restore(before)
    assert topic.sync(dump, token="wed").updated == 1
    assert read_live(topic, "v") == [(1, "tue")]


@pytest.mark.long
def test_a_requeued_update_does_not_bring_back_the_bad_load(lake):
    topic = lake.create_topic("t", key="id INT", value="tier STRING, rev INT, email STRING", settings=BY_HEADER)
    topic.append([build_row(1, "free", 1), {**build_row(2, "free", 1), "email": "old"}])
    before = topic.merge().version
    topic.append([build_row(1, "WRONG", 99)])
    topic.append([{"id": 1, "email": "ana"}], partial=True)
    topic.append([build_row(2, "pro", 2)])
    topic.restore(before)
    assert topic.requeue(first=3).records == 2
    assert read_live(topic, "tier", "rev", "email") == [(1, "free", 1, "ana"), (2, "pro", 2, None)]
    # The update no longer has the version of the bad load.
    topic.append([build_row(1, "next", 2)])
    assert read_live(topic, "tier") == [(1, "next"), (2, "pro")]


@pytest.mark.long
def test_the_correction_of_a_partial_update_is_partial(lake, tmp_path):
    suites = write(tmp_path, "t", append=[row_rule("positive", "qty >= 0")])
    config = {"quality.suites": suites, "quality.on.failure": "quarantine"}
    topic = lake.create_topic("t", key="id INT", value="name STRING, qty INT, note STRING", settings=config)
    topic.append([{"id": key, "name": "bolt", "qty": 1} for key in (1, 2, 3, 4)])
    topic.append([{"id": 1, "qty": "seven"}], partial=True, token="unparsed")
    topic.append([{"id": 2, "qty": -2}], partial=True, ignore_nulls=True, token="nulls")
    topic.append([{"id": 3, "qty": -3}], partial=True, token="fixed")
    topic.append([{"id": 4, "name": "nut", "qty": -4}], token="complete")
    topic.append([{"id": 3, "name": "pin"}], partial=True)

    def correct(token, text):
        (tmp_path / f"{token}.ndjson").write_text(text + "\n")
        return topic.requeue(token=token, corrected=str(tmp_path / f"{token}.ndjson")).warnings

    assert correct("unparsed", '{"id": 1, "qty": 7}') == {}
    assert correct("nulls", '{"id": 2, "name": null, "qty": 2}') == {}
    (warning,) = correct("complete", '{"id": 4, "qty": 4, "note": null}')
    assert "has no column name" in warning
    with pytest.raises(Refused, match="would overwrite"):
        topic.requeue(token="fixed", fix={"qty": "-qty"})
    topic.requeue(token="fixed", fix={"qty": "-qty", "note": "'fixed'"}, overwrite=True)
    expected = [(1, "bolt", 7, None), (2, "bolt", 2, None), (3, "pin", 3, "fixed"), (4, None, 4, None)]
    assert read_live(topic, "name", "qty", "note") == expected


@pytest.mark.long
def test_an_update_without_a_partition_goes_to_that_of_its_key(lake):
    topic = lake.create_topic("t", key="id INT", value="a STRING, b STRING", partitions=3)
    first = [{"id": key, "a": "a", "_partition": key % 3} for key in range(12)]
    spread = [{"id": key, "a": "a", "_partition": partition} for key in range(100, 112) for partition in (0, 1)]
    topic.append([*first[:6], *spread])
    updates = [{"id": key, "b": "b"} for key in range(12)]
    deletes = [{"id": key, "_tombstone": True} for key in (0, 1, 2)]
    topic.append([*first[6:], *updates, *deletes], partial=True)
    assert read_live(topic, "a", "b", "_partition")[:-24] == [(key, "a", "b", key % 3) for key in range(3, 12)]
    with pytest.raises(InvalidRecords, match="its key is in partitions 0, 1; set _partition"):
        topic.append([{"id": key, "b": "b"} for key in range(100, 112)], partial=True)
