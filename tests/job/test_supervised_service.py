"""A continuous run under a supervisor, through the faults of a month."""

import contextlib
import os
import shutil
import subprocess
import sys
import threading
import time

import psutil
import pytest

from lakelog import Lake
from lakelog.api.binding.lake_context import system_clock
from lakelog.run.held_leases import LEASE_MS
from lakelog.run.leases.holder import LeaseHolder
from tests.cluster import test_s3_run as s3
from tests.cluster.proxy import build_error, run_proxy
from tests.cluster.servers import BUCKET, Store, run_moto
from tests.job.test_continuous_loads import FILES, SESSION, read_published
from tests.races.processes import build_environment, kill
from tests.sources.databases.replicas import assert_equal, read_rows
from tests.sources.databases.servers import PASSWORD, USER, PostgreSQL
from tests.sources.inputs import write
from tests.sources.kafka import topics
from tests.sources.kafka.broker import running

pytestmark = [pytest.mark.long, pytest.mark.java, pytest.mark.timeout(1800)]
# The command, with short pauses between attempts, and a merge of `files` that hangs while the file `hang` exists.
PROGRAM = """
import os, sys, time
from lakelog.cli.main import main
from lakelog.run import continuous, steps

def merge(work, progress, merge=steps.STEPS["merge"]):
    while work.reader.name == "files" and os.path.exists("hang"):
        print("hanging", flush=True)
        time.sleep(1)
    return merge(work, progress)

continuous.MAX_BACKOFF_SECONDS = 4
steps.STEPS["merge"] = merge
sys.exit(main(["run", "--all", "--every", "2 seconds", "--metrics-file", "run.prom"]))
"""
SOURCES = """
[topics.stream]
key = "STRING"
value = "STRING"
settings = {{"publish.table" = true}}
sources = [{{kafka = "stream", bootstrap_servers = "{broker}", options = {{"kafka.default.api.timeout.ms" = "30000"}}}}]
[databases.shop]
jdbc = "{database}"
user = "{user}"
password = "file:{password}"
slot = "lakelog"
"""


class Supervisor:
    """Keeps the service running, and starts it again only after exit code 75."""

    def __init__(self, folder, **variables):
        self.folder = folder
        self.temporary = folder / "tmp"
        self.temporary.mkdir()
        self.environment = build_environment(TMPDIR=str(self.temporary), **variables)
        self.environment["JDK_JAVA_OPTIONS"] += f" -Djava.io.tmpdir={self.temporary}"
        self.environment = {name: value for name, value in self.environment.items() if value}
        self.lines = []
        self.restarts = 0

    def __enter__(self):
        self.process = subprocess.Popen(
            [sys.executable, "-u", "-c", PROGRAM],
            cwd=self.folder,
            env=self.environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        )
        self.reader = threading.Thread(target=self._read, args=(self.process.stdout,), daemon=True)
        self.reader.start()
        return self

    def __exit__(self, *error):
        kill(self.process)

    def _read(self, output):
        with output:
            for line in output:
                self.lines.append(line)
                print(line, end="")

    def wait_for(self, condition):
        deadline = time.monotonic() + 400
        while not condition():
            assert time.monotonic() < deadline
            if self.process.poll() is not None:
                assert self.process.returncode == 75
                self.restarts += 1
                kill(self.process)
                self.__enter__()
            time.sleep(0.5)

    def wait_for_output(self, text):
        self.wait_for(lambda: text in "".join(self.lines))

    @contextlib.contextmanager
    def fill_disk(self):
        """Fail every write of the service and its JVM beyond a file's first bytes."""

        def limit(size):
            parent = psutil.Process(self.process.pid)
            for process in (parent, *parent.children(recursive=True)):
                with contextlib.suppress(psutil.NoSuchProcess):
                    process.rlimit(psutil.RLIMIT_FSIZE, (size, psutil.RLIM_INFINITY))

        limit(500)
        yield
        limit(psutil.RLIM_INFINITY)


@pytest.mark.integration
@pytest.mark.skipif(sys.platform != "linux", reason="limits the file size of another process")
def test_published_tables_equal_their_sources_after_every_fault(spark, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    config, password, service = tmp_path / "lakelog.toml", tmp_path / "password", Supervisor(tmp_path)
    lake = Lake(spark, str(tmp_path / "lake"))
    files, stream = {}, {}

    def deliver(key):
        write(tmp_path / "in", f"{key}.ndjson", key)
        files[key] = "x"

    def produce(*messages):
        batch = [topics.Message(index, key.encode(), value.encode(), ms) for index, key, value, ms in messages]
        topics.produce(broker, "stream", batch)
        stream.update({key: value for _, key, value, _ in messages})

    def wait_until_current():
        def is_current():
            keys = [int(line) for line in postgres.execute("SELECT id FROM orders ORDER BY id").split()]
            has_orders = os.path.exists("lake/orders/published/_delta_log/00000000000000000001.json")
            is_loaded = (read_published(tmp_path, "files"), read_published(tmp_path, "stream")) == (files, stream)
            return is_loaded and has_orders and [row[0] for row in read_rows("orders")] == keys

        service.wait_for(is_current)
        service.lines.clear()

    with running(tmp_path / "broker") as broker, PostgreSQL() as postgres:
        topics.create(broker, "stream", 2)
        postgres.execute(
            f"""CREATE TABLE orders (id int PRIMARY KEY, note text); INSERT INTO orders VALUES (1, 'old');
            ALTER ROLE {USER} REPLICATION; CREATE PUBLICATION lakelog FOR TABLE orders"""
        )
        password.write_text(PASSWORD)
        sources = SOURCES.format(broker=broker.address, database=postgres.url, user=USER, password=password)
        config.write_text(FILES % "" + sources.partition("[databases")[0])
        lake.apply(config)
        config.write_text('root = "./lake"\n' + FILES % "" + sources + SESSION)
        deliver("a")
        deliver("b")
        produce((1, "k", "first", 1000))
        with service:
            service.wait_for_output("orders: ")
            postgres.execute("INSERT INTO orders VALUES (2, 'new')")
            wait_until_current()

            # Both servers crash and the password changes. A key moves to another partition while a merge hangs.
            broker.kill()
            postgres.crash()
            postgres.execute(f"ALTER ROLE {USER} PASSWORD 'rotated'; INSERT INTO orders VALUES (3, 'new')")
            service.wait_for_output("password")
            (tmp_path / "hang").touch()
            password.write_text("rotated")
            broker.start()
            deliver("c")
            service.wait_for_output("hanging")
            produce((1, "k", "old", 2000))
            topics.widen(broker, "stream", 3)
            produce((0, "k", "new", 3000), (2, "m", "new", 3000))

            # For a machine whose clock is ahead, the hanging cycle has outlasted its lease.
            monkeypatch.setattr(LeaseHolder, "is_running_locally", lambda self: False)
            other = Lake(spark, lake.root, clock=lambda: system_clock() + LEASE_MS + 1)
            assert [run.error for run in other.run(config, topic="files")] == [None]
            (tmp_path / "hang").unlink()
            wait_until_current()

            # A key is erased, and a published table is dropped.
            lake.topic("files").erase("a")
            del files["a"]
            shutil.rmtree(tmp_path / "lake/stream/published")
            wait_until_current()
            assert service.restarts == 0

            # The disk is full for a while, and then the temporary directory is emptied.
            deliver("d")
            postgres.execute("DELETE FROM orders WHERE id = 1")
            with service.fill_disk():
                service.wait_for_output("File too large")
            wait_until_current()
            for path in service.temporary.iterdir():
                shutil.rmtree(path) if path.is_dir() else path.unlink()
            deliver("e")
            produce((2, "m", "last", 4000))
            postgres.execute("INSERT INTO orders VALUES (4, 'last')")
            wait_until_current()
            service.process.terminate()
            assert service.process.wait(60) == 0

        assert_equal(postgres, "orders", "orders")
    assert [lake.topic(name).verify().problems for name in ("files", "stream", "orders")] == [[], [], []]


@pytest.mark.integration
def test_keys_that_rotate_in_a_profile_are_picked_up(tmp_path):
    credentials = tmp_path / "credentials"

    def rotate(key):
        credentials.write_text(f"[default]\naws_access_key_id = {key}\naws_secret_access_key = secret\n")
        proxy.handle = lambda request: (
            proxy.forward(request) if key in request.headers["authorization"] else build_error(400, "ExpiredToken")
        )

    def load(number):
        store.client().put_object(Bucket=BUCKET, Key=f"in/{number}.csv", Body=f"id,status\n{number},new\n".encode())
        service.lines.clear()
        service.wait_for_output(" published")

    (tmp_path / "lakelog.toml").write_text(f'root = "{s3.ROOT}"\n{s3.TOPIC}{SESSION}')
    with run_moto(tmp_path) as store, run_proxy(store.endpoint) as proxy:
        profile = {
            "AWS_ACCESS_KEY_ID": "",
            "AWS_SECRET_ACCESS_KEY": "",
            "AWS_SHARED_CREDENTIALS_FILE": str(credentials),
        }
        service = Supervisor(tmp_path, **Store(proxy.endpoint).environment | profile)
        rotate("FIRSTKEY")
        command = [sys.executable, "-m", "lakelog.cli.main", "apply"]
        subprocess.run(command, cwd=tmp_path, env=service.environment, check=True)
        with service:
            load(1)
            rotate("SECONDKEY")
            load(2)
        assert s3.read_published(store) == {1: "new", 2: "new"}
