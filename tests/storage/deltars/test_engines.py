"""Both engines produce identical output and error names for the same files."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from tests.conftest import CliResult, Clock
from tests.storage.deltars import topics
from tests.storage.deltars.damages import DAMAGES, copy_and_damage, copy_topics

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

pytestmark = pytest.mark.long

# The topic whose types were widened.
WIDENED = "wide"
ALL = (
    "topic list",
    "topic list --json",
    "lake describe",
    "lake describe --json",
    "status",
    "status --json",
    "snapshot list",
    "lag",
    "lag --json",
)
EACH = (
    "topic describe {0}",
    "topic describe {0} --json",
    "status {0}",
    "status {0} --json",
    "latest {0}",
    "latest {0} --json",
    "latest {0} --format json",
    "latest {0} --format csv",
    "latest {0} --deleted --json",
    "latest {0} --at 0 --json",
    "latest {0} --at 1 --json",
    "latest {0} --limit 2",
    "latest {0} --limit 0 --json",
    "read {0}",
    "read {0} --json",
    "read {0} --format json",
    "read {0} --format csv",
    "read {0} --partition 0 --offset 1 --limit 2 --json",
    "read {0} --offset 2 --json",
    "snapshot list {0}",
    "snapshot list {0} --json",
    "snapshot describe {0} latest",
    "snapshot describe {0} first --json",
    "latest {0} --at first --json",
    "latest {0} --at latest --deleted --json",
    "lag {0}",
    "lag {0} --json",
    "lag {0} --cleaning --json",
)
# Commands that must fail.
REFUSED = (
    "read {0} --partition 99 --json",
    "read {0} --offset 999999 --json",
    "read {0} --partition 0 --offset 999999 --json",
    "latest nope --json",
    "topic describe Nope --json",
    "read nope --json",
    "status nope --json",
    "latest {0} --at 2001-01-01 --json",
    "latest {0} --at tomorrow --json",
    "latest {0} --at 9999-01-01 --json",
    "latest {0} --format nope",
    "latest {0} --at nope --json",
    "lag nope --json",
    "snapshot describe {0} nope --json",
    "snapshot list nope --json",
)
UNREADABLE = ("latest {0} --at 99 --json", "latest {0} --at 99999999999999999999 --json")
# Commands that need records, and commands that need a snapshot.
OF_RECORDS, OF_SNAPSHOTS = re.compile(r"--offset|--at 1"), re.compile(r"snapshot describe|--at (first|latest)")
# Output that depends on the wall clock.
WAITING = re.compile(r'"(unmerged_age|age|overdue)_ms": \d+|"time-since-last-run-ms": \d+|\b\d+ (d|h|min|s)\b')


@pytest.fixture(scope="module")
def many_topics(spark: SparkSession, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A lake of topics of all types and layouts."""
    from lakelog import Lake

    clock = Clock()
    root = tmp_path_factory.mktemp("engines") / "lake"
    topics.build(Lake(spark, str(root), clock=clock), clock)
    return root


@pytest.fixture(scope="module")
def sound(many_topics: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The same lake without the topic that delta-rs cannot read."""
    names = [folder.name for folder in many_topics.iterdir() if folder.name not in ("_lakelog", WIDENED)]
    return copy_topics(many_topics, tmp_path_factory.mktemp("sound") / "lake", *names)


def run_on_both_engines(cli: Callable[..., CliResult], root: Path, command: str) -> tuple[CliResult, CliResult]:
    """Run a command with the native engine and with Spark."""
    answers = [cli(f"--root {root} {command} --engine {engine}") for engine in ("native", "spark")]
    return answers[0], answers[1]


def normalize_output(answer: CliResult) -> tuple[int, str, str]:
    return answer.code, WAITING.sub("…", answer.out), WAITING.sub("…", answer.err)


def parse_outcome(answer: CliResult) -> tuple[int, str]:
    """Return the exit code and the error name, if any."""
    match = re.search(r'"error": "(\w+)"', answer.out)
    return answer.code, match[1] if match else ""


def lacks_data(name: str, command: str) -> bool:
    """Return whether a topic lacks the records or snapshot that a command needs."""
    no_records = name in topics.EMPTY and OF_RECORDS.search(command) is not None
    return no_records or (name not in topics.WITH_SNAPSHOTS and OF_SNAPSHOTS.search(command) is not None)


def test_engines_print_same_output(cli: Callable[..., CliResult], sound: Path) -> None:
    names = cli(f"--root {sound} topic list").out.split()
    assert len(names) > 12
    asked = [(command, True) for command in ALL]
    asked += [(command.format(name), not lacks_data(name, command)) for name in names for command in EACH]
    asked += [(command.format("every"), False) for command in REFUSED]
    wrong = []
    for command, answered in asked:
        native, through_spark = run_on_both_engines(cli, sound, command)
        if (
            normalize_output(native) != normalize_output(through_spark)
            or (through_spark.code in (2, 5)) == answered
            or (through_spark.code == 0) != answered
        ):
            wrong.append(f"{command}\n  native {normalize_output(native)}\n  spark  {normalize_output(through_spark)}")
    assert not wrong, "\n".join(wrong)[:20_000]


def test_widened_types_fall_back_to_spark(cli: Callable[..., CliResult], many_topics: Path) -> None:
    """delta-rs does not support type widening, so native fails and auto uses Spark."""
    for command in (
        "status {0} --json",
        "latest {0} --json",
        "latest {0} --format csv",
        "read {0} --format json",
        "read {0} --format csv",
    ):
        native, through_spark = run_on_both_engines(cli, many_topics, command.format(WIDENED))
        assert native.code == 2 and "UNSUPPORTED_FEATURE" in native.out + native.err
        assert "--json" in command or native.out == ""
        assert normalize_output(cli(f"--root {many_topics} {command.format(WIDENED)}")) == normalize_output(
            through_spark
        )


def test_engines_agree_on_time_travel(cli: Callable[..., CliResult], many_topics: Path) -> None:
    for name in ("every", "many", "vectors"):
        log = many_topics / name / "silver" / "_delta_log"
        for file in sorted(log.glob("*.json")):
            at = file.stat().st_mtime_ns // 1_000_000 + 1
            text = datetime.fromtimestamp(at / 1000, tz=UTC).isoformat()
            native, through_spark = run_on_both_engines(cli, many_topics, f"latest {name} --at {text} --json")
            assert normalize_output(native) == normalize_output(through_spark)


@pytest.mark.parametrize("topic", ["every", "grown", "many"])
def test_engines_agree_on_views(cli: Callable[..., CliResult], many_topics: Path, tmp_path: Path, topic: str) -> None:
    """Compare all three views now, at a version, snapshot and timestamp, and at points that do not exist."""
    root = copy_topics(many_topics, tmp_path / "lake", topic)
    first = root / topic / "silver" / "_delta_log" / f"{1:020}.json"
    time = datetime.fromtimestamp(first.stat().st_mtime_ns // 1_000_000 / 1000 + 0.001, tz=UTC).isoformat()
    points = ["", "--at 0", "--at 1", f"--at {time}", *(["--at first"] if topic in topics.WITH_SNAPSHOTS else [])]
    rows = {}
    for view in (topic, f"{topic}_deleted", f"{topic}_log"):
        for point in points:
            command = f'sql "SELECT * FROM {view}" --format json {point}'
            native, through_spark = (
                cli(f"--root {root} {command} --engine {engine}") for engine in ("duckdb", "spark")
            )
            rows[view, point] = sorted(through_spark.out.splitlines())
            assert (native.code, sorted(native.out.splitlines())) == (0, rows[view, point]), command
            if point and view == f"{topic}_log":
                (warning,) = native.err.splitlines()
                assert warning.startswith(f"Warning: --at does not apply to {view}:"), command
                assert warning in through_spark.err, command
            else:
                assert native.err == "", command
        for point in ("--at 999", "--at 2001-01-01", "--at nope"):
            native, through_spark = (
                cli(f'--root {root} sql "SELECT * FROM {view}" --json {point} --engine {engine}')
                for engine in ("duckdb", "spark")
            )
            assert parse_outcome(native) == parse_outcome(through_spark) == (5, "SNAPSHOT_NOT_FOUND"), (view, point)
    assert rows[topic, ""] != rows[topic, "--at 1"] == rows[topic, f"--at {time}"] != rows[topic, "--at 0"] == []
    assert len(rows[f"{topic}_deleted", ""]) > 0 and len({tuple(rows[f"{topic}_log", point]) for point in points}) == 1


def test_engines_agree_on_missing_version(cli: Callable[..., CliResult], many_topics: Path) -> None:
    for command in UNREADABLE:
        native, through_spark = run_on_both_engines(cli, many_topics, command.format("every"))
        assert normalize_output(native) == normalize_output(through_spark)
        assert parse_outcome(native) == (5, "SNAPSHOT_NOT_FOUND")


@pytest.mark.parametrize("damage", DAMAGES)
def test_engines_agree_on_damage(cli: Callable[..., CliResult], many_topics: Path, tmp_path: Path, damage: str) -> None:
    root = copy_and_damage(many_topics, tmp_path / "lake", "many", damage)
    wrong = []
    for command in (
        "status many --json",
        "latest many --json",
        "read many --json",
        "topic describe many --json",
        "topic list --json",
    ):
        native, through_spark = run_on_both_engines(cli, root, command)
        if parse_outcome(native) != parse_outcome(through_spark) or native.code not in (0, 2, 5, 70):
            wrong.append(
                f"{command}: native {parse_outcome(native)} {native.out[:300]},"
                f" spark {parse_outcome(through_spark)} {through_spark.out[:300]}"
            )
        elif native.code == 0 and normalize_output(native) != normalize_output(through_spark):
            wrong.append(
                f"{command}: native {json.dumps(native.out[:300])}, spark {json.dumps(through_spark.out[:300])}"
            )
    assert not wrong, "\n".join(wrong)
