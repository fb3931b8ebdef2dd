"""Start a lake in a Hive metastore, and report one that cannot be opened."""

import json
import shlex
import shutil
import subprocess
import sys
from unittest.mock import Mock

import pytest

from lakelog import InvalidRequest, Lake, NotFound, NotReady
from lakelog.maintenance import create
from lakelog.model.names import TableRef
from lakelog.storage.errors import translate_errors
from lakelog.storage.local_spark.metastore import EMBEDDED_CONF, JAVA_OPTIONS, place_metastore
from lakelog.storage.schemas import create_schema
from tests.conftest import QUICK_SPARK
from tests.job import catalogs
from tests.races.processes import build_environment

HIVE = {"spark.sql.catalogImplementation": "hive"}
MISSING_DERBY = {
    **HIVE,
    "spark.hadoop.javax.jdo.option.ConnectionURL": "jdbc:derby:absent",
    "spark.hadoop.hive.hmshandler.retry.attempts": "0",
}
# Runs several commands on one JVM, and then prints the published rows.
FIRST_COMMANDS = """
from pyspark.sql import SparkSession
from lakelog.cli.main import main

assert main(["init", "orders", "../in", "--key-columns", "id"]) == 0
assert main(["run", "--all"]) == 0
print(SparkSession.active().table("reports.orders").toJSON().collect()[0])
"""


def write_config(folder, root, config, rest=""):
    """Write a lakelog.toml for a small, quick Spark."""
    config = {**config, **QUICK_SPARK, "spark.databricks.delta.snapshotPartitions": "1"}
    settings = "".join(f"{json.dumps(name)} = {json.dumps(value)}\n" for name, value in config.items())
    (folder / "lakelog.toml").write_text(f'root = "{root}"\n[session.config]\n{settings}{rest}')


def run_python(folder, *arguments):
    command = [sys.executable, *arguments]
    return subprocess.run(command, cwd=folder, env=build_environment(), capture_output=True, text=True, check=False)


@pytest.mark.integration
@pytest.mark.long
def test_first_commands_in_a_local_metastore(tmp_path):
    project = tmp_path / "our project"
    for name in ("in", "notes"):
        (project / name).mkdir(parents=True)
    (project / "in" / "1.csv").write_text("id,status\n1,new\n")
    write_config(project, "Sales", HIVE, '[defaults.settings]\n"publish.table" = "Reports.{topic}"\n')

    result = run_python(project / "notes", "-c", FIRST_COMMANDS)

    assert result.returncode == 0, result.stdout + result.stderr
    assert json.loads(result.stdout.splitlines()[-1]) == {"id": 1, "status": "new"}
    assert (project / "metastore_db").is_dir()
    assert sorted(path.name for path in (project / "spark-warehouse").iterdir()) == ["reports.db", "sales.db"]
    assert list((project / "notes").iterdir()) == []

    copy = shutil.copytree(project, tmp_path / "copy")
    merge = ("-m", "lakelog.cli.main", "merge", "orders")
    result = run_python(copy, *merge)
    assert result.returncode == NotReady.exit_code
    assert f"tables in {project}/spark-warehouse/sales.db, not in {copy}/" in result.stderr
    # A lake on a path has its own tables, but would publish to the original's.
    result = run_python(copy, *merge[:2], "--root", "./lake", "apply")
    assert f"tables in {project}/spark-warehouse/reports.db" in result.stderr
    shutil.rmtree(project)
    project.symlink_to(copy)
    result = run_python(copy, *merge)
    assert result.returncode == 0, result.stderr


@pytest.mark.integration
@pytest.mark.long
def test_missing_metastore_is_not_ready(tmp_path):
    write_config(tmp_path, "sales", MISSING_DERBY)

    result = run_python(tmp_path, "-m", "lakelog.cli.main", "topic", "list")

    assert result.returncode == NotReady.exit_code
    assert "(NOT_READY)" in result.stderr and "Database 'absent' not found" in result.stderr
    assert ";create=true" in result.stderr


@pytest.mark.integration
@pytest.mark.long
def test_own_session_that_allows_no_attempt_is_named(tmp_path):
    script = f"import lakelog; lakelog.Lake(lakelog.local_session(config={MISSING_DERBY}), 'sales').topics()"
    assert "because hive.hmshandler.retry.attempts is 0" in run_python(tmp_path, "-c", script).stderr


def test_innermost_cause_is_reported():
    error = RuntimeError("Unable to instantiate org.apache.hadoop.hive.ql.metadata.SessionHiveMetaStoreClient")
    error._stackTrace = "outer\n\tat a.b\nCaused by: middle\nCaused by: ERROR XSDB6: Already booted.\n\tat c.d"
    expected = "sales: the Hive metastore cannot be opened: ERROR XSDB6: Already booted. A local metastore serves one"
    with pytest.raises(NotReady, match=expected), translate_errors("sales"):
        raise error


def test_own_settings_win(tmp_path):
    config = {**HIVE, JAVA_OPTIONS: "-Dderby.system.home=/own", "spark.hadoop.hive.metastore.warehouse.dir": "/tables"}
    placed = place_metastore(config, tmp_path)
    assert shlex.split(placed[JAVA_OPTIONS]) == [f"-Dderby.system.home={tmp_path}", "-Dderby.system.home=/own"]
    assert placed == {**EMBEDDED_CONF, **config, JAVA_OPTIONS: placed[JAVA_OPTIONS]}
    served = {**HIVE, "spark.hadoop.hive.metastore.uris": "thrift://127.0.0.1:9083", "spark.sql.warehouse.dir": "own"}
    assert place_metastore(served, tmp_path).keys() == {*served, JAVA_OPTIONS}
    assert place_metastore(served, tmp_path)["spark.sql.warehouse.dir"] == str(tmp_path / "own")
    (tmp_path / "hive-site.xml").touch()
    with_site = {**HIVE, "spark.driver.extraClassPath": str(tmp_path)}
    assert "spark.sql.warehouse.dir" not in place_metastore(with_site, tmp_path)
    assert place_metastore({}, tmp_path) == {}


def test_metastore_in_the_working_directory_stays_in_use(tmp_path, monkeypatch, caplog):
    (tmp_path / "jobs" / "metastore_db").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "jobs")
    assert place_metastore(HIVE, tmp_path) == {**EMBEDDED_CONF, **HIVE}
    assert f"Using the metastore {tmp_path}/jobs/metastore_db." in caplog.text
    (tmp_path / "metastore_db").mkdir()
    assert place_metastore(HIVE, tmp_path)["spark.sql.warehouse.dir"] == str(tmp_path / "spark-warehouse")
    assert f"Using the metastore {tmp_path}/metastore_db." in caplog.text


def test_schema_that_another_process_created_is_accepted():
    spark = Mock(sql=Mock(side_effect=[Mock(collect=list), RuntimeError("duplicate key")] * 2))
    spark.catalog.databaseExists.side_effect = [False, True, False, False]
    create_schema(spark, "main.sales")
    with pytest.raises(RuntimeError, match="duplicate key"):
        create_schema(spark, "main.sales")


@pytest.mark.parametrize("location", ["file:/project/spark-warehouse/shared.db", "s3a://bucket/shared.db"])
def test_metastore_service_with_a_schema_on_this_disk_warns(location, caplog, monkeypatch):
    monkeypatch.setattr("lakelog.storage.location._schema_locations", {})
    spark = Mock(conf={"spark.hadoop.hive.metastore.uris": "thrift://127.0.0.1:9083"})
    spark.catalog.databaseExists.return_value = False
    spark.sql.return_value.collect.return_value = [("Location", location)]
    create_schema(spark, "spark_catalog.shared")
    assert (f"stored in {location}. If other machines" in caplog.text) == location.startswith("file:")


@pytest.mark.long
def test_table_or_view_that_is_not_delta_keeps_its_name(spark):
    with catalogs.create_schema(spark) as schema:
        spark.sql(f"CREATE TABLE {schema}.raw_bronze (id INT) USING parquet")
        spark.sql(f"CREATE VIEW {schema}.shown_silver AS SELECT 1 AS id")
        for name in ("raw", "shown"):
            with pytest.raises(InvalidRequest, match="does not belong to lakelog"):
                create.require_names_available(spark, schema, name)


@pytest.mark.long
def test_published_table_can_take_the_name_of_a_table_but_not_of_a_view(spark):
    with catalogs.create_schema(spark) as schema:
        spark.sql(f"CREATE TABLE {schema}.stored (id INT) USING parquet")
        spark.sql(f"CREATE VIEW {schema}.shown AS SELECT 1 AS id")
        create.require_names_available(spark, schema, "stored", TableRef(name=(schema, "stored")))
        with pytest.raises(InvalidRequest, match="needs the name shown"):
            create.require_names_available(spark, schema, "shown", TableRef(name=(schema, "shown")))


@pytest.mark.long
def test_no_schema_is_created_in_memory_or_in_an_unknown_catalog(spark):
    with pytest.raises(NotFound, match="catalog is in memory") as raised:
        Lake(spark, "forgotten").create_topic("orders")
    assert raised.value.name == "NOT_A_LAKE"
    assert not spark.catalog.databaseExists("forgotten")
    with pytest.raises(NotReady, match="does not know this catalog"):
        create_schema(spark, "unknown.sales")
    create_schema(spark, "DEFAULT")
