"""A table's files are read as plain Parquet only if that gives the rows that Delta would."""

import gc

import pytest

from lakelog.model.names import TableRef
from lakelog.storage import history
from lakelog.storage.deltars import mirror, stores
from lakelog.storage.deltars.table import Table
from lakelog.storage.local_spark.startup import READS_COPIES
from lakelog.storage.local_tables import READER_VARIABLE, scan_files
from tests.cluster.servers import BUCKET, run_moto

ROWS = "SELECT int(id % 2 - 1) AS part, id, named_struct('n', int(id)) AS value FROM range(4)"


def create(spark, path, properties="'delta.appendOnly' = 'false'"):
    spark.sql(f"CREATE TABLE delta.`{path}` USING delta PARTITIONED BY (part) TBLPROPERTIES ({properties}) AS {ROWS}")
    return TableRef(str(path))


@pytest.mark.long
def test_scan_equals_delta_at_each_version(spark, tmp_path, monkeypatch):
    monkeypatch.delenv(READER_VARIABLE, raising=False)
    table = create(spark, tmp_path / "_a b=1" / "t")
    spark.sql(f"ALTER TABLE {table.sql()} ADD COLUMNS (value.note STRING)")
    spark.sql(f"UPDATE {table.sql()} SET value.note = 'new' WHERE id = 1")
    for version in (0, 2):
        rows, expected = scan_files(spark, table, version), history.read_pinned(spark, table, version)
        assert rows.dtypes == expected.dtypes
        assert rows.orderBy("id").collect() == expected.orderBy("id").collect()
    chosen = scan_files(spark, table, 2, lambda opened: [p < 0 for (p,) in opened.list_file_fields("partition.part")])
    assert sorted(row["id"] for row in chosen.collect()) == [0, 2]
    with monkeypatch.context() as patch:
        patch.setenv(READER_VARIABLE, "spark")
        assert scan_files(spark, table, 0) is None
    for file in (tmp_path / "_a b=1" / "t" / "part=0").glob("*.parquet"):
        file.write_bytes(b"")
    assert scan_files(spark, table, 2) is None, "Spark would skip an empty file"


@pytest.mark.integration
@pytest.mark.classic("a Spark Connect server cannot read the client's files")
def test_scan_of_copies_from_an_object_store_equals_delta(spark, tmp_path, monkeypatch):
    monkeypatch.delenv(READER_VARIABLE, raising=False)
    monkeypatch.setattr(stores, "_access", list(stores._access))
    monkeypatch.setattr(mirror, "_mirrors", {})
    table, session = create(spark, tmp_path / "t"), spark.newSession()
    with run_moto(tmp_path) as store:
        for file in (tmp_path / "t").rglob("*.*"):
            store.client().put_object(Bucket=BUCKET, Key=str(file.relative_to(tmp_path)), Body=file.read_bytes())
        for name, value in {**store.spark, READS_COPIES: "true"}.items():
            session.conf.set(name.removeprefix("spark.hadoop."), value)
        rows = scan_files(session, TableRef(f"s3a://{BUCKET}/t"), 0)
    # The rows stay readable after the mirror is replaced.
    mirror._mirrors.clear()
    gc.collect()

    expected = history.read_pinned(spark, table, 0)
    assert rows.dtypes == expected.dtypes
    assert rows.orderBy("id").collect() == expected.orderBy("id").collect()


@pytest.mark.long
def test_only_files_without_a_deletion_vector_are_scanned(spark, tmp_path, monkeypatch):
    monkeypatch.delenv(READER_VARIABLE, raising=False)
    table = create(spark, tmp_path / "t", "'delta.enableDeletionVectors' = 'true'")
    spark.range(10, 14, 1, 1).selectExpr("1 AS part", "id").write.format("delta").mode("append").save(table.path)
    spark.sql(f"DELETE FROM {table.sql()} WHERE id = 11")
    assert scan_files(spark, table, 2) is None
    assert Table(table, 2).size() == Table(table, 1).size()
    chosen = scan_files(spark, table, 2, lambda opened: [p < 1 for (p,) in opened.list_file_fields("partition.part")])
    assert sorted(row["id"] for row in chosen.collect()) == [0, 1, 2, 3]


@pytest.mark.long
@pytest.mark.parametrize(
    "feature",
    [
        "'delta.columnMapping.mode' = 'name'",
        "'delta.enableTypeWidening' = 'true'",
        "'delta.randomizeFilePrefixes' = 'true'",
    ],
)
def test_table_with_a_feature_is_left_to_delta(spark, tmp_path, feature):
    assert scan_files(spark, create(spark, tmp_path / "t", feature), 0) is None
