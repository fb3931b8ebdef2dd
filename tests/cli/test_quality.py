"""Data quality in the CLI: exit codes, JSON output, accepting a merge, the report page and status."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from pyspark.sql import SparkSession

from lakelog import Lake, Topic
from lakelog.api.binding.access import get_context
from tests.conftest import NOON, CliResult, Clock
from tests.quality.folders import make_metric_rule, rows, write
from tests.tables import read_versions, write_lines

Cli = Callable[..., CliResult]
POSITIVE = rows("positive", "_tombstone OR value > 0")


@pytest.fixture
def orders(spark: SparkSession, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Topic:
    """A topic with two rows and a suite at each stage, in the working directory's lake."""
    (tmp_path / "lakelog.toml").write_text('root = "./lake"\n')
    monkeypatch.chdir(tmp_path)
    doors: dict[str, Any] = {
        "append": [POSITIVE],
        "merge": [make_metric_rule("few_deletes", "deleted_share", max_value=0.5)],
        "table": [rows("small", "_tombstone OR value < 9")],
    }
    suites = write(tmp_path / "suites", "orders", **doors)
    topic = Lake(spark, str(tmp_path / "lake"), clock=Clock(NOON)).create_topic(
        "orders", key="STRING", value="INT", settings={"quality.suites": suites}
    )
    topic.append([{"key": "a", "value": 1}, {"key": "b", "value": 2}])
    topic.merge()
    return topic


@pytest.mark.long
def test_gate_failure_exits_with_3(orders: Topic, cli: Cli, tmp_path: Path) -> None:
    before = read_versions(get_context(orders).log.root, "orders")
    bad = write_lines(tmp_path / "bad.ndjson", '{"key": "c", "value": 3}', '{"key": "d", "value": -4}')
    refused = cli(f"append orders {bad} --json")
    report = json.loads(refused.out)
    assert (refused.code, report["error"], report["rules"], report["records"], report["retry"]) == (
        3,
        "GATE_FAILED",
        ["positive"],
        [1],
        False,
    )
    assert report["run"] == orders.verdicts(door="append", limit=1)[0].run
    plain = cli(f"append orders {bad}")
    assert (plain.code, plain.out) == (3, "")
    assert plain.err.startswith(
        "Error (GATE_FAILED): orders: the batch was not written: positive (1 of 2 break it) failed. "
    )
    write(tmp_path / "suites", "orders", append=[rows("positive", "_tombstone OR valeu > 0", "warning")])
    broken = json.loads(cli(f"append orders {bad} --json").out)
    assert (broken["error"], broken["outcome"], broken["rules"]) == ("GATE_BROKEN", "broken", ["positive"])
    assert read_versions(get_context(orders).log.root, "orders") == before


@pytest.mark.long
def test_accept_rejected_merge(orders: Topic, cli: Cli) -> None:
    orders.append([{"key": key, "tombstone": True} for key in "ab"])
    before = read_versions(get_context(orders).log.root, "orders")
    refused = cli("merge orders --json")
    report = json.loads(refused.out)
    assert (refused.code, report["error"], report["rules"], report["keys"]) == (
        3,
        "GATE_FAILED",
        ["few_deletes"],
        ["a", "b"],
    )
    assert f"`lakelog merge orders --accept {report['run']} --reason REASON`" in report["message"]
    for wrong in (f"--accept {report['run']}", f"--accept {report['run']} --reason ' '"):
        answer = cli(f"merge orders {wrong}")
        assert (answer.code, "requires exactly one topic and a --reason" in answer.err) == (2, True)
    unknown = cli("merge orders --accept nothing --reason x --json")
    assert (unknown.code, json.loads(unknown.out)["error"]) == (5, "RUN_NOT_FOUND")
    assert read_versions(get_context(orders).log.root, "orders") == before
    accepted = cli(f"merge orders --accept {report['run'][:8]} --reason 'the shop closed'")
    assert (accepted.code, accepted.out) == (
        0,
        "orders: merged 2 records into version 2: 0 inserted, 0 updated, 2 deleted\n",
    ), accepted.err
    verdict = next(verdict for verdict in orders.verdicts(door="merge") if verdict.outcome == "accepted")
    assert (verdict.accepts, verdict.reason) == (report["run"], "the shop closed")


@pytest.mark.long
def test_audit_output_page_and_status(orders: Topic, cli: Cli, tmp_path: Path) -> None:
    page = tmp_path / "verdicts.html"
    good = cli(f"check orders --page {page} --json")
    assert (good.code, json.loads(good.out)["outcome"]) == (0, "passed"), good.err
    orders.append([{"key": "c", "value": 30}])
    orders.merge()
    bad = cli("check orders --json")
    report = json.loads(bad.out)
    assert (bad.code, report["outcome"], report["version"]) == (3, "failed", 2)
    assert [
        (finding["rule"], finding["failing"]) for finding in report["findings"] if finding["outcome"] == "failed"
    ] == [("small", 1)]
    plain = cli(f"check orders --page {page}")
    assert plain.code == 3
    first, *rules = plain.out.splitlines()
    assert first.startswith("orders: failed: 4 of 5 rules passed, audit of version 2, run ")
    assert rules == ["  failed (critical) small: small: 1 of 3 break it"]
    text = page.read_text(encoding="utf-8")
    assert [run in text for run in (report["run"], json.loads(good.out)["run"], first.split()[-1])] == [True] * 3
    nowhere = cli(f"check orders --page {tmp_path}/nowhere/v.html")
    assert (nowhere.code, "cannot be written" in nowhere.err) == (2, True)
    status = cli("status orders")
    line = "orders: last quality check: failed at stage table (version 2); the last good version is 1."
    assert (status.code, line in status.out.splitlines()) == (0, True), status.out
    topic_status = json.loads(cli("status orders --json").out)["topics"][0]
    assert (
        topic_status["last_verdict"]["outcome"],
        topic_status["last_verdict"]["door"],
        topic_status["good_version"],
    ) == (
        "failed",
        "table",
        1,
    )
    write(tmp_path / "suites", "orders", table=[rows("small", "valeu < 9")])
    broken = cli("check orders --json")
    assert (broken.code, json.loads(broken.out)["outcome"]) == (3, "broken")
