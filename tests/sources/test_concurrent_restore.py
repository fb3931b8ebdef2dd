"""A restore during ingestion: the removed records are appended again, in order, and none is skipped."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pyarrow
import pytest
from pyarrow import parquet
from pyspark.sql import SparkSession

from lakelog import FencedEpoch, Lake, Topic
from lakelog.api.binding.access import get_context
from lakelog.ingest.staging import spark as staging
from lakelog.log import guard
from lakelog.sources.append import append_from
from lakelog.sources.configured import DirectorySource, TableSource
from lakelog.sources.files import loading
from lakelog.sources.table import loading as table
from tests.interleaving import run_before_first_call
from tests.sources.inputs import add, keys, names, write


def restoring(topic: Topic) -> Callable[[int, int], None]:
    """Return a progress callback that restores the topic after the first append."""
    left = ["good"]

    def tell(done: int, total: int) -> None:
        if left:
            topic.resume(accept=topic.restore(left.pop()).accept)

    return tell


def looking(look: Callable[..., Any], topic: Topic) -> Callable[..., Any]:
    """Wrap a function so that the topic is restored after its first call."""
    left = ["good"]

    def looked(*args: Any, **options: Any) -> Any:
        listing = look(*args, **options)
        if left:
            topic.resume(accept=topic.restore(left.pop()).accept)
        return listing

    return looked


@pytest.mark.soak
def test_table_versions_are_reread_after_restore(
    lake: Lake, spark: SparkSession, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    topic, raw = lake.create_topic("orders", key="STRING", value="STRING"), str(tmp_path / "raw")
    other, source = Lake(spark, lake.root, clock=lake.clock).topic("orders"), TableSource(raw)
    # The restore has to come between two appends of one call.
    monkeypatch.setattr("lakelog.sources.table.sharing.MAX_NAMED_FILES", 1)
    add(spark, raw, "v0")
    append_from(get_context(topic), [source])
    topic.merge()
    topic.snapshot("good")
    for key in ("v1", "v2", "v3"):
        add(spark, raw, key)
    assert [result.position for result in append_from(get_context(topic), [source], on_progress=restoring(other))] == [
        3
    ]
    assert keys(topic) == ["v0", "v1", "v2", "v3"]

    add(spark, raw, "v4")
    monkeypatch.setattr(table, "find_position", looking(table.find_position, other))
    assert [result.position for result in append_from(get_context(topic), [source])] == [4]
    assert keys(topic) == ["v0", "v1", "v2", "v3", "v4"]


@pytest.mark.long
def test_files_keep_their_order_after_restore(
    lake: Lake, spark: SparkSession, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    topic, inbox = lake.create_topic("prices", key="STRING", value="STRING"), tmp_path / "in"
    other, source = Lake(spark, lake.root, clock=lake.clock).topic("prices"), DirectorySource(str(inbox))
    write(inbox, "0.ndjson", "pear")
    append_from(get_context(topic), [source])
    topic.merge()
    topic.snapshot("good")
    write(inbox, "1.ndjson", "apple", value="old")
    (inbox / "2.csv").write_text("key,value\napple,new\n")
    taken = append_from(get_context(topic), [source], on_progress=restoring(other))[0]
    assert names(taken) == [["1.ndjson"], ["1.ndjson"], ["2.csv"]]
    topic.merge()
    assert {row["key"]: row["value"] for row in topic.latest().collect()} == {"pear": "x", "apple": "new"}

    write(inbox, "3.ndjson", "fig")
    monkeypatch.setattr(loading, "find_new_files", looking(loading.find_new_files, other))
    assert names(append_from(get_context(topic), [source])[0]) == [["1.ndjson"], ["2.csv"], ["3.ndjson"]]
    assert keys(topic) == ["pear", "apple", "apple", "fig"]


@pytest.mark.long
@pytest.mark.parametrize("terms", [{"epoch": 0}, {"expected_offset": {0: 2}}])
def test_concurrent_restore_fences_append(lake: Lake, monkeypatch: pytest.MonkeyPatch, terms: dict[str, Any]) -> None:
    """Without an explicit epoch, the append uses the epoch at the start of the call."""
    topic = lake.create_topic("t", key="STRING", value="STRING")
    topic.append([{"key": "a", "value": "1"}])
    topic.merge()
    topic.snapshot("good")
    topic.append([{"key": "b", "value": "1"}])
    other = Lake(lake.spark, lake.root, clock=lake.clock).topic("t")

    def restored() -> None:
        other.restore("good")
        other.append([{"key": "x", "value": "1"}])

    with monkeypatch.context() as patch:
        run_before_first_call(patch, staging, "stage_request", restored)
        with pytest.raises(FencedEpoch, match="Nothing was written"):
            topic.append([{"key": "c", "value": "1"}], **terms)
    assert keys(topic) == ["a", "x"]
    assert topic.append([{"key": "c", "value": "1"}], epoch=1).offsets == {0: (2, 3)}


@pytest.mark.long
def test_parquet_file_replaced_after_staging_is_not_written(
    lake: Lake, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    topic, inbox = lake.create_topic("t", key="STRING", value="STRING"), tmp_path / "in"
    inbox.mkdir()

    def put(text: str) -> None:
        parquet.write_table(pyarrow.table({"key": ["a", "b"], "value": [text, text]}), inbox / ".new")
        (inbox / ".new").rename(inbox / "a.parquet")

    put("old")
    insert = guard.insert

    def late(*args: Any, **named: Any) -> Any:
        put("new")
        return insert(*args, **named)

    with monkeypatch.context() as patch:
        patch.setattr(guard, "insert", late)
        append_from(get_context(topic), [DirectorySource(str(inbox))])
    assert [row["value"] for row in topic.read().collect()] == ["old", "old"]
