"""Changing a topic's settings, ordering rule and value type, and recovering from interrupted creation."""

from __future__ import annotations

import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from pyspark.sql.types import StringType

from lakelog import Conflict, Damaged, InvalidConfig, InvalidRequest, Lake, LogIncomplete, Refused, Topic, TopicNotFound
from lakelog.api.binding.access import get_context
from lakelog.api.binding.context import TopicContext
from lakelog.api.operations.topics import configuration
from lakelog.maintenance import create
from lakelog.model.records import Types
from lakelog.storage import table_properties
from tests.tables import read_versions


@pytest.mark.long
def test_added_fields_are_null_in_old_records(lake: Lake) -> None:
    topic = lake.create_topic("t", key="id BIGINT", value="a INT, inner STRUCT<x: INT>")
    topic.append([{"key": {"id": 1}, "value": {"a": 1, "inner": {"x": 1}}}])
    topic.merge()
    before = read_versions(lake.root, "t")
    for narrower in (
        "a SMALLINT, inner STRUCT<x: INT>",
        "a INT",
        "a STRING, inner STRUCT<x: INT>",
        "STRING",
        "a INT, inner STRUCT<x: INT>, id INT",
    ):
        with pytest.raises(InvalidConfig):
            topic.configure(value=narrower)
    assert read_versions(lake.root, "t") == before

    topic.configure(value="a BIGINT, inner STRUCT<x: INT, y: STRING>, b STRING")
    topic.append([{"key": {"id": 2}, "value": {"a": 2**40, "inner": {"x": 2, "y": "z"}, "b": "new"}}])
    lake.topic("t").merge()

    rows = {
        row["id"]: (row["a"], row["inner"]["x"], row["inner"]["y"], row["b"])
        for row in lake.topic("t").latest().collect()
    }
    assert rows == {1: (1, 1, None, None), 2: (2**40, 2, "z", "new")}


@pytest.mark.long
def test_rule_change_needs_rebuild_unless_empty(lake: Lake) -> None:
    topic = lake.create_topic("t", key="STRING", value="v INT")
    topic.configure({"compaction.strategy": "column", "compaction.strategy.column": "v"})
    topic.append([{"key": "a", "value": {"v": 2}}, {"key": "a", "value": {"v": 1}}])
    assert topic.merge().late == 1
    assert [row["v"] for row in topic.latest().collect()] == [2]

    topic.configure({"compaction.strategy": "offset"})
    before = read_versions(lake.root, "t")
    with pytest.raises(Refused, match="rebuild"):
        topic.merge()
    assert read_versions(lake.root, "t") == before
    topic.merge(rebuild=True)

    assert [row["v"] for row in topic.latest().collect()] == [1]
    assert topic.merge().version is None


@pytest.mark.long
def test_rule_change_can_always_be_reverted(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    """Reverting needs no rebuild, which is impossible here: the logs are cleaned between the check and the change."""
    for name in ("t", "u"):
        topic = lake.create_topic(name, key="STRING", value="STRING", settings={"min.cleanable.dirty.ratio": 0})
        topic.append([{"key": "a", "value": "1"}, {"key": "b", "value": "1"}, {"key": "a", "value": "2"}])
        topic.roll()
        topic.append([{"key": "c", "value": "1"}])
    original = configuration.validate_lake_defaults

    def then_cleaned(topic: TopicContext, after: dict[str, str]) -> None:
        original(topic, after)
        assert Topic(topic).clean(force=True).records == 1

    with monkeypatch.context() as patch:
        patch.setattr(configuration, "validate_lake_defaults", then_cleaned)
        lake.configure({"log.cleaner.compaction.strategy": "timestamp"})
    topic = lake.topic("t")
    topic.append([{"key": "b", "value": "2"}])
    before = read_versions(lake.root, "t")
    with pytest.raises(Refused, match="built with the rule offset, but the topic now uses timestamp") as changed:
        topic.merge()
    assert changed.value.name == "RULE_CHANGED"
    for verb in (lambda: topic.merge(rebuild=True), topic.repair):
        with pytest.raises(LogIncomplete, match="Configure the topic back to the rule offset"):
            verb()
    with pytest.raises(LogIncomplete):
        topic.configure({"compaction.strategy": "header", "compaction.strategy.header": "v"})
    assert read_versions(lake.root, "t") == before

    topic.configure({"compaction.strategy": "offset"})
    lake.configure({"log.cleaner.compaction.strategy": None})
    for name, latest in (("t", {"a": "2", "b": "2", "c": "1"}), ("u", {"a": "2", "b": "1", "c": "1"})):
        topic = lake.topic(name)
        topic.merge()
        assert ({row["key"]: row["value"] for row in topic.latest().collect()}, topic.verify().problems) == (latest, [])


@pytest.mark.long
def test_lake_default_updates_table_properties(lake: Lake) -> None:
    topic, own = lake.create_topic("t"), lake.create_topic("own", settings={"snapshot.retention.ms": 3_600_000})
    lake.configure({"snapshot.retention.ms": 90 * 86_400_000})

    def kept(one: Topic) -> str | None:
        return (table_properties.read(lake.spark, one.silver) or {}).get("delta.deletedFileRetentionDuration")

    assert (kept(topic), kept(own)) == ("interval 7776000 seconds", "interval 3600 seconds")
    before = read_versions(lake.root, "t")
    with pytest.raises(InvalidConfig, match=r"compaction\.strategy=column needs"):
        lake.configure({"log.cleaner.compaction.strategy": "column"})
    lake.configure({"snapshot.retention.ms": 90 * 86_400_000})
    assert read_versions(lake.root, "t") == before


@pytest.fixture
def impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    """Do not wait for another process to complete a topic."""
    monkeypatch.setattr(table_properties, "CREATE_TIMEOUT_SECONDS", 0)


@pytest.mark.long
@pytest.mark.usefixtures("impatient")
def test_create_completes_unregistered_topic(lake: Lake) -> None:
    topic = lake.create_topic("t")
    get_context(lake).table.register_topic("t", None)
    assert lake.topics() == []
    with pytest.raises(TopicNotFound, match="Repeat its creation to complete the topic"):
        lake.topic("t")
    with pytest.raises(InvalidRequest, match="already exists"):
        lake.create_topic("t")
    assert (lake.topics(), lake.topic("t").uuid) == (["t"], topic.uuid)


@pytest.mark.long
@pytest.mark.usefixtures("impatient")
def test_first_log_defines_topic(lake: Lake) -> None:
    """A second creation with other types completes that topic, replacing a leftover latest table and registration."""
    lake.create_topic("t", key="BIGINT").append([{"key": 1, "value": "of the topic before"}])
    lake.topic("t").merge()
    shutil.rmtree(lake.topic("t").bronze.path or "")
    assert lake.sql("SELECT 1 AS one").collect()[0].one == 1
    types = Types(StringType(), StringType())
    assert create.create_log(lake.spark, lake.root, "t", types, partitions=2, settings={}, now=1)
    assert not create.create_log(lake.spark, lake.root, "t", types, partitions=3, settings={}, now=1)
    with pytest.raises(Damaged, match="latest table of another log"):
        Topic(get_context(lake).open_topic("t")).merge()
    with pytest.raises(InvalidRequest, match="already exists"):
        lake.create_topic("t", key="INT", value="a INT")
    topic = lake.topic("t")
    topic.append([{"key": "a", "value": "b", "partition": 1}])
    assert topic.merge().inserted == 1
    assert (topic.partitions, [tuple(row)[:2] for row in topic.latest().collect()]) == (2, [("a", "b")])
    before = read_versions(lake.root, "t")
    create.complete(get_context(topic).log, now=2)
    assert read_versions(lake.root, "t") == before
    # A rebuild adopts a latest table copied from another topic.
    other = lake.create_topic("other", key="BINARY", value="n INT", settings={"snapshot.retention.ms": 3600000})
    other.append([{"key": "not ours", "value": {"n": 1}}])
    other.merge()
    shutil.rmtree(topic.silver.path or "")
    shutil.copytree(other.silver.path or "", topic.silver.path or "")
    with pytest.raises(Damaged, match="latest table of another log"):
        topic.merge()
    assert topic.merge(rebuild=True).inserted == 1
    assert [tuple(row)[:2] for row in topic.latest().collect()] == [("a", "b")]
    assert topic.verify().ok
    stored = table_properties.read(lake.spark, topic.silver) or {}
    assert (stored[table_properties.IDENTITY], stored["delta.logRetentionDuration"]) == (
        topic.uuid,
        "interval 2592000 seconds",
    )


@pytest.mark.long
@pytest.mark.usefixtures("impatient")
def test_create_reports_leftover_files(lake: Lake) -> None:
    """Files at a table's location may belong to a concurrent creation or to someone else."""
    lake.create_topic("other")
    for topic, table in (("t", "silver"), ("u", "bronze")):
        (Path(lake.root) / topic / table / "x").mkdir(parents=True)
        (Path(lake.root) / topic / table / "x" / "part-0.parquet").write_bytes(b"cut off")
        with pytest.raises(
            Conflict, match=f"{topic}/{table}: another process is creating this table, or was interrupted"
        ):
            lake.create_topic(topic)
    assert lake.topics() == ["other"]
    shutil.rmtree(Path(lake.root) / "t" / "silver")
    with pytest.raises(InvalidRequest, match="already exists"):
        lake.create_topic("t")
    table_properties.change(lake.spark, lake.topic("t").silver, {table_properties.IDENTITY: None})
    with pytest.raises(InvalidRequest, match=r"t/silver, which already exists and does not belong to lakelog"):
        create.complete(get_context(lake.topic("t")).log, now=1)


@pytest.mark.long
def test_delete_removes_partial_topics(lake: Lake) -> None:
    lake.create_topic("t")
    lake.create_topic("u").append([{"key": "a"}])
    lake.create_topic("v")
    shutil.rmtree(lake.topic("t").bronze.path or "")
    (Path(lake.topic("u").bronze.path or "") / "_delta_log" / f"{0:020}.json").unlink()
    # Simulate an interrupted creation: the log exists but is not registered.
    get_context(lake).table.register_topic("v", None)
    shutil.rmtree(Path(lake.root) / "v" / "silver")
    for name, left in (("t", ["silver"]), ("u", ["bronze", "silver"]), ("v", ["bronze"])):
        planned = lake.delete_topic(name, dry_run=True)
        assert ([Path(table).name for table in planned.tables], planned.dry_run) == (left, True)
        assert (Path(lake.root) / name).exists()
        assert lake.delete_topic(name).tables == planned.tables
        assert not (Path(lake.root) / name).exists()
    assert lake.topics() == []
    with pytest.raises(TopicNotFound):
        lake.delete_topic("t")
    with pytest.raises(InvalidConfig, match=r"snapshot\.retention\.ms"):
        lake.create_topic("t", settings={"snapshot.retention.ms": 2**63 - 1})
    assert lake.create_topic("t").append([{"key": "a"}]).offsets == {0: (0, 1)}


@pytest.mark.long
def test_concurrent_creates_yield_one_topic(lake: Lake) -> None:
    def create(kind: str) -> bool:
        try:
            return bool(Lake(lake.spark, lake.root).create_topic("t", key=kind))
        except InvalidRequest as error:
            assert error.name == "TOPIC_ALREADY_EXISTS"
            return False

    with ThreadPoolExecutor(3) as pool:
        outcomes = list(pool.map(create, ("STRING", "BIGINT", "BINARY")))
    topic = lake.topic("t")
    assert sum(outcomes) == 1
    assert topic.types.key.simpleString() == ("string", "bigint", "binary")[outcomes.index(True)]
    topic.append([{"key": 1 if outcomes[1] else "1", "value": "v"}])
    assert topic.merge().inserted == 1
