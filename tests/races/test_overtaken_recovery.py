"""Another writer comes between two steps of a sync, revert, restore, erasure or truncation."""

import re

import pytest

from lakelog import OffsetOutOfRange
from lakelog.api.binding.access import get_context
from lakelog.api.operations.appending import sync
from lakelog.api.operations.merge import confirm_merged
from lakelog.erasure import erase, published
from lakelog.latest import upsert
from lakelog.latest.erasure import erased
from lakelog.latest.merge import MergeOptions, commit_merge, plan_merge
from lakelog.log import state, truncation
from lakelog.recovery.restore import restore
from lakelog.recovery.revert import changes, steps
from lakelog.snapshots.rollback import return_to_version
from lakelog.storage import tables
from tests.interleaving import conflict_once, list_retries, run_before_first_call
from tests.publishing.tables import create_published, put, read_published
from tests.recovery.revert.lakes import without_spark

pytestmark = pytest.mark.long

ROWS = [(1, "a"), (2, "b"), (3, "c"), (4, "d")]
SECOND_ATTEMPT = "commit conflict; attempt 2"


@pytest.fixture
def topic(lake):
    return create_published(lake)


@pytest.fixture
def other(lake, topic):
    return lake.topic(topic.name)


def append(topic, email, *ids):
    return without_spark(topic).append([{"key": {"id": number}, "value": {"email": email}} for number in ids])


def start_merge(topic):
    """Plan a merge and return its commit, which a later intent does not stop."""
    plan = plan_merge(get_context(topic).log, MergeOptions(), now=get_context(topic).clock(), known=None)
    return lambda: commit_merge(get_context(topic).log, plan)


def list_rows(records):
    return sorted((row["key"]["id"], row["value"]["email"]) for row in records.collect())


def test_revert_keeps_the_rows_of_a_dump_that_precedes_its_intent(topic, other, monkeypatch):
    bad = append(topic, "agreed", 5)
    topic.merge()
    dump = [*ROWS, (5, "agreed")]
    rows = [{"id": number, "email": email} for number, email in dump]
    run_before_first_call(monkeypatch, steps, "begin", lambda: other.sync(rows))
    reverted = topic.revert(bad, publish=True)
    assert read_published(topic) == dump
    assert (reverted.kept, len(reverted.dumps), list_rows(topic.read())) == (1, 1, dump)


@pytest.mark.parametrize(("late_email", "updated"), [("a", 0), ("other", 1)])
def test_dump_that_agrees_is_compared_again_after_an_append(topic, monkeypatch, caplog, late_email, updated):
    """The dump is an iterator, which would be empty if the second attempt opened it again."""
    bad = append(topic, "agreed", 5)
    dump = [*ROWS, (5, "agreed")]
    run_before_first_call(monkeypatch, sync, "_record_agreement", lambda: append(topic, late_email, 1))
    synced = topic.sync({"id": number, "email": email} for number, email in dump)
    assert list_retries(caplog) == [SECOND_ATTEMPT]
    assert (synced.updated, synced.unchanged, synced.deleted) == (updated, len(dump) - updated, 0)
    assert synced.appended.version is not None
    topic.merge()
    assert topic.revert(bad, publish=True).kept == 1
    assert read_published(topic) == dump


@pytest.mark.parametrize("has_change_feed", [False, True])
def test_revert_ranks_again_after_a_merge_in_progress(topic, other, monkeypatch, caplog, has_change_feed):
    """The change data feed decides which statement commits the rows. The commit to the log then conflicts too."""
    if has_change_feed:
        topic.spark.sql(f"ALTER TABLE {topic.silver.sql()} SET TBLPROPERTIES (delta.enableChangeDataFeed = true)")
    bad = append(topic, "bad", 1, 2)
    topic.merge()
    append(topic, "good", 2)
    run_before_first_call(monkeypatch, changes, "commit", start_merge(other))
    run_before_first_call(monkeypatch, truncation, "replace_rows", lambda: conflict_once(monkeypatch, tables, "merge"))
    assert topic.revert(bad, publish=True).changed == 1
    assert list_retries(caplog) == [SECOND_ATTEMPT, "commit conflict; attempt 3"]
    assert read_published(topic) == [(1, "a"), (2, "good"), (3, "c"), (4, "d")]
    assert list_rows(topic.quarantined()) == [(1, "bad"), (2, "bad")]
    assert list_rows(topic.read()) == sorted([*ROWS, (2, "good")])


def test_append_that_precedes_the_intent_of_a_restore_can_be_recovered(topic, monkeypatch, caplog):
    version = without_spark(topic).status().silver_version
    run_before_first_call(monkeypatch, restore, "begin", lambda: append(topic, "late", 5))
    run_before_first_call(monkeypatch, restore, "truncate_tail", lambda: conflict_once(monkeypatch, tables, "merge"))
    restored = topic.restore(version, publish=False)
    assert list_retries(caplog) == [SECOND_ATTEMPT]
    assert (list_rows(topic.read()), list_rows(topic.quarantined())) == (ROWS, [(5, "late")])
    topic.restore(re.search(r"\d+\+log\d+", restored.undo)[0], publish=False)
    topic.merge()
    topic.publish()
    assert read_published(topic) == [*ROWS, (5, "late")]


def test_restore_undoes_a_merge_that_commits_before_its_fence(topic, other, monkeypatch, caplog):
    """The merge would otherwise count an offset as merged that the next append uses again."""
    version = without_spark(topic).status().silver_version
    append(topic, "removed", 1)
    run_before_first_call(monkeypatch, erased, "purge_restored", start_merge(other))
    topic.restore(version, publish=False)
    assert list_retries(caplog) == ["the latest table changed during the restore; attempt 2"]
    put(topic, k5="new")
    topic.publish()
    assert read_published(topic) == [*ROWS, (5, "new")]


def test_rollback_of_a_slow_restore_keeps_an_erasure(topic, other, monkeypatch):
    """A commit that changes no rows comes between the late RESTORE and its rollback, which is then undone too."""
    topic.snapshot("good")
    append(topic, "bad", 2)
    topic.merge()

    def set_property():
        get_context(topic).log.spark.sql(f"ALTER TABLE {topic.silver.sql()} SET TBLPROPERTIES ('team' = 'orders')")

    def finish_and_erase():
        other.erase({"id": 1})
        run_before_first_call(monkeypatch, restore.retention, "is_delta_restore_safe", set_property)

    run_before_first_call(monkeypatch, restore, "_overwrite", finish_and_erase)
    topic.restore("good")
    assert list_rows(tables.read(get_context(topic).log.spark, topic.silver).filter("bucket >= 0")) == ROWS[1:]
    topic.publish()
    assert (read_published(topic), topic.verify().problems) == (ROWS[1:], [])


@pytest.mark.parametrize("is_rewrite", [False, True])
def test_next_run_purges_an_erased_key_that_a_killed_restore_brought_back(topic, is_rewrite):
    """Another process has finished the restore and erased a key. The slow one still commits, and dies."""
    version = without_spark(topic).status().silver_version
    topic.erase({"id": 1})
    return_to_version(get_context(topic).log, version, rewrite=is_rewrite)
    assert confirm_merged(get_context(without_spark(topic)).log) is None
    topic.merge()
    topic.publish()
    assert list_rows(tables.read(topic.spark, topic.silver).filter("bucket >= 0")) == read_published(topic) == ROWS[1:]


def test_slow_erasure_spares_a_key_that_was_published_again(topic, other, monkeypatch):
    def finish_and_publish():
        other.merge()
        put(other, k4="new")
        other.publish()

    run_before_first_call(monkeypatch, erase, "finish", finish_and_publish)
    topic.erase({"id": 4})
    assert read_published(topic) == list_rows(topic.read()) == [*ROWS[:3], (4, "new")]


def test_erasure_repeats_each_commit_that_conflicts(topic, other, monkeypatch, caplog):
    append(topic, "late", 4, 5)
    run_before_first_call(monkeypatch, erase, "begin", other.roll)
    run_before_first_call(monkeypatch, upsert, "write_progress", start_merge(other))
    conflict_once(monkeypatch, erased, "delete_erased")
    conflict_once(monkeypatch, truncation, "delete_rows")
    run_before_first_call(monkeypatch, published, "delete_keys", lambda: conflict_once(monkeypatch, tables, "merge"))
    topic.erase({"id": 4})
    # The fence and the delete of the latest table share their attempts.
    assert list_retries(caplog) == [f"commit conflict; attempt {number}" for number in (2, 2, 3, 2, 2)]
    assert read_published(topic) == ROWS[:3]
    stored = tables.read(topic.spark, topic.silver).filter("control IS NULL")
    assert list_rows(stored) == list_rows(topic.read()) == [*ROWS[:3], (5, "late")]


def test_truncation_stops_if_a_revert_outdates_its_snapshot(topic, other, monkeypatch, caplog):
    """The snapshot has the reverted row, so it cannot stand in for the record that wins again."""
    bad = append(topic, "bad", 1)
    topic.snapshot("s")
    run_before_first_call(monkeypatch, state, "change_state", lambda: other.revert(bad, publish=True))
    with pytest.raises(OffsetOutOfRange, match="Truncate to a snapshot of the current log"):
        topic.truncate("s")
    assert list_retries(caplog) == [SECOND_ATTEMPT]
    assert read_published(topic) == list_rows(topic.read()) == ROWS


def test_truncation_that_conflicts_spares_an_unmerged_append(topic, monkeypatch, caplog):
    topic.snapshot("s")
    run_before_first_call(monkeypatch, state, "change_state", lambda: append(topic, "late", 5))
    conflict_once(monkeypatch, truncation, "delete_rows")
    topic.truncate("s")
    assert list_retries(caplog) == [SECOND_ATTEMPT]
    assert list_rows(tables.read(topic.spark, topic.bronze).filter("control IS NULL")) == [(5, "late")]
    topic.merge()
    topic.publish()
    assert read_published(topic) == [*ROWS, (5, "late")]
