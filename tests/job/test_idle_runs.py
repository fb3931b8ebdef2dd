"""A run starts Spark only for work, and still notices everything that has become due."""

import json
import subprocess
import sys
import threading
from pathlib import Path

import pytest
from deltalake import DeltaTable

from lakelog import InvalidConfig, InvalidRecords, Lake
from lakelog.api.binding.access import get_context
from lakelog.project.settings import Settings
from lakelog.run import run_all, steps
from lakelog.run.workload import is_little_work
from lakelog.sources.configured import DirectorySource
from lakelog.storage.session import get_conf
from lakelog.storage.statement import override_conf
from tests.job.lazy_runs import deliver, run_lazily
from tests.log.topics import count_jobs
from tests.sources.inputs import DAY
from tests.tables import unpack_lake

HOUR = DAY // 24
RUN_AND_LIST_MODULES = """
import sys
from lakelog.cli.main import main
code = main(sys.argv[1:])
sys.exit(code or "pyspark" in sys.modules)
"""


def declare(folder, *names):
    text = 'root = "./lake"\n'
    for name in names:
        deliver(folder / name, "1.ndjson", f"{name}1")
        text += f'[topics.{name}]\nkey = "STRING"\nvalue = "STRING"\nsources = ["./{name}"]\n'
    (folder / "lakelog.toml").write_text(text)
    return folder / "lakelog.toml"


def test_idle_process_never_imports_spark(tmp_path):
    unpack_lake(Path(__file__).parent.parent / "data" / "upgraded-8a4dbb1.tar.gz", tmp_path)
    (tmp_path / "lakelog.toml").write_text('root = "./lake"\n[topics.prices]\nsources = ["./in"]\n')
    deliver(tmp_path / "in", "_unfinished", "x")
    # The first run reads the ledger and plans a clean, and the second relies on the first.
    command = [sys.executable, "-c", RUN_AND_LIST_MODULES, "run", "--all", "--json", "--metrics-file", "run.prom"]
    reports = []
    for _ in range(2):
        process = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
        assert process.returncode == 0, process.stderr
        reports += json.loads(process.stdout)["runs"]
    assert [(report["lease"] - reports[0]["lease"], report["recorded"]) for report in reports] == [(0, True), (1, True)]
    assert reports[0]["after"] == reports[1]["after"] and reports[0]["after"]["ends"] == reports[0]["after"]["merged"]
    assert reports[0]["schedule"]["idle_until"] == reports[1]["schedule"]["idle_until"]
    checked, recalled = ([{**step, "seconds": 0} for step in report["steps"]] for report in reports)
    assert checked == recalled
    assert checked[0]["report"]["sources"][0]["passed_over"] == ["_unfinished"]
    assert 'topic="prices"} 0.0' in (tmp_path / "run.prom").read_text()
    process = subprocess.run(command[:5], cwd=tmp_path, capture_output=True, text=True, check=True)
    assert process.stdout == "Nothing to do: prices\n"


@pytest.mark.parametrize(
    ("name", "megabytes", "expected"),
    [
        ("a.parquet", 49, True),
        ("a.parquet", 70, False),
        ("a.CSV", 72, True),
        ("a.csv", 90, False),
        ("a.csv.gz", 70, False),
    ],
)
def test_java_is_tuned_for_a_brief_run_up_to_about_a_million_rows(tmp_path, name, megabytes, expected):
    unpack_lake(Path(__file__).parent.parent / "data" / "upgraded-8a4dbb1.tar.gz", tmp_path)
    (tmp_path / "in").mkdir()
    with (tmp_path / "in" / name).open("wb") as file:
        file.truncate(megabytes * 1_000_000)
    sources = {"prices": [DirectorySource(str(tmp_path / "in"))]}
    assert is_little_work(get_context(Lake(tmp_path / "lake")), Settings(), sources) == expected


@pytest.mark.long
def test_idle_runs_notice_what_becomes_due(lake, clock, tmp_path):
    config = {"segment.ms": 2 * HOUR, "delete.retention.ms": 3 * HOUR, "maintenance.interval.ms": 10 * HOUR}
    topic, source = (
        lake.create_topic("t", key="STRING", value="STRING", settings=config),
        DirectorySource(str(tmp_path / "in")),
    )
    idle = ([], False)

    def run_after(ms):
        clock.tick(ms)
        return run_lazily(lake, source)

    deliver(tmp_path / "in", "1.ndjson", "a", "b")
    assert [run_after(0), run_after(0)] == [(["append", "merge"], True), idle]
    topic.snapshot("one")
    topic.append([{"key": "a", "value": None}])
    assert [run_after(0), run_after(2 * HOUR)] == [(["merge"], True), idle]
    # The segment rolls, and three hours after that clean the tombstone expires.
    assert [run_after(1), run_after(0), run_after(3 * HOUR - 1)] == [(["clean"], True), idle, idle]
    assert topic.deleted().count() == 1
    assert [run_after(1), run_after(0), run_after(5 * HOUR - 2)] == [(["clean"], True), idle, idle]
    assert topic.deleted().count() == 0
    assert [run_after(1), run_after(1)] == [(["maintain"], True), idle]
    deliver(tmp_path / "in", "2.ndjson", "c")
    assert [run_after(0), run_after(0)] == [(["append", "merge"], True), idle]
    # A restore withdraws the second file, although the directory is unchanged.
    topic.resume(accept=topic.restore("one").accept)
    assert "append" in run_after(0)[0]
    assert sorted(row["key"] for row in topic.latest().collect()) == ["a", "b", "c"]


@pytest.mark.long
def test_idle_topics_with_the_spark_reader(lake, tmp_path, monkeypatch):
    monkeypatch.setenv("LAKELOG_METADATA_READER", "spark")
    # As in a catalog, even the newest commit takes a Spark job.
    monkeypatch.setattr("lakelog.storage.commit_file.read_latest_commit", lambda spark, table: None)
    toml = declare(tmp_path, "a", "b")
    (tmp_path / "a" / "1.ndjson").unlink()
    lake.apply(toml)
    lake.run(toml)
    before = DeltaTable(f"{lake.root}/_lakelog/runs").version()
    jobs, real = [], run_all.execute

    def count(*arguments, **options):
        number, result = count_jobs(lake.spark, lambda: real(*arguments, **options))
        jobs.append(number)
        return result

    monkeypatch.setattr(run_all, "execute", count)
    reports = lake.run(toml)
    assert DeltaTable(f"{lake.root}/_lakelog/runs").version() == before + 2
    assert [(report.lease, report.counts, report.recorded) for report in reports] == [(2, {}, True)] * 2
    print(f"Spark jobs of each idle topic: {jobs}")
    assert len(jobs) == 2 and max(jobs) <= 4
    assert reports[1].step("clean").report == lake.topic("b").clean(dry_run=True).to_dict()


@pytest.mark.long
def test_parallel_topics_have_their_own_settings(lake, tmp_path, monkeypatch, cli):
    toml, both, seen = declare(tmp_path, "a", "b", "c"), threading.Barrier(2, timeout=60), {}

    def merge(work, tell):
        spark, name = work.start_spark().spark, work.reader.name
        with override_conf(spark, {"lakelog.test": name}):
            if name != "c":
                both.wait()
            seen[name] = get_conf(spark, "lakelog.test"), get_conf(spark, "lakelog.inherited")
            if name != "c":
                both.wait()
        return steps.merge(work, tell)

    lake.apply(toml)
    monkeypatch.setitem(steps.STEPS, "merge", merge)
    (tmp_path / "c" / "2.ndjson").write_text("{")
    with override_conf(lake.spark, {"lakelog.inherited": "yes"}), pytest.raises(InvalidRecords) as caught:
        lake.run(toml, parallel=2)
    assert seen == {name: (name, "yes") for name in "abc"}
    assert str(caught.value).startswith("1 of 3 topics failed: c. ")
    assert [(run["topic"], run["outcome"], run["recorded"]) for run in caught.value.details["runs"]] == [
        ("a", "done", True),
        ("b", "done", True),
        ("c", "failed", True),
    ]
    monkeypatch.setitem(steps.STEPS, "merge", steps.merge)
    (tmp_path / "c" / "2.ndjson").unlink()
    command = f"run --all --parallel 2 --config {toml} --snapshot daily --keep '2 days' --json"
    taken = [json.loads(cli(command).out)["snapshots"] for _ in range(2)]
    assert [[(item["topic"], item["name"]) for item in listed] for listed in taken] == [
        [(name, "daily") for name in "abc"],
        [],
    ]
    for name in "abc":
        assert Lake(lake.root).topic(name).to_arrow("daily")["key"].to_pylist() == [f"{name}1"]


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("--all --parallel 0", "--parallel 0: must be 1 or more"),
        ("--all --keep '1 day'", "--keep requires --snapshot"),
        ("a --snapshot daily", "--snapshot requires --all"),
        ("--all --snapshot 7", "not a valid snapshot name"),
        ("--all --snapshot daily --keep soon", "--keep"),
    ],
)
def test_invalid_options(tmp_path, cli, options, message):
    result = cli(f"run {options} --config {declare(tmp_path, 'a')}")
    assert (result.code, message in result.err) == (2, True), result


@pytest.mark.long
@pytest.mark.parametrize("method", ["run", "compare"])
def test_topic_in_place_of_the_configuration_file(spark, stored, method):
    with pytest.raises(InvalidConfig, match="orders is a topic.*topic='orders'"):
        getattr(Lake(spark, stored.root), method)("orders")
