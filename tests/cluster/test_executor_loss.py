"""A run on a standalone cluster whose executor processes are killed in the append, the merge and the publish.

The test starts this module as the driver process.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pyarrow
import pyarrow.csv
import pytest

from lakelog import Lake, local_session
from lakelog.cli.main import main
from lakelog.storage.local_spark.startup import LOOPBACK
from tests.cluster.servers import run_standalone_cluster
from tests.races.processes import REPOSITORY
from tests.scale.losses import run_before_writes

ROWS = 2_000_000
# The keys of the first run. The second run updates half of them.
STORED = 1000
CONFIG = """
root = "./lake"

[topics.orders]
key = "id BIGINT"
value = "amount BIGINT"
partitions = 2
settings = {{"publish.table" = "{published}"}}
sources = ["./in"]
"""


def deliver(path, ids, factor):
    path.parent.mkdir(exist_ok=True)
    pyarrow.csv.write_csv(pyarrow.table({"id": ids, "amount": [factor * number for number in ids]}), path)
    os.utime(path, (1e9 + factor, 1e9 + factor))


def list_executors(spark):
    """Wait until both executors run tasks, and return their process IDs."""
    for _ in range(120):
        tasks = spark.range(0, 8, 1, 8).selectExpr("java_method('java.lang.ProcessHandle', 'current')")
        processes = sorted({int(row[0]) for row in tasks.collect()})
        if len(processes) == 2:
            return processes
        time.sleep(1)
    raise TimeoutError("The cluster does not have two executors.")


def drive(master, folder):
    """Load a few rows, and then `ROWS` while executors are killed. Return the exit code of that run."""
    spark = local_session(master=master, memory="2g", config={**LOOPBACK, "spark.executor.memory": "1g"})
    deliver(folder / "in" / "1.csv", range(STORED), 1)
    lake = Lake(spark, str(folder / "lake"))
    lake.apply(folder / "lakelog.toml")
    lake.run(folder / "lakelog.toml")
    deliver(folder / "in" / "2.csv", range(STORED // 2, STORED // 2 + ROWS), 2)
    by_age = list_executors(spark)

    def kill_executor():
        # A replacement may have started too late to hold any rows.
        by_age.extend(set(list_executors(spark)) - set(by_age))
        os.kill(by_age.pop(0), signal.SIGKILL)

    run_before_writes(pytest.MonkeyPatch(), ["bronze", "silver", "published"], kill_executor)
    return main(["--config", str(folder / "lakelog.toml"), "run", "orders", "--report", str(folder / "report.json")])


@pytest.mark.soak
def test_run_survives_lost_executors(spark, tmp_path):
    (tmp_path / "lakelog.toml").write_text(CONFIG.format(published=tmp_path / "published"))
    with run_standalone_cluster(tmp_path / "cluster") as master:
        subprocess.run([sys.executable, "-m", __name__, master, str(tmp_path)], cwd=REPOSITORY, check=True)

    retries = json.loads((tmp_path / "report.json").read_text())["retries"]
    repeated = [retry["step"] for retry in retries if "an executor was lost" in retry["reason"]]
    assert repeated == ["append", "merge", "publish"]
    topic = Lake(spark, str(tmp_path / "lake")).topic("orders")
    places = topic.read().selectExpr("count(*)", "count(DISTINCT partition, offset)").first()
    assert (*places, sum(topic.ends().values())) == (STORED + ROWS,) * 3
    keys = STORED // 2 + ROWS
    is_right = f"id < {keys} AND amount = id * if(id < {STORED // 2}, 1, 2)"
    for rows in (topic.latest(), spark.read.format("delta").load(str(tmp_path / "published"))):
        assert tuple(rows.selectExpr("count(*)", "count(DISTINCT id)", f"count_if({is_right})").first()) == (keys,) * 3


if __name__ == "__main__":
    sys.exit(drive(sys.argv[1], Path(sys.argv[2])))
