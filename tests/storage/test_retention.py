"""Threads of one session read retained and expired table versions concurrently."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from lakelog.errors import NotFound
from lakelog.storage import history, own_session, tables
from lakelog.storage.session import get_conf
from lakelog.storage.statement import ENFORCE_RETENTION, ignore_retention
from tests.storage.deltars.damages import create_three_versions

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


def test_override_lasts_until_the_last_statement_ends(spark: SparkSession, tmp_path: Path) -> None:
    table = create_three_versions(tmp_path / "table")
    before = get_conf(spark, ENFORCE_RETENTION)
    first, second = ignore_retention(spark), ignore_retention(spark)
    first.__enter__()
    second.__enter__()
    first.__exit__(None, None, None)
    kept = spark.sql(tables.build_version_query(table, 0))
    assert [row["n"] for row in kept.collect()] == [0]
    second.__exit__(None, None, None)

    assert get_conf(spark, ENFORCE_RETENTION) == before
    with pytest.raises(NotFound, match="cannot be read any more"):
        tables.read(spark, table, 0).collect()


@pytest.mark.long
def test_rejected_reads_do_not_affect_retained_versions(spark: SparkSession, tmp_path: Path) -> None:
    table = create_three_versions(tmp_path / "table")

    def read_retained():
        with own_session.run_operation(spark):
            return own_session.hand_over(history.read_pinned(own_session.resolve(spark), table, 0))

    kept = read_retained()

    def refused(_: int) -> bool:
        try:
            with own_session.run_operation(spark):
                tables.read(own_session.resolve(spark), table, 0)
        except NotFound:
            return True
        return False

    with ThreadPoolExecutor(4) as threads:
        assert all(threads.map(refused, range(40)))
    assert [row["n"] for row in (*kept.collect(), *kept.filter("n = 0").collect())] == [0, 0]
    assert [row["n"] for row in read_retained().collect()] == [0]
