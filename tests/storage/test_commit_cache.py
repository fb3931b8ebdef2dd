"""When a run trusts the commit that it has seen, on catalog tables whose histories are lists."""

import threading

import pytest

from lakelog.model.names import TableRef
from lakelog.storage import commit_cache


class FakeTable:
    def __init__(self, name, tag="first"):
        self.ref, self.tag = TableRef.of("sales", "orders", name), tag
        self.rows, self.reads = [], 0
        self.commit()

    def commit(self):
        """Commit as another process."""
        self.rows.insert(0, {"version": len(self.rows), "timestamp": 0, "userMetadata": self.tag})

    def commit_own(self):
        with commit_cache.track_write(self.ref):
            self.commit()
            commit_cache.add_own_commit(None, self.ref, self.rows[0]["version"], self.rows[0])
        commit_cache.inherit(self.ref, self.rows[0]["version"])

    def read_version(self):
        def read():
            self.reads += 1
            return self.rows[:1]

        return commit_cache.recall_history(self.ref, 1, read)[0]["version"]

    def recall(self, key, value, **options):
        self.read_version()
        return commit_cache.recall(None, self.ref, key, lambda: value, **options)


@pytest.fixture
def tables(monkeypatch):
    """The latest table and the log, in a run that has read both."""
    monkeypatch.setattr(commit_cache, "_commits", {})
    silver, log = FakeTable("silver"), FakeTable("bronze")
    with commit_cache.open_run():
        commit_cache.watch(None, silver.ref, log.ref)
        silver.read_version()
        log.read_version()
        yield silver, log


def recall_in_next_run(table, key, value):
    with commit_cache.open_run():
        commit_cache.watch(None, table.ref)
        return table.recall(key, value)


def test_own_commits_need_no_read(tables):
    silver, log = tables
    log.commit_own()
    silver.commit_own()
    assert [silver.read_version(), log.read_version()] == [1, 1]
    assert [silver.reads, log.reads] == [1, 1]


def test_only_lasting_values_outlive_an_own_commit(tables):
    _, log = tables
    log.recall("properties", "old", lasting=True)
    log.recall("end", "old")
    log.commit_own()
    assert [log.recall("properties", "new"), log.recall("end", "new")] == ["old", "new"]


def test_next_run_keeps_values_until_another_commit(tables):
    _, log = tables
    log.recall("properties", "old", lasting=True)
    assert recall_in_next_run(log, "properties", "new") == "old"
    log.commit()
    assert recall_in_next_run(log, "properties", "new") == "new"


def test_recreated_table_inherits_nothing(tables):
    _, log = tables
    log.recall("properties", "old", lasting=True)
    recreated = FakeTable("bronze", "second")
    with commit_cache.open_run():
        recreated.commit_own()
    assert recall_in_next_run(recreated, "properties", "new") == "new"


def test_commit_of_another_process_before_our_own_ends_all_trust(tables):
    silver, log = tables
    log.commit()
    silver.commit()
    silver.commit_own()
    assert [log.read_version(), silver.read_version()] == [1, 2]


def test_failed_write_to_any_table_ends_all_trust(tables):
    _, log = tables
    log.commit()
    with pytest.raises(OSError), commit_cache.track_write(TableRef.of("sales", "_lakelog", "snapshots")):
        raise OSError
    assert log.read_version() == 1


def test_write_in_another_thread_ends_the_trust_in_its_table(tables):
    _, log = tables
    thread = threading.Thread(target=log.commit_own)
    thread.start()
    thread.join()
    assert log.read_version() == 1


def test_log_is_never_older_than_the_latest_table(tables):
    silver, log = tables
    commit_cache.end_trust()
    log.read_version()
    log.commit()
    silver.commit()
    assert [silver.read_version(), log.read_version()] == [1, 1]


def test_trust_expires(tables, monkeypatch):
    _, log = tables
    log.commit()
    assert log.read_version() == 0
    later = commit_cache.time.monotonic() + commit_cache.TRUST_SECONDS + 1
    monkeypatch.setattr(commit_cache.time, "monotonic", lambda: later)
    assert log.read_version() == 1


def test_reading_afresh_ends_the_trust(tables):
    _, log = tables
    log.commit()
    with commit_cache.read_afresh():
        assert log.read_version() == 1
    assert log.read_version() == 1
