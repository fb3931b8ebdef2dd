"""Job entry points: exit codes for schedulers, return or raise for Databricks, and reuse of the existing session."""

from __future__ import annotations

import datetime
import json
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from lakelog import Conflict, InvalidRequest
from lakelog.job import entry
from lakelog.job.commands.commands import _COMMANDS
from lakelog.job.commands.parameters import COMMANDS, parse
from lakelog.job.entry import JobFailed, main, run
from lakelog.model.hints import rebuild_hint
from lakelog.model.results import Cleaned, Finding, PartitionCleaning, Verdict
from lakelog.project.settings import Settings
from lakelog.quality.findings import decide_outcome
from lakelog.sources.configured import DirectorySource
from lakelog.sources.kafka.source import KafkaSource
from lakelog.storage import session

ROOT = Path(__file__).parent.parent.parent
# A fake lake for subprocesses: merge succeeds and maintain fails, without Spark.
FAKE = """
from types import SimpleNamespace
from lakelog.project.settings import Settings
from lakelog.errors import Conflict
class Topic:
    def merge(self, **_): return SimpleNamespace(to_json=lambda: '{"version": 1}')
    def maintain(self, full=False): raise Conflict("Another writer won.")
Settings.open_lake = lambda self: SimpleNamespace(topic=lambda name: Topic())
"""


def cleaned(*stopped: tuple[str, int]) -> Cleaned:
    """Build a clean result whose partitions failed with the given messages and exit codes."""
    partitions = [
        PartitionCleaning(index, True, "forced", 0, 0, 0, 0, 0, 0, 0.0, 0, error=text, error_code=code)
        for index, (text, code) in enumerate(stopped)
    ]
    return Cleaned("orders", False, partitions, 0, 0, 0, 0, 0, None)


def verdict(*outcomes: tuple[str, str]) -> Verdict:
    """Build an audit result from a (severity, outcome) pair per rule."""
    findings = [
        Finding(f"rule_{index}", "expect_rows_to_satisfy", severity, outcome, "it holds", "seen")
        for index, (severity, outcome) in enumerate(outcomes)
    ]
    noon = datetime.datetime(2026, 5, 6, 12, tzinfo=datetime.UTC)
    return Verdict("f" * 32, "orders", "table", decide_outcome(findings), findings, "d" * 64, noon, 7)


class Topic:
    """A fake topic that records every call and raises ``error`` if it is set."""

    def __init__(self) -> None:
        self.error: Exception | None = None
        self.called: dict[str, Any] = {}
        self._context = SimpleNamespace(name="orders")
        self.verdict, self.stopped = verdict(), cleaned().failure

    def __getattr__(self, verb: str) -> Any:
        def answer(*args: Any, **options: Any) -> Any:
            self.called[verb] = (args, options)
            if self.error:
                raise self.error
            return (
                self.verdict
                if verb == "check"
                else SimpleNamespace(to_json=lambda: json.dumps({"did": verb}), failure=self.stopped)
            )

        return answer


@pytest.fixture
def topic(monkeypatch: pytest.MonkeyPatch) -> Iterator[Topic]:
    """The fake topic that every opened lake returns."""
    stub = Topic()
    monkeypatch.setattr(Settings, "open_lake", lambda self: SimpleNamespace(topic=lambda name: stub))
    hook = sys.excepthook
    yield stub
    assert sys.excepthook is hook


def test_every_job_has_parser_script_and_action() -> None:
    assert set(COMMANDS) == {"run", *_COMMANDS} == {path.stem for path in (ROOT / "jobs").glob("*.py")}


def test_main_prints_one_line_and_returns(
    topic: Topic, capsys: pytest.CaptureFixture[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    assert main(["merge", "--topic", "orders", "--max-records", "5"]) is None
    assert capsys.readouterr().out == '{"did": "merge"}\n'
    unset = dict.fromkeys(("expected_version", "accept", "reason"))
    assert topic.called["merge"] == ((), {"max_records": 5, "rebuild": False, "if_due": False, **unset})
    assert main(["append", "--topic=orders", "--token=t", "a.ndjson", "b.ndjson"]) is None
    assert topic.called["append"][0] == (["a.ndjson", "b.ndjson"],)
    for name in ("a.ndjson", "b.ndjson"):
        (tmp_path / name).write_text(name)
    assert main(["append", "--topic=orders", f"{tmp_path}/*.ndjson"]) is None
    assert topic.called["append"][0] == ([f"{tmp_path}/a.ndjson", f"{tmp_path}/b.ndjson"],)
    # The operation identifies the files itself.
    assert topic.called["append"][1]["token"] is None
    taken: list[Any] = []
    monkeypatch.setattr(
        "lakelog.sources.append.append_unless_paused", lambda topic, sources: taken.extend(sources) or []
    )
    assert main(["append", "--topic=orders", "--from=/in/", "--from", "kafka://b:1/t", "--format=csv"]) is None
    assert taken == [DirectorySource("/in", files={"format": "csv"}), KafkaSource("t", "b:1")]
    taken.clear()
    assert (
        main(["append", "--topic=orders", "--from", "kafka://b:1/t", "--mirror", "--decode=key=json,value=debezium"])
        is None
    )
    assert taken == [KafkaSource("t", "b:1", mirror=True, decode={"key": "json", "value": "debezium"})]
    assert main(["append", "--topic=orders", "--decode=key=json", "a.ndjson"]) is None
    assert topic.called["append"][1]["decode"] == {"key": "json"}
    about_kafka = (["--mirror", "--from=/in"], ["--mirror", "a.ndjson"])
    for wrong in (["--from=/in", "a.ndjson"], ["--from=/in", "--token=t"], ["--token=t"], [], *about_kafka):
        with pytest.raises(JobFailed, match="INVALID_REQUEST"):
            main(["append", "--topic=orders", *wrong])
    assert main(["restore", "--topic=orders", "--to=friday", "--dry-run"]) is None
    assert topic.called["restore"] == (
        ("friday",),
        {"log": "truncate", "dry_run": True, "publish": True, "pause": False},
    )
    assert main(["merge", "--help"]) is None


def test_job_errors_use_cli_hints(topic: Topic, capsys: pytest.CaptureFixture[str]) -> None:
    def merge(**_: Any) -> None:
        raise InvalidRequest(f"Run {rebuild_hint()}.")

    topic.merge = merge
    with pytest.raises(JobFailed, match=r"Run `lakelog merge orders --rebuild`\.$"):
        main(["merge", "--topic", "orders"])
    assert run("merge", ["--topic", "orders"]) == 2
    messages = [json.loads(line)["message"] for line in capsys.readouterr().out.splitlines()]
    assert messages == ["Run `lakelog merge orders --rebuild`."] * 2
    assert "merge(rebuild=True)" in rebuild_hint(), "later Python calls get Python hints again"


def test_main_raises_with_name_and_code(topic: Topic, capsys: pytest.CaptureFixture[str]) -> None:
    topic.error = Conflict("Another writer won.")
    with pytest.raises(JobFailed, match=r"^CONFLICT \(exit code 75\): Another writer won\.$") as caught:
        main(["merge", "--topic", "orders"])
    assert (caught.value.error, caught.value.exit_code) == ("CONFLICT", 75)
    assert json.loads(capsys.readouterr().out)["retry"] is True
    topic.error = ZeroDivisionError("never")
    with pytest.raises(JobFailed, match=r"^UNEXPECTED \(exit code 1\): ZeroDivisionError: never$") as caught:
        main(["merge", "--topic", "orders"])
    assert caught.value.__cause__ is topic.error
    topic.error, topic.stopped = None, cleaned(("no room", 75)).failure
    with pytest.raises(JobFailed, match=r"^CONFLICT \(exit code 75\): orders: not every .* partition 0: no room"):
        main(["clean", "--topic", "orders"])
    topic.stopped = cleaned(("commit conflict", 75), ("a file is missing", 70)).failure
    with pytest.raises(JobFailed, match=r"^DAMAGED \(exit code 70\): .* partition 1: a file is missing"):
        main(["clean", "--topic", "orders"])


@pytest.mark.parametrize(
    ("outcomes", "name", "rules"),
    [
        (
            [("critical", "failed"), ("warning", "failed"), ("critical", "passed")],
            "GATE_FAILED",
            r"rule_0 \(seen\) failed\. Correct the records",
        ),
        (
            [("critical", "failed"), ("warning", "broken")],
            "GATE_BROKEN",
            r"rule_1 \(seen\) could not be evaluated\. Correct the suite",
        ),
    ],
)
def test_failed_or_broken_audit(
    outcomes: list[tuple[str, str]], name: str, rules: str, topic: Topic, capsys: pytest.CaptureFixture[str]
) -> None:
    topic.verdict = verdict(*outcomes)
    with pytest.raises(
        JobFailed, match=rf"^{name} \(exit code 3\): orders: version 7 .* did not pass its audit: {rules}"
    ):
        main(["check", "--topic", "orders"])
    assert run("check", ["--topic", "orders"]) == 3
    assert [json.loads(line)["outcome"] for line in capsys.readouterr().out.splitlines()] == [name[5:].lower()] * 2


def test_audit_warnings_do_not_fail(topic: Topic, capsys: pytest.CaptureFixture[str]) -> None:
    topic.verdict = verdict(("warning", "failed"), ("info", "failed"))
    assert run("check", ["--topic", "orders"]) == 0
    assert json.loads(capsys.readouterr().out)["outcome"] == "passed"


def test_run_returns_exit_code(topic: Topic, capsys: pytest.CaptureFixture[str]) -> None:
    assert run("maintain", ["--topic", "orders"]) == 0
    topic.verdict = verdict(("critical", "failed"))
    assert run("check", ["--topic", "orders"]) == 3
    topic.error = Conflict("Another writer won.")
    assert run("maintain", ["--topic", "orders"]) == 75
    assert [json.loads(line).get("error") for line in capsys.readouterr().out.splitlines()] == [None, None, "CONFLICT"]


@pytest.mark.parametrize(
    ("arguments", "fragment"),
    [
        ([], "VERB"),
        (["sweep", "--topic", "orders"], "sweep"),
        (["merge"], "--topic"),
        (["merge", "--topic="], "the value is empty"),
        (["merge", "--topic", "orders", "--max", "5"], "--max"),
        (["merge", "--topic", "orders", "--max-records", "few"], "--max-records"),
        (["restore", "--topic", "orders", "--to="], "the value is empty"),
        (["restore", "--topic", "orders", "--to", "x", "--log", "burn"], "burn"),
        (["run", "--topic", "orders", "--report", ""], "--report"),
    ],
)
def test_invalid_parameters_raise(arguments: list[str], fragment: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(InvalidRequest, match=fragment):
        parse(arguments)
    with pytest.raises(JobFailed, match=r"^INVALID_REQUEST \(exit code 2\)"):
        main(arguments)
    assert json.loads(capsys.readouterr().out)["error"] == "INVALID_REQUEST"


def test_jobs_never_exit_or_install_hooks() -> None:
    for path in (ROOT / "lakelog" / "job").rglob("*.py"):
        if path.name == "interrupt.py":  # defines Signals, which is checked below
            continue
        text = path.read_text(encoding="utf-8")
        for word in ("sys.exit(", "excepthook", "rich", "typer", "os._exit", "signal.signal"):
            assert word not in text, f"{path.name} has {word}"


@pytest.mark.parametrize(
    ("arguments", "runtime", "handles_signals"),
    [([], "", False), (["--every=10s"], "18.0", False), (["--every", "10s"], "", True)],
)
def test_main_handles_signals_only_for_a_continuous_run_outside_databricks(
    monkeypatch: pytest.MonkeyPatch, arguments: list[str], runtime: str, handles_signals: bool
) -> None:
    before = signal.getsignal(signal.SIGTERM)
    during = []

    def run_command(*_: object) -> entry.Outcome:
        during.append(signal.getsignal(signal.SIGTERM))
        return entry.Outcome("{}")

    monkeypatch.setattr(entry, "run_command", run_command)
    monkeypatch.setenv("DATABRICKS_RUNTIME_VERSION", runtime)
    main(["run", "--all", *arguments])
    assert (during != [before]) == handles_signals
    assert signal.getsignal(signal.SIGTERM) == before


def test_main_in_ipython() -> None:
    """Databricks runs a wheel's entry point in IPython, and fails the task if the cell raises."""
    pytest.importorskip("IPython", reason="IPython is not installed")
    script = (
        FAKE
        + """
from IPython.core.interactiveshell import InteractiveShell
shell = InteractiveShell.instance()
shell.run_cell("from lakelog.job.entry import main")
for arguments in (["merge", "--topic", "t"], ["merge", "--help"], ["maintain", "--topic", "t"], ["merge"]):
    done = shell.run_cell(f"main({arguments})")
    print("RESULT", done.success, type(done.error_in_exec).__name__, done.error_in_exec)
print("STILL HERE")
"""
    )
    answer = subprocess.run(
        [sys.executable, "-c", script],
        capture_output=True,
        text=True,
        check=False,
        env={"PYTHONPATH": str(ROOT), "HOME": "/tmp"},
    )
    results = [line for line in answer.stdout.splitlines() if line.startswith("RESULT")]
    assert results[:2] == ["RESULT True NoneType None"] * 2, answer.stdout + answer.stderr
    assert results[2] == "RESULT False JobFailed CONFLICT (exit code 75): Another writer won."
    assert results[3].startswith("RESULT False JobFailed INVALID_REQUEST (exit code 2): ")
    assert answer.stdout.endswith("STILL HERE\n")


def test_launcher_session_is_reused(monkeypatch: pytest.MonkeyPatch) -> None:
    import pyspark.sql

    events: list[str] = []

    class Builder:
        """A builder that supports only getOrCreate, so that any attempt to configure it fails."""

        def getOrCreate(self) -> str:
            events.append("taken")
            return "the session"

    monkeypatch.setattr(pyspark.sql, "SparkSession", SimpleNamespace(getActiveSession=lambda: None, builder=Builder()))
    for variable in session.LAUNCHER_VARIABLES:
        assert session.get_launcher_session({variable: "1"}) == "the session"
    assert session.get_launcher_session({}) is None
    assert events == ["taken", "taken"]

    monkeypatch.setenv("DATABRICKS_RUNTIME_VERSION", "client.5.0")
    monkeypatch.setattr("lakelog.project.settings.local_session", lambda **_: pytest.fail("a session was built"))
    assert Settings(root="main.lakelog", spark={"spark.x": "1"}).open_session() == "the session"


@pytest.mark.parametrize("verb", ["merge", "run"])
def test_debug_prints_the_traceback(verb, tmp_path, capsys) -> None:
    arguments = ["--topic", "orders", "--config", str(tmp_path / "missing.toml")]
    code = run(verb, arguments)
    assert "Traceback" not in capsys.readouterr().err

    assert run(verb, [*arguments, "--debug"]) == code != 0
    printed = capsys.readouterr()
    assert "Traceback" in printed.err
    assert json.loads(printed.out)["error"]
