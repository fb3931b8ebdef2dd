"""A standalone Spark cluster on loopback, with the lake on a real S3 server.

These are soak tests: they start about six processes.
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
from tests.cluster.servers import BUCKET, Store, run_minio, run_standalone_cluster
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
    with run_minio(tmp_path_factory.mktemp("s3")) as running:
        yield running


def build_plan(store: Store, name: str, root: str, **what: Any) -> dict[str, Any]:
    """Build a driver's plan."""
    config = {**SMALL, **LOOPBACK, **store.spark}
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
    assert {"warnings": []} in outputs["path"]
    # The same lake without a JVM, the store's settings from lakelog.toml.
    settings = "\n".join(f'"{name}" = "{value}"' for name, value in store.spark.items())
    (tmp_path / "lakelog.toml").write_text(f'root = "{store.root}"\n[session.config]\n{settings}\n')
    monkeypatch.chdir(tmp_path)
    rows = cli("latest orders --engine native --format json --limit 100")
    assert rows.code == 0, rows.err
    latest = {row["order_id"]: row["status"] for row in map(json.loads, rows.out.splitlines())}
    assert (len(latest), latest[0], latest[7], latest[15]) == (21, "done", "shipped", "new")


def test_concurrent_drivers_on_s3(store: Store) -> None:
    root = f"s3a://{BUCKET}/two"
    race([build_plan(store, "maker", root, mode="create")], module="tests.cluster.driver")
    outputs = race(
        [build_plan(store, name, root, mode="append", count=8) for name in "ab"], module="tests.cluster.driver"
    )

    lines = [line for output in outputs.values() for line in output]
    assert [line["warnings"] for line in lines if "warnings" in line] == [[], []]
    use_settings(store.spark)
    offsets = sorted(row["offset"] for row in Lake(root).topic("orders").read().collect())
    written = sorted(offset for line in lines if "append" in line for offset in range(*line["offsets"]["0"]))
    assert offsets == written == list(range(2 * 8 * 3))
