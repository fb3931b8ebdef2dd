"""What a run costs for each small table: Spark jobs, Delta commits, and Delta logs that delta-rs replays."""

from collections import Counter
from pathlib import Path
from typing import NamedTuple

import deltalake
import pytest

from lakelog import Lake
from lakelog.storage.local_tables import READER_VARIABLE
from lakelog.storage.statement import override_conf
from tests.api.test_job_counts import USER_SETTINGS
from tests.job.catalogs import count_started_jobs, create_schema

TABLES = ("a", "b", "c")


class Cost(NamedTuple):
    jobs: int
    commits: int
    opens: int


# The most that a run may cost: once, and for each table that has work. A quiet table costs nothing.
BUDGETS = {
    "path": {
        "first load": (Cost(20, 6, 8), Cost(18, 7, 6)),
        "changes": (Cost(9, 3, 5), Cost(13, 3, 4)),
        "nothing new": (Cost(3, 2, 4), Cost(0, 0, 0)),
    },
    "catalog": {
        "first load": (Cost(26, 6, 7), Cost(20, 7, 6)),
        "changes": (Cost(14, 3, 5), Cost(18, 3, 4)),
        "nothing new": (Cost(8, 2, 4), Cost(0, 0, 0)),
    },
}


@pytest.fixture(params=["path", pytest.param("catalog", marks=pytest.mark.long)])
def place(request, spark, tmp_path):
    """The kind of lake, its root, and the directory of its tables."""
    if request.param == "path":
        yield "path", str(tmp_path / "lake"), tmp_path / "lake"
        return
    with create_schema(spark) as schema:
        warehouse = spark.conf.get("spark.sql.warehouse.dir").removeprefix("file:")
        yield "catalog", schema, Path(warehouse, f"{schema}.db")


def find_table(folder, location):
    """Return the database table that a Delta table belongs to, or "" for one of the lake's own."""
    name = str(location).partition(f"{folder}/")[2].replace("_", "/").split("/")[0]
    return name if name in TABLES else ""


def count_commits(folder):
    return Counter(find_table(folder, file) for file in folder.glob("**/_delta_log/*.json"))


@pytest.mark.integration
@pytest.mark.classic("counts jobs in the JVM")
def test_each_table_stays_within_its_budget(spark, postgres, place, tmp_path, monkeypatch):
    kind, root, folder = place
    for table in TABLES:
        postgres.execute(f"CREATE TABLE {table} (id int PRIMARY KEY, n int)")
        postgres.execute(f"INSERT INTO {table} SELECT i, 0 FROM generate_series(1, 100) i")
    config = tmp_path / "lakelog.toml"
    config.write_text(f'[databases.shop]\njdbc = "{postgres.url}"\nuser = "cdc"\nslot = "lakelog"\n')
    lake = Lake(spark, root)
    opens = Counter()
    open_table = deltalake.DeltaTable.__init__

    def open_and_count(self, location, *arguments, **options):
        opens[find_table(folder, location)] += 1
        open_table(self, location, *arguments, **options)

    monkeypatch.setattr(deltalake.DeltaTable, "__init__", open_and_count)
    monkeypatch.delenv(READER_VARIABLE, raising=False)
    excess = []
    for name, busy in (("first load", TABLES), ("changes", TABLES), ("changes", TABLES[:1]), ("nothing new", ())):
        for table in busy if name == "changes" else ():
            postgres.execute(f"UPDATE {table} SET n = n + 1 WHERE id <= 20")
            postgres.execute(f"DELETE FROM {table} WHERE id = (SELECT max(id) FROM {table})")
        opens.clear()
        commits_before = count_commits(folder)
        jobs_before = count_started_jobs(spark)
        with override_conf(spark, USER_SETTINGS):
            reports = lake.run(config)
        jobs = count_started_jobs(spark) - jobs_before
        commits = count_commits(folder) - commits_before
        print(f"{name} of {len(busy)}: {jobs} jobs, commits {dict(commits)}, opens {dict(opens)}")

        assert [(report.topic, not report.is_idle) for report in reports] == [(one, one in busy) for one in TABLES]
        once, each = BUDGETS[kind][name]
        if jobs > once.jobs + each.jobs * len(busy):
            excess.append((name, "jobs", jobs))
        budgets = dict.fromkeys(TABLES, Cost(0, 0, 0)) | dict.fromkeys(busy, each) | {"": once}
        for table, budget in budgets.items():
            if commits[table] > budget.commits or opens[table] > budget.opens:
                excess.append((name, table, commits[table], opens[table]))

    for table in TABLES:
        published = lake.topic(table).status().published.table
        rows = spark.table(published) if kind == "catalog" else spark.read.format("delta").load(published)
        expected = postgres.execute(f"SELECT id, n FROM {table}").split()
        assert sorted(f"{row.id}|{row.n}" for row in rows.collect()) == sorted(expected)
    assert excess == []
