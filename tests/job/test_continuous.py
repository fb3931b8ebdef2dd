"""``run --every`` on topics that need no Spark: bookkeeping, backoff, reloading and signals."""

import datetime
import gc
import json
import select
import signal
import socket
import subprocess
import sys
import time
import weakref
from types import SimpleNamespace

import pytest

from lakelog import Damaged, GateFailed, InvalidRecords, InvalidRequest, Lake, NotReady
from lakelog.api.binding.access import get_context
from lakelog.ingest.values.conversion import build_type_error
from lakelog.project.settings import load
from lakelog.run import continuous, held_leases, restarts, steps
from lakelog.run.continuous import ContinuousRun
from lakelog.run.leases import runs_table
from lakelog.run.leases.holder import LeaseHolder
from lakelog.run.preparation import Caller, RunOptions
from lakelog.run.reporting.cycles import parse_interval_ms
from lakelog.run.reporting.freshness import read_freshness
from lakelog.run.start import start_run
from lakelog.storage.deltars.table import Table
from tests.job.idle_lakes import PRICES, WEBHOOK, configure, count_commits, unpack
from tests.job.webhooks import receive_alerts

MISSING = '[topics.missing]\nsources = ["./in"]\n'


class Loop(Caller):
    """Drives a continuous run cycle by cycle, ten simulated seconds apart."""

    def __init__(self, folder, monkeypatch):
        super().__init__()
        self.folder = folder
        self.now = 10_000.0
        self.cycles = []
        self.messages = []
        monkeypatch.setattr(continuous, "time", SimpleNamespace(monotonic=lambda: self.now, sleep=lambda seconds: None))
        options = RunOptions(every="10 seconds", report=folder / "run.json", metrics=folder / "run.prom")
        self.process = ContinuousRun(lambda: load(folder=folder, environment={}), options, self)

    def advance(self, cycles=1):
        for _ in range(cycles):
            assert self.process.run_cycle() is None
            self.now += 10

    def read_report(self):
        return json.loads((self.folder / "run.json").read_text())

    def show_cycle(self, cycle):
        self.cycles.append(cycle)

    def inform(self, text):
        self.messages.append(text)

    def warn(self, text):
        self.messages.append(text)


@pytest.fixture
def loop(tmp_path, monkeypatch):
    # Otherwise each cycle's garbage collection would visit all of pytest's objects.
    gc.freeze()
    started = Loop(unpack(tmp_path), monkeypatch)
    started.advance()
    started.messages.clear()
    yield started
    gc.unfreeze()


def read_prices(folder):
    lake = Lake(folder / "lake")
    return read_freshness(get_context(lake), [get_context(lake.topic("prices"))], {})["prices"]


@pytest.mark.parametrize(
    ("text", "ms"),
    [
        ("10 seconds", 10_000),
        ("10s", 10_000),
        ("0.5 s", 500),
        ("1 Minute", 60_000),
        ("2h", 7_200_000),
        ("1 day", 86_400_000),
    ],
)
def test_intervals(text, ms):
    assert parse_interval_ms(text) == ms
    assert parse_interval_ms(datetime.timedelta(milliseconds=ms)) == ms


@pytest.mark.parametrize("text", ["10", 10, "0 seconds", "-1s", "", "forever", "1 month", datetime.timedelta(0)])
def test_invalid_intervals(text):
    with pytest.raises(InvalidRequest, match="such as '10 seconds'"):
        parse_interval_ms(text)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("--every 10", "--every '10': write a number of seconds"),
        ("--every 10s --snapshot daily", "--snapshot cannot be combined with --every"),
        ("--every 10s --wait '1 minute'", "--wait cannot be combined with --every"),
    ],
)
def test_invalid_options_end_the_command(tmp_path, cli, arguments, message):
    result = cli(f"run --all --config {unpack(tmp_path)}/lakelog.toml {arguments}")
    assert result.code == 2
    assert message in result.err


def test_idle_cycles_commit_and_print_nothing(loop):
    commits = count_commits(loop.folder)
    loop.advance(5)
    assert count_commits(loop.folder) == commits
    assert loop.cycles == []
    assert loop.messages == []


def test_idle_cycles_keep_the_files_current(loop):
    report = loop.read_report()
    metrics = (loop.folder / "run.prom").read_text()
    loop.advance()
    assert loop.read_report()["runs"][0]["ended_at"] > report["runs"][0]["ended_at"]
    assert (loop.folder / "run.prom").read_text() != metrics


def test_idle_topic_is_recorded_when_its_lease_is_due(loop, monkeypatch):
    before = read_prices(loop.folder)
    monkeypatch.setattr(held_leases, "IDLE_RECORD_MS", 10_001)
    loop.advance()
    after = read_prices(loop.folder)
    assert after.last_success_at > before.last_success_at
    assert after.running


def test_second_run_is_turned_away_between_cycles(loop, cli):
    result = cli(f"run prices --config {loop.folder}/lakelog.toml")
    assert result.code == 75
    assert read_prices(loop.folder).last_outcome == "done"


def test_failing_topic_backs_off_while_the_others_continue(loop):
    configure(loop.folder, MISSING + PRICES)
    ends = set()
    for _ in range(16):
        loop.advance()
        ends.add(loop.read_report()["runs"][1]["ended_at"])
    assert [cycle.retry_seconds["missing"] for cycle in loop.cycles] == [10, 20, 40, 80, 120]
    assert len(ends) == 16
    assert loop.read_report()["error"]["topics"] == ["missing"]


def test_failure_and_recovery_are_shown_and_announced_once(loop, monkeypatch):
    configure(loop.folder, PRICES + WEBHOOK)
    with receive_alerts(monkeypatch) as receiver:
        (loop.folder / "in").rmdir()
        loop.advance(3)
        assert read_prices(loop.folder).last_outcome == "failed"
        (loop.folder / "in").mkdir()
        loop.advance(3)
    assert receiver.list_events() == [("prices", "failed"), ("prices", "recovered")]
    assert loop.cycles[0].list_errors()[0][1].endswith("The next attempt is in 10 s.")
    assert " prices: recovered (" in loop.cycles[-1].describe()
    assert read_prices(loop.folder).last_outcome == "done"


def test_corrected_configuration_is_tried_at_once(loop):
    configure(loop.folder, PRICES.replace("./in", "./typo"))
    loop.advance(4)
    configure(loop.folder, PRICES)
    loop.advance()
    assert loop.cycles[-1].recovered == ["prices"]


def test_invalid_configuration_is_reported_once_and_ignored(loop):
    configure(loop.folder, "[topics")
    loop.advance(3)
    (message,) = loop.messages
    assert "is not valid TOML" in message
    assert message.endswith("The run continues with the previous settings.")
    assert loop.read_report()["exit_code"] == 0


def test_configuration_that_disappears_is_reported_once_and_kept(loop):
    (loop.folder / "lakelog.toml").unlink()
    loop.advance(3)
    (message,) = loop.messages
    assert message.endswith("lakelog.toml is no longer found. The run continues with the previous settings.")
    assert loop.read_report()["exit_code"] == 0


def test_session_settings_need_a_restart(loop):
    configure(loop.folder, PRICES + '[session]\nmemory = "8g"\n')
    loop.advance(2)
    (message,) = loop.messages
    assert "take effect when the run is restarted" in message


def test_first_kafka_source_needs_a_restart(loop):
    configure(loop.folder, PRICES + '[topics.missing]\nsources = [{kafka = "t", bootstrap_servers = "127.0.0.1:1"}]\n')
    loop.advance(2)
    assert sum("needs a Spark connector. Restart" in text for text in loop.messages) == 1


def test_next_lease_is_acquired_without_reading_reports(loop, monkeypatch):
    """Two days of cycles have tens of thousands."""
    select = Table.select
    rows = []

    def collect_rows(table, query, **strings):
        found = select(table, query, **strings)
        rows.extend(row for row in found if "report" in row)
        return found

    monkeypatch.setattr(held_leases, "IDLE_RECORD_MS", 10_001)
    monkeypatch.setattr(Table, "select", collect_rows)
    loop.advance(2)
    assert {row.get("verb") for row in rows} == {"lease"}
    assert loop.read_report()["runs"][0]["error"] is None


def test_long_delta_log_is_reported_once_a_day(loop, monkeypatch):
    monkeypatch.setattr(continuous, "MAX_LOG_FILES", 1)
    loop.now += continuous.LOG_CHECK_SECONDS
    loop.advance(2)
    assert sum("snapshot.retention.ms" in text for text in loop.messages) == 1


def test_removed_topic_is_released(loop):
    configure(loop.folder, MISSING)
    loop.advance()
    assert not read_prices(loop.folder).running
    assert [report["topic"] for report in loop.read_report()["runs"]] == ["missing"]


def test_run_outlives_an_unreachable_lake(loop):
    (loop.folder / "lake").rename(loop.folder / "away")
    loop.advance()
    assert loop.read_report()["exit_code"] != 0
    (loop.folder / "away").rename(loop.folder / "lake")
    loop.advance()
    assert loop.cycles[-1].recovered == ["prices"]


def test_cycles_continue_while_the_metrics_cannot_be_written(loop, caplog):
    (loop.folder / "run.prom").unlink()
    (loop.folder / "run.prom").mkdir()
    loop.advance()
    assert loop.read_report()["exit_code"] == 0
    assert "cannot write the metrics" in caplog.text


def test_panic_in_delta_rs_is_a_failure_and_not_a_request_to_stop(loop, monkeypatch):
    def panic(*arguments, **options):
        raise type("PanicException", (BaseException,), {})("index out of bounds")

    monkeypatch.setattr(continuous, "prepare_run", panic)
    loop.advance()
    assert loop.read_report()["error"]["error"] == "UNEXPECTED"


def fill_disk(*arguments):
    raise OSError(28, "No space left on device")


def test_single_run_is_not_kept_waiting_by_its_unrecorded_predecessor(tmp_path, monkeypatch):
    config = unpack(tmp_path) / "lakelog.toml"

    def run():
        return start_run(lambda: load(config=str(config), environment={}), RunOptions("prices"))

    with monkeypatch.context() as patch:
        patch.setattr(runs_table, "_append_missing", fill_disk)
        first = run()
    second = run()
    assert "No space left" in first.recorded
    assert (second.error, second.recorded, second.lease) == (None, True, first.lease + 1)


def test_own_lease_is_taken_over_after_a_report_was_not_recorded(loop, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(runs_table, "_append_missing", fill_disk)
        (loop.folder / "in").rmdir()
        loop.advance()
    (loop.folder / "in").mkdir()
    loop.advance()
    assert loop.cycles[-1].recovered == ["prices"]


def fail_with(monkeypatch, error):
    def fail(work, progress):
        raise error

    for table in (steps.STEPS, steps.IDLE_STEPS):
        monkeypatch.setitem(table, "append", fail)


def attempt(loop, seconds=continuous.MAX_BACKOFF_SECONDS):
    loop.now += seconds
    return loop.process.run_cycle()


@pytest.mark.parametrize("error", [OSError("gone"), Damaged("expired", name="OUTCOME_UNKNOWN"), NotReady("denied")])
def test_process_that_has_worked_ends_and_its_successor_waits_an_hour(loop, monkeypatch, error):
    fail_with(monkeypatch, error)
    *earlier, last = (attempt(loop) for _ in range(restarts.SUSPECT_ATTEMPTS))
    assert not any(earlier)
    assert (last.name, last.exit_code) == ("RESTART_NEEDED", 75)
    successor = Loop(loop.folder, monkeypatch)
    assert not any(attempt(successor) for _ in range(2 * restarts.SUSPECT_ATTEMPTS))
    assert attempt(successor, restarts.MAX_FAILING_SECONDS).name == "RESTART_NEEDED"


def test_failure_with_an_outside_cause_ends_the_process_after_an_hour_in_a_row(loop):
    (loop.folder / "in").rmdir()
    assert not any(attempt(loop) for _ in range(2 * restarts.SUSPECT_ATTEMPTS))
    (loop.folder / "in").mkdir()
    assert attempt(loop) is None
    (loop.folder / "in").rmdir()
    assert attempt(loop, restarts.MAX_FAILING_SECONDS) is None
    assert "prices has failed 2 times" in str(attempt(loop, restarts.MAX_FAILING_SECONDS))


@pytest.mark.parametrize(
    "error",
    [
        GateFailed("breaks a rule"),
        InvalidRecords("not JSON", problems=[], count=1),
        InvalidRequest("likely wrong", hazards=["a missed delete"]),
        build_type_error("day", "int", "date"),
    ],
)
def test_bad_data_never_ends_the_process(loop, monkeypatch, error):
    fail_with(monkeypatch, error)
    assert not any(attempt(loop, restarts.MAX_FAILING_SECONDS) for _ in range(2 * restarts.SUSPECT_ATTEMPTS))
    assert loop.read_report()["error"]["error"] == error.name


def test_steps_failures_and_pauses_notify_the_watchdog(loop, monkeypatch):
    # A socket's absolute path could be too long.
    monkeypatch.chdir(loop.folder)
    monkeypatch.setenv("NOTIFY_SOCKET", "notify")
    monkeypatch.setenv("WATCHDOG_USEC", "3600000000")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as supervisor:
        supervisor.bind("notify")

        def receive():
            messages = []
            while select.select([supervisor], [], [], 0)[0]:
                messages.append(supervisor.recv(100))
            return messages

        loop.advance()
        assert receive().count(b"WATCHDOG=1") > 1
        (loop.folder / "in").rmdir()
        loop.advance()
        assert receive()
        monkeypatch.setattr(loop, "should_stop", lambda: True)
        loop.process._wait_until(loop.now + 10)
        assert receive()
    loop.advance()


def test_cycle_that_did_something_leaves_no_garbage(loop, monkeypatch):
    def leave_garbage(work, progress):
        frame = Caller()
        frame.member = frame
        references.append(weakref.ref(frame))
        gc.collect()  # It is now old, as after a long step.
        return steps.StepResult("done", {"sources": []})

    references = []
    monkeypatch.setitem(steps.STEPS, "append", leave_garbage)
    loop.advance()
    assert [reference() for reference in references] == [None]


def test_full_disk_is_named(loop, monkeypatch):
    fail_with(monkeypatch, OSError(28, "No space left on device"))
    loop.advance()
    ((name, message),) = loop.cycles[-1].list_errors()
    assert name == "NOT_READY"
    assert "No space left on device" in message and "Make room" in message


def test_failure_of_a_topic_that_waits_for_its_retry_is_counted_once(loop):
    (loop.folder / "in").rmdir()
    loop.advance(16)
    assert f'outcome="failed",root="{loop.folder}/lake",topic="prices"}} 5.0' in (loop.folder / "run.prom").read_text()


def start_process(folder, entry, *arguments):
    """Start a continuous run, and return once it has finished a cycle."""
    code = f"import sys\nfrom {entry} import main\nsys.exit(main(sys.argv[1:]))"
    command = [sys.executable, "-c", code, "run", *arguments, "--every", "0.2s", "--report", "run.json"]
    process = subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    while not (folder / "run.json").exists():
        assert process.poll() is None, process.communicate()
        time.sleep(0.05)
    return process


@pytest.mark.parametrize(
    ("entry", "arguments", "number"),
    [
        ("lakelog.cli.main", ["prices"], signal.SIGTERM),
        ("lakelog.cli.main", ["--all"], signal.SIGINT),
        ("lakelog.job.entry", ["--all"], signal.SIGTERM),
    ],
)
def test_signal_stops_with_code_0_and_releases_the_lease(tmp_path, entry, arguments, number):
    process = start_process(unpack(tmp_path), entry, *arguments)
    process.send_signal(number)
    _, errors = process.communicate(timeout=60)
    assert process.returncode == 0, errors
    assert "Error" not in errors
    assert read_prices(tmp_path).last_outcome in ("done", "interrupted")


def test_killed_run_shows_in_status(tmp_path, cli):
    process = start_process(unpack(tmp_path), "lakelog.cli.main", "--all")
    process.kill()
    process.communicate()
    assert "run killed" in cli(f"status prices --config {tmp_path}/lakelog.toml").out
    assert read_prices(tmp_path).running is False


def test_restart_after_a_kill_keeps_the_schedule(loop, monkeypatch):
    report = loop.read_report()["runs"][0]
    with monkeypatch.context() as patch:
        patch.setattr(LeaseHolder, "is_gone", lambda self: True)
        restarted = Loop(loop.folder, monkeypatch)
        restarted.advance()
    (after,) = restarted.read_report()["runs"]
    assert after["lease"] > report["lease"]
    assert after["schedule"] == report["schedule"]
