"""A project of release 0.9.0 keeps its flagged rows and its history, and gets maintenance by changes.

See write_release_97cc68f5.py for the project's history.
"""

from pathlib import Path

import pytest

from lakelog import InvalidRequest, Lake
from lakelog.model import limits
from tests.compatibility.upgrading import open_upgraded
from tests.compatibility.write_release_97cc68f5 import DAY_MS, LAST_RUN, SCHEMA, run, send
from tests.tables import unpack_lake

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")]

ARCHIVE = Path(__file__).parent.parent / "data" / "release-97cc68f5.tar.gz"
PUBLISHED = f"{SCHEMA}.members_published"
PERIODS = f"{SCHEMA}.members_periods"


@pytest.fixture(autouse=True)
def project(spark, tmp_path):
    unpack_lake(ARCHIVE, tmp_path)
    spark.sql(f"CREATE SCHEMA {SCHEMA} LOCATION '{tmp_path / 'tables'}'")
    # The folder _lakelog holds only lock files.
    for table in (tmp_path / "tables").glob("[a-z]*"):
        spark.sql(f"CREATE TABLE {SCHEMA}.{table.name} USING delta LOCATION '{table}'")
    open_upgraded(spark, SCHEMA, clock=lambda: LAST_RUN)
    yield
    spark.sql(f"DROP SCHEMA {SCHEMA} CASCADE")


def read_members(spark):
    return {row.id: (row.plan, row.is_deleted) for row in spark.table(PUBLISHED).collect()}


def read_periods(spark):
    """Return each period's key and plan, and the days of its start and end."""
    days = [f"int(unix_seconds({bound}) DIV 86400 - 19357)" for bound in ("_valid_from", "_valid_to")]
    return sorted(map(tuple, spark.table(PERIODS).selectExpr("id", *days, "plan").collect()))


def count_hidden_rows(spark, table):
    """Count the rows that are in a table's current files, but not in the table."""
    rows = spark.table(table)
    return spark.read.parquet(*rows.inputFiles()).count() - rows.count()


def test_project_continues_with_its_rule_for_flagged_rows_and_is_purged_within_the_lag(spark, monkeypatch):
    # A table below this limit is sorted by every maintenance, as it was by that release.
    monkeypatch.setattr(limits, "REWRITTEN_TABLE_BYTES", 0)
    members = {1: ("plus", False), 2: ("basic", True), 3: ("plus", False), 4: ("basic", False), 5: ("basic", False)}
    assert read_members(spark) == members
    assert count_hidden_rows(spark, PUBLISHED) == 1

    # Member 1's change is late.
    send(spark, (1, "trial", 2, False), (4, "closed", 6, True))
    with pytest.raises(InvalidRequest, match="flagged_row"):
        run(spark, LAST_RUN + DAY_MS)
    assert read_members(spark) == members
    Lake(spark, SCHEMA, clock=lambda: LAST_RUN + DAY_MS).topic("members").configure({"soft.delete.values": "stored"})
    run(spark, LAST_RUN + DAY_MS)
    members[4] = ("basic", True)
    periods = [
        (1, 1, 2, "basic"),
        (1, 2, 3, "trial"),
        (1, 3, None, "plus"),
        (2, 1, 3, "basic"),
        (3, 1, 5, "basic"),
        (3, 5, None, "plus"),
        (4, 1, 6, "basic"),
        (5, 1, None, "basic"),
    ]
    assert (read_members(spark), read_periods(spark)) == (members, periods)

    topic = Lake(spark, SCHEMA, clock=lambda: LAST_RUN + DAY_MS).topic("members")
    run(spark, LAST_RUN + topic.config.number("max.compaction.lag.ms") + DAY_MS)
    tables = (f"{SCHEMA}.members_silver", PUBLISHED, PERIODS)
    assert [count_hidden_rows(spark, table) for table in tables] == [0, 0, 0]
    assert (read_members(spark), read_periods(spark)) == (members, periods)
    assert topic.verify().problems == []
