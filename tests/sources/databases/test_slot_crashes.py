"""With pgbench running, lakelog and the server are killed at random moments, and the copy still ends up right."""

import os
import random
import subprocess
import time

import pytest

from lakelog import Lake
from tests.job.processes import COMMAND, start
from tests.races.processes import kill
from tests.sources.databases.replicas import assert_equal, run
from tests.sources.kafka.servers import wait_until

pytestmark = pytest.mark.long

TABLES = ("pgbench_accounts", "pgbench_tellers")


@pytest.mark.integration
def test_copy_survives_kills(spark, postgres, cli, here):
    choose = random.Random(os.environ.get("LAKELOG_TEST_SEED", 0))
    pgbench = [postgres.programs / "pgbench", "-h127.0.0.1", f"-p{postgres.port}", "-Ucdc"]
    subprocess.run([*pgbench, "-i", "-q", "postgres"], check=True, capture_output=True)

    def start_traffic():
        return subprocess.Popen([*pgbench, "-n", "-c3", "-R50", "-T900", "postgres"], stderr=subprocess.DEVNULL)

    def count_records():
        return sum(Lake(str(here / "lake")).topic(TABLES[0]).ends().values())

    processes = [start_traffic()]
    try:
        run(cli, f"replicate {postgres.url} --user cdc --slot lakelog --include {TABLES[0]} --include {TABLES[1]}")
        for _ in range(2):
            before = count_records()
            runner = start("", COMMAND, "run", "--all", "--every", "1 second", "--config", str(here / "lakelog.toml"))
            try:
                wait_until(lambda before=before: count_records() > before, lambda: "No change was loaded.")
                time.sleep(choose.uniform(0, 5))
                postgres.crash()
                processes.append(start_traffic())
                time.sleep(choose.uniform(0, 10))
            finally:
                kill(runner)
    finally:
        for process in processes:
            process.kill()
            process.wait()

    run(cli, "run --all")
    for table in TABLES:
        assert_equal(postgres, table, table)
        positions = [load.position for load in Lake(spark, "./lake").topic(table).loads(limit=1000)]
        assert positions.count("all rows") == 1
        assert len(positions) > 1
