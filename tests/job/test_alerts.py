"""Webhook alerts of single runs, against a server on loopback."""

from dataclasses import replace

import pytest

from lakelog import InvalidConfig, InvalidRequest
from lakelog.api.base_lake import system_clock
from lakelog.project.settings import load
from lakelog.run.leases import runs_table
from lakelog.run.reporting.alerts import Alerts, build_body
from lakelog.run.reporting.attention import HOUR_MS, list_findings, select_new
from lakelog.run.run import build_unstarted
from lakelog.sources.files.bad_files import SET_ASIDE
from tests.job.idle_lakes import PRICES, WEBHOOK, configure, unpack
from tests.job.webhooks import SECRET_PATH, receive_alerts


@pytest.fixture
def receiver(tmp_path, monkeypatch):
    monkeypatch.chdir(unpack(tmp_path, PRICES + WEBHOOK))
    with receive_alerts(monkeypatch) as server:
        yield server


@pytest.mark.parametrize("command", ["run prices", "run --all"])
def test_only_changes_are_announced(receiver, tmp_path, cli, command):
    codes = [cli(command).code]
    (tmp_path / "in").rmdir()
    codes += [cli(command).code, cli(command).code]
    (tmp_path / "in").mkdir()
    codes += [cli(command).code, cli(command).code]
    assert codes == [0, 5, 5, 0, 0]
    assert receiver.list_events() == [("prices", "failed"), ("prices", "recovered")]
    assert f"lake {tmp_path}/lake\nprices failed with " in receiver.bodies[0]["text"]


def test_run_that_cannot_start_is_announced(receiver, cli):
    assert cli("run --all --report missing/run.json").code == 2
    assert "missing/run.json cannot be written" in receiver.bodies[0]["text"]


@pytest.mark.parametrize(
    ("problem", "reason"),
    [
        (500, "HTTP status 500"),
        (302, "HTTP status 302"),
        ("closed", "could not be reached"),
        ("unset", "HOOK, which is not set"),
        ("scheme", "must hold a URL that starts with https://"),
        ("space", "could not be reached"),
    ],
)
def test_failing_webhook_only_warns_and_hides_its_url(receiver, tmp_path, cli, monkeypatch, problem, reason):
    (tmp_path / "in").rmdir()
    cli("run prices")
    (tmp_path / "in").mkdir()
    if problem == "closed":
        receiver.shutdown()
        receiver.server_close()
    elif isinstance(problem, int):
        receiver.status = problem
    else:
        monkeypatch.setenv("HOOK", {"unset": "", "scheme": SECRET_PATH, "space": f"{receiver.url} x"}[problem])
    result = cli("run prices")
    assert result.code == 0
    assert "Warning: the alert was not sent: " in result.err
    assert reason in result.err
    assert SECRET_PATH not in result.err + result.out


def test_url_in_the_file_is_rejected_without_repeating_it(tmp_path):
    configure(tmp_path, f'[alerts]\nwebhook = "https://hooks.example.com{SECRET_PATH}"')
    with pytest.raises(InvalidConfig, match="webhook is a secret and must be a reference") as caught:
        load(folder=tmp_path, environment={})
    assert SECRET_PATH not in str(caught.value)


def test_data_in_a_message_stays_text_in_slack():
    body = build_body("/lake", {"orders": {"error": "INVALID_RECORD", "message": "orders: <!channel> & co"}})
    assert body["text"].endswith("orders failed with INVALID_RECORD: &lt;!channel&gt; &amp; co")
    assert body["lakelog"]["events"][0]["message"] == "<!channel> & co"


def test_long_list_of_topics_is_cut_in_the_text_only():
    body = build_body("/lake", dict.fromkeys(f"t{number}" for number in range(25)))
    assert body["text"].endswith("t19 recovered.\nAnd 5 more. See `lakelog status`.")
    assert len(body["lakelog"]["events"]) == 25


def test_each_stop_and_each_alert_is_posted_once(receiver):
    def stop(file, *ids):
        return build_unstarted("/lake", "t", InvalidRequest("x" * 600, accept=list(ids), file=file), 0)

    alerts = Alerts(pytest.fail)
    alerted = replace(stop("2.csv", "late_file:2"), alerts=["1.csv was set aside."])
    reports = [stop("1.csv", "late_file:1"), stop("1.csv", "late_file:1"), stop("2.csv", "late_file:2")]
    for report in [*reports, alerted, alerted]:
        alerts.send("env:HOOK", "/lake", [report], None)
    assert receiver.list_events() == [("t", "failed"), ("t", "failed"), ("t", "attention")]
    assert receiver.bodies[1]["text"].endswith("resume(accept=['late_file:2']).")
    assert receiver.bodies[2]["text"].endswith("t needs attention: 1.csv was set aside.")


def tell(*runs):
    """Return the alerts of runs, each given as its minute and the fields of its source's report."""
    sightings = {}
    told = []
    for minute, fields in runs:
        now = HOUR_MS * minute // 60
        taken = {"source": "in", "kind": "file", "skipped": {}, "waiting": {}, "batches": [], **fields}
        texts, sightings = select_new(list(list_findings("t", [taken], now)), sightings, now)
        told.append(len(texts))
    return told


def test_input_that_needs_attention_is_told_once():
    aside = {"skipped": {"1.csv": SET_ASIDE, "1.md5": "a checksum"}}
    assert tell((0, aside), (5, aside), (9000, aside), (9100, {}), (9200, aside)) == [1, 0, 0, 0, 1]
    waiting = {"waiting": {"day=1": "it has no _SUCCESS"}}
    assert tell((0, waiting), (59, waiting), (60, waiting), (9000, waiting)) == [0, 0, 1, 0]
    assert tell((0, waiting), (30, {}), (60, waiting)) == [0, 0, 0]
    files = [{"batches": [{"quarantined": 2, "version": version}]} for version in (7, 8, 9)]
    assert tell((0, files[0]), (1, {}), (2, files[1])) == [1, 0, 1]
    ranges = [{**fields, "kind": "range"} for fields in files]
    assert tell((0, ranges[0]), (1, {}), (2, ranges[1]), (60, ranges[2])) == [1, 0, 0, 1]


def test_what_the_webhook_missed_is_posted_by_the_next_run(receiver, tmp_path, cli):
    def run(*statuses):
        for receiver.status in statuses:
            cli("run prices")
        return [event for _, event in receiver.list_events()]

    (tmp_path / "in").rmdir()
    assert run(500, 500, 200, 200) == ["failed"]
    (tmp_path / "in").mkdir()
    assert run(500, 200, 200) == ["failed", "recovered"]

    root = str(tmp_path / "lake")
    report = replace(build_unstarted(root, "prices", InvalidRequest("x"), system_clock()), error=None)
    runs_table.record(root, [report], None)
    receiver.status = 500
    Alerts(lambda text: None).send("env:HOOK", root, [replace(report, alerts=["1.csv was set aside."])], None)
    assert run(500, 200, 200) == ["failed", "recovered", "attention"]
