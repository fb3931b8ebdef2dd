"""``lakelog apply`` and ``lakelog run --all`` work from the topics in ``lakelog.toml``."""

import itertools
import json
import signal
import threading
import time
from types import SimpleNamespace

import pytest
from pyspark.sql.types import ArrayType, IntegerType, LongType

from jobs import apply, run
from lakelog import Conflict, GateFailed, InvalidConfig, TopicNotFound
from lakelog.api.binding.access import get_context
from lakelog.model.widening import build_struct, order_fields
from lakelog.project.settings import Settings, load
from tests.tables import read_versions

TOML = """root = "./lake"
[topics.broken]
key = "STRING"
value = "INT"
sources = ["./in"]
[topics.parts]
key = "id BIGINT"
value = "item STRING, qty INT"
partitions = 2
settings = {"segment.ms" = 1000, silver.buckets = 1, tombstone.strict = true}
sources = ["./in"]
"""


@pytest.fixture
def toml(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "lakelog.toml").write_text(TOML)
    (tmp_path / "in").mkdir()
    (tmp_path / "in" / "a.csv").write_text("id,item,qty\n1,=1+1,5\n")
    return tmp_path / "lakelog.toml"


def fake_lake(root, clock):
    return SimpleNamespace(spark=None, session=None, root=root, clock=clock, list_topics=list)


@pytest.mark.long
def test_apply_then_run_all(lake, toml, cli, tmp_path):
    assert cli("apply --dry-run").out.startswith("broken: would fail\n  key: string\n")
    assert not (tmp_path / "lake").exists()
    assert apply.main([]) == 0
    versions = read_versions(lake.root, "parts")
    assert cli("apply").out == "broken: up to date\nparts: up to date\n"
    assert read_versions(lake.root, "parts") == versions

    result = cli("run --all --report run.json --metrics-file run.prom")
    report = json.loads((tmp_path / "run.json").read_text())
    assert [(item["topic"], item["outcome"]) for item in report["runs"]] == [("broken", "failed"), ("parts", "done")]
    assert result.code == report["exit_code"] == report["runs"][0]["exit_code"] != 0
    assert "): broken: " in result.err and result.err.endswith("1 of 2 topics failed: broken.\n")
    metrics = (tmp_path / "run.prom").read_text()
    assert (metrics.count("TYPE lakelog_run_exit_code"), metrics.count("lakelog_run_exit_code{")) == (1, 2)
    assert cli("sql 'SELECT item, qty FROM parts' --format excel-csv").out == '\ufeff"item","qty"\n"\'=1+1",5\n'


@pytest.mark.long
def test_apply_updates_and_never_deletes(lake, toml, cli):
    assert cli("apply parts").code == 0
    versions = read_versions(lake.root, "parts")
    for old, new, message in [
        ("id BIGINT", "id INT", "key cannot change from struct<id:bigint> to struct<id:int>."),
        ("partitions = 2", "partitions = 3", "partitions cannot change from 2 to 3"),
        ("buckets = 1", "buckets = 2", "silver.buckets cannot change from 1 to 2"),
        ("qty INT", "qty SMALLINT", "int cannot become smallint"),
        ("segment.ms", "segmnt.ms", "Did you mean segment.ms?"),
        ('key = "STRING"', "", "topics.broken: the topic does not exist"),
    ]:
        toml.write_text(TOML.replace(old, new))
        result = cli("apply")
        assert (result.code, message in result.err, lake.topics()) == (2, True, ["parts"]), result
    toml.write_text('root = "./lake"\n[topics.parts]\nvalue = "qty BIGINT, note STRING"\nsettings.segment.ms = 5\n')
    preview = cli("apply --dry-run").out
    assert "  segment.ms: 1000 -> 5\n" in preview
    assert " -> struct<item:string,qty:bigint,note:string>\n" in preview
    assert preview.endswith("kept: tombstone.strict=true, silver.buckets=1, value.item\n")
    assert read_versions(lake.root, "parts") == versions
    assert cli("apply").out == preview.replace("would update", "updated")
    log = get_context(lake.topic("parts")).log
    assert log.types.value.simpleString() == "struct<item:string,qty:bigint,note:string>"
    assert (log.config.number("segment.ms"), log.config.flag("tombstone.strict")) == (5, True)
    assert json.loads(cli("apply --json").out)["topics"][0]["action"] == "none"


def test_missing_topic_suggests_apply(toml, cli, tmp_path, monkeypatch, capsys, clock):
    advice = " Run `lakelog apply` to create the topics that lakelog.toml declares."
    assert cli("run --all").err.count(advice) == 1
    toml.write_text(TOML + "[topics.undeclared]\n")
    monkeypatch.setattr("lakelog.cli.console.root.is_lake", lambda folder: True)
    monkeypatch.setattr("lakelog.cli.console.root._require_unlisted", lambda settings, name: None)
    (tmp_path / "lake").mkdir()
    assert [advice in cli(f"run {name}").err for name in ("parts", "undeclared")] == [True, False]

    def run_steps(*args, **options):
        raise TopicNotFound("No topic.")

    monkeypatch.setattr(Settings, "open_lake", lambda self: fake_lake(self.root, clock))
    monkeypatch.setattr("lakelog.run.run._run_steps", run_steps)
    monkeypatch.setattr("lakelog.run.leases.runs_table.record", lambda *args, **options: True)
    assert run.main(["--all"]) == TopicNotFound.exit_code
    messages = [item["error"]["message"] for item in json.loads(capsys.readouterr().out)["runs"]]
    assert messages == [f"No topic.{advice}", f"No topic.{advice}", "No topic."]


def test_new_fields_come_last_at_every_depth():
    def build(**fields):
        return build_struct(fields)

    current = build(a=IntegerType(), items=ArrayType(build(x=IntegerType())))
    wider = build(b=LongType(), items=ArrayType(build(y=LongType(), x=LongType())), a=LongType())
    expected = "struct<a:bigint,items:array<struct<x:bigint,y:bigint>>,b:bigint>"
    assert order_fields(wider, current).simpleString() == expected
    assert order_fields(LongType(), IntegerType()) == LongType()


def test_settings_are_relative_to_the_file(toml, tmp_path, monkeypatch):
    toml.write_text('[topics.a.settings]\nquality.suites = "suites"\n"cleanup.policy" = ["compact", "delete"]\n')
    monkeypatch.chdir(tmp_path / "in")
    expected = {"quality.suites": str(tmp_path / "suites"), "cleanup.policy": "compact,delete"}
    assert load(environment={}).topics["a"].settings == expected


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("partitions = true", "partitions must be an integer"),
        ("partitions = 0", "must be from 1 to 10000"),
        ('settings = {segment.ms = 1, "segment.ms" = 2}', "segment.ms twice"),
    ],
)
def test_invalid_declaration_is_rejected(toml, line, message):
    toml.write_text(f"[topics.a]\n{line}\n")
    with pytest.raises(InvalidConfig, match=message):
        load(environment={})


def test_invalid_selection_is_rejected(toml, cli):
    toml.write_text('root = "./lake"\n')
    for command, message in {
        "run": "either a TOPIC or --all",
        "run a --all": "either a TOPIC or --all",
        "run --all --from in": "--from requires a TOPIC",
        "run --all": "has no [topics.NAME] section",
        "apply a": "has no [topics.a] section",
    }.items():
        result = cli(command)
        assert (result.code, message in result.err) == (2, True), result


@pytest.mark.parametrize(
    ("signal_during", "exit_code", "codes"),
    [(None, 3, [75, 3, 0]), ("steps", 143, [75, 143, 143]), ("report", 143, [75, 3, 143])],
)
def test_exit_code_and_signals(toml, monkeypatch, capsys, clock, signal_during, exit_code, codes):
    def run_steps(engines, request, *args):
        name = request.name
        if (name, signal_during) == ("b", "steps"):
            signal.raise_signal(signal.SIGTERM)
        if name != "c":
            raise {"a": Conflict, "b": GateFailed}[name]("It failed.")

    def get_versions(lake, calls=itertools.count()):  # noqa: B008
        if (next(calls), signal_during) == (1, "report"):
            signal.raise_signal(signal.SIGTERM)
        return {}

    toml.write_text('root = "./lake"\n[topics.a]\n[topics.b]\n[topics.c]\n')
    monkeypatch.setattr(Settings, "open_lake", lambda self: fake_lake(self.root, clock))
    monkeypatch.setattr("lakelog.run.run._run_steps", run_steps)
    monkeypatch.setattr("lakelog.run.run.get_versions", get_versions)
    assert run.main(["--all"]) == exit_code
    assert [item["exit_code"] for item in json.loads(capsys.readouterr().out)["runs"]] == codes


@pytest.mark.parametrize("receiver", [threading.main_thread, threading.current_thread])
def test_signal_stops_parallel_topics(toml, monkeypatch, capsys, clock, receiver):
    both, started = threading.Barrier(2, timeout=30), []

    def run_steps(engines, request, state, signals):
        started.append(request.name)
        if both.wait() == 0:
            signal.pthread_kill(receiver().ident, signal.SIGTERM)
        while signals.received is None:
            time.sleep(0.01)
        raise ConnectionError("The session has stopped.")

    toml.write_text('root = "./lake"\n[topics.a]\n[topics.b]\n[topics.c]\n')
    monkeypatch.setattr(Settings, "open_lake", lambda self: fake_lake(self.root, clock))
    monkeypatch.setattr("lakelog.run.run._run_steps", run_steps)
    monkeypatch.setattr("lakelog.run.run_all.Bookkeeper.acquire", lambda self, engines, requests: dict.fromkeys("abc"))
    assert run.main(["--all", "--parallel", "2"]) == 143
    assert [item["outcome"] for item in json.loads(capsys.readouterr().out)["runs"]] == ["interrupted"] * 3
    assert sorted(started) == ["a", "b"]
