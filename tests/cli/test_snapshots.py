"""Lake-wide snapshots, confirmation prompts and ``read --follow`` in the CLI."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace

import pytest
from pyspark.sql import SparkSession

from lakelog import Lake
from lakelog.cli.console.context import CommandContext
from lakelog.cli.consumers import POLL_SECONDS
from lakelog.log import read
from tests.conftest import CliResult
from tests.tables import read_versions

Cli = Callable[..., CliResult]


@pytest.fixture
def here(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, spark: SparkSession) -> Path:
    """A working directory whose lakelog.toml sets the root to ./lake."""
    (tmp_path / "lakelog.toml").write_text('root = "./lake"\n')
    monkeypatch.chdir(tmp_path)
    return tmp_path


@pytest.mark.long
def test_follow_stops_at_limit(here: Path, spark: SparkSession, cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    """The third record arrives together with a fourth, so the next position is between them."""
    topic = Lake(spark, str(here / "lake")).create_topic("t", key="STRING", value="INT")
    topic.append([{"key": "a", "value": 1}, {"key": "b", "value": 2}])
    waited: list[float] = []

    def goes_on(seconds: float) -> None:
        waited.append(seconds)
        topic.append([{"key": "c", "tombstone": True}, {"key": "d", "value": 4}])

    with monkeypatch.context() as patch:
        patch.setattr(read, "time", SimpleNamespace(sleep=goes_on))
        answer = cli("read t --since start --follow --limit 3 --format json")
    records = [json.loads(line) for line in answer.out.splitlines()]
    assert (answer.code, waited) == (0, [POLL_SECONDS])
    assert [(record["key"], record["value"], record.get("tombstone")) for record in records] == [
        ("a", 1, None),
        ("b", 2, None),
        ("c", None, True),
    ]
    match = re.fullmatch(r"next: (\{.*\})\n", answer.err)
    assert match is not None and json.loads(match[1])["offsets"] == {"0": 3}
    rest = cli(["read", "t", "--since", match[1], "--format", "json"])
    assert [json.loads(line)["key"] for line in rest.out.splitlines()] == ["d"]


@pytest.mark.long
def test_confirmation_pins_the_snapshot(
    here: Path, spark: SparkSession, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    """During each prompt, another writer merges records and takes a newer snapshot."""
    topic = Lake(spark, str(here / "lake")).create_topic("t", key="STRING", value="INT")

    def later(name: str) -> None:
        topic.append([{"key": name, "value": 1}])
        topic.merge()
        topic.snapshot(name)

    later("one")
    asked: list[str] = []

    def confirm(call: CommandContext, what: str) -> None:
        asked.append(what)
        later(f"beside{len(asked)}")

    monkeypatch.setattr(CommandContext, "confirm", confirm)
    monkeypatch.setattr(CommandContext, "will_prompt", True)
    assert cli("truncate t --to-snapshot latest").code == 0
    assert topic.start().offsets == {0: 1}
    assert cli("snapshot delete t latest").code == 0
    assert {snapshot.name for snapshot in topic.snapshots()} == {"one", "beside2"}
    assert cli("restore t --to latest").code == 0
    assert topic.ends() == {0: 3}
    # If another writer names an unnamed snapshot during the prompt, the named one is kept.
    topic.append([{"key": "last", "value": 1}])
    unnamed = topic.snapshot()
    monkeypatch.setattr(CommandContext, "confirm", lambda call, what: topic.snapshot("kept"))
    assert cli(f"snapshot delete t {unnamed.id}").code == 0
    assert [snapshot.name for snapshot in topic.snapshots() if snapshot.id == unnamed.id] == ["kept"]
    assert asked[0].startswith("Remove the records of t below the snapshot one")
    assert [prompt.partition(" of t")[0] for prompt in asked[1:]] == ["Delete the snapshot beside1", "Restore t to 0@3"]


@pytest.mark.long
def test_snapshot_and_restore_all_topics(here: Path, spark: SparkSession, cli: Cli) -> None:
    lake, names = Lake(spark, str(here / "lake")), ("orders", "payments")
    for name in names:
        lake.create_topic(name, key="STRING", value="STRING").append([{"key": "a", "value": "1"}])
    lines = cli("snapshot create --all --name friday --keep '90 days'").out.splitlines()
    assert [line.partition(", kept until ")[0] for line in lines] == [
        f"{name}: took snapshot friday (0@1), table version 1" for name in names
    ]
    for name in names:
        lake.topic(name).append([{"key": "a", "value": "2"}, {"key": "b", "value": "1"}])
        lake.topic(name).merge()
    before = [read_versions(lake.root, name) for name in names]
    loads = {name: lake.topic(name).loads()[0].id[:8] for name in names}

    planned = "".join(
        f"{name}: would restore to friday (0@1), table version 1; log truncated, epoch 1\n"
        "  keys: 0 to add, 1 to change, 1 to remove\n"
        "  2 records would move from the log to quarantine: offsets [1, 3) of partition 0\n"
        f"  cannot be loaded again, and only in the quarantine: load {loads[name]} (2 records)\n"
        for name in names
    )
    assert cli("restore --all --to friday --dry-run") == CliResult(0, planned, "")
    refused = cli("restore --all --to friday")
    assert (refused.code, refused.out) == (2, "")
    assert refused.err.startswith(planned) and "Pass --yes" in refused.err
    assert [read_versions(lake.root, name) for name in names] == before

    output = "".join(
        f"{name}: restored to friday (0@1), table version 1; log truncated, epoch 1\n"
        "  moved from the log to quarantine: offsets [1, 3) of partition 0\n"
        f"  cannot be loaded again, and only in the quarantine: load {loads[name]} (2 records)\n"
        f"  to undo: lakelog restore {name} --to {versions['silver']}+log{versions['bronze']}\n"
        for name, versions in zip(names, before, strict=True)
    )
    assert cli("restore --all --to friday --yes") == CliResult(0, output, "")
    for name in names:
        assert [tuple(row)[:2] for row in lake.topic(name).latest().collect()] == [("a", "1")]
    before = [read_versions(lake.root, name) for name in names]
    again = "".join(f"{name}: already at friday (0@1), nothing was changed\n" for name in names)
    assert cli("restore --all --to friday --yes") == CliResult(0, again, "")
    taken = cli("snapshot create --all --name friday")
    assert (taken.code, taken.out) == (4, "") and taken.err.startswith("Error (SNAPSHOT_EXISTS): ")
    assert [read_versions(lake.root, name) for name in names] == before
