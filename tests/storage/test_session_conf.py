"""An operation applies lakelog's settings once, respects the user's tuning, and restores the session."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from pyspark.errors import AnalysisException

from lakelog import InvalidConfig
from lakelog.storage import session_conf
from lakelog.storage.operation_conf import ADAPTIVE, SHUFFLE_PARTITIONS, SNAPSHOT_PARTITIONS
from lakelog.storage.session_state import get_state
from lakelog.storage.statement import plan_once, plan_once_if_narrow, small_statement
from lakelog.storage.workarounds import conf_requests
from tests.sessions import create_session

CODEC = "spark.sql.parquet.compression.codec"
AUTO_MERGE = "spark.databricks.delta.schema.autoMerge.enabled"
PARALLELISM = (SNAPSHOT_PARTITIONS, SHUFFLE_PARTITIONS, ADAPTIVE)


@pytest.fixture
def stock(spark):
    session = create_session(spark)
    for name in PARALLELISM:
        session.conf.unset(name)
    return session


def read(session, *names):
    return [session.conf.get(name, None) for name in names or PARALLELISM]


def fail_to_set(monkeypatch, session, name, error):
    """Make each attempt to set a setting fail, and return the list of the attempts."""
    attempts = []
    original = type(session.conf).set

    def set_conf(self, key, value):
        if key == name:
            attempts.append(value)
            raise error
        original(self, key, value)

    monkeypatch.setattr(type(session.conf), "set", set_conf)
    monkeypatch.setattr(conf_requests, "is_connect_session", lambda session: False)
    return attempts


def test_defaults_are_tuned_and_restored_after_a_failure(stock):
    before = stock.conf.getAll
    with pytest.raises(ZeroDivisionError), session_conf.operation(stock):
        with plan_once_if_narrow(stock):
            assert read(stock) == ["1", None, None]
        with small_statement(stock):
            assert read(stock) == ["1", "1", "false"]
            raise ZeroDivisionError
    assert stock.conf.getAll == before


def test_the_users_tuning_stays_but_not_what_changes_results(stock):
    with session_conf.operation(stock):
        assert read(stock, CODEC) == ["zstd"]
    chosen = {SNAPSHOT_PARTITIONS: "7", SHUFFLE_PARTITIONS: "400", CODEC: "gzip", AUTO_MERGE: "true"}
    conf_requests.write(stock, chosen)
    with session_conf.operation(stock), small_statement(stock):
        assert read(stock, *chosen, ADAPTIVE) == ["7", "400", "gzip", "false", None]
    assert read(stock, *chosen) == list(chosen.values())


def test_tables_with_many_files_and_the_users_tables_get_more_tasks(stock):
    with session_conf.operation(stock):
        session_conf.expect_files(stock, 12_000)
        assert read(stock, SNAPSHOT_PARTITIONS) == ["12"]
        with session_conf.run_foreign_query(stock), small_statement(stock):
            assert read(stock) == [None, None, None]
        session_conf.expect_files(stock, 10**7)
        assert read(stock, SNAPSHOT_PARTITIONS) == ["50"]


def test_a_small_statement_does_not_narrow_the_operation_of_another_thread(stock):
    get_state(stock).is_shared = True
    other = session_conf.operation(stock)
    with ThreadPoolExecutor(1) as thread:
        with session_conf.operation(stock), plan_once(stock), small_statement(stock):
            thread.submit(other.__enter__).result()
            assert read(stock) == ["1", None, None]
        assert read(stock, SNAPSHOT_PARTITIONS) == ["1"]
        thread.submit(other.__exit__, None, None, None).result()
    assert read(stock, CODEC, SNAPSHOT_PARTITIONS) == [None, None]


def test_a_rejected_setting_is_tried_once(stock, monkeypatch):
    attempts = fail_to_set(monkeypatch, stock, CODEC, AnalysisException("[CONFIG_NOT_AVAILABLE]"))
    for _ in range(2):
        with session_conf.operation(stock):
            assert read(stock, CODEC, SNAPSHOT_PARTITIONS) == [None, "1"]
    assert attempts == ["zstd"]


def test_a_lost_connection_is_no_rejection(stock, monkeypatch):
    with monkeypatch.context() as patch:
        fail_to_set(patch, stock, CODEC, ConnectionResetError())
        with pytest.raises(ConnectionResetError), session_conf.operation(stock):
            pytest.fail("the operation started")
    with session_conf.operation(stock):
        assert read(stock, CODEC) == ["zstd"]


def test_a_harmful_setting_that_cannot_be_overridden_is_named(stock, monkeypatch):
    stock.conf.set(AUTO_MERGE, "true")
    before = stock.conf.getAll
    fail_to_set(monkeypatch, stock, AUTO_MERGE, AnalysisException("[CANNOT_MODIFY_CONFIG]"))
    for _ in range(2):
        with pytest.raises(InvalidConfig, match=f"{AUTO_MERGE}=true"), session_conf.operation(stock):
            pytest.fail("the operation started")
    assert stock.conf.getAll == before


def test_values_that_could_not_be_restored_are_not_taken_for_the_users(stock, monkeypatch):
    stock.conf.set(AUTO_MERGE, "true")
    with monkeypatch.context() as patch, session_conf.operation(stock):
        fail_to_set(patch, stock, AUTO_MERGE, ConnectionResetError())
    with session_conf.operation(stock):
        assert read(stock, AUTO_MERGE) == ["false"]
    assert read(stock, AUTO_MERGE) == ["true"]
