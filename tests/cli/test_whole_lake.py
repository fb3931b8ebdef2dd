"""Commands on all topics of a lake, and the status table."""

import datetime
import json
import time

import pytest

from lakelog import Lake, PartitionStatus, TopicStatus
from lakelog.cli.console.status import print_status
from lakelog.project.settings import load


def read_live(lake, name):
    return {row["key"]: row["value"] for row in Lake(lake.root).topic(name).latest().collect()}


@pytest.fixture
def two_topics(spark, tmp_path, monkeypatch):
    lake = Lake(spark, str(tmp_path / "lake"))
    for name in ("a", "b"):
        lake.create_topic(name, key="STRING", value="STRING")
        Lake(lake.root).topic(name).append([{"key": "k", "value": "1"}])
    return lake


@pytest.mark.long
def test_restore_to_a_time_skips_new_topics_and_leaves_unchanged_ones(two_topics, cli):
    lake, root = two_topics, f"--root {two_topics.root}"
    merged = json.loads(cli(f"merge --all --json {root}").out)
    assert ([result["inserted"] for result in merged["merged"]], merged["failed"]) == ([1, 1], [])
    night = datetime.datetime.now(datetime.UTC).isoformat()
    time.sleep(0.01)
    lake.topic("a").append([{"key": "k", "value": "bad"}])
    lake.topic("a").merge()
    lake.create_topic("c", key="STRING", value="STRING")

    taken = cli(f"snapshot create --all --name night --at {night} --json {root}")
    assert [(entry["topic"], entry["version"]) for entry in json.loads(taken.out)["snapshots"]] == [("a", 1), ("b", 1)]
    assert taken.err.startswith("c: skipped, because it did not exist at ")
    planned = cli(f"restore --all --to night --dry-run {root}")
    assert planned.err == "c: skipped, because it has no snapshot named night.\n"
    report = json.loads(cli(f"restore --all --to {night} --yes --json {root}").out)
    outcomes = [(result["topic"], result["repeated"], result["epoch"]) for result in report["restored"]]
    assert (outcomes, list(report["skipped"])) == ([("a", False, 1), ("b", True, 0)], ["c"])
    assert read_live(lake, "a") == read_live(lake, "b") == {"k": "1"}
    assert [lake.topic(name).position().epoch for name in "abc"] == [1, 0, 0]
    assert "each topic has its own versions" in cli(f"restore --all --to 1 --yes {root}").err


@pytest.mark.long
def test_a_failed_topic_does_not_stop_the_others(two_topics, cli, spark):
    lake, root = two_topics, f"--root {two_topics.root}"
    spark.sql(f"DELETE FROM delta.`{lake.root}/a/bronze`")
    result = cli(f"merge --all --json {root}")
    report = json.loads(result.out)
    assert (result.code, [entry["topic"] for entry in report["merged"]]) == (70, ["b"])
    assert [(entry["topic"], entry["error"]) for entry in report["failed"]] == [("a", "DAMAGED")]
    assert result.err.endswith("1 topic failed: a.\n")
    assert read_live(lake, "b") == {"k": "1"}


@pytest.mark.long
@pytest.mark.parametrize(
    ("command", "key"),
    [("clean", "cleaned"), ("maintain", "maintained"), ("verify", "verified"), ("check", "verdicts")],
)
def test_command_and_job_cover_every_topic(two_topics, cli, capsys, command, key):
    from lakelog.job.entry import main

    result = cli(f"{command} --all --json --root {two_topics.root}")
    assert (result.code, [entry["topic"] for entry in json.loads(result.out)[key]]) == (0, ["a", "b"])
    main([command, "--all", "--root", two_topics.root])
    assert [entry["topic"] for entry in json.loads(capsys.readouterr().out)[key]] == ["a", "b"]


@pytest.mark.parametrize("command", ["merge", "clean", "maintain", "verify", "check"])
def test_either_topics_or_all(cli, command):
    for arguments in ("", "orders --all"):
        result = cli(f"{command} {arguments}")
        assert (result.code, "either TOPIC or --all" in result.err) == (2, True)


@pytest.mark.parametrize("name", ["orders", "shop_public_customer_addresses_archive"])
def test_status_has_one_line_per_topic_at_80_columns(name, capsys, monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    partitions = [PartitionStatus(index, 0, 10**8, 10**8, 0, 0) for index in range(4)]
    large = TopicStatus(name, "offset", 4 * 10**8, 10**8, 10**8, 10**6, 12_345, 90_000, 9, 35_000, 0, partitions, {})
    print_status([large, large], details=False)
    printed = capsys.readouterr()
    header, _, *rows = printed.out.splitlines()
    assert ("records" in header) != ("Left out for lack of width: " in printed.err and "records" in printed.err)
    assert max(map(len, [header, *rows])) <= 80
    assert [(row.split()[0], row.split()[-1]) for row in rows] == [(name, "ok")] * 2
    assert {"topic", "live", "unmerged", "state"} <= set(header.split())


def test_default_settings_apply_to_every_declared_topic(tmp_path):
    (tmp_path / "lakelog.toml").write_text(
        '[defaults.settings]\nunknown.columns = "add"\n"quality.suites" = "./suites"\n'
        '[topics.a]\n[topics.b]\nsettings = {"unknown.columns" = "fail"}\n'
    )
    topics = load(folder=tmp_path, environment={}).topics
    suites = str(tmp_path.resolve() / "suites")
    assert topics["a"].settings == {"unknown.columns": "add", "quality.suites": suites}
    assert topics["b"].settings == {"unknown.columns": "fail", "quality.suites": suites}
