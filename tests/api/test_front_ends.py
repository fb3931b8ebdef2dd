"""A verb does the same from the CLI, from a job and from Python. Each test gives the three the same steps."""

import dataclasses
import inspect
import json
import os
import shlex

import pytest

from lakelog import Lake, LakelogError, Topic
from lakelog.job.commands.flags import JOB_FLAGS
from lakelog.job.commands.self_test import SUITE
from lakelog.job.entry import run

FRONT_ENDS = ("python", "cli", "job")
SETTINGS = {"publish.table": True}


class FrontEnd:
    """Runs verbs on a topic of its own, and returns the exit code and the result as JSON."""

    def __init__(self, kind, lake, cli, capsys):
        self.kind = kind
        self.lake = lake
        self.cli = cli
        self.capsys = capsys
        self.topic = lake.create_topic(kind, key="id BIGINT", value="revision BIGINT", settings=SETTINGS)

    def __call__(self, verb, call, words="", *, job_words=None):
        """Run ``call`` on the topic in Python, and otherwise the verb with its words."""
        if self.kind == "python":
            try:
                return 0, call(self.topic).to_dict()
            except LakelogError as error:
                return error.exit_code, error.to_dict()
        if self.kind == "cli":
            confirm = " --yes" if verb in ("revert", "restore", "erase") else ""
            command = "snapshot create" if verb == "snapshot" else verb
            result = self.cli(f"--root {self.lake.root} {command} {self.kind} {words} --json{confirm}")
            return result.code, json.loads(result.out or "{}")
        self.capsys.readouterr()
        code = run(verb, ["--root", self.lake.root, "--topic", self.kind, *shlex.split(job_words or words)])
        return code, json.loads(self.capsys.readouterr().out)

    def append(self, file, token=None):
        words = f"{file} --token {token}" if token else file
        return self("append", lambda topic: topic.append(file, token=token), words)

    def publish(self, *, audit=True):
        assert self("merge", lambda topic: topic.merge())[0] == 0
        return self("publish", lambda topic: topic.publish(audit=audit), "" if audit else "--no-audit")[0]

    def read_published(self):
        rows = self.lake.spark.read.format("delta").load(f"{self.lake.root}/{self.kind}/published").collect()
        return dict(map(tuple, rows))


@pytest.fixture
def build(spark, tmp_path, cli, capsys):
    # The commands use the system's clock, so Python must too.
    lake = Lake(spark, str(tmp_path / "lake"))
    return lambda kind: FrontEnd(kind, lake, cli, capsys)


@pytest.mark.parametrize("verb", JOB_FLAGS)
def test_python_has_each_option_with_the_same_default(verb):
    """The CLI and the job build their parsers from the same flags."""
    keywords = inspect.signature(getattr(Topic, verb, None) or getattr(Lake, verb)).parameters
    for flag in dataclasses.fields(JOB_FLAGS[verb]):
        if flag.name == "roll":
            assert callable(Topic.roll)
        elif flag.name == "to":
            assert keywords["to"].default is inspect.Parameter.empty
        elif flag.name.startswith("no_"):
            assert (flag.default, keywords[flag.name.removeprefix("no_")].default) == (False, True)
        else:
            assert keywords[flag.name].default == flag.default


@pytest.mark.long
@pytest.mark.parametrize("kind", ["python", pytest.param("cli", marks=pytest.mark.required), "job"])
def test_repeated_append_of_files_and_revert(build, write_file, kind):
    verbs = build(kind)
    first = write_file("first.csv", "id,revision", "1,1")
    second = write_file("second.csv", "id,revision", "1,2")

    assert [verbs.append(first)[1]["repeated"] for _ in range(2)] == [False, True]
    load = verbs.append(second)[1]["batch"]
    assert verbs.append(first)[0] == 4
    assert (verbs.publish(), verbs.read_published(), verbs.topic.ends()) == (0, {1: 2}, {0: 2})

    assert verbs("revert", lambda topic: topic.revert(load), load, job_words=f"--load {load}")[0] == 0
    assert verbs.read_published() == {1: 1}
    assert verbs.append(second)[1]["repeated"] is False

    os.utime(first, (1, 1))
    assert [verbs.append(first)[1]["repeated"] for _ in range(2)] == [False, True]
    assert verbs.append(second, token="again")[1]["repeated"] is False


@pytest.mark.long
@pytest.mark.parametrize("kind", [pytest.param("python", marks=pytest.mark.required), "cli", "job"])
def test_publish_audits(build, tmp_path, kind):
    verbs = build(kind)
    suite = tmp_path / "suites" / kind / "table.json"
    suite.parent.mkdir(parents=True)
    suite.write_text(json.dumps(SUITE))
    verbs.topic.configure({"quality.suites": str(tmp_path / "suites")})
    verbs.topic.append([{"id": 1, "revision": 1}])
    assert verbs.publish() == 0

    verbs.topic.append([{"id": 1, "revision": -1}])
    assert (verbs.publish(), verbs.read_published()) == (3, {1: 1})
    assert (verbs.publish(audit=False), verbs.read_published()) == (0, {1: -1})


@pytest.mark.long
@pytest.mark.parametrize("kind", FRONT_ENDS)
def test_restore_clean_verify_and_repair(build, kind):
    verbs = build(kind)
    for revision in (1, 2):
        verbs.topic.append([{"key": {"id": 1}, "value": {"revision": revision}, "timestamp": 1000}])
    verbs.topic.snapshot("good")
    verbs.topic.append([{"key": {"id": 1}, "value": {"revision": 3}, "timestamp": 1000}])
    assert verbs.publish() == 0

    restores = [verbs("restore", lambda topic: topic.restore("good"), "--to good") for _ in range(2)]
    assert [result["repeated"] for _, result in restores] == [False, True]
    assert verbs.read_published() == {1: 2}

    assert verbs("clean", lambda topic: topic.clean())[0] == 0
    assert [record.offset for record in verbs.topic.explain(1).partitions[0].records] == [1], (
        "the idle segment was not closed"
    )
    assert verbs("verify", lambda topic: topic.verify())[1]["problems"] == []
    assert verbs("repair", lambda topic: topic.repair())[1]["done"] == []


@pytest.mark.long
@pytest.mark.parametrize("kind", FRONT_ENDS)
def test_pause_snapshot_check_erase_and_maintain(build, kind):
    verbs = build(kind)
    verbs.topic.append([{"id": 1, "revision": 1}, {"id": 2, "revision": 1}])

    paused = verbs("pause", lambda topic: topic.pause("wrong"), "--reason wrong")[1]
    assert (paused["paused"], paused["reason"]) == (True, "wrong")
    assert verbs("resume", lambda topic: topic.resume())[1]["paused"] is False
    assert verbs("snapshot", lambda topic: topic.snapshot("both"), "--name both")[1]["ends"] == {"0": 2}
    assert verbs("check", lambda topic: topic.check())[1]["outcome"] == "passed"
    assert verbs.publish() == 0

    assert verbs("erase", lambda topic: topic.erase(2), "2", job_words="--key 2")[1]["found"] == 1
    assert verbs.read_published() == {1: 1}
    assert verbs("maintain", lambda topic: topic.maintain())[1]["skipped"] == []


@pytest.mark.long
@pytest.mark.parametrize("kind", FRONT_ENDS)
def test_verbs_of_a_project(spark, tmp_path, write_file, cli, capsys, monkeypatch, kind):
    lake = Lake(spark, str(tmp_path / "lake"))
    monkeypatch.chdir(tmp_path)
    (tmp_path / "in").mkdir()
    os.utime(write_file("in/a.csv", "id,revision", "1,1", "2,1"), (1, 1))

    def declare(*source):
        topic = ['key = "id BIGINT"', 'value = "revision BIGINT"', 'settings = {"publish.table" = true}']
        sources = f"sources = [{{{', '.join(source)}}}]"
        write_file("lakelog.toml", 'root = "./lake"', "[topics.t]", *topic, sources, "[topics.other]", *topic)

    def call(verb, words="", **keywords):
        if kind == "python":
            getattr(lake, verb)(topic="t", **keywords)
        elif kind == "cli":
            result = cli(f"{verb} t {words}" + (" --yes" if verb == "backfill" else ""))
            assert result.code == 0, result.err
        else:
            assert run(verb, ["--topic", "t", *words.split()]) == 0, capsys.readouterr().out

    def read_published():
        return dict(map(tuple, spark.read.format("delta").load(f"{lake.root}/t/published").collect()))

    declare('directory = "in"')
    call("apply")
    assert lake.topics() == ["t"]
    lake.apply(topic="other")
    call("run")
    assert read_published() == {1: 1, 2: 1}

    declare('directory = "in"', 'where = "id = 1"')
    call("backfill")
    assert read_published() == {1: 1}
    other = str(tmp_path / "other")
    spark.sql("SELECT 1L AS id, 1L AS revision").write.format("delta").save(other)
    call("compare", f"--with {other}", with_table=other)

    if kind == "python":
        upgraded = lake.upgrade().to_dict()
    elif kind == "cli":
        upgraded = json.loads(cli("lake upgrade --json").out)
    else:
        capsys.readouterr()
        assert run("upgrade", []) == 0
        upgraded = json.loads(capsys.readouterr().out)
    assert upgraded == lake.upgrade().to_dict()
