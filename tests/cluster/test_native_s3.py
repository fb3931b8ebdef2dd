"""Read a lake on S3 without a JVM, with settings from lakelog.toml or the environment.

The lake is written locally and uploaded, because the shared session has no S3 connector (see test_s3_run.py).
"""

from __future__ import annotations

import re
import signal
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from lakelog import Lake
from lakelog.errors import NotFound
from lakelog.project.settings import Settings
from lakelog.run.interrupt import Interrupted
from lakelog.run.leases.runs_table import get_runs_table, record
from lakelog.storage.deltars.stores import use_settings
from lakelog.storage.deltars.table import Table
from tests.cluster.servers import ACCESS, BUCKET, REGION, SECRET, Store, run_moto
from tests.conftest import CliResult
from tests.job import runs
from tests.job.runs import fail_to_start

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


ASKED = (
    "topic list",
    "topic describe orders",
    "lake describe",
    "status",
    "latest orders",
    "latest orders --at 1",
    "latest orders --at first",
    "latest orders --deleted",
    "read orders --partition 0 --offset 1",
    "lag",
    "snapshot list",
    "snapshot describe orders first",
)
# Fields that depend on the wall clock.
AGO = re.compile(r'"[\w-]*(age|last-run|expires|remaining)[\w-]*": -?\d+')


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Store]:
    """moto's S3."""
    with run_moto(tmp_path_factory.mktemp("s3")) as running:
        yield running


@pytest.fixture(autouse=True)
def forgotten() -> Iterator[None]:
    """Reset the process-wide S3 settings after each test."""
    yield
    use_settings({})


def upload_lake(store: Store, folder: Path) -> None:
    """Upload a local lake to the bucket."""
    client = store.client()
    for file in folder.rglob("*"):
        if file.is_file() and "locks" not in file.parts:
            client.put_object(Bucket=BUCKET, Key=f"lake/{file.relative_to(folder)}", Body=file.read_bytes())


@pytest.mark.integration
@pytest.mark.long
def test_read_s3_without_jvm(
    store: Store, lake: Lake, cli: Callable[..., CliResult], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Spark has no S3 connector here, which must affect only the commands that use Spark."""
    orders = lake.create_topic("orders", key="STRING", value="BIGINT")
    orders.append([{"key": "a", "value": 1}, {"key": "b", "value": 2}])
    orders.merge()
    orders.snapshot("first", keep="9000 days")
    orders.commit("readers", orders.position())
    orders.append([{"key": "b", "tombstone": True}])
    orders.merge()
    orders.append([{"key": "c", "value": 3}])
    upload_lake(store, Path(lake.root))
    settings = "\n".join(f'"{name}" = "{value}"' for name, value in store.spark.items())
    (tmp_path / "lakelog.toml").write_text(f'root = "{store.root}"\n[session.config]\n{settings}\n')
    monkeypatch.chdir(tmp_path)

    def asked(command: str, root: str) -> tuple[int, str, str]:
        answer = cli(f"--root {root} {command} --engine native --json")
        return answer.code, AGO.sub("…", answer.out).replace(root, "ROOT"), answer.err

    for command in ASKED:
        code, output, errors = asked(command, lake.root)
        assert code == 0 and errors == ""
        # Retained bytes are measured only on a disk.
        expected = (0, re.sub(r'"retained_bytes": \d+', '"retained_bytes": null', output), "")
        assert asked(command, store.root) == expected
        assert asked(command, f"s3://{BUCKET}/lake") == expected
    latest = cli("latest orders --engine native --format csv")
    assert [line.split(",")[:2] for line in latest.out.splitlines()[1:]] == [["a", "1"]], latest.err
    query = "SELECT count(*) AS n FROM orders_log"
    queried = cli(["sql", query, "--engine", "duckdb", "--format", "csv"])
    assert queried.out.split() == ["n", "4"], queried.err
    script = cli("shell", stdin=f"topic list --engine native\n{query};\n")
    assert (script.code, script.out.split()[0], script.out.split()[-1]) == (0, "orders", "4"), script.err
    assert cli("status").code == 0
    refused = cli("status --engine spark")
    assert (refused.code, "session has no connector for s3a://" in refused.err) == (2, True)

    use_settings({})
    environment = {
        "AWS_ENDPOINT_URL": store.endpoint,
        "AWS_ACCESS_KEY_ID": ACCESS,
        "AWS_SECRET_ACCESS_KEY": SECRET,
        "AWS_REGION": REGION,
    }
    for name, value in {**environment, "AWS_ALLOW_HTTP": "true"}.items():
        monkeypatch.setenv(name, value)
    assert Lake(store.root).topic("orders").latest().count() == 1
    with pytest.raises(NotFound):
        Lake(f"s3://{BUCKET}/nowhere").topics()


@pytest.mark.integration
@pytest.mark.classic("the LogStore of a remote session is unknown")
def test_interrupted_run_is_recorded_on_s3_without_spark(
    store: Store, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, spark: SparkSession
) -> None:
    runs.make(tmp_path / "lake")
    upload_lake(store, tmp_path / "lake")
    Settings(root=store.root, spark=store.spark).open_lake()

    reports = [fail_to_start(store.root, "orders", Interrupted(signal.SIGTERM)) for _ in range(2)]
    again = record(store.root, reports[:1], None)

    assert [report.recorded for report in reports] == [True, True] and again is True
    rows = Table(get_runs_table(store.root)).query_rows("SELECT run_id, topic, error FROM t ORDER BY run_id")
    assert rows == [
        {"run_id": report.run, "topic": "orders", "error": "INTERRUPTED"}
        for report in sorted(reports, key=lambda one: one.run)
    ]

    nowhere = fail_to_start(f"s3://{BUCKET}/nowhere", "orders", Interrupted(signal.SIGTERM))
    assert "there is no Delta table" in str(nowhere.recorded)
    # The shared session has already started, so its startup settings are replaced.
    startup = {"spark.delta.logStore.s3a.impl": "io.delta.storage.S3DynamoDBLogStore"}
    monkeypatch.setattr("lakelog.storage.object_store.get_startup_conf", lambda spark, name: startup.get(name))
    Settings(root=store.root, spark=store.spark).open_lake()
    beside = fail_to_start(store.root, "orders", Interrupted(signal.SIGTERM))
    assert (
        beside.recorded
        == "Spark is not running, and S3DynamoDBLogStore does not coordinate with delta-rs commits to S3"
    )

    use_settings({**store.spark, "spark.hadoop.fs.s3a.endpoint": "http://127.0.0.1:1"}, s3_writer="")
    monkeypatch.setattr("lakelog.run.leases.runs_table.WRITE_TIMEOUT_SECONDS", 1.0)
    silent = fail_to_start(store.root, "orders", Interrupted(signal.SIGTERM))
    assert "timed out after 1 seconds" in str(silent.recorded)
