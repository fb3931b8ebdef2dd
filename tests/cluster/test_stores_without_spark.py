"""Reads, leases and commits in object stores without a JVM. The lake was written by Spark, and is uploaded."""

from __future__ import annotations

import base64
import email.utils
import hashlib
import hmac
import shutil
import urllib.request
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from deltalake import DeltaTable

from lakelog import Conflict, Damaged, Lake
from lakelog.api.lake import system_clock
from lakelog.cli import doctor
from lakelog.job import lease, runs
from lakelog.job.engines import open_native
from lakelog.job.settings import Settings
from lakelog.model.names import TableRef
from lakelog.storage import commit_file
from lakelog.storage.deltars import checkpoints, stores
from lakelog.storage.deltars.table import Table
from tests.cluster.proxy import Handler, Proxy, Request, Response, build_error, run_proxy
from tests.cluster.servers import BUCKET, Store, find_free_port, run_moto, run_server
from tests.conftest import CliResult


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Store]:
    with run_moto(tmp_path_factory.mktemp("s3")) as running:
        yield running


@pytest.fixture
def proxy(store: Store, monkeypatch: pytest.MonkeyPatch) -> Iterator[Proxy]:
    with run_proxy(store.endpoint) as running:
        for name, value in Store(running.endpoint).environment.items():
            monkeypatch.setenv(name, value)
        yield running
    stores.use_settings({})


@pytest.fixture
def root(proxy: Proxy, stored: Lake) -> str:
    return upload(stored, f"s3a://{BUCKET}/{uuid.uuid4().hex}")


def upload(lake: Lake, root: str) -> str:
    assert Settings(root=root).connect_store(), stores.explain_unreachable(root)
    client = stores.connect(None, root)
    for file in Path(lake.root).rglob("*"):
        if file.is_file() and "locks" not in file.parts and not file.name.startswith("."):
            client.put(f"{stores.get_key(root)}/{file.relative_to(lake.root)}", file.read_bytes())
    return root


def open_original(table: TableRef) -> DeltaTable:
    """Open a table without its mirror."""
    return DeltaTable(stores.get_table_uri(table), storage_options=stores.get_storage_options(table))


def intercept_commit(proxy: Proxy, handle: Handler) -> None:
    """Handle the next put of a commit file."""

    def choose(request: Request) -> Response | None:
        if request.kind != "PUT" or not request.key.endswith(".json"):
            return proxy.forward(request)
        proxy.handle = None
        return handle(request)

    proxy.handle = choose


def check_one_lease_per_topic(root: str) -> None:
    lake = open_native(root, system_clock)
    with ThreadPoolExecutor() as pool:
        leases = list(pool.map(lambda run: lease.acquire_free(lake, {"contested": run})["contested"], "abcd"))

    assert len({held.run for held in leases}) == 1
    query = "SELECT run_id FROM t WHERE topic = 'contested'"
    assert Table(runs.get_runs_table(root)).query_rows(query) == [{"run_id": leases[0].run}]


def check_same_answers(root: str, stored: Lake, cli: Callable[..., CliResult]) -> None:
    for topic in stored.topics():
        for command in (f"latest {topic} --format csv", f"read {topic} --format csv", f"loads {topic} --json"):
            local = cli(f"--root {stored.root} {command}")
            assert local.code == 0 and cli(f"--root {root} {command}") == local


def test_commands_read_without_spark(root: str, stored: Lake, cli: Callable[..., CliResult]) -> None:
    check_same_answers(root, stored, cli)


def test_one_of_several_runs_gets_the_lease(root: str) -> None:
    check_one_lease_per_topic(root)


def test_each_file_is_fetched_once(root: str, proxy: Proxy) -> None:
    table = runs.get_runs_table(root)
    rows = Table(table).query_rows("SELECT count(report) AS n FROM t")
    proxy.take_requests()

    assert Table(table).query_rows("SELECT count(report) AS n FROM t") == rows
    assert [request.kind for request in proxy.requests] == ["LIST"]


def test_query_copies_only_the_files_that_it_reads(root: str, stored: Lake, proxy: Proxy) -> None:
    query = 'SELECT "offset" FROM t WHERE "partition" = 0 ORDER BY 1'
    log, local = (TableRef.of(place, stored.topics()[0], "bronze") for place in (root, stored.root))
    opened = Table(log)
    proxy.take_requests()

    assert opened.query_rows(query) == Table(local).query_rows(query) != []
    keys = [request.key for request in proxy.requests]
    assert len(keys) == len(set(keys)) and all("/partition=0/" in key for key in keys)


def test_recreated_table_is_noticed(root: str, store: Store, stored: Lake) -> None:
    log = TableRef.of(root, stored.topics()[0], "bronze")
    before, seen = Table(log), commit_file.find_latest(None, log)
    client, prefix = stores.connect(None, root), stores.get_key(log.path)
    client.delete([item["path"] for item in client.list(prefix).collect()])
    client.copy(f"{stores.get_key(root)}/_lakelog/runs/_delta_log/{0:020}.json", f"{prefix}/_delta_log/{0:020}.json")

    assert not commit_file.is_current(None, log, seen)
    assert (Table(log).version, Table(log).id != before.id) == (0, True)


@pytest.mark.parametrize("fault", ["lost reply", "put in progress"])
def test_commit_survives(root: str, proxy: Proxy, fault: str) -> None:
    lake, table = open_native(root, system_clock), runs.get_runs_table(root)
    before = Table(table).version
    intercept_commit(
        proxy,
        lambda request: (
            proxy.forward(request) and None if fault == "lost reply" else build_error(409, "ConditionalRequestConflict")
        ),
    )

    assert lease.acquire(lake, "new", "ours").number == 1
    assert proxy.handle is None and Table(table).version == before + 1


def test_loser_of_a_commit_leaves_no_file(root: str, proxy: Proxy) -> None:
    lake, table = open_native(root, system_clock), runs.get_runs_table(root)
    intercept_commit(proxy, lambda request: lease.acquire(lake, "new", "theirs") and proxy.forward(request))
    proxy.take_requests()

    with pytest.raises(Conflict, match="another run is in progress"):
        lease.acquire(lake, "new", "ours")
    lost, won = [request.key for request in proxy.requests if request.kind == "PUT" and "/part-" in request.key]
    files = {item["path"] for item in stores.connect(None, root).list(stores.get_key(table.path)).collect()}
    assert (lost in files, won in files) == (False, True)


def test_unanswered_commit_has_an_unknown_outcome(root: str, proxy: Proxy) -> None:
    lake = open_native(root, system_clock)

    def fail_from_now_on(request: Request) -> None:
        proxy.handle = lambda request: build_error(403, "ExpiredToken")

    intercept_commit(proxy, fail_from_now_on)
    with pytest.raises(Damaged, match="may have been written"):
        lease.acquire(lake, "new", "ours")


def test_checkpoints_and_compaction_keep_the_table_short(root: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(checkpoints, "CLEANUP_INTERVAL", 10)
    monkeypatch.setattr(checkpoints, "DEFAULT_LOG_RETENTION", "interval 0 seconds")
    monkeypatch.setattr(runs, "COMPACTION_INTERVAL", 8)
    lake, table = open_native(root, system_clock), runs.get_runs_table(root)
    for number in range(12):
        lease.acquire(lake, f"topic{number}", f"run{number}")
    lease.compact_if_due(lake)

    assert len(Table(table).files()) <= 2
    assert {f"topic{number}" for number in range(12)} <= set(lease.read_newest(Table(table)))
    names = [item["path"] for item in stores.connect(None, root).list(stores.get_key(table.path)).collect()]
    assert not any(name.endswith(f"{0:020}.json") for name in names)
    assert any(name.endswith("_last_checkpoint") for name in names)


def test_store_that_ignores_the_condition_is_left_to_spark(root: str, proxy: Proxy) -> None:
    def ignore_condition(request: Request) -> Response:
        request.headers.pop("if-none-match", None)
        return proxy.forward(request)

    assert [check.state for check in doctor.check_s3_writers(Settings(root=root))][0] == "ok"
    proxy.handle = ignore_condition

    assert open_native(root, system_clock) is None
    check = next(doctor.check_s3_writers(Settings(root=root)))
    assert check.state == "warn" and "ignores the condition" in check.found


@pytest.mark.parametrize(
    "spark",
    [
        {"spark.delta.logStore.s3a.impl": "io.delta.storage.S3DynamoDBLogStore"},
        {"spark.hadoop.fs.s3a.encryption.algorithm": "SSE-KMS"},
    ],
)
def test_settings_that_only_spark_follows_cause_no_request(proxy: Proxy, spark: dict[str, str]) -> None:
    assert not Settings(root=f"s3://{BUCKET}/lake", spark=spark).connect_store()
    assert proxy.requests == []


def test_refused_credentials_are_tried_once(proxy: Proxy) -> None:
    proxy.handle = lambda request: build_error(403, "AccessDenied")
    settings = Settings(root=f"s3://{BUCKET}/lake")

    assert not settings.connect_store()
    assert "403" in doctor.check_native_access(settings).found
    assert len(proxy.requests) == 1


@pytest.fixture
def azure_root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """An empty container in Azurite, which comes from npm."""
    program, port, secret = shutil.which("azurite-blob"), find_free_port(), b"not-a-secret"
    if program is None:
        pytest.skip("Azurite is not installed")
    endpoint, key = f"http://127.0.0.1:{port}/shop", base64.b64encode(secret).decode()
    monkeypatch.setenv("AZURE_STORAGE_ENDPOINT", endpoint)
    monkeypatch.setenv("AZURE_STORAGE_ACCOUNT_KEY", key)
    options = "--disableTelemetry --skipApiVersionCheck --inMemoryPersistence --blobHost 127.0.0.1 --blobPort".split()
    with run_server(
        [program, *options, str(port)], port, tmp_path / "azurite.log", {"AZURITE_ACCOUNTS": f"shop:{key}"}
    ):
        headers = {"x-ms-date": email.utils.formatdate(usegmt=True), "x-ms-version": "2023-11-03"}
        signed = "PUT" + "\n" * 12 + "".join(f"{name}:{value}\n" for name, value in headers.items())
        digest = hmac.digest(secret, f"{signed}/shop/shop/box\nrestype:container".encode(), hashlib.sha256)
        headers["Authorization"] = f"SharedKey shop:{base64.b64encode(digest).decode()}"
        urllib.request.urlopen(urllib.request.Request(f"{endpoint}/box?restype=container", None, headers, method="PUT"))
        yield "abfss://box@shop.dfs.core.windows.net/lake"
    stores.use_settings({})


@pytest.mark.long
def test_azure(azure_root: str, stored: Lake, cli: Callable[..., CliResult]) -> None:
    root = upload(stored, azure_root)

    check_same_answers(root, stored, cli)
    check_one_lease_per_topic(root)
    assert open_original(runs.get_runs_table(root)).version() == Table(runs.get_runs_table(root)).version
