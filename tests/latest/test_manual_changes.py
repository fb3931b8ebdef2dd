"""Verify reports every external change to the latest table, with no false positives."""

from __future__ import annotations

import datetime
import os
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from lakelog.errors import Damaged
from lakelog.latest import recompute, verify
from tests.latest.topics import CLEANED, append_records, read_live

if TYPE_CHECKING:
    from lakelog import Lake

pytestmark = pytest.mark.long


@pytest.mark.parametrize("vectors", [False, True])
def test_duplicate_key_is_reported_and_blocks_merges(lake: Lake, vectors: bool) -> None:
    topic = lake.create_topic("t", key="STRING", value="STRING", settings={"deletion.vectors": vectors})
    append_records(topic, a="1", b="1")
    old = topic.merge().version
    silver = topic.silver.sql()
    append_records(topic, b="2")
    topic.merge()
    # Insert a copy of a's current row and of b's previous row.
    lake.spark.sql(f"INSERT INTO {silver} SELECT * FROM {silver} VERSION AS OF {old} WHERE bucket >= 0")
    verified = topic.verify()
    assert (verified.problems, verified.keys) == (["2 keys duplicated in the latest table"], 2)
    assert {difference["key"]: difference["difference"] for difference in verified.differences} == {
        "a": "twice",
        "b": "twice",
    }
    append_records(topic, a="3", b="3")
    with pytest.raises(Damaged, match=r"has duplicate keys \(partition 0: 2 extra rows .*Run repair\(\)"):
        topic.merge()
    assert topic.repair().done == ["the latest table was rebuilt"]
    assert (read_live(topic), topic.verify().problems) == ({"a": "3", "b": "3"}, [])


def test_repair_deduplicates_remembered_versions(lake: Lake) -> None:
    config = {**CLEANED, "delete.retention.ms": 0, "compaction.strategy": "column", "compaction.strategy.column": "v"}
    topic = lake.create_topic("t", key="STRING", value="v INT", settings={**config, "tombstone.unversioned": "lose"})
    topic.append([{"key": "k", "value": {"v": 5}}, {"key": "a", "value": {"v": 1}}])
    topic.append([{"key": "k", "value": {"v": 7}, "tombstone": True}])
    topic.merge()
    topic.roll()
    for _ in range(3):
        topic.clean(force=True)
    silver = topic.silver.sql()
    remembered = f"FROM {silver} WHERE bucket >= 0 AND control IS NOT NULL"
    assert (lake.spark.sql(f"SELECT * {remembered}").count(), topic.verify().problems) == (1, [])
    lake.spark.sql(f"INSERT INTO {silver} SELECT * {remembered}")
    assert topic.verify().problems == ["1 key duplicated in the latest table"]
    topic.repair()
    assert (lake.spark.sql(f"SELECT * {remembered}").count(), topic.verify().problems) == (1, [])
    topic.append([{"key": "k", "value": {"v": 6}}])
    assert topic.merge().late_after_delete == 1


def test_versions_and_timestamps_are_compared(lake: Lake) -> None:
    config = {"compaction.strategy": "column", "compaction.strategy.column": "v"}
    topic = lake.create_topic("t", key="STRING", value="v INT", settings=config)
    topic.append([{"key": key, "value": {"v": 5}} for key in "abcd"])
    topic.merge()
    # Silver's versions are widened by the next merge.
    topic.configure(value="v BIGINT")
    assert topic.verify().problems == []
    for key, change in (("a", "version = 1"), ("b", "timestamp = TIMESTAMP '2001-01-01 00:00:00'"), ("c", "epoch = 7")):
        lake.spark.sql(f"UPDATE {topic.silver.sql()} SET {change} WHERE key = '{key}'")
    verified = topic.verify()
    assert verified.problems == [
        "1 key whose version differs between the latest table and the log",
        "2 keys whose timestamp or epoch differs between the latest table and the log",
    ]
    assert {difference["key"]: difference["difference"] for difference in verified.differences} == {
        "a": "version",
        "b": "time",
        "c": "time",
    }
    topic.repair()
    topic.append([{"key": "a", "value": {"v": 3}}])
    assert (topic.merge().late, read_live(topic, "v")["a"], topic.verify().problems) == (1, 5, [])


def test_microsecond_differences_are_detected(lake: Lake) -> None:
    topic = lake.create_topic("t", key="STRING", value="at TIMESTAMP, local TIMESTAMP_NTZ")
    for micros in (100, 200):
        at = datetime.datetime(2026, 1, 1, 0, 0, 0, micros)
        topic.append([{"key": "a", "value": {"at": at.replace(tzinfo=datetime.UTC), "local": at}}])
        topic.snapshot(f"of{micros}")
    assert [(row["key"], row["change"]) for row in topic.diff("of100", "of200").collect()] == [("a", "changed")]
    value = "named_struct('at', value.at, 'local', value.local + INTERVAL 100 MICROSECOND)"
    lake.spark.sql(f"UPDATE {topic.silver.sql()} SET value = {value} WHERE key = 'a'")
    assert topic.verify().problems == ["1 key whose content differs between the latest table and the log"]


def test_verify_reads_consistent_table_versions(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    topic, other = lake.create_topic("t", key="STRING", value="STRING"), lake.topic("t")
    append_records(topic, a="1")
    topic.merge()

    def beside(module: Any, name: str, *, after: bool) -> None:
        """Run one concurrent append and merge, before or after a function."""
        original = getattr(module, name)

        def called(*args: Any, **kwargs: Any) -> Any:
            patch.setattr(module, name, original)
            result = original(*args, **kwargs) if after else None
            append_records(other, a="2", b="1")
            other.merge()
            return result if after else original(*args, **kwargs)

        patch.setattr(module, name, called)

    for module, name, after in (
        (verify, "scan_log_end", True),
        (recompute, "compute_winners", False),
        (verify.tables, "read_latest_version", True),
    ):
        with monkeypatch.context() as patch:
            beside(module, name, after=after)
            assert topic.verify().problems == [], name


def test_diverged_epoch_is_detected_at_the_log_start(lake: Lake) -> None:
    """The last merged batch is gone from the log, so only its epoch reveals the divergence."""
    topic = lake.create_topic("t", key="STRING", value="STRING")
    append_records(topic, a="1")
    topic.snapshot("s")
    append_records(topic, b="cut away")
    old = topic.merge().version
    topic.restore("s")
    append_records(topic, c="of epoch 1")
    topic.merge()
    topic.snapshot("s2")
    topic.delete_snapshot("s")
    topic.truncate("s2")
    assert topic.verify().problems == []
    lake.spark.sql(f"RESTORE TABLE {topic.silver.sql()} TO VERSION AS OF {old}").collect()
    append_records(topic, d="1")
    with pytest.raises(Damaged, match=r"up to offset 2 in epoch 0, but the log diverged at offset 1 .*Run repair\(\)"):
        topic.merge()
    assert any("in epoch 0" in problem for problem in topic.verify().problems)
    topic.repair()
    assert (read_live(topic), topic.verify().problems) == ({"a": "1", "c": "of epoch 1", "d": "1"}, [])


@pytest.mark.parametrize("how", ["INSERT OVERWRITE {0} SELECT * FROM {0} VERSION AS OF {1}", "CREATE OR REPLACE TABLE"])
def test_overwrite_with_old_version_counts_as_rollback(lake: Lake, how: str) -> None:
    """Key k was deleted, and its tombstone is no longer in the log."""
    topic = lake.create_topic("t", key="STRING", value="STRING", settings={**CLEANED, "delete.retention.ms": 0})
    append_records(topic, k="1", a="1")
    old = topic.merge().version
    append_records(topic, k=None)
    topic.merge()
    topic.roll()
    for _ in range(3):
        topic.clean(force=True)
    silver = topic.silver.sql()
    # An external commit that leaves the progress unchanged is not a rollback.
    lake.spark.sql(f"UPDATE {silver} SET merged_at = NULL WHERE key = 'a'")
    append_records(topic, x="1")
    assert (topic.merge().inserted, read_live(topic)) == (1, {"a": "1", "x": "1"})
    if how.startswith("INSERT"):
        lake.spark.sql(how.format(silver, old))
    else:
        rows = lake.spark.sql(f"SELECT * FROM {silver} VERSION AS OF {old}")
        rows.write.format("delta").mode("overwrite").partitionBy("bucket").option("overwriteSchema", "true").save(
            topic.silver.path
        )
    append_records(topic, y="1")
    with pytest.raises(Damaged, match="manually rolled back .* the log has all deletes only from offset 3"):
        topic.merge()
    topic.repair()
    topic.merge()
    assert (read_live(topic), topic.verify().problems) == ({"a": "1", "x": "1", "y": "1"}, [])


@pytest.mark.parametrize("how", ["restore", "RESTORE"])
def test_rollback_on_a_cleaned_log_verifies(lake: Lake, how: str) -> None:
    """The cleaner relied on records that the rollback removed from the latest table."""
    topic = lake.create_topic("t", key="STRING", value="STRING", settings=CLEANED)
    append_records(topic, a="1", b="1")
    topic.snapshot("s", keep="9 days")
    append_records(topic, a="2")
    topic.merge()
    topic.roll()
    assert topic.clean(force=True).records == 1
    if how == "restore":
        topic.restore("s", log="keep")
    else:
        lake.spark.sql(
            f"RESTORE TABLE {topic.silver.sql()} TO VERSION AS OF {topic.describe_snapshot('s').version}"
        ).collect()
    assert read_live(topic) == {"a": "1", "b": "1"}
    assert (topic.verify().problems, topic.repair().problems) == ([], [])
    assert read_live(topic) == {"a": "1", "b": "1"}, "nothing was undone"
    lake.spark.sql(f"UPDATE {topic.silver.sql()} SET key = 'z' WHERE key = 'b'")
    assert topic.verify().problems == [
        "1 key missing from the latest table",
        "1 key in the latest table but not in the log",
    ]
    lake.spark.sql(f"UPDATE {topic.silver.sql()} SET key = 'b' WHERE key = 'z'")
    topic.merge()
    assert (read_live(topic), topic.verify().problems) == ({"a": "2", "b": "1"}, [])


def test_snapshot_with_missing_files_is_not_used_as_base(lake: Lake) -> None:
    topic = lake.create_topic("t", key="STRING", value="STRING")
    append_records(topic, a="1", b="1")
    old = topic.snapshot("old").version
    topic.truncate("old")
    append_records(topic, a="2", b="2")
    new = topic.snapshot("new").version
    append_records(topic, c="1")
    topic.merge()
    assert "old" in str(topic.verify().base)

    def files(at: int | None) -> set[str]:
        asked = "" if at is None else f" VERSION AS OF {at}"
        return set(lake.spark.sql(f"SELECT * FROM {topic.silver.sql()}{asked} WHERE bucket >= 0").inputFiles())

    gone = files(old) - files(new) - files(None)
    assert gone
    for address in gone:
        os.remove(Path(address.removeprefix("file:").replace("///", "/")))
    verified = topic.verify()
    assert verified.problems == [] and "new" in str(verified.base)
    assert topic.repair().done == []


def test_externally_added_column_is_reported(lake: Lake) -> None:
    topic = lake.create_topic("t", key="STRING", value="STRING")
    append_records(topic, a="1")
    topic.merge()
    lake.spark.sql(f"ALTER TABLE {topic.silver.sql()} ADD COLUMNS (note STRING)")
    append_records(topic, b="1")
    assert any("columns that are not lakelog's: note" in problem for problem in topic.verify().problems)
    with pytest.raises(Damaged, match=r"columns that are not lakelog's: note.*Run repair\(\)"):
        topic.merge()
    assert topic.repair().done == ["the latest table was rebuilt"]
    assert (read_live(topic), topic.verify().problems) == ({"a": "1", "b": "1"}, [])


def test_out_of_range_keys_are_reported_as_strings(lake: Lake) -> None:
    topic = lake.create_topic("t", key="TIMESTAMP", value="STRING")
    far = "timestamp_millis(253402300800000 + 86400000)"
    topic.append(lake.spark.sql(f"SELECT {far} AS key, '1' AS value UNION ALL SELECT TIMESTAMP '2020-01-01', '1'"))
    topic.merge()
    lake.spark.sql(f"DELETE FROM {topic.silver.sql()} WHERE bucket >= 0 AND key > TIMESTAMP '2021-01-01'")
    verified = topic.verify()
    assert (verified.problems, [difference["key"] for difference in verified.differences]) == (
        ["1 key missing from the latest table"],
        ["+10000-01-02 00:00:00"],
    )
    assert topic.repair().done == ["the latest table was rebuilt"]
    assert topic.verify().problems == []


def test_erased_key_is_not_reported_missing(lake: Lake) -> None:
    """The unnamed base snapshot still contains the key until its files are vacuumed."""
    topic = lake.create_topic("t", key="STRING", value="STRING")
    append_records(topic, k="secret", a="1")
    first = topic.snapshot()
    append_records(topic, b="1")
    topic.snapshot("named")
    topic.truncate(first.id)
    assert first.id in str(topic.verify().base)
    topic.erase("k")
    verified = topic.verify()
    assert (verified.problems, first.id in str(verified.base)) == ([], True)
    assert (topic.repair().problems, read_live(topic)) == ([], {"a": "1", "b": "1"})


@pytest.mark.parametrize("rule", ["offset", "column"])
def test_tombstone_expired_since_snapshot_is_not_missing(lake: Lake, rule: str) -> None:
    """The base snapshot still contains the tombstone."""
    config = {**CLEANED, "delete.retention.ms": 0, "tombstone.version.retention.ms": -1}
    config |= {"compaction.strategy": "column", "compaction.strategy.column": "v"} if rule == "column" else {}
    topic = lake.create_topic("t", key="STRING", value="v INT", settings=config)
    topic.append([{"key": "k", "value": {"v": 1}}, {"key": "a", "value": {"v": 1}}])
    topic.append([{"key": "k", "value": {"v": 2}, "tombstone": True}])
    topic.snapshot("with", keep="9 days")
    topic.roll()
    for _ in range(3):
        topic.clean(force=True)
    topic.truncate("with")
    verified = topic.verify()
    assert (verified.problems, "with" in str(verified.base)) == ([], True)
