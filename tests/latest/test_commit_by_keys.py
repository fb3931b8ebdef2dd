"""The commit with ``replaceOn`` loses no other writer's merge, and runs only where Delta has that option."""

import contextlib
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from lakelog import Conflict, Damaged, Lake
from lakelog.api.binding.access import get_context
from lakelog.latest import compare, upsert
from lakelog.model.spark_functions import F
from lakelog.storage import replace_on, statement, tables
from lakelog.storage.statement import override_conf
from tests.interleaving import run_before_first_call
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to
from tests.races.processes import build_environment, kill
from tests.sources.kafka.servers import wait_until
from tests.table_sizes import set_table_size

MERGE_IN_ANOTHER_PROCESS = """
import sys, pytest, lakelog
from tests.conftest import QUICK_SPARK
from tests.latest.test_commit_by_keys import prefer_keys
prefer_keys(pytest.MonkeyPatch())
lakelog.Lake(lakelog.local_session(config=QUICK_SPARK), sys.argv[1]).topic("t").merge()
"""
PLACES = ("path", "catalog", "connect")


def prefer_keys(patch):
    set_table_size(patch, "large")
    patch.setattr(upsert, "MAX_PREDICATE_OFFSETS", -1)


@pytest.fixture
def topic(request, spark, tmp_path, monkeypatch):
    """A topic with the keys 1 and 2 at rev 1, and an unmerged rev 2 of key 1."""
    place = getattr(request, "param", "path")
    with contextlib.ExitStack() as stack:
        root = str(tmp_path / "lake") if place == "path" else stack.enter_context(create_schema(spark))
        session = stack.enter_context(connect_to(spark)) if place == "connect" else spark
        topic = Lake(session, root).create_topic(
            "t", key="id INT", value="rev INT", order_by="rev", settings={"deletion.vectors": True}
        )
        topic.append([{"id": 1, "rev": 1}, {"id": 2, "rev": 1}])
        topic.merge()
        topic.append([{"id": 1, "rev": 2}])
        prefer_keys(monkeypatch)
        yield topic


def overtake(topic):
    other = Lake(topic.spark, get_context(topic).log.root).topic("t")
    other.append([{"id": 1, "rev": 3}, {"id": 3, "rev": 3}])
    assert other.merge().records == 3


def read_rows(topic):
    return sorted(map(tuple, topic.latest().select("id", "rev").collect()))


def was_committed_by_keys(topic):
    return "replaceOnCond" in tables.read_history(topic.spark, topic.silver, 1)[0]["operationParameters"]


@pytest.mark.long
@pytest.mark.parametrize("topic", [PLACES[0], *PLACES[1:]], indirect=True)
def test_the_condition_alone_detects_a_merge_before_the_transaction(topic, monkeypatch):
    monkeypatch.setattr(upsert, "guard_control_rows", lambda control, *_: control)
    run_before_first_call(monkeypatch, replace_on, "replace_matches", lambda: overtake(topic))
    assert topic.merge().version is None
    assert read_rows(topic) == [(1, 3), (2, 1), (3, 3)]
    assert was_committed_by_keys(topic)


@pytest.mark.long
@pytest.mark.parametrize("topic", PLACES, indirect=True)
def test_a_merge_during_the_transaction_conflicts_without_a_lock(topic, monkeypatch, tmp_path):
    paused, resumed = tmp_path / "paused", tmp_path / "resumed"
    replace_matches, conflicts = replace_on.replace_matches, []

    def pause_at_control_row(bucket):
        while bucket < 0 and not resumed.exists():
            paused.touch()
            time.sleep(0.1)
        return True

    def replace_slowly(rows, *arguments, **options):
        monkeypatch.setattr(replace_on, "replace_matches", replace_matches)
        try:
            return replace_matches(rows.filter(F.udf(pause_at_control_row, "boolean")("bucket")), *arguments, **options)
        except Conflict as conflict:
            conflicts.append(conflict)
            raise

    monkeypatch.setattr(statement, "table_lock", lambda *_, **__: contextlib.nullcontext())
    monkeypatch.setattr(replace_on, "replace_matches", replace_slowly)
    with ThreadPoolExecutor(1) as pool:
        slow = pool.submit(topic.merge)
        try:
            wait_until(lambda: paused.exists() or slow.done(), lambda: "The merge did not pause.")
            assert paused.exists(), slow.result()
            overtake(topic)
        finally:
            resumed.touch()
        assert (slow.result().version, len(conflicts)) == (None, 1)
    assert read_rows(topic) == [(1, 3), (2, 1), (3, 3)]


@pytest.mark.integration
@pytest.mark.long
def test_a_kill_between_the_deletes_and_the_inserts_loses_no_row(topic):
    command = [sys.executable, "-c", MERGE_IN_ANOTHER_PROCESS, get_context(topic).log.root]
    victim = subprocess.Popen(command, env=build_environment(), start_new_session=True)
    try:
        wait_until(
            lambda: any(Path(topic.silver.path).rglob("deletion_vector_*.bin")),
            lambda: "The merge wrote no deletion vector.",
            interval=0.005,
        )
    finally:
        kill(victim)
    assert read_rows(topic) == [(1, 1), (2, 1)]
    assert topic.merge().updated == 1 and was_committed_by_keys(topic)
    assert read_rows(topic) == [(1, 2), (2, 1)]
    assert topic.verify().problems == []


@pytest.mark.long
def test_another_statement_commits_where_the_option_is_off(topic):
    with override_conf(topic.spark, {replace_on.ENABLED: "false"}):
        topic.merge()
    assert read_rows(topic) == [(1, 2), (2, 1)] and not was_committed_by_keys(topic)


@pytest.mark.long
def test_a_large_merge_reports_a_duplicated_row(topic, monkeypatch):
    monkeypatch.setattr(compare, "MAX_LISTED_OFFSETS", 0)
    topic.spark.sql(f"INSERT INTO {topic.silver.sql()} SELECT * FROM {topic.silver.sql()} WHERE key.id = 1")
    with pytest.raises(Damaged, match="duplicate keys .1 extra row"):
        topic.merge()


@pytest.mark.long
def test_partitions_buckets_and_key_fields_of_many_types(lake, monkeypatch):
    fields = {
        "day DATE": "date_from_unix_date(int(20000 + id))",
        "code BINARY": "binary(string(id))",
        "price DECIMAL(9,2)": "CAST(nullif(id % 3, 0) AS DECIMAL(9,2))",
        "`a.b` STRING": "if(id % 4 = 0, NULL, 'x')",
    }
    config = {"deletion.vectors": True, "silver.buckets": 2, "publish.table": True}
    topic = lake.create_topic("t", key=", ".join(fields), value="n BIGINT, rev INT", partitions=3, settings=config)
    keys = [f"{sql} AS {field.split()[0]}" for field, sql in fields.items()]
    prefer_keys(monkeypatch)
    for rev, numbers in enumerate([(0, 12), (4, 16)]):
        topic.append(lake.spark.range(*numbers).selectExpr(*keys, "id AS n", f"{rev} AS rev"))
        topic.merge()
        published = lake.spark.read.format("delta").load(topic.publish().table)
    assert was_committed_by_keys(topic)
    for rows in (topic.latest(), published):
        assert sorted(rows.select("n", "rev").collect()) == [(number, int(number >= 4)) for number in range(16)]


@pytest.mark.long
def test_a_setting_that_delta_does_not_know_is_no_sign_of_support(spark, monkeypatch):
    assert replace_on.is_supported(spark)
    monkeypatch.setattr(replace_on, "ENABLED", "spark.databricks.delta.ofALaterRelease")
    with override_conf(spark, {replace_on.ENABLED: "true"}):
        assert not replace_on.is_supported(spark)
