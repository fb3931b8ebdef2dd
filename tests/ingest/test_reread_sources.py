"""Sources that append reads twice: Parquet files, which may change in between, and cached DataFrames."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any

import pyarrow
import pytest
from pyarrow import parquet

from lakelog.api.binding.access import get_context
from lakelog.errors import Damaged, Refused
from lakelog.ingest.inputs.opening import parse_request
from lakelog.ingest.staging import spark as staging
from lakelog.log import bronze
from lakelog.metadata.tail import read_log_end
from lakelog.storage.location import is_connect_session
from tests.tables import read_versions

if TYPE_CHECKING:
    from lakelog import Lake, Topic


def _replace_file(path: Path, records: int) -> None:
    parquet.write_table(pyarrow.table({"key": [f"k{i}" for i in range(records)], "value": ["v"] * records}), path)


def _append_while_replaced(topic: Topic, path: Path, records: int) -> Any:
    """Replace the first input file between staging and the write."""
    log = get_context(topic).log
    batch = staging.stage_request(
        log, parse_request(topic.spark, [str(path), str(path.with_name("b.parquet"))], None, topic.types), 1
    )
    _replace_file(path, records)
    return bronze.append(
        log, batch, batch_id="b", now=1, conditions=bronze.AppendConditions(), captured=read_log_end(log)
    )


@pytest.mark.long
def test_file_that_gained_records_is_rejected(lake: Lake, tmp_path: Path) -> None:
    topic = lake.create_topic("gains", key="STRING", value="STRING")
    path = tmp_path / "a.parquet"
    _replace_file(path, 3)
    _replace_file(tmp_path / "b.parquet", 3)
    before = read_versions(lake.root, topic.name)
    with pytest.raises(Refused, match="the source changed during the append") as caught:
        _append_while_replaced(topic, path, 5)
    assert caught.value.name == "SOURCE_CHANGED"
    assert read_versions(lake.root, topic.name) == before


@pytest.mark.long
def test_file_that_lost_records_is_reported_and_recoverable(lake: Lake, tmp_path: Path) -> None:
    topic = lake.create_topic("loses", key="STRING", value="STRING")
    path = tmp_path / "a.parquet"
    _replace_file(path, 3)
    _replace_file(tmp_path / "b.parquet", 3)
    with pytest.raises(Damaged, match="lost records") as caught:
        _append_while_replaced(topic, path, 2)
    assert (caught.value.details["expected"], caught.value.details["actual"]) == (7, 6)
    lake.spark.sql(f"RESTORE TABLE {get_context(topic).log.table.sql()} TO VERSION AS OF 0")
    with pytest.raises(Damaged, match="restored manually"):
        topic.append([{"key": "x"}])
    assert (topic.repair().epoch, topic.ends()) == (1, {0: 0})
    assert topic.append([str(tmp_path / name) for name in ("a.parquet", "b.parquet")]).offsets == {0: (0, 5)}
    assert topic.verify().ok


@pytest.mark.long
def test_file_with_changed_partitions_is_rejected(lake: Lake, tmp_path: Path) -> None:
    topic = lake.create_topic("moves", key="STRING", value="STRING", partitions=2)

    def write(name: str, partitions: list[int]) -> Path:
        rows = {
            "key": ["k"] * len(partitions),
            "value": ["v"] * len(partitions),
            "partition": pyarrow.array(partitions, pyarrow.int32()),
        }
        parquet.write_table(pyarrow.table(rows), tmp_path / name)
        return tmp_path / name

    path, _ = write("a.parquet", [0, 0, 1]), write("b.parquet", [1])
    batch = staging.stage_request(
        get_context(topic).log,
        parse_request(topic.spark, [str(path), str(path.with_name("b.parquet"))], None, topic.types),
        1,
    )
    before = read_versions(lake.root, topic.name)
    write("a.parquet", [1, 0, 1])
    with pytest.raises(Refused, match="the source changed during the append"):
        bronze.append(
            get_context(topic).log,
            batch,
            batch_id="b",
            now=1,
            conditions=bronze.AppendConditions(),
            captured=read_log_end(get_context(topic).log),
        )
    assert read_versions(lake.root, topic.name) == before


@pytest.mark.long
def test_cached_frame_is_reused(lake: Lake) -> None:
    topic = lake.create_topic("cached", key="STRING", value="STRING")
    # Spark Connect reseeds uuid() on every analysis, so such a DataFrame would never hit the cache.
    other_each_time = "CAST(rand(7) AS STRING) AS value" if is_connect_session(lake.spark) else "uuid() AS value"
    frame = lake.spark.range(3).selectExpr("concat('k', id) AS key", other_each_time)
    assert not parse_request(lake.spark, frame, None, topic.types).repeatable
    frame.cache()
    try:
        assert parse_request(lake.spark, frame, None, topic.types).repeatable
        topic.append(frame)
        assert sorted(topic.read().select("key", "value").collect()) == sorted(frame.collect())
    finally:
        frame.unpersist()
