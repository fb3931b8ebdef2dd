"""Continuous runs that load data: in a session, and as a process that is killed while Kafka fails."""

import contextlib
import json
import os
import re
import signal
import subprocess
import sys
import threading
import time
from types import SimpleNamespace

import psutil
import pytest
from deltalake import DeltaTable

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.maintenance import maintain, small_files
from lakelog.model.durations import parse_delta_interval_ms
from lakelog.project.settings import load
from lakelog.run import continuous, steps
from lakelog.run.leases.runs_table import get_runs_table
from lakelog.run.preparation import Caller, RunOptions
from lakelog.run.reporting.freshness import read_freshness
from lakelog.sources.files import uploads
from lakelog.sources.kafka import reader as kafka_reader
from lakelog.sources.kafka.source import WatchedKafkaSource
from lakelog.storage import tables
from lakelog.storage.session import collect_java_garbage
from tests.job.catalogs import Orders, act_as_another_process, create_schema
from tests.job.idle_lakes import WEBHOOK, count_commits
from tests.job.webhooks import receive_alerts
from tests.races.processes import build_environment, kill
from tests.sources.databases.servers import PASSWORD, USER, PostgreSQL
from tests.sources.databases.workloads import change
from tests.sources.inputs import write
from tests.sources.kafka import topics
from tests.sources.kafka.broker import running

pytestmark = pytest.mark.long
FILES = """
[topics.files]
key = "STRING"
value = "STRING"
settings = {"publish.table" = true, "max.staleness.ms" = 3600000%s}
sources = ["./in"]
"""
STREAM = """
[topics.stream]
key = "STRING"
value = "STRING"
settings = {"publish.table" = true}
sources = [{kafka = "stream", bootstrap_servers = "%s", options = {"kafka.default.api.timeout.ms" = "30000"}}]
[alerts]
webhook = "env:HOOK"
"""
SESSION = """
[session]
master = "local[2]"
memory = "1g"
"""


class Script(threading.Event):
    """A stop event that advances a generator after each cycle, and is set once that ends."""

    def __init__(self, script):
        super().__init__()
        self._script = script

    def is_set(self):
        return next(self._script, "end") == "end"


def read_published(folder, topic):
    """Return a published table as a dict, which is empty before the first publish."""
    path = folder / "lake" / topic / "published"
    if not DeltaTable.is_deltatable(str(path)):
        return {}
    rows = DeltaTable(path).to_pyarrow_table(engine="datafusion").to_pylist()
    return {row["key"]: row["value"] for row in rows}


def test_cycles_load_audit_and_compact_only_when_needed(spark, tmp_path, monkeypatch):
    monkeypatch.setattr(steps, "COMPACTION_COMMITS", 2)
    monkeypatch.setattr(small_files, "MIN_SMALL_FILES", 3)
    monkeypatch.setattr(maintain, "BUSY_RUNS_VERSION", 3)
    suite = {"name": "files.table", "expectations": [{"type": "expect_column_to_exist", "kwargs": {"column": "key"}}]}
    (tmp_path / "suites" / "files").mkdir(parents=True)
    (tmp_path / "suites" / "files" / "table.json").write_text(json.dumps(suite))
    config = tmp_path / "lakelog.toml"
    config.write_text(FILES % ', "quality.suites" = "./suites", "deletion.vectors" = true')
    write(tmp_path / "in", "0.ndjson", "k0")
    lake = Lake(spark, str(tmp_path / "lake"))
    lake.apply(config)
    topic = lake.topic("files")

    def script():
        commits = count_commits(tmp_path)
        yield
        yield
        assert count_commits(tmp_path) == commits
        for number in (1, 2):
            write(tmp_path / "in", f"{number}.ndjson", f"k{number}")
            yield
        assert len(DeltaTable(topic.silver.path).file_uris()) == 2
        assert len(DeltaTable(tmp_path / "lake/files/published").file_uris()) == 1
        assert sum("partition=0/segment=0/" in uri for uri in DeltaTable(topic.bronze.path).file_uris()) == 1
        write(tmp_path / "in", "3.ndjson", "k3")
        yield
        topic.revert("2.ndjson", publish=False)
        yield

    (report,) = lake.run(config, every="0.001 s", stop=Script(script()))
    assert report.error is None
    assert report.max_staleness_ms == 3_600_000
    runs_table = DeltaTable(tmp_path / "lake/_lakelog/runs")
    assert runs_table.metadata().configuration["delta.logRetentionDuration"] == "interval 1 hour"
    assert read_published(tmp_path, "files") == {"k0": "x", "k1": "x", "k3": "x"}
    assert topic.verify().problems == []


@pytest.mark.parametrize(("is_own_session", "expected"), [(True, [0, 0, 1, 1]), (False, [0, 0, 0, 0])])
def test_busy_cycles_collect_the_garbage_of_the_jvm_that_they_started(
    spark, tmp_path, monkeypatch, is_own_session, expected
):
    def collect(session):
        # Only a full collection reliably finds an object that has survived another.
        old = spark._jvm.java.lang.Object()
        reference = spark._jvm.java.lang.ref.WeakReference(old)
        collect_java_garbage(session)
        # Py4J's detach() would release the object later, on another thread.
        old._gateway_client.garbage_collect_object(old._target_id, enqueue=False)
        collect_java_garbage(session)
        freed.append(reference.get() is None)

    freed = []
    monkeypatch.setattr(continuous, "COLLECTION_CYCLES", 2)
    monkeypatch.setattr(continuous, "collect_java_garbage", collect)
    config = tmp_path / "lakelog.toml"
    config.write_text('root = "./lake"\n' + FILES % "")
    (tmp_path / "in").mkdir()
    lake = Lake(spark, str(tmp_path / "lake"))
    lake.apply(config)
    process = continuous.ContinuousRun(
        lambda: load(folder=tmp_path, environment={}),
        RunOptions(every="10 seconds"),
        Caller(),
        lake=None if is_own_session else get_context(lake),
    )
    counts = []
    for number, has_work in enumerate([True, False, True, False]):
        if has_work:
            write(tmp_path / "in", f"{number}.ndjson", f"k{number}")
        assert process.run_cycle() is None
        counts.append(sum(freed))
    assert counts == expected
    assert read_published(tmp_path, "files") == {"k0": "x", "k2": "x"}


def test_catalog_lake_follows_the_restore_and_erasure_of_another_process(spark, tmp_path):
    config = tmp_path / "lakelog.toml"
    config.write_text('[topics.orders]\nsources = ["./in"]\n')

    def script():
        assert orders.read_published() == {1: "new", 2: "new"}
        version = tables.read_latest_version(spark, runs_table)
        yield
        assert tables.read_latest_version(spark, runs_table) == version
        with act_as_another_process():
            orders.topic.snapshot("first")
            orders.topic.append([{"key": {"id": 1}, "value": {"status": "wrong"}}])
        yield
        assert orders.read_published() == {1: "wrong", 2: "new"}
        with act_as_another_process():
            orders.topic.restore("first", publish=False)
        yield
        assert orders.read_published() == {1: "new", 2: "new"}
        with act_as_another_process():
            orders.topic.erase({"id": 2})
        orders.deliver("2.csv", {3: "new"})
        yield

    with create_schema(spark) as schema:
        runs_table = get_runs_table(schema)
        orders = Orders.create(Lake(spark, schema), tmp_path / "in")
        orders.deliver("1.csv", {1: "new", 2: "new"})
        (report,) = orders.lake.run(config, every="0.001 s", stop=Script(script()))
        assert report.error is None
        assert orders.read_published() == {1: "new", 3: "new"}
        assert not read_freshness(get_context(orders.lake), [get_context(orders.topic)], {})["orders"].running


def test_dump_that_is_being_written_waits_for_its_end(spark, tmp_path, monkeypatch):
    config = tmp_path / "lakelog.toml"
    config.write_text((FILES % "").replace('"./in"', '{directory = "./in", sync = true}'))
    write(tmp_path / "in", "1.ndjson", "a", "b", "c")
    lake = Lake(spark, str(tmp_path / "lake"))
    lake.apply(config)

    def write_more(seconds):
        write(tmp_path / "in", "2.ndjson", "a", "b", value="new")

    def script():
        write(tmp_path / "in", "2.ndjson", "a", value="new")
        with monkeypatch.context() as patch:
            patch.setattr(uploads, "QUIET_SECONDS", 3600)
            patch.setattr(uploads, "time", SimpleNamespace(time_ns=time.time_ns, sleep=write_more))
            yield
        assert read_published(tmp_path, "files") == {"a": "x", "b": "x", "c": "x"}
        yield

    (report,) = lake.run(config, every="0.001 s", stop=Script(script()))
    assert report.error is None
    assert read_published(tmp_path, "files") == {"a": "new", "b": "new"}


def test_growing_file_of_a_database_waits_for_its_end(spark, tmp_path, monkeypatch):
    config = tmp_path / "lakelog.toml"
    config.write_text('[databases.depot]\ndirectory = "./in"\ndecode = "debezium"\n')
    (tmp_path / "in").mkdir()
    lake = Lake(spark, str(tmp_path / "lake"))

    def insert(name, key):
        with (tmp_path / "in" / name).open("a") as file:
            file.write(json.dumps(change("vans", "c", key, "van", 10 * key)) + "\n")

    def list_keys():
        return sorted(
            DeltaTable(tmp_path / "lake/vans/published").to_pyarrow_table(engine="datafusion")["id"].to_pylist()
        )

    def script():
        insert("2.ndjson", 2)
        with monkeypatch.context() as patch:
            clock = SimpleNamespace(time_ns=time.time_ns, sleep=lambda seconds: insert("2.ndjson", 3))
            patch.setattr(uploads, "QUIET_SECONDS", 3600)
            patch.setattr(uploads, "time", clock)
            yield
        assert list_keys() == [1]
        yield

    insert("1.ndjson", 1)
    with pytest.warns(UserWarning, match="no schemas"):
        (report,) = lake.run(config, every="0.001 s", stop=Script(script()))
    assert report.error is None
    assert list_keys() == [1, 2, 3]


@pytest.mark.integration
def test_database_is_followed_through_a_restart(spark, tmp_path, monkeypatch):
    monkeypatch.setenv("DB_PASSWORD", PASSWORD)
    config = tmp_path / "lakelog.toml"
    lake = Lake(spark, str(tmp_path / "lake"))

    def script():
        commits = count_commits(tmp_path)
        yield
        assert count_commits(tmp_path) == commits
        postgres._run("pg_ctl", "-w", "-m", "fast", "stop")
        yield
        assert receiver.list_events() == [("orders", "failed")]
        postgres._run("pg_ctl", "-w", "-l", "server.log", "restart")
        postgres.execute("INSERT INTO orders VALUES (2, 'new')")
        yield

    with PostgreSQL() as postgres, receive_alerts(monkeypatch) as receiver:
        postgres.execute("CREATE TABLE orders (id int PRIMARY KEY, note text); INSERT INTO orders VALUES (1, 'old')")
        config.write_text(
            f'[databases.shop]\njdbc = "{postgres.url}"\nuser = "{USER}"\npassword = "env:DB_PASSWORD"\n{WEBHOOK}'
        )
        lake.run(config, every="0.001 s", stop=Script(script()))
    assert receiver.list_events() == [("orders", "failed"), ("orders", "recovered")]
    assert sorted(lake.topic("orders").to_arrow()["id"].to_pylist()) == [1, 2]


class Service:
    """``lakelog run --all --every`` as a process, with its output in a file."""

    def __init__(self, folder):
        self.folder = folder
        self.log = folder / "output.log"
        self.process = None

    def start(self):
        arguments = ["run", "--all", "--every", "1 second", "--report", "run.json"]
        with self.log.open("a") as output:
            self.process = subprocess.Popen(
                [sys.executable, "-m", "lakelog.cli.main", *arguments],
                cwd=self.folder,
                stdout=output,
                stderr=output,
                env=build_environment(),
                start_new_session=True,
            )

    def wait_for(self, condition):
        deadline = time.monotonic() + 300
        while not condition():
            assert self.process.poll() is None and time.monotonic() < deadline, self.log.read_text()
            time.sleep(0.5)

    def kill_spark(self):
        for child in psutil.Process(self.process.pid).children(recursive=True):
            with contextlib.suppress(psutil.Error):
                child.kill()


@pytest.mark.integration
@pytest.mark.timeout(1500)
def test_kills_an_outage_and_a_revert_end_with_the_right_tables(spark, tmp_path, monkeypatch, cli):
    expected = {}
    service = Service(tmp_path)

    def produce(value, numbers):
        batch = [topics.Message(number % 2, f"k{number}".encode(), value and value.encode()) for number in numbers]
        aborted = [topics.Message(0, b"aborted", b"x")]
        topics.produce(broker, "stream", batch, aborted, abort=[1])
        for number in numbers:
            expected.pop(f"k{number}") if value is None else expected.update({f"k{number}": value})

    def is_current(files):
        return read_published(tmp_path, "stream") == expected and read_published(tmp_path, "files") == files

    def read_status(topic):
        return json.loads(cli(f"status {topic} --json --config {tmp_path}/lakelog.toml").out)["topics"][0]

    with (
        running(tmp_path / "broker") as broker,
        receive_alerts(monkeypatch) as receiver,
        contextlib.ExitStack() as stack,
    ):
        stack.callback(lambda: service.process and kill(service.process))
        topics.create(broker, "stream", 2)
        (tmp_path / "lakelog.toml").write_text('root = "./lake"\n' + FILES % "" + STREAM % broker.address + SESSION)
        lake = Lake(spark, str(tmp_path / "lake"))
        lake.apply(tmp_path / "lakelog.toml")
        write(tmp_path / "in", "1.ndjson", "a", "b")
        produce("first", range(20))
        service.start()
        service.wait_for(lambda: is_current({"a": "x", "b": "x"}))

        # A broker outage and a bad file fail their own topics, which recover by themselves.
        broker.kill()
        write(tmp_path / "in", "2.ndjson", "a", "c", value="wrong")
        service.wait_for(lambda: ("stream", "failed") in receiver.list_events())
        service.wait_for(lambda: is_current({"a": "wrong", "b": "x", "c": "wrong"}))
        (tmp_path / "in" / "3.ndjson").write_text("{not json\n")
        broker.start()
        service.wait_for(lambda: ("files", "failed") in receiver.list_events())
        (tmp_path / "in" / "3.ndjson").unlink()
        service.wait_for(lambda: {("stream", "recovered"), ("files", "recovered")} <= set(receiver.list_events()))

        # Another process reverts a load.
        lake.topic("files").revert("2.ndjson", publish=False)
        service.wait_for(lambda: is_current({"a": "x", "b": "x"}))

        # SIGKILL arrives between an append and its publish.
        log = DeltaTable(lake.topic("stream").bronze.path)
        produce("second", range(10, 30))
        service.wait_for(lambda: DeltaTable(log.table_uri).version() > log.version())
        os.killpg(service.process.pid, signal.SIGKILL)
        service.process.wait()
        produce(None, range(5))
        status = read_status("stream")
        assert status["state"] == "run killed"
        assert status["freshness"]["backlog"][0]["count"] >= 5
        source = WatchedKafkaSource("stream", broker.address)
        connection = kafka_reader.Connection(broker.address, "stream")
        assert source.fetch_end_offsets() == kafka_reader.fetch_end_offsets(spark, connection)
        printed = len(service.log.read_text())
        service.start()
        service.wait_for(lambda: is_current({"a": "x", "b": "x"}))
        # Let the cycle end. Spark then dies before or during the next one, so either topic or both can fail.
        service.wait_for(lambda: re.search(r"stream: .*published.* s\)", service.log.read_text()[printed:]))

        # Without Spark, the process ends with a retryable code.
        announced = len(receiver.list_events())
        service.kill_spark()
        write(tmp_path / "in", "4.ndjson", "d")
        assert service.process.wait(120) == 75, service.log.read_text()
        assert "SPARK_CRASHED" in service.log.read_text()

        # The next run, in another process, announces the recovery.
        failed = sorted(name for name, event in receiver.list_events()[announced:] if event == "failed")
        assert failed
        announced = len(receiver.list_events())
        lake.run(tmp_path / "lakelog.toml")
        assert sorted(receiver.list_events()[announced:]) == [(name, "recovered") for name in failed]

    assert is_current({"a": "x", "b": "x", "d": "x"})
    assert [lake.topic(name).verify().problems for name in ("files", "stream")] == [[], []]


@pytest.mark.integration
def test_process_follows_the_changes_of_another_and_stops_during_a_merge(spark, tmp_path):
    config = tmp_path / "lakelog.toml"
    config.write_text('root = "./lake"\n' + FILES % "" + SESSION)
    lake = Lake(spark, str(tmp_path / "lake"))
    lake.apply(config)
    topic = lake.topic("files")
    service = Service(tmp_path)

    def wait_for(*keys):
        service.wait_for(lambda: sorted(read_published(tmp_path, "files")) == list(keys))

    write(tmp_path / "in", "1.ndjson", "a", "b")
    service.start()
    try:
        wait_for("a", "b")
        topic.snapshot("first")
        unwanted = write(tmp_path / "in", "2.ndjson", "c")
        wait_for("a", "b", "c")
        unwanted.unlink()
        topic.restore("first", publish=False)
        write(tmp_path / "in", "3.ndjson", "d")
        topic.erase("a")
        wait_for("b", "d")

        log = DeltaTable(topic.bronze.path)
        write(tmp_path / "in", "4.ndjson", "e")
        service.wait_for(lambda: DeltaTable(log.table_uri).version() > log.version())
        service.process.terminate()
        assert service.process.wait(60) == 0, service.log.read_text()
        assert "Traceback" not in service.log.read_text()
    finally:
        kill(service.process)
    assert not read_freshness(get_context(lake), [get_context(topic)], {})["files"].running
    lake.run(config)
    assert sorted(read_published(tmp_path, "files")) == ["b", "d", "e"]
    assert topic.verify().problems == []


def test_busy_topic_keeps_a_shorter_history_except_where_snapshots_or_the_user_need_it(spark, tmp_path, monkeypatch):
    monkeypatch.setattr(maintain, "BUSY_LOG_VERSION", 1)
    config = tmp_path / "lakelog.toml"
    config.write_text(FILES % "")
    write(tmp_path / "in", "1.ndjson", "a")
    lake = Lake(spark, str(tmp_path / "lake"))
    lake.apply(config)
    lake.run(config)
    topic = lake.topic("files")

    def maintain_and_read_days():
        topic.maintain()
        tables = [DeltaTable(tmp_path / "lake/files" / name) for name in ("bronze", "published", "silver")]
        intervals = [table.metadata().configuration["delta.logRetentionDuration"] for table in tables]
        return [parse_delta_interval_ms(interval) / 86_400_000 for interval in intervals]

    assert maintain_and_read_days() == [7, 7, 30]
    published = f"delta.`{tmp_path}/lake/files/published`"
    spark.sql(f"ALTER TABLE {published} SET TBLPROPERTIES ('delta.logRetentionDuration' = 'interval 9 days')")
    topic.configure({"snapshot.retention.ms": 2 * 86_400_000})
    assert maintain_and_read_days() == [2, 9, 2]
    write(tmp_path / "in", "2.ndjson", "b")
    lake.run(config)
    assert read_published(tmp_path, "files") == {"a": "x", "b": "x"}
    assert topic.verify().problems == []
