"""The Spark jobs of a run with the plan for large tables, in a catalog and without delta-rs."""

import contextlib
import math
import os
import uuid

import pyarrow
import pytest
from pyarrow import parquet

from lakelog import Lake
from lakelog.storage import commit_cache
from lakelog.storage.deltars import stores
from lakelog.storage.statement import override_conf
from tests.platforms.connect_server import connect_to
from tests.table_sizes import set_table_size

USER_SETTINGS = {"spark.sql.adaptive.enabled": "true", "spark.sql.shuffle.partitions": "2"}
KEYS = 2_000


def deliver(folder, version, keys):
    """Write a row for each key. After the first file, every fifth is a delete."""
    rows = [{"id": key, "version": version, "op": "D" if version and key % 5 == 0 else "U"} for key in keys]
    file = folder / f"{version}.parquet"
    parquet.write_table(pyarrow.Table.from_pylist(rows), file)
    # A run does not rely on the modification time of a file that has just been written.
    os.utime(file, (version + 1, version + 1))


@pytest.mark.long
@pytest.mark.classic("counts jobs in the JVM")
@pytest.mark.parametrize(
    ("is_remote", "table", "budget"),
    [
        (False, "orders_published", 53),
        (False, "orders", 38),
        (True, "orders_published", 59),
    ],
)
def test_run_of_a_new_process_stays_within_its_budget(spark, tmp_path, monkeypatch, is_remote, table, budget):
    set_table_size(monkeypatch, "large")
    monkeypatch.setattr(stores, "PACKAGES", ("a_package_that_is_not_installed",))
    monkeypatch.setattr(commit_cache, "TRUST_SECONDS", math.inf)
    scheduler = spark._jsc.sc().dagScheduler()
    schema = f"shop_{uuid.uuid4().hex}"
    settings = {"deletion.vectors": True, "publish.table": table != "orders"}
    # Too many records for a small statement. The last key is new.
    changed = [*range(1, KEYS + 2, 2)] * 21

    with connect_to(spark) if is_remote else contextlib.nullcontext(spark) as session:
        session.sql(f"CREATE SCHEMA {schema}")
        lake = Lake(session, schema)
        deliver(tmp_path, 0, range(KEYS))
        config = lake.init(
            "orders", tmp_path, key_columns="id", order_by="version", delete_when="op = 'D'", settings=settings
        )
        lake.run(config)
        # Delta needs more jobs once the table has deletion vectors.
        deliver(tmp_path, 1, [1])
        lake.run(config)
        deliver(tmp_path, 2, changed)
        commit_cache._commits.clear()
        with override_conf(session, USER_SETTINGS):
            before = scheduler.numTotalJobs()
            lake.run(config)
            jobs = scheduler.numTotalJobs() - before
        rows = sorted(session.table(f"{schema}.{table}").select("id", "version").collect())
        session.sql(f"DROP SCHEMA {schema} CASCADE")

    print(jobs)
    assert rows == [(key, 2 * (key % 2)) for key in [*range(KEYS), KEYS + 1] if key % 10 != 5]
    assert jobs <= budget
