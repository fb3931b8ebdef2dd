"""Remote roots. A path without a scheme belongs to Spark's default file system."""

from __future__ import annotations

import hashlib
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from lakelog import Lake
from lakelog.errors import InvalidRequest, TopicNotFound
from lakelog.model.names import TableRef
from lakelog.storage import commit_file, filesystem, lock
from lakelog.storage.location import qualify_location, resolve_local_path
from tests.conftest import CONNECT
from tests.sessions import create_session
from tests.tables import read_versions

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from tests.conftest import Clock


def make_cluster_name(tmp_path: Path) -> str:
    return "c" + hashlib.sha256(str(tmp_path).encode()).hexdigest()[:12]


@pytest.fixture
def elsewhere(spark: SparkSession, tmp_path: Path) -> SparkSession:
    """Provide a session with a non-local default file system, whose ``/data`` maps to a temporary directory.

    Hadoop caches file systems by name, so each one gets a unique name.
    """
    session = create_session(spark)
    (tmp_path / "store").mkdir()
    session.conf.set("fs.defaultFS", f"viewfs://{make_cluster_name(tmp_path)}/")
    session.conf.set(f"fs.viewfs.mounttable.{make_cluster_name(tmp_path)}.link./data", (tmp_path / "store").as_uri())
    for name in ("spark.sql.shuffle.partitions", "spark.sql.codegen.wholeStage", "spark.sql.codegen.factoryMode"):
        session.conf.set(name, spark.conf.get(name, "2"))
    return session


def test_session_determines_which_paths_are_local(spark: SparkSession, elsewhere: SparkSession, tmp_path: Path) -> None:
    assert resolve_local_path(spark, "/data/lake") == resolve_local_path(spark, "file:///data/lake") == "/data/lake"
    assert resolve_local_path(elsewhere, "file:/data/lake") == "/data/lake"
    for location in ("/data/lake", "viewfs://cluster/data/lake", "hdfs:/data/lake", "s3a://bucket/lake"):
        assert resolve_local_path(elsewhere, location) is None
        table = TableRef.of(location, "t", "bronze")
        assert commit_file.find_latest(elsewhere, table) is None
        assert lock.get_lock_path(elsewhere, table) is None
    assert qualify_location(elsewhere, "/data/lake") == f"viewfs://{make_cluster_name(tmp_path)}/data/lake"
    assert qualify_location(elsewhere, "s3a://bucket/lake") == "s3a://bucket/lake"


@pytest.mark.long
@pytest.mark.parametrize("scheme", [True, False])
def test_remote_lake_supports_normal_operations(
    elsewhere: SparkSession, clock: Clock, tmp_path: Path, scheme: bool
) -> None:
    root = f"viewfs://{make_cluster_name(tmp_path)}/data/lake" if scheme else "/data/lake"
    lake = Lake(elsewhere, root, clock=clock)
    topic = lake.create_topic("t", key="STRING", value="STRING")
    there = tmp_path / "store" / "lake"
    first = topic.append([{"key": "a", "value": "1"}])
    assert (first.offsets, first.version) == ({0: (0, 1)}, 1)
    assert topic.append([{"key": "b", "value": "2"}], expected_offset={0: 1}, token="b").offsets == {0: (1, 2)}
    assert topic.merge().inserted == 2
    assert [row.key for row in lake.sql("SELECT key FROM t ORDER BY key").collect()] == ["a", "b"]
    assert not Path(root).exists()
    assert not (there / "_lakelog" / "locks").exists()
    if CONNECT:
        # Spark cannot remove it here, and pyarrow does not support viewfs.
        with pytest.raises(InvalidRequest, match="cannot be removed from here"):
            lake.delete_topic("t")
        assert topic.append([{"key": "c", "value": "3"}]).offsets == {0: (2, 3)}
        return

    assert lake.delete_topic("t").tables == [f"{root}/t/bronze", f"{root}/t/silver"]
    assert list((there / "t").rglob("*.*")) == []
    assert lake.topics() == []
    with pytest.raises(TopicNotFound):
        topic.append([{"key": "c", "value": "3"}])
    assert list((there / "t").rglob("*.*")) == []
    lake.create_topic("t", key="STRING", value="STRING")

    (there.parent / "other" / "x").mkdir(parents=True)
    (there.parent / "other" / "x" / "file").write_text("somebody's")
    with pytest.raises(InvalidRequest, match=r"not empty \(it contains x\)"):
        Lake(elsewhere, root.replace("lake", "other"), clock=clock).create_topic("t")


@pytest.mark.long
def test_unremovable_topic_is_not_reported_as_deleted(
    elsewhere: SparkSession, clock: Clock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    lake = Lake(elsewhere, "/data/lake", clock=clock)
    lake.create_topic("t", key="STRING", value="STRING").append([{"key": "a", "value": "1"}])
    before = read_versions(str(tmp_path / "store" / "lake"), "t")
    monkeypatch.setattr(filesystem, "has_in_memory_catalog", lambda spark: False)
    with pytest.raises(
        InvalidRequest,
        match=r"viewfs://\w+/data/lake/t/(silver|bronze) cannot be removed from here.*storage provider's tools",
    ):
        lake.delete_topic("t")
    assert read_versions(str(tmp_path / "store" / "lake"), "t") == before
    assert lake.topic("t").ends() == {0: 1}
