"""The settings of a MERGE that are left to the user."""

import pytest

from lakelog.model.names import TableRef
from lakelog.storage import tables
from lakelog.storage.session_conf import override_conf


@pytest.mark.long
def test_the_session_decides_whether_one_task_writes_a_partition(spark, tmp_path):
    table = TableRef(path=str(tmp_path / "days"))
    spark.sql(f"CREATE TABLE {table.sql()} (id BIGINT, day STRING) USING delta PARTITIONED BY (day)")
    for day in ("true", "false"):
        rows = spark.range(0, 8, numPartitions=4).selectExpr("id", f"'{day}' AS day")
        with override_conf(spark, {tables.REPARTITION_BEFORE_WRITE: day}):
            tables.merge(rows, table, on="t.id = s.id AND t.day = s.day", clauses="WHEN NOT MATCHED THEN INSERT *")
    files = {day: len(list((tmp_path / "days" / f"day={day}").glob("*.parquet"))) for day in ("true", "false")}
    assert files["true"] == 1 < files["false"]
