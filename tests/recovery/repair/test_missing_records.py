"""Repair and reader validation after records were manually deleted from the log of a topic with snapshots."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

import pytest

from lakelog import Damaged, LogIncomplete, OffsetOutOfRange
from lakelog.storage.tables import read_latest_version
from tests.snapshots.topics import (
    append_records,
    create_truncated_topic,
    find_intent_version,
    read_live,
    read_version,
    restore_bronze,
)
from tests.templates import cache_lake

if TYPE_CHECKING:
    from lakelog import Lake, Topic


@cache_lake
def create_with_later_snapshot(lake: Lake) -> Topic:
    """Create a topic truncated to snapshot s at offset 2. The snapshot "later" ends at 4 and contains d."""
    orders = create_truncated_topic(lake)
    append_records(orders, d="1")
    orders.merge()
    orders.snapshot("later")
    return orders


@pytest.mark.long
@pytest.mark.required
def test_readers_rewind_to_gap_unless_snapshot_covers_it(lake: Lake) -> None:
    orders = create_with_later_snapshot(lake)
    behind = replace(orders.position(), offsets={0: 3, 1: 0})
    for offset, new_keys, keys, answer in (
        (3, "e", "abcde", ("VALID", None)),
        (6, "fg", "abcdef", ("DIVERGING", {0: 6, 1: 0})),
    ):
        for key in new_keys:
            append_records(orders, **{key: "1"})
        orders.merge()
        reader = orders.position()
        delete(orders, f"offset = {offset} AND control IS NULL")
        assert any("snapshot later" in step for step in orders.repair().done)
        validated = orders.validate(reader)
        assert (read_live(orders), validated.answer, validated.position and validated.position.offsets) == (
            dict.fromkeys(keys, "1"),
            *answer,
        )
        assert orders.validate(behind).snapshot == "later", "d is no longer in the log"
        assert (orders.verify().problems, orders.repair().done) == ([], [])


@pytest.mark.soak
def test_pending_operation_finishes_when_snapshot_covers_gap(lake: Lake) -> None:
    orders = create_with_later_snapshot(lake)
    append_records(orders, e="1", f="1")
    orders.merge()
    orders.erase("f")
    restore_bronze(orders, find_intent_version(orders))
    delete(orders, "offset = 3 AND control IS NULL")
    repaired = orders.repair()
    assert "the pending operation erase was finished" in repaired.done
    assert (read_live(orders), orders.verify().problems) == (dict.fromkeys("abcde", "1"), [])


@pytest.mark.soak
def test_reader_at_offset_zero_loads_covering_snapshot(
    lake: Lake,
) -> None:
    orders = create_truncated_topic(lake)
    orders.append([{"key": key, "value": "1", "partition": 1} for key in "pq"])
    orders.snapshot("later")
    append_records(orders, d="1")
    orders.merge()
    reader = replace(orders.position(), offsets={0: 3, 1: 0})
    assert orders.validate(reader).answer == "VALID"
    lake.spark.sql(
        f"DELETE FROM {orders.bronze.sql()} WHERE partition = 1 AND offset = 0 AND control IS NULL"
    ).collect()
    orders.repair()
    assert (orders.validate(reader).answer, orders.validate(reader).snapshot) == ("SNAPSHOT", "later")
    with pytest.raises(OffsetOutOfRange, match="records below 2 are missing from it"):
        orders.read(since=reader)
    # A later repair of the latest table must also start from the snapshot that covers the gap.
    lake.spark.sql(f"DELETE FROM {orders.silver.sql()} WHERE key = 'p'").collect()
    assert "restored the latest table to the snapshot later" in orders.repair().done[0]
    assert (read_live(orders), orders.verify().problems) == (dict.fromkeys("abcdpq", "1"), [])
    with pytest.raises(LogIncomplete, match=r"lacks records below offset 2 \(found by repair\)"):
        orders.restore("s", log="keep")


@pytest.mark.soak
def test_repair_uses_snapshot_whose_last_append_is_missing(lake: Lake) -> None:
    """The append's batch row was deleted too. Repair rewrites it so that merges can resume."""
    orders = create_with_later_snapshot(lake)
    append_records(orders, e="1")
    orders.merge()
    delete(orders, "segment >= 0 AND offset = 3")
    repaired = orders.repair()
    assert ("snapshot later" in repaired.done[-1], read_live(orders)) == (True, dict.fromkeys("abcde", "1"))
    append_records(orders, f="1")
    assert (orders.merge().inserted, orders.verify().problems, orders.repair().done) == (1, [], [])


@pytest.mark.soak
def test_repair_reports_tokens_of_missing_records(lake: Lake) -> None:
    topic = lake.create_topic("t", key="STRING", value="STRING")
    for name in "abcd":
        topic.append([{"key": name, "value": "1"}], token=f"load-{name}")
    topic.merge()
    delete(topic, "segment >= 0 AND offset = 2")
    reported = topic.repair().done[-1]
    assert "written under the token load-c are missing, but repeating those appends would be skipped" in reported
    assert topic.append([{"key": "c", "value": "1"}], token="load-c").repeated
    topic.append([{"key": "c", "value": "1"}], token="again-c")
    topic.merge()
    assert (read_live(topic), topic.verify().problems) == (dict.fromkeys("abcd", "1"), [])


@pytest.mark.soak
@pytest.mark.parametrize(
    ("where", "to", "keys", "start"),
    [
        ("offset = 3 AND control IS NULL", -1, "abcdef", 6),
        ("offset = 3 AND control IS NULL", 0, "abc", 2),
        ("segment >= 0 AND offset = 5", -1, "abcdef", 6),
        ("segment >= 0 AND offset = 5", 0, "abc", 2),
    ],
)
def test_restore_recovers_from_manual_delete(lake: Lake, where: str, to: int, keys: str, start: int) -> None:
    """The log is truncated and there is no snapshot, so only a version of the latest table can be used."""
    orders = create_truncated_topic(lake)
    orders.delete_snapshot("s")
    versions = [read_latest_version(lake.spark, orders.silver)]
    append_records(orders, d="1")
    append_records(orders, e="1", f="1")
    orders.merge()
    versions.append(read_latest_version(lake.spark, orders.silver))
    delete(orders, where)
    with pytest.raises(
        LogIncomplete, match="Restore the topic to a snapshot or an earlier version, truncating the log"
    ):
        orders.repair()
    with pytest.raises(Damaged, match="another writer changed the log"):
        orders.restore(versions[to], log="keep")
    restored = orders.restore(versions[to])
    assert (restored.epoch, read_live(orders), orders.start().offsets) == (
        1,
        dict.fromkeys(keys, "1"),
        {0: start, 1: 0},
    )
    append_records(orders, z="1")
    assert (orders.merge().inserted, orders.repair().problems) == (1, [])
    assert [text for text in orders.verify().problems if "no snapshot covers" not in text] == []
    lake.spark.sql(f"UPDATE {orders.bronze.sql()} SET value = 'x' WHERE partition = 0 AND control IS NULL").collect()
    with pytest.raises(Damaged, match="another writer changed the log"):
        orders.restore(versions[to])


@pytest.mark.soak
def test_repair_reports_records_missing_at_log_end(lake: Lake) -> None:
    orders = create_with_later_snapshot(lake)
    orders.append([{"key": "e", "value": "1", "partition": 0}], token="load-e")
    orders.snapshot("third")
    delete(orders, "segment >= 0 AND offset = 4")
    assert orders.repair().done[-2:] == [
        "records past the end of partition 0 (offset 4) are in the snapshots third",
        "records written under the token load-e are missing, but repeating those appends would be skipped as a"
        " duplicate. Append the missing records under a new token",
    ]
    assert read_live(orders) == dict.fromkeys("abcd", "1")
    for token, repeated in (("load-e", True), ("again-e", False)):
        assert orders.append([{"key": "e", "value": "1", "partition": 0}], token=token).repeated == repeated
    assert orders.merge().inserted == 1
    assert (read_live(orders), orders.verify().problems, orders.repair().done) == (dict.fromkeys("abcde", "1"), [], [])


@pytest.mark.soak
def test_silver_reveals_gaps_below_cleaned_offset(lake: Lake) -> None:
    """A repair marks the entire log as cleaned, so batch counts cannot reveal later deletions."""
    orders = create_with_later_snapshot(lake)
    append_records(orders, e="1")
    orders.merge()
    delete(orders, "offset = 3 AND control IS NULL")
    orders.repair()
    orders.snapshot("third")
    delete(orders, "offset = 4 AND control IS NULL")
    assert "snapshot third" in orders.repair().done[-1]
    assert (read_live(orders), orders.verify().problems) == (dict.fromkeys("abcde", "1"), [])

    whole = lake.create_topic("whole", key="STRING", value="STRING")
    for key in "abcd":
        append_records(whole, **{key: "1"})
    whole.merge()
    for offset in (1, 2):
        delete(whole, f"offset = {offset} AND control IS NULL")
        assert (
            f"records are missing from offset {offset} of partition 0 onward, and the latest table does not"
            " include them" in whole.repair().done
        )
    assert (read_live(whole), whole.verify().problems) == (dict.fromkeys("ad", "1"), [])


@pytest.mark.soak
def test_pending_operation_finishes_when_only_silver_covers_gap(lake: Lake) -> None:
    orders = create_truncated_topic(lake)
    orders.delete_snapshot("s")
    append_records(orders, d="1", e="1", f="1")
    orders.merge()
    readers = [replace(orders.position(), offsets={0: offset, 1: 0}) for offset in (6, 3)]
    orders.erase("f")
    restore_bronze(orders, find_intent_version(orders))
    delete(orders, "offset = 3 AND control IS NULL")
    assert "records are missing from partition 0; the latest table was left unchanged" in orders.repair().done
    assert (read_live(orders), [orders.validate(reader).answer for reader in readers]) == (
        dict.fromkeys("abcde", "1"),
        ["VALID", "SNAPSHOT"],
    )
    append_records(orders, g="1")
    assert (orders.merge().inserted, orders.repair().problems) == (1, [])


@pytest.mark.long
def test_delta_restore_recovers_deleted_state_rows(lake: Lake) -> None:
    orders = create_truncated_topic(lake)
    version = read_version(orders)
    delete(orders, "offset < 1")
    for call in (orders.repair, lambda: orders.restore("s"), lambda: append_records(orders, z="1")):
        with pytest.raises(
            Damaged, match=f"another writer changed the log: version {version + 1} .*RESTORE to version {version}"
        ):
            call()
    restore_bronze(orders, version)
    assert (orders.repair().problems, read_live(orders)) == ([], dict.fromkeys("abc", "1"))


def delete(topic: Topic, where: str) -> None:
    """Delete rows from partition 0 of the log, bypassing lakelog."""
    topic.spark.sql(f"DELETE FROM {topic.bronze.sql()} WHERE partition = 0 AND {where}").collect()
