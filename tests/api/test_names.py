"""Field, file, table, setting and directory names that have a special meaning to Spark or lakelog."""

from __future__ import annotations

import gzip
from typing import TYPE_CHECKING

import pytest

from lakelog import Lake, LakelogWarning
from lakelog.errors import Invalid, InvalidRequest, NotFound, Refused
from tests.conftest import CliResult
from tests.platforms.connect_server import connect_to
from tests.snapshots.topics import read_commit_time
from tests.tables import read_versions

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from pyspark.sql import SparkSession


FIELDS = ["src", "block", "row_order", "line", "corrupt", "record", "position", "octets"]


@pytest.fixture
def schema(lake: Lake) -> str:
    """A new catalog schema."""
    name = lake.root.split("/")[-2]
    lake.spark.sql(f"CREATE SCHEMA {name}")
    return f"spark_catalog.{name}"


@pytest.mark.long
def test_fields_may_share_internal_column_names(lake: Lake, tmp_path: Path) -> None:
    topic = lake.create_topic("t", key="url STRING", value=", ".join(f"{name} DOUBLE" for name in FIELDS))
    rows = [
        {"url": f"k{number}", **{name: number * 10.0 + place for place, name in enumerate(FIELDS)}}
        for number in range(3)
    ]
    frame = lake.spark.createDataFrame([tuple(row.values()) for row in rows[:1]], list(rows[0]))
    text = "\n".join(",".join(map(str, row.values())) for row in rows[1:2])
    (tmp_path / "in.csv").write_text(",".join(rows[0]) + "\n" + text + "\n")
    lake.spark.createDataFrame([tuple(row.values()) for row in rows[2:]], list(rows[0])).write.parquet(
        str(tmp_path / "in")
    )

    topic.append(frame)
    topic.append(str(tmp_path / "in.csv"))
    topic.append(str(tmp_path / "in"), format="parquet")
    assert topic.merge().inserted == 3
    actual = topic.latest().orderBy("url").select("url", *FIELDS).collect()
    assert [row.asDict() for row in actual] == rows


@pytest.mark.long
def test_redacted_properties_are_read_unchanged(lake: Lake) -> None:
    """Spark redacts properties whose name or value contains words such as url or token."""
    settings = {"compaction.strategy": "header", "compaction.strategy.header": "token_seq"}
    topic = lake.create_topic("url_tokens", key="hourly STRING", value="password STRING", settings=settings)
    again = Lake(lake.spark, lake.root, clock=lake.clock).topic("url_tokens")
    assert (again.uuid, again.rule.header, str(again.types.key.simpleString())) == (
        topic.uuid,
        "token_seq",
        "struct<hourly:string>",
    )
    newer = {"key": {"hourly": "a"}, "value": {"password": "x"}, "headers": [["token_seq", 2]]}
    again.append([newer, {**newer, "headers": [["token_seq", 1]]}])
    assert (again.merge().late, lake.topics()) == (1, ["url_tokens"])


@pytest.mark.long
def test_file_names_are_literal(lake: Lake, tmp_path: Path) -> None:
    topic = lake.create_topic("t", key="STRING", value="STRING")
    (tmp_path / "a1.ndjson").write_text('{"key": "other"}\n')
    (tmp_path / "a[1].ndjson").write_text('{"key": "mine"}\n')
    (tmp_path / "_b.ndjson").write_text('{"key": "hidden"}\n')
    (tmp_path / "f.ndjson._COPYING_").write_text('{"key": "hidden"}\n')
    (tmp_path / "_day=1").mkdir()
    (tmp_path / "_day=1" / "e.ndjson").write_text('{"key": "of a partition"}\n')
    (tmp_path / "c.ndjson.gz").write_bytes(gzip.compress(b'{"key": "cut off"}\n' * 1000)[:-20])
    (tmp_path / "d.parquet").write_bytes(b"no Parquet")
    before = read_versions(lake.root, "t")
    for name, form, message in (
        ("_b.ndjson", None, "names begin with _"),
        ("f.ndjson._COPYING_", "ndjson", "end in ._COPYING_"),
        ("c.ndjson.gz", None, "cannot be read"),
        ("d.parquet", None, "d.parquet"),
    ):
        with pytest.raises(InvalidRequest, match=message):
            topic.append(str(tmp_path / name), format=form)
    assert read_versions(lake.root, "t") == before
    topic.append(str(tmp_path / "a[1].ndjson"))
    topic.append(str(tmp_path / "_day=1"), format="ndjson")
    assert sorted(row["key"] for row in topic.read().collect()) == ["mine", "of a partition"]


@pytest.mark.long
def test_relative_roots(lake: Lake, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    assert [Lake(lake.spark, root).root for root in ("lake/", "./lake", "a/../lake", "s3a://bucket/lake/", "lake")] == [
        str(tmp_path / "lake"),
        str(tmp_path / "lake"),
        str(tmp_path / "lake"),
        "s3a://bucket/lake",
        "lake",
    ]
    # An empty _delta_log left by an interrupted creation must not block the next one.
    runs = tmp_path / "lake" / "_lakelog" / "runs"
    (runs / "_delta_log").mkdir(parents=True)
    assert Lake(lake.spark, "lake/").create_topic("t").bronze.path == str(tmp_path / "lake" / "t" / "bronze")


@pytest.mark.long
def test_field_names_may_contain_type_names(lake: Lake) -> None:
    topic = lake.create_topic(
        "t", key="variant_id BIGINT, roadmap_id STRING, array_size INT", value="interval_days INT, collated STRING"
    )
    assert topic.types.key.names == ["variant_id", "roadmap_id", "array_size"]


@pytest.mark.long
def test_foreign_tables_are_never_replaced(schema: str, lake: Lake) -> None:
    spark: SparkSession = lake.spark
    own_lake = Lake(spark, schema, clock=lake.clock)
    own_lake.create_topic("fine")
    spark.sql(f"CREATE TABLE {schema}.a_silver USING delta AS SELECT 1 AS x")
    spark.sql(f"CREATE TABLE {schema}.b USING delta AS SELECT 2 AS x")
    spark.sql(f"CREATE VIEW {schema}.c_deleted AS SELECT 3 AS x")
    for topic, table in (("a", "a_silver"), ("b", "b"), ("c", "c_deleted")):
        with pytest.raises(InvalidRequest, match=f"{table}.* does not belong to lakelog"):
            own_lake.create_topic(topic)
    with pytest.raises(Invalid, match=r"a_silver does not belong to lakelog"):
        own_lake.delete_topic("a")
    assert [spark.table(f"{schema}.{name}").collect()[0][0] for name in ("a_silver", "b", "c_deleted")] == [1, 2, 3]
    assert own_lake.topics() == ["fine"]


@pytest.mark.long
def test_foreign_table_with_the_name_of_the_quarantine_keeps_its_rows(schema: str, lake: Lake) -> None:
    schema = schema.removeprefix("spark_catalog.")
    with connect_to(lake.spark) as spark:
        own_lake = Lake(spark, schema, clock=lake.clock)
        topic = own_lake.create_topic("a", key="STRING", value="INT")
        own_lake.create_topic("b")
        spark.sql(f"CREATE TABLE {schema}.b_quarantine USING delta AS SELECT 1 AS x")
        own_lake.delete_topic("b")
        with pytest.raises(InvalidRequest, match="b_quarantine.* does not belong to lakelog"):
            own_lake.create_topic("b")

        spark.sql(f"ALTER TABLE {schema}.b_quarantine RENAME TO {schema}.a_quarantine")
        topic.snapshot("empty")
        topic.append([{"key": "k", "value": 1}], token="day")
        with pytest.raises(Refused, match="a_quarantine, which does not belong to lakelog.*Rename it"):
            topic.restore("empty")
        spark.sql(f"ALTER TABLE {schema}.a_quarantine RENAME TO {schema}.ours")
        topic.merge()
        assert (topic.ends(), [row["key"] for row in topic.quarantined().collect()]) == ({0: 0}, ["k"])
        own_lake.delete_topic("a")
        assert not spark.catalog.tableExists(f"{schema}.a_quarantine")
        assert spark.table(f"{schema}.ours").collect() == [(1,)]


@pytest.mark.long
def test_catalog_falls_back_to_spark_silently(
    schema: str, lake: Lake, cli: Callable[..., CliResult], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The native engine cannot read a catalog, and reports that only if it was requested explicitly."""
    orders = Lake(lake.spark, schema, clock=lake.clock).create_topic("orders", key="STRING", value="INT")
    orders.append([{"key": "a", "value": 1}])
    orders.merge()
    (tmp_path / "lakelog.toml").write_text(
        f'root = "{schema}"\n[session.config]\n"spark.sql.catalogImplementation" = "hive"\n'
    )
    monkeypatch.chdir(tmp_path)
    verbs = (
        "topic list",
        "topic describe orders",
        "lake describe",
        "status",
        "latest orders",
        "read orders",
        "lag",
        "snapshot list",
    )
    for verb in verbs:
        answers = [cli(f"{verb}{engine}") for engine in ("", " --engine spark")]
        assert [(answer.code, answer.err) for answer in answers] == [(0, "")] * 2, verb
        assert answers[0].out == answers[1].out != "", verb
        refused = cli(f"{verb} --engine native")
        assert (refused.code, refused.out) == (2, "")
        assert (
            f"{schema} cannot be read without Spark: catalog tables require Spark. Use --engine spark." in refused.err
        )
    assert cli("read orders --format json").out.startswith('{"key": "a", "value": 1, ')
    shell = cli("shell", stdin="topic list\nSELECT value + 1 AS n FROM orders;\n")
    assert (shell.code, shell.out.split()[0], shell.out.split()[-1], shell.err) == (0, "orders", "2", ""), (
        "the shell queries with Spark"
    )
    assert "catalog tables require Spark" in cli(["sql", "SELECT 1", "--engine", "duckdb"]).err


@pytest.mark.long
def test_catalog_views_follow_added_field(schema: str, lake: Lake) -> None:
    topic = Lake(lake.spark, schema, clock=lake.clock).create_topic("t", key="STRING", value="a INT")
    topic.append([{"key": "k", "value": {"a": 1}}])
    topic.merge()
    topic.configure(value="b STRING, a INT")
    topic.append([{"key": "l", "value": {"a": 2, "b": "x"}}])
    assert topic.merge().inserted == 1
    rows = lake.spark.sql(f"SELECT key, a, b FROM {schema}.t ORDER BY key").collect()
    assert [tuple(row) for row in rows] == [("k", 1, None), ("l", 2, "x")]


@pytest.mark.long
def test_session_settings_do_not_affect_results(lake: Lake) -> None:
    ours = {
        "spark.databricks.delta.schema.autoMerge.enabled": "true",
        "spark.sql.sources.partitionOverwriteMode": "dynamic",
        "spark.sql.session.timeZone": "America/New_York",
        # With these two settings, Delta skips every write after the first.
        "spark.databricks.delta.write.txnAppId": "of the caller",
        "spark.databricks.delta.write.txnVersion": "1",
    }
    before = {name: lake.spark.conf.get(name, None) for name in ours}
    for name, value in ours.items():
        lake.spark.conf.set(name, value)
    try:
        topic = lake.create_topic("t", key="STRING", value="STRING")
        columns = lake.spark.table(topic.silver.sql()).columns
        topic.append([{"key": "a", "value": "1"}])
        first = topic.merge().version
        committed = read_commit_time(topic, first)
        topic.append([{"key": "a", "value": "2"}])
        topic.merge()
        assert lake.spark.table(topic.silver.sql()).columns == columns
        # A naive timestamp is UTC. A timestamp after the last commit reads the current version.
        with pytest.warns(LakelogWarning, match="America/New_York"):
            assert [row["value"] for row in topic.latest(at=committed.removesuffix("+00:00")).collect()] == ["1"]
        assert [row["value"] for row in topic.latest(at="2999-01-01T00:00Z").collect()] == ["2"]
        with pytest.raises(NotFound, match="go back to"):
            topic.latest(at="2020-01-01T00:00:00+02:00")
        topic.merge(rebuild=True)
        assert [row["value"] for row in topic.latest().collect()] == ["2"]
        assert {name: lake.spark.conf.get(name) for name in ours} == ours
    finally:
        for name, value in before.items():
            lake.spark.conf.set(name, value) if value is not None else lake.spark.conf.unset(name)
