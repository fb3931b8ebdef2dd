"""``after`` on topics that need no Spark: their order, their waits, and how reports and metrics show those."""

import gc
import json
import time
from pathlib import Path
from types import SimpleNamespace

import pytest
from deltalake import DeltaTable

from lakelog import InvalidConfig, Lake
from lakelog.api.binding.access import get_context
from lakelog.job import entry
from lakelog.metadata.pause import format_pause
from lakelog.model.names import TableRef
from lakelog.model.topic_properties import PAUSED
from lakelog.project.settings import load, parse_mapping
from lakelog.run import ordering, steps
from lakelog.run.databases import apply_settings
from lakelog.run.leases import lease
from lakelog.run.leases.holder import LeaseHolder
from lakelog.run.ordering import judge_lease
from lakelog.run.preparation import RunOptions
from lakelog.run.start import start_run
from lakelog.run.steps import StepResult
from tests.job.idle_lakes import PRICES, WEBHOOK, configure, count_commits, unpack
from tests.job.test_continuous import Loop
from tests.job.webhooks import receive_alerts
from tests.printed import run_printed
from tests.sources.databases.replicas import run, run_json

SHOP = '[topics.shop]\nafter = ["prices"]\nsources = ["./sales"]\n'
FAILED = {"prices": "has failed"}


@pytest.fixture
def read(tmp_path, monkeypatch):
    """List ``shop`` before its lookup ``prices``. Return the topics that have read their sources, in order."""
    monkeypatch.chdir(unpack(tmp_path, SHOP + PRICES))
    Path("sales").mkdir()
    topics = []

    def append(work, progress):
        result = steps.append(work, progress)
        topics.extend([work.reader.name] if result.outcome != "skipped" else [])
        return result

    for name in list(steps.STEPS):
        monkeypatch.setitem(steps.STEPS, name, lambda work, progress: StepResult("nothing"))
    monkeypatch.setitem(steps.STEPS, "append", append)
    return topics


def find_report(summary, topic="shop"):
    return next(report for report in summary["runs"] if report["topic"] == topic)


def read_status(cli):
    (status,) = run_json(cli, "status shop")["topics"]
    return status


def find_samples(name):
    lines = Path("run.prom").read_text().splitlines()
    return [line for line in lines if line.startswith(f"{name}{{") and 'topic="shop"' in line]


def pause_prices():
    DeltaTable("lake/prices/bronze").alter.set_table_properties(
        {PAUSED: format_pause("", 1)}, raise_if_not_exists=False
    )


def hold_prices(lease_ms=lease.LEASE_MS):
    lease.acquire(get_context(Lake(str(Path("lake").absolute()))), "prices", "another run", lease_ms=lease_ms)


@pytest.mark.parametrize(
    ("topics", "message"),
    [
        ({"a": {"after": ["a"]}}, "cycle, so no topic could go first: a after a. Remove a from topics.a.after"),
        ({"a": {"after": "b"}, "b": {"after": ["x", "a"]}}, "a after b after a. Remove a from topics.b.after"),
        ({"a": {"after": [1]}}, r"topics.a.after must list the names of topics, got \[1\]"),
        ({"a": {"after": True}}, "topics.a.after must be a list or a string"),
    ],
)
def test_invalid_lists_are_rejected(topics, message):
    with pytest.raises(InvalidConfig, match=message):
        parse_mapping({"topics": topics}, "/lake")


def test_unknown_name_stops_apply_and_only_its_own_topic(read, cli):
    configure(Path(), SHOP.replace("prices", "prises") + PRICES)
    summary = run_json(cli, "run --all", 2)
    assert "there is no such topic. Did you mean prices?" in find_report(summary)["error"]["message"]
    assert read == ["prices"]
    settings = load(environment={})
    with pytest.raises(InvalidConfig, match="after prises"):
        apply_settings(get_context(settings.open_native()), settings, None, dry_run=True)


@pytest.mark.parametrize("parallel", [1, 4])
def test_lookup_has_ended_before_its_dependent_starts(read, cli, monkeypatch, parallel):
    monkeypatch.setitem(steps.STEPS, "maintain", lambda work, progress: read.append(f"end of {work.reader.name}"))
    summary = run_json(cli, f"run --all --parallel {parallel}")
    assert read == ["prices", "end of prices", "shop", "end of shop"]
    assert [(report["topic"], report["outcome"]) for report in summary["runs"]] == [
        ("shop", "done"),
        ("prices", "done"),
    ]


def test_chained_topic_follows_its_source_and_does_not_wait_for_it(read, cli, monkeypatch):
    def append(work, progress):
        read.append((work.reader.name, [source.pinned for source in work.sources]))
        if work.reader.name == "prices":
            raise InvalidConfig("prices fails.")
        return StepResult("skipped")

    # The stored lake has no published table. Any Delta table stands in for it.
    tables = {"prices": [(None, TableRef(path=str(Path("raw").absolute())))]}
    monkeypatch.setattr(ordering, "list_published", lambda log: tables.get(log.name, []))
    monkeypatch.setitem(steps.STEPS, "append", append)
    chained = '[topics.shop]\nsources = [{table = "./raw"}]\n'
    configure(Path(), f'[topics.orders]\nafter = ["shop"]\nsources = ["./sales"]\n{chained}{PRICES}')
    summary = run_json(cli, "run --all --parallel 3", 2)
    assert read == [("prices", [None]), ("shop", [None]), ("orders", [frozenset()])]
    assert [report["waiting_for"] for report in summary["runs"]] == [FAILED, {}, {}]


def test_file_that_arrives_after_the_lookup_has_started_is_left_to_the_next_run(read, cli, monkeypatch):
    def deliver(work, progress):
        Path("sales/1.csv").write_text("id\n1\n")
        return StepResult("nothing")

    monkeypatch.setitem(steps.STEPS, "merge", deliver)
    report = find_report(run_json(cli, "run --all"))
    assert (report["outcome"], report["steps"][0]["why"]) == ("done", "nothing new")
    assert [entry["count"] for entry in read_status(cli)["freshness"]["backlog"]] == [1]


def test_wait_for_a_failed_lookup_is_no_success(read, cli):
    run(cli, "run --all --metrics-file run.prom")
    success = find_samples("lakelog_run_last_success_timestamp_seconds")
    succeeded_at = read_status(cli)["freshness"]["last_success_at"]
    Path("in").rmdir()
    Path("sales/1.csv").write_text("id\n1\n")
    read.clear()

    answer = cli("run --all --metrics-file run.prom --report run.json")

    summary = json.loads(Path("run.json").read_text())
    report = find_report(summary)
    assert (read, answer.code != 0, summary["error"]["topics"]) == ([], True, ["prices"])
    assert (report["outcome"], report["exit_code"], report["waiting_for"]) == ("waiting", 0, FAILED)
    assert [step["step"] for step in report["steps"]] == list(steps.STEPS)
    assert [entry["count"] for entry in report["backlog"]] == [1]
    assert "Warning: shop: its sources are waiting for prices, which has failed." in answer.err
    assert "Nothing to do" not in answer.out
    assert find_samples("lakelog_run_last_success_timestamp_seconds") == success
    assert 'after="prices"' in find_samples("lakelog_waiting")[0]
    status = read_status(cli)
    assert (status["state"], status["freshness"]["last_success_at"]) == ("waiting", succeeded_at)
    assert "its sources were waiting for prices, which has failed" in run(cli, "status").out

    Path("sales/1.csv").unlink()
    run_printed(cli, answer.err, "run shop")
    assert read == ["shop"]
    assert read_status(cli)["freshness"]["waiting_for"] == {}


@pytest.mark.parametrize("is_declared", [True, False])
@pytest.mark.parametrize(("disturb", "reason"), [(pause_prices, "is paused"), (hold_prices, "is running elsewhere")])
def test_job_waits_for_a_lookup_of_its_own_or_of_another_file(read, capsys, is_declared, disturb, reason):
    configure(Path(), SHOP + (PRICES if is_declared else ""))
    disturb()
    code = entry.run("run", ["--all"])
    assert find_report(json.loads(capsys.readouterr().out))["waiting_for"] == {"prices": reason}
    assert (read, code) == ([], 75 if is_declared and disturb is hold_prices else 0)


def test_lookup_of_another_file_is_judged_by_its_last_run(read, cli):
    Path("other.toml").write_text(f'root = "./lake"\n{SHOP}')
    Path("in").rmdir()
    assert cli("run prices").code != 0
    assert find_report(run_json(cli, "run --all --config other.toml"))["waiting_for"] == FAILED
    Path("in").mkdir()
    run(cli, "run prices")
    assert find_report(run_json(cli, "run --all --config other.toml"))["outcome"] == "done"


def test_killed_run_counts_as_failed_and_an_ended_pause_does_not_count():
    held = lease.Lease("prices", 1, "run", LeaseHolder("elsewhere", 1), since=0, until=10)
    assert [judge_lease(held, now) for now in (5, 20)] == ["is running elsewhere", "has failed"]
    resumed = lease.Lease("prices", 1, "run", held.holder, 0, 10, ended=True, report={"pause": {"paused": True}})
    assert (judge_lease(resumed, 5), judge_lease(None, 5)) == (None, None)


def test_lookup_that_is_only_declared_is_waited_for(read, cli):
    configure(Path(), SHOP.replace("prices", "later") + "[topics.later]\n")
    assert find_report(json.loads(cli("run --all --json").out))["waiting_for"] == {"later": "does not exist yet"}


def test_dependent_runs_once_the_wait_for_a_lease_has_succeeded(read, cli, monkeypatch):
    def end_other_run(seconds):
        # This process holds no lease meanwhile, so that two processes cannot wait for each other.
        assert not read_status(cli)["freshness"]["running"]
        monkeypatch.setattr(lease.runs_table, "unrecorded_runs", {"another run"})

    hold_prices()
    # The module itself must stay as it is, because Py4J's threads sleep too.
    monkeypatch.setattr(lease, "time", SimpleNamespace(monotonic=time.monotonic, sleep=end_other_run))
    summary = start_run(lambda: load(environment={}), RunOptions(wait="10 minutes"))
    assert read == ["prices", "shop"]
    assert [(report.outcome, report.recorded) for report in summary.runs] == [("done", True)] * 2


def test_continuous_run_waits_through_the_backoff(read, tmp_path, monkeypatch):
    monkeypatch.setattr(gc, "collect", lambda: 0)
    configure(tmp_path, SHOP + PRICES + WEBHOOK)
    loop = Loop(tmp_path, monkeypatch)
    reasons = []
    retries = [{"prices": seconds} for seconds in (10, 20, 40)]
    with receive_alerts(monkeypatch) as receiver:
        Path("in").rmdir()
        for _ in range(5):
            loop.advance()
            reasons.append(find_report(loop.read_report())["waiting_for"]["prices"])
        commits = count_commits(tmp_path)
        Path("in").mkdir()
        loop.advance(2)
        assert (read, count_commits(tmp_path)) == ([], commits)
        loop.advance()
    assert (reasons, [cycle.retry_seconds for cycle in loop.cycles[:3]]) == (["has failed"] * 5, retries)
    assert read == ["prices", "shop"]
    assert receiver.list_events() == [("prices", "failed"), ("prices", "recovered")]
