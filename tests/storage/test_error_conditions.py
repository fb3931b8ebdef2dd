"""Spark's errors are recognized by their condition, in a classic session and over Spark Connect."""

import pyarrow
import pyarrow.parquet
import pytest

from lakelog import InvalidRequest
from lakelog.ingest.files.parquet import read_parquet
from lakelog.storage.error_conditions import has_condition
from tests.platforms.connect_server import connect_to


@pytest.fixture(params=["classic", pytest.param("connect", marks=pytest.mark.long)])
def session(request, spark):
    if request.param == "classic":
        yield spark
        return
    with connect_to(spark) as client:
        yield client


def write(path, values):
    pyarrow.parquet.write_table(pyarrow.table({"a": values}), path)
    return str(path)


def test_a_name_in_a_path_is_no_condition(session, tmp_path):
    with pytest.raises(Exception, match="PATH_NOT_FOUND"):
        read_parquet(session, [f"{tmp_path}/CANNOT_MERGE.parquet"])


def test_conditions_arrive_from_tasks(session, tmp_path):
    nanoseconds = write(tmp_path / "ns.parquet", pyarrow.array([1], pyarrow.timestamp("ns")))
    assert read_parquet(session, [nanoseconds]) is None
    with pytest.raises(InvalidRequest, match="BIGINT and STRING"):
        read_parquet(session, [write(tmp_path / "1.parquet", [1]), write(tmp_path / "2.parquet", ["x"])])

    session.read.parquet(f"{tmp_path}/1.parquet").createOrReplaceTempView("removed_file")
    (tmp_path / "1.parquet").unlink()
    with pytest.raises(Exception, match="1.parquet") as failed:
        session.table("removed_file").collect()
    session.catalog.dropTempView("removed_file")
    assert has_condition(failed.value, "FAILED_READ_FILE.FILE_NOT_EXIST")


@pytest.mark.parametrize(("name", "condition"), [("b", "UNRESOLVED_COLUMN"), ("s.b", "FIELD_NOT_FOUND")])
def test_conditions_arrive_from_analysis(session, name, condition):
    with pytest.raises(Exception, match=r"\A[^`]*`b`") as failed:
        session.sql("SELECT struct(1 AS a) AS s").selectExpr(name).collect()
    assert has_condition(failed.value, condition)
