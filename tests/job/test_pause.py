"""A pause keeps every kind of run away from a topic, and leaves it open to repairs."""

import json
import threading
from pathlib import Path

import pyarrow
import pytest
from deltalake import DeltaTable
from pyarrow import parquet

from lakelog import InvalidRequest, Lake, NotFound
from lakelog.cli.console.context import CommandContext
from lakelog.job import entry
from lakelog.metadata.pause import format_pause
from lakelog.model.topic_properties import PAUSED
from lakelog.run import steps
from lakelog.run.continuous import ContinuousRun
from lakelog.sources.files import loading
from tests.job.idle_lakes import WEBHOOK
from tests.job.incidents import CHOICES, INIT, deliver
from tests.job.webhooks import receive_alerts
from tests.printed import run_printed
from tests.sources.databases.replicas import read_rows, run, run_json

REASON = "Ann's <b>export</b> at ${env:HOME} has a wrong url \\"


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    deliver("d1.csv", "1,10")


def run_elsewhere(action):
    """Act as another process would, outside the context of the run."""
    thread = threading.Thread(target=action)
    thread.start()
    thread.join()


def test_paused_topic_is_not_merged(stored, cli):
    """The topic has an unmerged record, and no source that could notice the pause first."""
    pause = {PAUSED: format_pause(REASON, stored.clock())}
    DeltaTable("lake/orders/bronze").alter.set_table_properties(pause, raise_if_not_exists=False)
    assert REASON in run(cli, "run orders --root ./lake").err
    assert stored.topic("orders").status().unmerged_records == 1


@pytest.mark.long
def test_restored_topic_is_skipped_until_it_is_resumed(spark, cli):
    run(cli, INIT)
    run(cli, "run --all")
    assert "lakelog resume orders" in run(cli, "restore orders --to 0 --pause --yes").err
    run(cli, ["pause", "orders", "--reason", REASON])
    run(cli, "apply")

    answer = run(cli, "run --all --metrics-file run.prom")
    assert REASON in answer.err
    assert "Nothing to do" not in answer.out
    assert REASON in run(cli, "append orders").err
    assert read_rows("orders") == []
    (status,) = run_json(cli, "status")["topics"]
    assert (status["state"], status["pause"]["reason"], status["records"]) == ("paused", REASON, 0)
    assert [item["count"] for item in status["freshness"]["backlog"]] == [1]
    metrics = Path("run.prom").read_text()
    assert "lakelog_paused_since_timestamp_seconds{" in metrics
    assert 'unit="file"} 1.0' in metrics

    # The restore also holds the file that it removed.
    run(cli, "resume orders")
    run_printed(cli, run(cli, "run --all", 2).err, "--accept")
    run(cli, "run --all --metrics-file run.prom")
    assert read_rows("orders") == [(1, 10)]
    assert "lakelog_paused_since_timestamp_seconds{" not in Path("run.prom").read_text()


@pytest.mark.long
@pytest.mark.parametrize("writer", ["spark", "native"])
def test_run_in_flight_does_not_undo_a_restore(lake, monkeypatch, writer):
    if writer == "native":
        Path("in/d1.csv").unlink()
        parquet.write_table(pyarrow.table({"id": [1], "amount": [10]}), "in/d1.parquet")
    config = lake.init("orders", "in", **CHOICES)
    lake.run(config)
    deliver("d2.csv", "2,20")
    append = loading.try_append

    def restore_and_append(*arguments, **options):
        run_elsewhere(lambda: lake.topic("orders").restore(0, pause=True, publish=True))
        monkeypatch.setattr(loading, "try_append", append)
        # The restore has fenced this append, so the run plans again in the new epoch.
        return None

    monkeypatch.setattr(loading, "try_append", restore_and_append)
    (report,) = lake.run(config)
    assert (report.exit_code, report.pause.reason) == (0, "restore to 0")
    assert (read_rows("orders"), lake.topic("orders").status().records) == ([], 0)
    lake.topic("orders").resume()
    with pytest.raises(InvalidRequest, match="A restore of orders removed d1") as stop:
        lake.run(config)
    lake.topic("orders").resume(accept=stop.value.details["accept"])
    lake.run(config)
    assert read_rows("orders") == [(1, 10), (2, 20)]


@pytest.mark.long
def test_run_stops_between_steps_and_repairs_work(lake, monkeypatch):
    config = lake.init("orders", "in", **CHOICES)
    topic = lake.topic("orders")
    with pytest.raises(NotFound):
        topic.restore("missing", pause=True)
    with pytest.raises(InvalidRequest, match="Give a text"):
        topic.pause(None)
    topic.restore(0, pause=True, dry_run=True)
    assert topic.resume().repeated

    def pause_and_merge(*arguments):
        run_elsewhere(lambda: topic.pause("late"))
        return steps.merge(*arguments)

    monkeypatch.setitem(steps.STEPS, "merge", pause_and_merge)
    (report,) = lake.run(config)
    assert [(step.step, step.outcome) for step in report.steps] == [("append", "done"), ("merge", "skipped")]
    assert lake.init("orders", "in", **CHOICES) == config

    version = topic.merge().version
    topic.publish()
    assert read_rows("orders") == [(1, 10)]
    topic.restore(0, publish=True)
    topic.restore(version, publish=True)
    assert read_rows("orders") == [(1, 10)]
    load = topic.append([{"id": 2, "amount": 20}])
    reverted = topic.revert(load.batch, publish=True)
    assert read_rows("orders") == [(1, 10)]
    topic.requeue(source=reverted.source)
    topic.merge()
    topic.publish()
    assert read_rows("orders") == [(1, 10), (2, 20)]
    assert Lake(lake.root).topic("orders").status().pause == report.pause


@pytest.mark.long
def test_continuous_run_follows_the_jobs(spark, cli, monkeypatch):
    run(cli, INIT)
    config = Path("lakelog.toml")
    config.write_text(f"{config.read_text()}\n{WEBHOOK}")
    seen = []

    def act_between_cycles(self, deadline):
        seen.append(len(read_rows("orders")))
        if len(seen) == 1:
            entry.main(["pause", "--topic", "orders", "--reason", REASON])
            deliver("d2.csv", "2,20")
        elif len(seen) == 3:
            entry.main(["resume", "--all"])
        return seen[-1] == 2 or len(seen) > 1000

    monkeypatch.setattr(ContinuousRun, "_wait_until", act_between_cycles)
    run(cli, "run --all")
    with receive_alerts(monkeypatch) as receiver:
        answer = run(cli, "run --all --every 1s")
    assert (seen[:3], seen[-1]) == ([1, 1, 1], 2)
    assert answer.err.count("Warning: orders: paused since") == 1
    assert receiver.list_events() == [("orders", "paused"), ("orders", "recovered")]


@pytest.mark.long
def test_terminal_offers_the_pause(spark, cli, monkeypatch):
    run(cli, INIT)
    run(cli, "run --all")
    monkeypatch.setattr(CommandContext, "will_prompt", True)
    monkeypatch.setattr(CommandContext, "confirm", lambda self, action: None)
    assert "Pause orders first" in cli("restore orders --to 0 --log keep", "\n").err

    assert "skipped, because it is paused" in run(cli, "run --all --snapshot nightly").err
    (status,) = run_json(cli, "status")["topics"]
    assert (status["live"], status["unmerged_records"]) == (0, 1)
    again = json.loads(run(cli, ["pause", "orders", "--reason", REASON, "--json"]).out)
    assert (again["since"], again["repeated"]) == (status["pause"]["since"], True)
    run(cli, "status --html page.html")
    assert "&lt;b&gt;export&lt;/b&gt;" in Path("page.html").read_text()
