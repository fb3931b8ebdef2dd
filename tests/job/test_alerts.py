"""Webhook alerts of single runs, against a server on loopback."""

import pytest

from lakelog import InvalidConfig
from lakelog.project.settings import load
from lakelog.run.reporting.alerts import build_body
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
