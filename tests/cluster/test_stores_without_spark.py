"""Reads, leases and commits in object stores without a JVM. The lake was written by Spark, and is uploaded."""

from __future__ import annotations

import base64
import email.utils
import gc
import hashlib
import hmac
import io
import os
import shlex
import shutil
import tempfile
import time
import urllib.request
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pyarrow
import pytest
from deltalake import DeltaTable, write_deltalake
from pyarrow import parquet

from lakelog import Conflict, Damaged, InvalidRequest, Lake, NotFound, NotReady, Topic
from lakelog.api.binding.access import get_context
from lakelog.api.binding.lake_context import system_clock
from lakelog.cli import doctor
from lakelog.ingest.files.parquet import read_footers
from lakelog.model.names import TableRef
from lakelog.project.settings import Settings
from lakelog.run.engines import open_native
from lakelog.run.leases import lease, runs_table
from lakelog.sources.files.directory import DirectorySource
from lakelog.sources.files.listing import list_files
from lakelog.storage import commit_cache, commit_file
from lakelog.storage.deltars import checkpoints, mirror, stores, writing
from lakelog.storage.deltars import table as native_table
from lakelog.storage.deltars.table import Table
from lakelog.storage.salvage.survey import survey_table
from tests.cluster.proxy import Handler, Proxy, Request, Response, build_error, run_proxy
from tests.cluster.servers import BUCKET, Store, find_free_port, run_moto, run_server
from tests.conftest import CliResult
from tests.job.catalogs import act_as_another_process


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Store]:
    with run_moto(tmp_path_factory.mktemp("s3")) as running:
        yield running


@pytest.fixture
def proxy(store: Store, monkeypatch: pytest.MonkeyPatch) -> Iterator[Proxy]:
    monkeypatch.delenv(stores.READER_VARIABLE, raising=False)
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
    assert Table(runs_table.get_runs_table(root)).query_rows(query) == [{"run_id": leases[0].run}]


def check_same_answers(root: str, stored: Lake, cli: Callable[..., CliResult]) -> None:
    for topic in stored.topics():
        for command in (f"latest {topic} --format csv", f"read {topic} --format csv", f"loads {topic} --json"):
            local = cli(f"--root {stored.root} {command}")
            assert local.code == 0 and cli(f"--root {root} {command}") == local


@pytest.mark.integration
def test_commands_read_without_spark(root: str, stored: Lake, cli: Callable[..., CliResult]) -> None:
    check_same_answers(root, stored, cli)


@pytest.mark.integration
@pytest.mark.parametrize("name", ["my lake/données+1", "repeated//slash"])
def test_root_with_an_unusual_name(proxy: Proxy, stored: Lake, cli: Callable[..., CliResult], name: str) -> None:
    root, command = upload(stored, f"s3a://{BUCKET}/{name}"), f"latest {stored.topics()[0]} --format csv"

    assert cli(f"--root {shlex.quote(root)} {command}") == cli(f"--root {stored.root} {command}")


@pytest.mark.integration
def test_source_is_listed_with_one_request(proxy: Proxy, store: Store) -> None:
    store.client().put_object(Bucket=BUCKET, Key="drop/new orders/1+1.csv", Body=b"id\n")
    list_files(f"s3://{BUCKET}/drop//new orders", recursive=True)
    proxy.take_requests()

    assert [file.name for file in list_files(f"s3://{BUCKET}/drop//new orders", recursive=True)] == ["1+1.csv"]
    assert len(proxy.requests) == 1


@pytest.mark.integration
def test_source_without_files(root: str) -> None:
    assert list_files(f"{root}/nothing", recursive=False) == []
    with pytest.raises(InvalidRequest, match="is a Delta table"):
        list_files(f"{root}/_lakelog/runs", recursive=False)
    for location in ("s3://no-such-bucket/in", f"{root}/_lakelog/runs/{mirror.get_commit_name(0)}"):
        with pytest.raises(NotFound, match="no such directory"):
            list_files(location, recursive=False)


@pytest.mark.integration
def test_one_of_several_runs_gets_the_lease(root: str) -> None:
    check_one_lease_per_topic(root)


@pytest.mark.integration
def test_each_file_is_fetched_once(root: str, proxy: Proxy) -> None:
    table = runs_table.get_runs_table(root)
    rows = Table(table).query_rows("SELECT count(report) AS n FROM t")
    proxy.take_requests()

    assert Table(table).query_rows("SELECT count(report) AS n FROM t") == rows
    assert [request.kind for request in proxy.requests] == ["LIST"]


@pytest.mark.integration
def test_query_copies_only_the_files_that_it_reads(root: str, stored: Lake, proxy: Proxy) -> None:
    query = 'SELECT "offset" FROM t WHERE "partition" = 0 ORDER BY 1'
    log, local = (TableRef.of(place, stored.topics()[0], "bronze") for place in (root, stored.root))
    opened = Table(log)
    proxy.take_requests()

    assert opened.query_rows(query) == Table(local).query_rows(query) != []
    keys = [request.key for request in proxy.requests]
    assert len(keys) == len(set(keys)) and all("/partition=0/" in key for key in keys)


def write_table(location: str, commits: int) -> TableRef:
    """Write a table with the ids from 0, each in its own commit and partition."""
    table = TableRef(path=location)
    for number in range(commits):
        rows = pyarrow.table({"id": [number], "part": [number]})
        options = stores.get_storage_options(table)
        write_deltalake(location, rows, mode="append", partition_by="part", storage_options=options)
    return table


@pytest.fixture
def numbers(proxy: Proxy) -> TableRef:
    return write_table(f"s3://{BUCKET}/{uuid.uuid4().hex}", 4)


def read_ids(table: TableRef) -> list[int]:
    return [row["id"] for row in Table(table).query_rows("SELECT id FROM t ORDER BY id")]


@pytest.mark.integration
def test_query_of_many_bytes_is_read_in_place(numbers: TableRef, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(native_table, "MAX_COPIED_BYTES", Table(numbers).size() // 2)

    assert read_ids(numbers) == [0, 1, 2, 3]
    assert len(list(mirror.require(numbers).folder.rglob("*.parquet"))) == 2


@pytest.mark.integration
@pytest.mark.parametrize("limit", ["MAX_FILES", "MAX_BYTES", "MAX_SECONDS"])
def test_copy_is_replaced_at_a_limit(numbers: TableRef, monkeypatch: pytest.MonkeyPatch, limit: str) -> None:
    read_ids(numbers)
    folder = mirror.require(numbers).folder
    monkeypatch.setattr(mirror, limit, 0)

    assert read_ids(numbers) == [0, 1, 2, 3]
    assert mirror.require(numbers).folder != folder


@pytest.mark.integration
def test_copy_is_removed_when_the_keys_rotate(numbers: TableRef, monkeypatch: pytest.MonkeyPatch) -> None:
    read_ids(numbers)
    folder = mirror.require(numbers).folder
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "rotated")

    assert read_ids(numbers) == [0, 1, 2, 3]
    gc.collect()
    assert not folder.exists()


@pytest.mark.integration
def test_copy_does_not_hide_that_a_version_was_vacuumed(numbers: TableRef) -> None:
    read_ids(numbers)
    original = open_original(numbers)
    original.delete("part = 0")
    original.vacuum(retention_hours=0, dry_run=False, enforce_retention_duration=False)

    assert read_ids(numbers) == [1, 2, 3]
    with pytest.raises(NotFound) as raised:
        Table(numbers, 3).query_rows("SELECT id FROM t")
    assert raised.value.name == "SNAPSHOT_NOT_FOUND"


@pytest.mark.integration
def test_removed_copy_is_fetched_again(numbers: TableRef) -> None:
    read_ids(numbers)
    folder = mirror.require(numbers).folder
    shutil.rmtree(folder)

    assert read_ids(numbers) == [0, 1, 2, 3]
    assert folder.stat().st_mode & 0o077 == 0


def test_copies_of_killed_processes_are_removed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    for name, hours in {"lakelog-mirror-old": 25, "lakelog-mirror-recent": 23, "other": 25}.items():
        (tmp_path / name / "_delta_log").mkdir(parents=True)
        os.utime(tmp_path / name, (time.time() - hours * 3600,) * 2)

    copy = mirror.Mirror(None, "")

    assert {path.name for path in tmp_path.iterdir()} == {"lakelog-mirror-recent", "other", copy.folder.name}


@pytest.mark.integration
def test_commits_before_a_checkpoint_in_parts_are_not_read(numbers: TableRef, proxy: Proxy) -> None:
    open_original(numbers).create_checkpoint()
    client, key = stores.connect(None, numbers.path), f"{stores.get_key(numbers.path)}/_delta_log"
    whole = f"{key}/{3:020}.checkpoint.parquet"
    actions = parquet.read_table(pyarrow.BufferReader(bytes(client.get(whole).bytes())))
    for number, part in {1: actions[:3], 2: actions[3:]}.items():
        content = io.BytesIO()
        parquet.write_table(part, content)
        client.put(f"{key}/{3:020}.checkpoint.{number:010}.{2:010}.parquet", content.getvalue())
    client.put(f"{key}/_last_checkpoint", b'{"version":3,"size":6,"parts":2}')
    client.delete(whole)
    proxy.take_requests()

    assert read_ids(numbers) == [0, 1, 2, 3]
    assert f"{key}/{0:020}.json" not in {request.key for request in proxy.requests}


@pytest.mark.integration
def test_new_keys_in_a_profile_are_used(
    numbers: TableRef, proxy: Proxy, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(tmp_path / "credentials"))
    for key in ("first", "second"):
        keys = f"aws_access_key_id={key}\naws_secret_access_key={key}\naws_session_token={key}"
        (tmp_path / "credentials").write_text(f"[default]\n{keys}\n")
        proxy.take_requests()

        assert Table(numbers).version == open_original(numbers).version() == 3
        assert list_files(f"{numbers.path}/part=0", recursive=False)
        assert {request.headers["x-amz-security-token"] for request in proxy.requests} == {key}


@pytest.mark.integration
@pytest.mark.parametrize("variable", ["AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT"])
def test_endpoint_in_the_settings_overrides_the_environment(
    numbers: TableRef, store: Store, monkeypatch: pytest.MonkeyPatch, variable: str
) -> None:
    with run_proxy(store.endpoint) as chosen, run_proxy(store.endpoint) as other:
        monkeypatch.delenv("AWS_ENDPOINT_URL")
        monkeypatch.setenv(variable, other.endpoint)
        stores.use_settings(Store(chosen.endpoint).spark)

        assert Table(numbers).version == open_original(numbers).version() == 3
        assert list_files(f"{numbers.path}/part=0", recursive=False)
        assert other.requests == []


@pytest.mark.integration
def test_recreated_table_is_noticed(root: str, store: Store, stored: Lake) -> None:
    log = TableRef.of(root, stored.topics()[0], "bronze")
    before, seen = Table(log), commit_file.find_latest(None, log)
    client, prefix = stores.connect(None, root), stores.get_key(log.path)
    client.delete([item["path"] for item in client.list(prefix).collect()])
    client.copy(f"{stores.get_key(root)}/_lakelog/runs/_delta_log/{0:020}.json", f"{prefix}/_delta_log/{0:020}.json")

    assert not commit_file.is_current(None, log, seen)
    assert (Table(log).version, Table(log).id != before.id) == (0, True)


@pytest.mark.integration
@pytest.mark.parametrize("fault", ["lost reply", "put in progress"])
def test_commit_survives(root: str, proxy: Proxy, fault: str) -> None:
    lake, table = open_native(root, system_clock), runs_table.get_runs_table(root)
    before = Table(table).version
    intercept_commit(
        proxy,
        lambda request: (
            proxy.forward(request) and None if fault == "lost reply" else build_error(409, "ConditionalRequestConflict")
        ),
    )

    assert lease.acquire(lake, "new", "ours").number == 1
    assert proxy.handle is None and Table(table).version == before + 1


@pytest.mark.integration
def test_file_that_another_process_loads_during_a_run_is_loaded_once(root: str) -> None:
    content, topic = io.BytesIO(), Topic(open_native(root, system_clock).open_registered("orders"))
    revision = pyarrow.array([1], pyarrow.int32())
    parquet.write_table(pyarrow.table({"id": [7], "status": ["new"], "revision": revision}), content)
    stores.connect(None, root).put(f"{stores.get_key(root)}/in/1.parquet", content.getvalue())
    source, before = DirectorySource(f"{root}/in"), sum(topic.ends().values())

    with commit_cache.open_run():
        commit_cache.watch(None, topic.silver, topic.bronze)
        assert source.find_backlog(get_context(topic)).items == 1
        with act_as_another_process():
            assert source.append(get_context(topic)).files == 1
        assert source.append(get_context(topic)).files == 0
    assert sum(topic.ends().values()) == before + 1


@pytest.mark.integration
def test_write_outlasts_throttling(root: str, proxy: Proxy) -> None:
    lake, refusals = open_native(root, system_clock), [build_error(503, "SlowDown")] * 6
    proxy.handle = lambda request: refusals.pop() if refusals and request.kind == "PUT" else proxy.forward(request)

    assert lease.acquire(lake, "new", "ours").number == 1
    assert refusals == []


@pytest.mark.integration
def test_loser_of_a_commit_leaves_no_file(root: str, proxy: Proxy) -> None:
    lake, table = open_native(root, system_clock), runs_table.get_runs_table(root)
    intercept_commit(proxy, lambda request: lease.acquire(lake, "new", "theirs") and proxy.forward(request))
    proxy.take_requests()

    with pytest.raises(Conflict, match="another run is in progress"):
        lease.acquire(lake, "new", "ours")
    lost, won = [request.key for request in proxy.requests if request.kind == "PUT" and "/part-" in request.key]
    files = {item["path"] for item in stores.connect(None, root).list(stores.get_key(table.path)).collect()}
    assert (lost in files, won in files) == (False, True)


@pytest.mark.integration
def test_unanswered_commit_has_an_unknown_outcome(root: str, proxy: Proxy) -> None:
    table = Table(runs_table.get_runs_table(root))

    def fail_from_now_on(request: Request) -> None:
        proxy.handle = lambda request: build_error(403, "ExpiredToken")

    intercept_commit(proxy, fail_from_now_on)
    with pytest.raises(Damaged, match="may have been written"):
        writing.commit_files(table.ref, table.version + 1, [], None)


@pytest.mark.integration
@pytest.mark.parametrize("refused", ["", "/part-", ".json"])
@pytest.mark.parametrize(("status", "code"), [(503, 75), (403, 2)])
def test_store_that_refuses_is_not_damage(proxy, stored, monkeypatch, refused, status, code) -> None:
    monkeypatch.setitem(stores.RETRIES, "max_retries", 0)
    lake = open_native(upload(stored, f"s3a://{BUCKET}/{uuid.uuid4().hex}"), system_clock)
    proxy.handle = lambda request: (
        build_error(status, "Refused")
        if not refused or (request.kind == "PUT" and refused in request.key)
        else proxy.forward(request)
    )
    calls = [lambda: lease.acquire(lake, "new", "ours")]
    calls += [] if refused else [lambda: survey_table(None, runs_table.get_runs_table(lake.root))]
    for call in calls:
        with pytest.raises(NotReady) as caught:
            call()
        assert (caught.value.exit_code, caught.value.retryable) == (code, code == 75), caught.value


@pytest.mark.integration
def test_checkpoints_and_compaction_keep_the_table_short(root: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(checkpoints, "CLEANUP_INTERVAL", 10)
    monkeypatch.setattr(checkpoints, "DEFAULT_LOG_RETENTION", "interval 0 seconds")
    monkeypatch.setattr(runs_table, "COMPACTION_INTERVAL", 8)
    lake, table = open_native(root, system_clock), runs_table.get_runs_table(root)
    for number in range(12):
        lease.acquire(lake, f"topic{number}", f"run{number}")
    lease.compact_if_due(lake)

    assert len(Table(table).files()) <= 2
    assert {f"topic{number}" for number in range(12)} <= set(lease.read_newest(Table(table)))
    names = [item["path"] for item in stores.connect(None, root).list(stores.get_key(table.path)).collect()]
    assert not any(name.endswith(f"{0:020}.json") for name in names)
    assert any(name.endswith("_last_checkpoint") for name in names)


@pytest.mark.integration
def test_store_that_ignores_the_condition_is_left_to_spark(root: str, proxy: Proxy) -> None:
    def ignore_condition(request: Request) -> Response:
        request.headers.pop("if-none-match", None)
        return proxy.forward(request)

    assert [check.state for check in doctor.check_s3_writers(Settings(root=root))][0] == "ok"
    proxy.handle = ignore_condition

    assert open_native(root, system_clock) is None
    check = next(doctor.check_s3_writers(Settings(root=root)))
    assert check.state == "fail" and "ignores the condition" in check.found


@pytest.mark.integration
@pytest.mark.parametrize(
    "conf",
    [
        {"spark.delta.logStore.s3a.impl": "io.delta.storage.S3DynamoDBLogStore"},
        {"spark.hadoop.fs.s3a.encryption.algorithm": "SSE-KMS"},
    ],
)
def test_settings_that_only_spark_follows_cause_no_request(proxy: Proxy, conf: dict[str, str]) -> None:
    assert not Settings(root=f"s3://{BUCKET}/lake", spark=conf).connect_store()
    assert proxy.requests == []


@pytest.mark.integration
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


@pytest.mark.integration
@pytest.mark.long
def test_azure(azure_root: str, stored: Lake, cli: Callable[..., CliResult]) -> None:
    root = upload(stored, azure_root)

    check_same_answers(root, stored, cli)
    check_one_lease_per_topic(root)
    assert open_original(runs_table.get_runs_table(root)).version() == Table(runs_table.get_runs_table(root)).version


@pytest.mark.integration
def test_parquet_footers_are_read_in_the_store(proxy: Proxy) -> None:
    folder = f"s3a://{BUCKET}/{uuid.uuid4().hex}"
    assert Settings(root=folder).connect_store()
    contents = {"day 1": {"id": [1]}, "day 2": {"id": [2], "at": pyarrow.array([1001], pyarrow.timestamp("ns"))}}
    for name, columns in contents.items():
        data = io.BytesIO()
        parquet.write_table(pyarrow.table(columns), data, use_deprecated_int96_timestamps=True)
        stores.connect(None, folder).put(f"{stores.get_key(folder)}/{name}.parquet", data.getvalue())
    footers = read_footers(None, [f"{folder}/day%201.parquet", f"{folder}/day%202.parquet"])
    assert list(footers.columns.values()) == [{"id"}, {"id", "at"}]
    assert footers.has_nanoseconds
