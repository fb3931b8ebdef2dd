"""Roots, errors, secrets and temporary directories on managed platforms. Needs no Spark session."""

import sys
from types import SimpleNamespace

import pytest

from lakelog import Conflict, InvalidConfig, NotReady
from lakelog.cli.console.root import choose_engine, validate_lake
from lakelog.ingest.files import tasks as files
from lakelog.ingest.messages.credentials import require_references
from lakelog.metadata.commit_metadata import is_external_change
from lakelog.project.settings import Settings
from lakelog.sources.kafka.secrets import resolve_options
from lakelog.storage import filesystem, scratch
from lakelog.storage.errors import translate_error
from lakelog.storage.object_store import describe_concurrency_risk
from lakelog.storage.session import LAUNCHER_VARIABLES


@pytest.fixture
def volumes(tmp_path, monkeypatch):
    """A directory that stands in for the volumes mount of Databricks."""
    monkeypatch.setenv("DATABRICKS_RUNTIME_VERSION", "client.5.0")
    monkeypatch.setattr(filesystem, "VOLUMES", f"{tmp_path}/")
    return tmp_path


@pytest.mark.parametrize("variable", LAUNCHER_VARIABLES)
@pytest.mark.parametrize("root", ["main.lakelog", "my-catalog.sales", "s3://b/lake", "abfss://c@a/lake", "/on/hdfs"])
def test_cli_leaves_roots_to_the_platform(monkeypatch, variable, root):
    monkeypatch.setenv(variable, "1")
    validate_lake(Settings(root=root), ["orders"], writing=True)
    assert choose_engine(Settings(root=root), "auto") == "spark"


@pytest.mark.parametrize(
    ("message", "state", "expected"),
    [
        ("[DELTA_CONCURRENT_APPEND] Files were added", "2D521", Conflict),
        ("Files were added", "2D521", Conflict),
        ("[DELTA_DUPLICATE_ACTIONS_FOUND] File operation", "2D521", type(None)),
        ("[DELTA_DELETION_VECTOR_MISSING_NUM_RECORDS] It is invalid", "2D521", type(None)),
        ("[INSUFFICIENT_PERMISSIONS] No MODIFY", "42501", NotReady),
        ("(UnauthorizedAccessException) PERMISSION_DENIED: No USE CATALOG", None, NotReady),
        ("[NO_SUCH_CATALOG_EXCEPTION] Catalog 'mian' was not found", "42704", NotReady),
    ],
)
def test_errors_are_classified_without_the_delta_package(monkeypatch, message, state, expected):
    monkeypatch.setitem(sys.modules, "delta.exceptions", None)
    error = RuntimeError(message)
    error.getSqlState = lambda: state
    assert type(translate_error(error, "t")) is expected


def test_steps_of_drop_feature_are_not_damage():
    steps = ["Empty Commit", "Deletion Vector Tombstones", "DOMAIN METADATA CLEANUP", "REMOVE COLUMN MAPPING", "DELETE"]
    commit = {"version": 3, "userMetadata": None, "operationParameters": {}}
    assert [step for step in steps if is_external_change({**commit, "operation": step})] == ["DELETE"]


@pytest.mark.parametrize("prefix", ["spark.", ""])
@pytest.mark.parametrize("key", ["delta.logStore.class", "delta.logStore.s3a.impl"])
def test_every_log_store_setting_is_read(prefix, key):
    assert not describe_concurrency_risk("s3a://b/lake", {prefix + key: "io.delta.storage.S3DynamoDBLogStore"}.get, {})


def test_secret_scopes(monkeypatch):
    secrets = SimpleNamespace(get=lambda scope, key: {("kafka", "jaas"): 'Login password="hunter2";'}[scope, key])
    monkeypatch.setitem(
        sys.modules, "databricks.sdk.runtime", SimpleNamespace(dbutils=SimpleNamespace(secrets=secrets))
    )
    options, databricks = {"kafka.sasl.jaas.config": "secret:kafka/jaas"}, {"DATABRICKS_RUNTIME_VERSION": "18"}
    require_references(options, "options")
    resolved = resolve_options(options, "options", databricks)
    assert list(resolved.options.values()) == ['Login password="hunter2";'] and "hunter2" in resolved.secrets
    with pytest.raises(InvalidConfig, match="kafka/jaas, which can be read only on Databricks"):
        resolve_options(options, "options", {})
    with pytest.raises(InvalidConfig, match="kafka/typo, which cannot be read"):
        resolve_options({"password": "secret:kafka/typo"}, "options", databricks)
    with pytest.raises(InvalidConfig, match="must be a reference"):
        require_references({"password": "secret:inline"}, "options")


@pytest.mark.parametrize("scheme", ["", "dbfs:"])
def test_volume_directories_are_removed_through_the_mount(volumes, monkeypatch, scheme):
    monkeypatch.setattr(filesystem, "resolve_local_path", lambda spark, location: None)
    (volumes / "orders" / "bronze").mkdir(parents=True)
    filesystem.require_removable(None, f"{scheme}{volumes}/orders")
    filesystem.remove(None, f"{scheme}{volumes}/orders")
    assert list(volumes.iterdir()) == []


def test_volume_files_are_streamed_from_the_mount(volumes):
    (volumes / "rows.csv").write_bytes(b"id\n1\n")
    uri = f"dbfs:{volumes}/rows.csv"
    assert files.resolve_local_files(None, [uri]) == [str(volumes / "rows.csv")]
    with files.open_stream(uri, None) as stream:
        assert stream.read() == b"id\n1\n"


def test_only_abandoned_scratch_directories_are_removed(tmp_path, clock):
    space = scratch.ScratchSpace("main.lakelog", str(tmp_path), clock)
    (tmp_path / "lakelog-1-mine").mkdir()
    for _ in range(2):
        recent = tmp_path / space.allocate(None)
        recent.mkdir()
        clock.tick(scratch.ABANDONED_AFTER_MS // 2)
    space.allocate(None)
    assert set(tmp_path.iterdir()) == {recent, tmp_path / "lakelog-1-mine"}


def test_catalog_lake_gets_a_scratch_volume(volumes, clock):
    statements = []
    spark = SimpleNamespace(sql=lambda text: SimpleNamespace(collect=lambda: statements.append(text)))
    directory = scratch.ScratchSpace("my-catalog.sales", "", clock).allocate(spark)
    assert statements == ["CREATE VOLUME IF NOT EXISTS `my-catalog`.`sales`.lakelog_scratch"]
    assert directory.startswith(f"{volumes}/my-catalog/sales/lakelog_scratch/lakelog-")
