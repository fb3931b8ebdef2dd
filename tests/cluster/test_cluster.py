"""A standalone Spark cluster on loopback, with the lake on a real S3 server.

These are soak tests: they build the S3 server, download 640 MB of jars once, and start about six processes. The quick
S3 tests are in test_native_s3.py.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from lakelog import Lake
from lakelog.storage.deltars.stores import use_settings
from lakelog.storage.session import LOOPBACK
from tests.cluster.servers import BUCKET, Store, fetch_s3_jars, run_standalone_cluster, run_versitygw
from tests.conftest import CliResult
from tests.races.processes import race

pytestmark = pytest.mark.soak
# The smallest executors that Spark allows.
SMALL = {
    "spark.sql.shuffle.partitions": "2",
    "spark.executor.memory": "512m",
    "spark.executor.cores": "1",
    "spark.sql.codegen.wholeStage": "false",
    "spark.databricks.delta.snapshotPartitions": "1",
}


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Store]:
    """The S3 server of this module."""
    with run_versitygw(tmp_path_factory.mktemp("s3")) as running:
        yield running


def build_plan(store: Store, name: str, root: str, **what: Any) -> dict[str, Any]:
    """Build a driver's plan. The jars are referenced as local files, so Spark does not copy them."""
    jars = ",".join(f"local:{jar}" for jar in fetch_s3_jars())
    config = {**SMALL, **LOOPBACK, **store.spark, "spark.jars": jars}
    return {"name": name, "root": root, "master": "local[1]", "config": config, **what}


def test_end_to_end_on_cluster(
    store: Store, tmp_path: Path, cli: Callable[..., CliResult], monkeypatch: pytest.MonkeyPatch
) -> None:
    with run_standalone_cluster(tmp_path / "cluster") as master:
        outputs = race(
            [build_plan(store, "path", store.root, master=master, mode="path", folder=str(tmp_path))],
            module="tests.cluster.driver",
        )
        registered = (tmp_path / "cluster" / "master.log").read_text(encoding="utf-8")

    assert registered.count("Registering worker") == 2
    (warned,) = [line["warnings"] for line in outputs["path"] if "warnings" in line]
    assert len(warned) == 1 and "does not support concurrent writers" in warned[0]
    # The same lake without a JVM, the store's settings from lakelog.toml.
    settings = "\n".join(f'"{name}" = "{value}"' for name, value in store.spark.items())
    (tmp_path / "lakelog.toml").write_text(
        f'root = "{store.root}"\n[session.config]\n"spark.jars.packages" = "hadoop-aws"\n{settings}\n'
    )
    monkeypatch.chdir(tmp_path)
    rows = cli("latest orders --engine native --format json --limit 100")
    assert rows.code == 0, rows.err
    latest = {row["order_id"]: row["status"] for row in map(json.loads, rows.out.splitlines())}
    assert (len(latest), latest[0], latest[7], latest[15]) == (21, "done", "shipped", "new")


def test_concurrent_drivers_on_s3(store: Store) -> None:
    """Delta 4.4.0 has no LogStore that makes S3 reject a duplicate commit, so each driver warns.

    Whether a commit is lost depends on timing. A loss must surface as `Damaged` in one of the drivers.
    """
    root = f"s3a://{BUCKET}/two"
    race([build_plan(store, "maker", root, mode="create")], module="tests.cluster.driver")
    outputs = race(
        [build_plan(store, name, root, mode="append", count=8) for name in "ab"], module="tests.cluster.driver"
    )

    warning_lists = [line["warnings"] for lines in outputs.values() for line in lines if "warnings" in line]
    assert [len(warned) for warned in warning_lists] == [1, 1]
    assert all("S3DynamoDBLogStore" in warned[0] for warned in warning_lists)
    broken = [line for lines in outputs.values() for line in lines if "damaged" in line]
    if broken:
        return
    use_settings(store.spark)
    offsets = sorted(row["offset"] for row in Lake(root).topic("orders").read().collect())
    assert offsets == list(range(len(offsets)))
    written = {
        offset
        for lines in outputs.values()
        for line in lines
        if "append" in line
        for offset in range(*line["offsets"]["0"])
    }
    assert written == set(offsets), "every acknowledged append is in the log"
