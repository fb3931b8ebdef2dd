"""Invalid input produces a clear error and leaves the tables unchanged."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from lakelog import Lake
from lakelog.errors import Invalid, InvalidConfig, InvalidRecords, InvalidRequest, LakelogError, NotFound, TopicNotFound
from tests.conftest import NOON
from tests.tables import read_versions, write_lines
from tests.tiers import keep_in_default

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from lakelog import Topic


@pytest.fixture(scope="module")
def text(shared_lake: Lake) -> Topic:
    """Create a string topic with one record, a small size limit and a timestamp window."""
    config = {"max.message.bytes": 30, "message.timestamp.after.max.ms": 1000}
    topic = shared_lake.create_topic("text", key="STRING", value="STRING", partitions=2, settings=config)
    topic.append([{"key": "first", "value": "1", "partition": 0}])
    topic.merge()
    return topic


def _assert_rejected(
    topic: Topic, action: Callable[[], Any], kind: type[LakelogError], *words: str, name: str | None = None
) -> Any:
    """Assert that the action raises the error, the message contains all the words, and no table changed."""
    before = read_versions(topic.root, topic.name)
    with pytest.raises(kind) as refused:
        action()
    for word in words:
        assert word in str(refused.value), f"{word!r} is missing in: {refused.value}"
    assert name is None or refused.value.name == name
    assert read_versions(topic.root, topic.name) == before
    return refused.value


# ---- bad records ----

BAD_LINES = {
    "broken JSON": ('{"key": "a", "value": ', "INVALID_RECORD", "JSON"),
    "not an object": ('["a"]', "INVALID_RECORD", "object"),
    "no key": ('{"value": "x"}', "INVALID_RECORD", "key"),
    "null key": ('{"key": null, "value": "x"}', "INVALID_RECORD", "key"),
    "unknown field": ('{"key": "a", "value": "x", "colour": 1}', "INVALID_RECORD", "colour"),
    "wrong type": ('{"key": "a", "value": 5}', "INVALID_RECORD", "value should be string"),
    "wrong flag": ('{"key": "a", "value": "x", "tombstone": "yes"}', "INVALID_RECORD", "tombstone"),
    "wrong headers": ('{"key": "a", "value": "x", "headers": {"h": 1}}', "INVALID_RECORD", "headers"),
    "too large": ('{"key": "a", "value": "0123456789012345678901234567890"}', "MESSAGE_TOO_LARGE", "max.message.bytes"),
    "out of the window": (
        f'{{"key": "a", "value": "x", "timestamp": {NOON + 1001}}}',
        "INVALID_TIMESTAMP",
        "after.max.ms",
    ),
    "beyond all years": (
        '{"key": "a", "value": "x", "timestamp": 999999999999999999}',
        "INVALID_TIMESTAMP",
        "timestamp",
    ),
    "no such partition": ('{"key": "a", "value": "x", "partition": 2}', "INVALID_RECORD", "partition"),
}


@pytest.mark.parametrize("bad", keep_in_default(BAD_LINES, "broken JSON", "too large", "out of the window"))
def test_bad_line_is_reported_by_file_and_line(bad: str, text: Topic, tmp_path: Path) -> None:
    """Blank lines count, so the line number matches an editor's."""
    line, name, word = BAD_LINES[bad]
    path = write_lines(
        tmp_path / "batch.ndjson",
        '{"key": "a", "value": "x"}',
        "",
        '{"key": "b", "value": "y"}',
        line,
        '{"key": "c", "value": "z"}',
    )
    error = _assert_rejected(text, lambda: text.append(path), InvalidRecords, "batch.ndjson", "line 4", word, name=name)
    assert (error.records, error.count) == ([2], 1)
    assert (error.problems[0]["line"], Path(error.problems[0]["file"]).name) == (4, "batch.ndjson")


def test_bad_records_are_counted_and_first_twenty_listed(text: Topic) -> None:
    records = [{"key": None if index % 2 else "k", "value": "v"} for index in range(60)]
    error = _assert_rejected(text, lambda: text.append(records), InvalidRecords, "29 more")
    assert (error.records, error.count) == (list(range(1, 41, 2)), 30)


def test_line_number_is_correct_in_a_split_file(text: Topic, spark: SparkSession, tmp_path: Path) -> None:
    """The file name also contains characters that Spark could mistake for a glob."""
    lines = ['{"key": "k", "value": "v"}'] * 500
    lines[371] = '{"key": "k", "value": broken}'
    path = write_lines(tmp_path / "long[1].ndjson", *lines)
    spark.conf.set("spark.sql.files.maxPartitionBytes", "2000")
    try:
        error = _assert_rejected(text, lambda: text.append(path), InvalidRecords, "long[1].ndjson, line 372")
    finally:
        spark.conf.unset("spark.sql.files.maxPartitionBytes")
    assert error.records == [371]


# ---- bad frames, files, names, settings ----


def test_unknown_column_is_rejected_with_a_suggestion(text: Topic, spark: SparkSession) -> None:
    """A misspelled column would otherwise be dropped silently."""
    frame = spark.sql("SELECT 'a' AS key, 'b' AS value, true AS tombstoned")
    _assert_rejected(text, lambda: text.append(frame), InvalidRequest, "tombstoned", "Did you mean tombstone?")


def test_column_of_wrong_type_is_rejected(text: Topic, spark: SparkSession) -> None:
    """Lossy casts are never applied."""
    _assert_rejected(
        text, lambda: text.append(spark.sql("SELECT 'a' AS key, 5 AS value")), InvalidRequest, "value", "int", "string"
    )


def test_dataframe_without_key_is_rejected(text: Topic, spark: SparkSession) -> None:
    """Every record of a compacted topic has a key."""
    _assert_rejected(text, lambda: text.append(spark.sql("SELECT 'b' AS value")), InvalidRequest, "key")


@pytest.mark.parametrize("ending", ["csv", "parquet"])
def test_file_without_key_column_is_rejected(ending: str, text: Topic, spark: SparkSession, tmp_path: Path) -> None:
    path = tmp_path / f"batch.{ending}"
    if ending == "csv":
        write_lines(path, "value", "x")
    else:
        spark.sql("SELECT 'x' AS value").write.parquet(str(path))
    _assert_rejected(text, lambda: text.append(str(path)), InvalidRequest, "key")


def test_null_key_is_reported_by_position(text: Topic, spark: SparkSession) -> None:
    """Positions count across the entire request, in DataFrame partition order."""
    frame = spark.createDataFrame(
        [("a", "1"), ("b", "2"), (None, "3"), ("c", "4")], "key STRING, value STRING"
    ).coalesce(1)
    assert _assert_rejected(text, lambda: text.append(frame), InvalidRecords, "key", name="INVALID_RECORD").records == [
        2
    ]


def test_missing_file_or_unknown_format_is_rejected(text: Topic, tmp_path: Path) -> None:
    _assert_rejected(text, lambda: text.append(str(tmp_path / "absent.ndjson")), LakelogError, "absent.ndjson")
    _assert_rejected(
        text, lambda: text.append(write_lines(tmp_path / "batch.xml", "<x/>")), InvalidRequest, "batch.xml", "ndjson"
    )
    _assert_rejected(text, lambda: text.append([]) and text.append([1]), InvalidRequest)  # type: ignore[list-item]


def test_unknown_topic_error_lists_existing_topics(shared_lake: Lake, text: Topic) -> None:
    error = _assert_rejected(
        text, lambda: shared_lake.topic("texd"), TopicNotFound, "texd", "Did you mean text?", name="UNKNOWN_TOPIC"
    )
    assert "text" in error.details["existing"]


def test_existing_topic_is_not_recreated(shared_lake: Lake, text: Topic) -> None:
    _assert_rejected(text, lambda: shared_lake.create_topic("text"), Invalid, "text", name="TOPIC_ALREADY_EXISTS")


@pytest.mark.parametrize(
    "name", ["a'b", 'a"b', "a.b", "a`b", "", "Orders", "9lives", "a b", "x_silver", "lakelog_runs", "../up", "a;drop"]
)
def test_unsafe_or_reserved_topic_name_is_rejected(name: str, shared_lake: Lake, text: Topic) -> None:
    """Topic names are used in paths and SQL, so they must not allow injection."""
    _assert_rejected(text, lambda: shared_lake.create_topic(name), Invalid)
    _assert_rejected(text, lambda: shared_lake.topic(name), TopicNotFound)
    assert name not in shared_lake.topics()


def test_invalid_setting_is_rejected_before_creation(shared_lake: Lake, text: Topic) -> None:
    """Covers invalid values, unknown names and invalid combinations."""
    bad: list[tuple[dict[str, Any], str]] = [
        ({"segment.bytes": 3}, "segment.bytes"),
        ({"segment.bytes": "many"}, "segment.bytes"),
        ({"compaction.stratagy": "offset"}, "Did you mean compaction.strategy?"),
        ({"compaction.strategy": "newest"}, "compaction.strategy"),
        ({"compaction.strategy": "column"}, "compaction.strategy.column"),
        ({"compaction.strategy": "header", "compaction.header.required": True}, "compaction.strategy.header"),
    ]
    for config, word in bad:
        _assert_rejected(
            text,
            lambda config=config: shared_lake.create_topic("never", settings=config),
            InvalidConfig,
            word,
            name="INVALID_CONFIG",
        )
        _assert_rejected(text, lambda config=config: text.configure(config), InvalidConfig, word)
    assert "never" not in shared_lake.topics()


def test_unrelated_directory_is_left_untouched(spark: SparkSession, tmp_path: Path) -> None:
    """It is neither read as a lake nor used for new tables."""
    write_lines(tmp_path / "thesis.txt", "do not touch")
    lake = Lake(spark, str(tmp_path))
    for action in (lake.topics, lambda: lake.topic("t")):
        with pytest.raises(NotFound, match="not a lake"):
            action()
    with pytest.raises(LakelogError, match="thesis.txt"):
        lake.create_topic("t")
    assert [path.name for path in tmp_path.iterdir()] == ["thesis.txt"]


def test_newer_format_is_rejected(spark: SparkSession, lake: Lake) -> None:
    topic = lake.create_topic("t")
    spark.sql(f"ALTER TABLE delta.`{lake.root}/t/bronze` SET TBLPROPERTIES ('lakelog.format' = '99')")
    for action in (lambda: topic.append([{"key": "a", "value": "b"}]), topic.merge, lambda: lake.topic("t")):
        _assert_rejected(topic, action, LakelogError, "newer lakelog")
    spark.sql(f"ALTER TABLE delta.`{lake.root}/_lakelog/runs` SET TBLPROPERTIES ('lakelog.format' = '99')")
    with pytest.raises(LakelogError, match="newer lakelog"):
        lake.topics()


def test_empty_append_writes_nothing(text: Topic, spark: SparkSession) -> None:
    before = read_versions(text.root, text.name)
    assert text.append(spark.createDataFrame([], "key STRING, value STRING")).offsets == {}
    assert text.append([]).records == 0
    assert read_versions(text.root, text.name) == before
