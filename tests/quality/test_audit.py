"""Audits read a pinned version, and the default rules apply at their stages."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.quality import audit, engine
from tests.conftest import Clock
from tests.interleaving import run_before_first_call
from tests.quality.folders import make_metric_rule, rows, stock, write

if TYPE_CHECKING:
    from lakelog import Topic
    from lakelog.model.results import Verdict

TABLE = [
    rows("positive", "_tombstone OR value > 0"),
    stock("expect_column_max_to_be_between", column="value", max_value=9),
    make_metric_rule("few", "live", max_value=2),
]


def make_records(**values: int | None) -> list[dict[str, Any]]:
    return [{"key": key, "value": value, "tombstone": value is None} for key, value in values.items()]


def collect_failures(verdict: Verdict) -> dict[str, str]:
    return {finding.rule: finding.outcome for finding in verdict.findings if finding.outcome != "passed"}


@pytest.mark.long
def test_audit_ignores_concurrent_merge(
    lake: Lake, tmp_path: Path, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The merge commits before the rows are read in one case, and before the rules run in the other."""
    topic = lake.create_topic(
        "t", key="STRING", value="INT", settings={"quality.suites": write(tmp_path / "suites", "t", table=TABLE)}
    )
    other = lake.topic("t")

    def merges(**values: int | None) -> Callable[[], None]:
        def merge() -> None:
            other.append(make_records(**values))
            other.merge()

        return merge

    merges(a=1, b=2)()
    run_before_first_call(monkeypatch, audit.silver, "read_rows", merges(a=-1, b=20, c=3))
    first = topic.check()
    assert (first.version, first.outcome, collect_failures(first)) == (1, "passed", {})
    monkeypatch.undo()
    wrong = {"positive": "failed", "column_max_to_be_between(value)": "failed", "few": "failed"}
    run_before_first_call(monkeypatch, engine, "run", merges(a=1, b=2, c=None))
    second = topic.check()
    assert (second.version, second.outcome, collect_failures(second)) == (2, "failed", wrong)
    assert {finding.rule: finding.failing for finding in second.findings}["positive"] == 1
    third = topic.check()
    assert (third.version, third.outcome) == (3, "passed")
    clock.tick(1)
    assert topic.status().good_version == 3


APPEND = [rows("any", "true")]


@pytest.mark.long
def test_default_append_rules_only_warn(lake: Lake, tmp_path: Path) -> None:
    """They flag unnamed headers and timestamps outside 1990 to 2200."""
    suites = write(tmp_path / "suites", "t", append=APPEND)
    config = {"quality.suites": suites, "quality.on.failure": "quarantine"}
    topic = lake.create_topic("t", key="STRING", value="INT", settings=config)
    frame = lake.spark.sql(
        "SELECT * FROM VALUES ('a', 1, TIMESTAMP '1989-12-31 23:59:59',"
        " array(named_struct('key', 'h', 'value', X'00'))),"
        " ('b', 2, TIMESTAMP '1990-01-01', array(named_struct('key', CAST(NULL AS STRING), 'value', X'00'))),"
        " ('c', 3, TIMESTAMP '2200-01-01 00:00:01', array()), ('d', 4, TIMESTAMP '2200-01-01',"
        " NULL) AS t (key, value, timestamp, headers)"
    )
    appended = topic.append(frame)
    assert (appended.records, appended.quarantined, appended.warnings) == (
        4,
        0,
        {"header_names": 1, "timestamp_plausible": 2},
    )
    assert topic.append(make_records(e=5)).warnings == {}


def damage(topic: Topic, statement: str) -> None:
    """Modify the latest table with SQL, bypassing lakelog."""
    get_context(topic).log.spark.sql(statement.format(silver=f"delta.`{get_context(topic).log.silver.path}`"))


@pytest.mark.long
def test_audit_detects_external_changes(lake: Lake, tmp_path: Path, clock: Clock) -> None:
    """The default table rules run even if the topic has no suite."""
    for name, statement, rules, keys in (
        ("moved", "UPDATE {silver} SET offset = -1 WHERE key = 'b'", {"position_present"}, set[str]()),
        ("emptied", "UPDATE {silver} SET value = NULL WHERE key = 'b'", {"tombstone_flag"}, set[str]()),
        (
            "doubled",
            "INSERT INTO {silver} BY NAME SELECT * EXCEPT (offset), offset + 9 AS offset FROM {silver} WHERE key = 'b'",
            {"one_row_per_key"},
            {"b"},
        ),
        ("shared", "UPDATE {silver} SET offset = 0 WHERE key IN ('a', 'b')", {"one_row_per_record"}, {"a", "b"}),
    ):
        topic = lake.create_topic(name, key="STRING", value="INT")
        topic.append(make_records(a=1, b=2, c=None))
        topic.merge()
        assert topic.check().ok
        damage(topic, statement)
        verdict = topic.check()
        assert (verdict.outcome, set(collect_failures(verdict))) == ("failed", rules), name
        assert {key for finding in verdict.of("failed") for key in finding.keys} == keys, name
