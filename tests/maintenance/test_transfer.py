"""Export and import preserve a topic's rows, log, offsets, epochs and settings."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from pyspark.sql import SparkSession

from lakelog import Damaged, FencedEpoch, InvalidRequest, Lake, NotFound, Position, Topic
from lakelog.api.binding.access import get_context
from lakelog.maintenance.transfer import load, manifest
from lakelog.metadata.tail import read_log_end
from tests.conftest import NOON, Clock
from tests.oracle import Model
from tests.properties import topics
from tests.races.operations.state import KIND, LATER, MERGED, MORE, WAITING, create, holds, records
from tests.snapshots.topics import LATE, append_records, create_with_expired_tombstone, read_live


def capture_state(topic: Topic) -> tuple[object, ...]:
    """Return everything that an import must preserve."""
    settings = [(setting["name"], setting["value"]) for setting in topic.describe().config]
    start = topic.bootstrap("s").position
    tail = topics.read_log(topic.read(since=start).records)
    return (
        topics.read_silver(topic),
        tail,
        start.offsets,
        topic.ends(),
        topic.status().epoch,
        str(topic.rule),
        settings,
        topic.describe().value,
    )


@pytest.mark.long
def test_import_matches_original(spark: SparkSession, tmp_path: Path) -> None:
    topic = create(Lake(spark, str(tmp_path / "one"), clock=lambda: NOON))
    topic.append(records(MERGED))
    topic.append(records(WAITING))
    topic.snapshot("s")
    topic.append(records(MORE))

    exported = topic.export(tmp_path / "out", "s")
    assert (exported.snapshot, exported.starts, exported.ends, exported.records) == ("s", {0: 6, 1: 3}, {0: 8, 1: 5}, 4)
    with pytest.raises(InvalidRequest, match="not empty"):
        topic.export(tmp_path / "out")
    other = Lake(spark, str(tmp_path / "two"), clock=lambda: NOON)
    imported = other.import_topic(tmp_path / "out")
    assert imported.uuid != topic.uuid and other.topics() == ["t"]
    assert imported.start().offsets == {0: 6, 1: 3} and imported.snapshots()
    with pytest.raises(InvalidRequest, match="already exists"):
        other.import_topic(tmp_path / "out")

    imported.snapshot("s", at=0)
    for compared_topic in (topic, imported):
        compared_topic.append(records(LATER), epoch=0, expected_offset={0: 8, 1: 5})
        assert compared_topic.merge(max_records=1).remaining
        compared_topic.merge()
    assert capture_state(other.topic("t")) == capture_state(topic)
    holds(topic, MERGED, WAITING, MORE, LATER)
    model = Model(KIND.rule)
    for batch in (MERGED, WAITING, MORE, LATER):
        model.append(batch)
    topics.assert_same(imported, model, topics.read_silver(imported), topics.compute_expected(model))
    assert imported.verify().problems == [] and imported.verify().base is not None


@pytest.mark.long
def test_import_preserves_epochs(lake: Lake, tmp_path: Path) -> None:
    """Offsets 0 to 2 are in epoch 0. A restore truncated 3 and 4 and started epoch 1. The log starts at 1."""
    topic = lake.create_topic("t", key="STRING", value="STRING", partitions=2)
    append_records(topic, a="1")
    topic.snapshot("begin")
    append_records(topic, b="1", c="1")
    topic.snapshot("s")
    append_records(topic, x="1", y="1")
    topic.restore("s")
    topic.truncate("begin")
    append_records(topic, d="1")
    topic.merge()
    append_records(topic, a="2")
    exported = topic.export(tmp_path / "out", "s")
    assert (exported.starts, exported.ends, exported.records) == ({0: 3, 1: 0}, {0: 5, 1: 0}, 2)
    imported = Lake(lake.spark, str(tmp_path / "two"), clock=lake.clock).import_topic(tmp_path / "out")

    states = [
        {index: tail.state for index, tail in read_log_end(get_context(handle).log).tails.items()}
        for handle in (topic, imported)
    ]
    assert [{index: state.epochs for index, state in by_partition.items()} for by_partition in states] == [
        {0: ((0, 0), (1, 3)), 1: ((1, 0),)}
    ] * 2
    assert [(handle.status().epoch, handle.start().offsets[0]) for handle in (topic, imported)] == [(1, 1), (1, 3)]
    for offset, epoch, answer, back in (
        (3, 0, "VALID", None),
        (4, 0, "DIVERGING", 3),
        (5, 0, "DIVERGING", 3),
        (4, 1, "VALID", None),
        (5, 1, "VALID", None),
    ):
        for compared_topic in (topic, imported):
            validated = compared_topic.validate(Position({0: offset, 1: 0}, epoch))
            assert (validated.answer, validated.position and validated.position.offsets[0]) == (answer, back), (
                f"{compared_topic.root}: {offset} of epoch {epoch}"
            )
    for compared_topic in (topic, imported):
        read = compared_topic.read(since=Position({0: 3, 1: 0}, 0))
        assert [(row["offset"], row["key"], row["epoch"]) for row in read.records.collect()] == [
            (3, "d", 1),
            (4, "a", 1),
        ]
        with pytest.raises(FencedEpoch):
            compared_topic.append([{"key": "z", "value": "1"}], epoch=0)
        compared_topic.merge()
    assert read_live(imported) == read_live(topic) == {"a": "2", "b": "1", "c": "1", "d": "1"}
    assert imported.verify().problems == []


@pytest.mark.long
def test_damaged_export_is_rejected(spark: SparkSession, tmp_path: Path) -> None:
    lake = Lake(spark, str(tmp_path / "one"), clock=lambda: NOON)
    topic = create(lake)
    topic.append(records(MERGED))
    topic.merge()
    topic.export(tmp_path / "out")
    metadata = (tmp_path / "out" / manifest.NAME).read_text()
    file = tmp_path / "out" / json.loads(metadata)["files"][0]["path"]
    content = file.read_bytes()

    for wrong, message in (
        (lambda: file.write_bytes(content[:-9] + b"x" + content[-8:]), "was changed"),
        (file.unlink, "is missing"),
        (lambda: file.with_name("more.parquet").write_bytes(content), "is not in the manifest"),
    ):
        wrong()
        with pytest.raises(Damaged, match=message):
            lake.import_topic(tmp_path / "out", name="again")
        file.write_bytes(content)
    file.with_name("more.parquet").unlink()
    (tmp_path / "out" / manifest.NAME).write_text(metadata[:-50])
    with pytest.raises(Damaged, match="not a valid manifest"):
        lake.import_topic(tmp_path / "out", name="again")
    (tmp_path / "out" / manifest.NAME).unlink()
    with pytest.raises(NotFound, match="interrupted"):
        lake.import_topic(tmp_path / "out", name="again")
    topic.export(tmp_path / "out")
    assert topics.read_silver(lake.import_topic(tmp_path / "out", name="again")) == topics.read_silver(topic)
    assert lake.topics() == ["again", "t"]


@pytest.mark.soak
def test_import_of_cleaned_log_verifies(lake: Lake, tmp_path: Path) -> None:
    """The clean removed records after the snapshot, which the exported batch rows still count."""
    topic = lake.create_topic("t", key="STRING", value="STRING", settings={"min.cleanable.dirty.ratio": 0})
    append_records(topic, a="1")
    topic.snapshot("s", keep="90 days")
    for value in ("2", "3", "4"):
        append_records(topic, a=value)
    topic.merge()
    topic.roll()
    topic.clean(force=True)
    assert topic.read().count() == 1
    topic.export(tmp_path / "out", "s")
    imported = lake.import_topic(tmp_path / "out", name="u")
    assert imported.verify().problems == []
    imported.merge()
    assert read_live(imported) == {"a": "4"} and imported.verify().problems == []
    states = [read_log_end(get_context(handle).log).tails[0].state for handle in (topic, imported)]
    assert [state.cleaned for state in states] == [states[0].cleaned] * 2


@pytest.mark.long
def test_import_keeps_versions_of_deleted_keys(lake: Lake, clock: Clock, tmp_path: Path) -> None:
    """Older exports lack the column for these versions, and can still be imported."""
    topic = create_with_expired_tombstone(lake)
    exported = topic.export(tmp_path / "out")
    assert exported.rows == 2
    imported = lake.import_topic(tmp_path / "out", name="u")
    for compared_topic in (topic, imported):
        compared_topic.append(LATE)
        assert compared_topic.merge().late_after_delete == 1
        assert read_live(compared_topic) == {"a": "old", "b": "1"}

    silver = tmp_path / "out" / manifest.SILVER
    rows = lake.spark.read.parquet(str(silver)).filter("control IS NULL").drop("control").toPandas()
    schema = lake.spark.read.parquet(str(silver)).drop("control").schema
    lake.spark.createDataFrame(rows, schema).write.mode("overwrite").parquet(str(silver))
    metadata = json.loads((tmp_path / "out" / manifest.NAME).read_text())
    metadata["files"] = [entry.__dict__ for entry in manifest.list_files(str(tmp_path / "out"))]
    (tmp_path / "out" / manifest.NAME).write_text(json.dumps(metadata))
    assert read_live(lake.import_topic(tmp_path / "out", name="older")) == {"a": "old", "b": "1"}


@pytest.mark.soak
def test_retried_import_has_its_own_snapshot(lake: Lake, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The retry replaces the first attempt's latest table, so its snapshot is not version 0."""
    topic = lake.create_topic("t", key="STRING", value="STRING")
    append_records(topic, a="1", b="1")
    topic.merge()
    topic.export(tmp_path / "out")
    other = lake.create_topic("other", key="STRING", value="STRING")
    append_records(other, z="1")
    other.merge()
    other.export(tmp_path / "other")

    def cut(*_: object, **__: object) -> None:
        raise KeyboardInterrupt

    for name, first in (("u", "out"), ("v", "other")):
        with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
            patch.setattr(load.bronze, "create", cut)
            lake.import_topic(tmp_path / first, name=name)
        imported = lake.import_topic(tmp_path / "out", name=name)
        assert [(snapshot.id, snapshot.version) for snapshot in imported.snapshots()] == [("0@2", 1)]
        with pytest.raises(Damaged, match="another log"):
            imported.snapshot("wrong", at=0)
        append_records(imported, c="1")
        imported.merge()
        imported.restore("0@2")
        assert (read_live(imported), imported.verify().problems) == ({"a": "1", "b": "1"}, [])
