"""Without a session, methods that need Spark raise NEEDS_SPARK before any other validation."""

from __future__ import annotations

import datetime
import inspect
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pyarrow
import pytest
from deltalake import DeltaTable
from pyspark.sql.types import StringType, StructType

from lakelog import InvalidRequest, Lake, NotReady, Topic
from lakelog.api.binding.access import get_context
from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.lake_table import TOPIC_PROPERTY_PREFIX
from lakelog.model.results import Position, TopicStatus
from lakelog.storage.table_properties import FORMAT, FORMAT_VERSION, IDENTITY, PREFIX

# Valid calls, and calls that have other errors too.
NEEDS_SPARK: dict[str, list[Callable[[Any], Any]]] = {
    "configure": [lambda lake: lake.configure({"log.roll.ms": 1}), lambda lake: lake.configure({"no.such.name": 1})],
    "apply": [lambda lake: lake.apply("no/such.toml")],
    "init": [lambda lake: lake.init("orders", "no/such")],
    "run": [lambda lake: lake.run("no/such.toml")],
    "compare": [lambda lake: lake.compare("no/such.toml")],
    "backfill": [lambda lake: lake.backfill("no/such.toml", topic="t")],
    "upgrade": [lambda lake: lake.upgrade()],
    "create_topic": [
        lambda lake: lake.create_topic("t", key="BINARY"),
        lambda lake: lake.create_topic("new", key="order_id BIGINT", value="status STRING"),
        lambda lake: lake.create_topic("new", like="no/such/file.csv", key_columns=["a"]),
        lambda lake: lake.create_topic("No Name", key="NO TYPE", partitions=0, settings={"no.such.name": 1}),
    ],
    "adopt": [lambda lake: lake.adopt("new", "no/such/table", key_columns=[])],
    "copy_topic": [lambda lake: lake.copy_topic("t", "u"), lambda lake: lake.copy_topic("nobody", "No Name")],
    "delete_topic": [lambda lake: lake.delete_topic("t", dry_run=True), lambda lake: lake.delete_topic("nobody")],
    "import_topic": [
        lambda lake: lake.import_topic("no/such/export"),
        lambda lake: lake.import_topic("no/such/export", name="t"),
    ],
    "snapshot": [lambda lake: lake.snapshot("s"), lambda lake: lake.snapshot("no name!", keep="for ever")],
    "repair": [lambda lake: lake.repair("t")],
    "restore": [lambda lake: lake.restore("s"), lambda lake: lake.restore("no name!", log="neither", dry_run=True)],
    "sql": [lambda lake: lake.sql("SELECT 1"), lambda lake: lake.sql("DROP TABLE t")],
    "spark": [lambda lake: lake.spark],
}
WORK_WITHOUT_SPARK = {
    "append",
    "deleted",
    "describe",
    "describe_snapshot",
    "ends",
    "get",
    "get_many",
    "history",
    "lag",
    "latest",
    "loads",
    "position",
    "read",
    "reading",
    "refresh",
    "snapshots",
    "start",
    "status",
    "to_arrow",
    "to_pandas",
    "to_polars",
    "versions",
}
ANSWERED = {"clock", "describe", "has_session", "is_lake", "reading", "root", "snapshots", "topic", "topics"}


def list_public_names(owner: Any) -> set[str]:
    return {name for name in dir(owner) if not name.startswith("_")}


@pytest.fixture
def lake(tmp_path: Path) -> Lake:
    """A lake with one topic, built from table properties without Spark."""
    types = StructType().add("key", StringType()).add("value", StringType()).json()
    of_topic = {IDENTITY: "u", f"{PREFIX}topic.types": types, f"{PREFIX}topic.partitions": "1"}
    kept = {"_lakelog/runs": {f"{TOPIC_PROPERTY_PREFIX}t": "u"}, "t/bronze": of_topic}
    for table, properties in kept.items():
        schema = pyarrow.schema([("partition", pyarrow.int32())])
        DeltaTable.create(
            str(tmp_path / "lake" / table),
            schema,
            configuration={FORMAT: str(FORMAT_VERSION), **properties},
            raise_if_key_not_exists=False,
        )
    return Lake(str(tmp_path / "lake"))


def capture_error(call: Callable[[], Any]) -> NotReady:
    with pytest.raises(NotReady) as refused:
        call()
    assert refused.value.name == "NEEDS_SPARK", str(refused.value)
    assert "Use Lake(local_session(), " in str(refused.value)
    return refused.value


def test_every_lake_method_is_covered() -> None:
    assert list_public_names(Lake) == {*NEEDS_SPARK, *ANSWERED}


@pytest.mark.parametrize(
    ("verb", "number"), [(verb, number) for verb, calls in NEEDS_SPARK.items() for number in range(len(calls))]
)
def test_lake_methods_raise_needs_spark_first(lake: Lake, tmp_path: Path, verb: str, number: int) -> None:
    """This holds for existing and missing lakes, and nothing is created."""
    for opened_lake in (lake, Lake(str(tmp_path / "none"))):
        message = str(capture_error(lambda opened_lake=opened_lake: NEEDS_SPARK[verb][number](opened_lake)))
        assert message.startswith("This operation" if verb == "spark" else f"lake.{verb}"), message
    assert not (tmp_path / "none").exists()


def test_topic_methods_work_or_raise_needs_spark(lake: Lake) -> None:
    topic = lake.topic("t")
    assert type(topic) is Topic
    assert topic.columns == ["key", "value", "_partition", "_offset", "_timestamp", "_version"]
    assert str(capture_error(lambda: topic.spark)).startswith("topic.spark needs Spark")
    for verb in sorted(list_public_names(Topic) - WORK_WITHOUT_SPARK):
        if inspect.isfunction(getattr(Topic, verb)):
            assert str(capture_error(getattr(topic, verb))).startswith(f"topic.{verb} needs Spark"), verb
    shared = {"source", "expected_offset", "token", "epoch", "problems"}
    for name in inspect.signature(topic.append).parameters.keys() - shared:
        error = capture_error(lambda name=name: topic.append([], **{name: "x"}))
        assert str(error).startswith(f"topic.append with {name}= needs Spark")
    with pytest.raises(AttributeError, match="'Topic' object has no attribute 'no_such_verb'"):
        topic.no_such_verb  # type: ignore[attr-defined]  # noqa: B018


def test_read_since_position_needs_spark(lake: Lake) -> None:
    topic = lake.topic("t")
    for options in (
        {"since": Position({0: 0}, 0, "u")},
        {"since": Position({0: 0}, 0, "u"), "max_records": 1},
        {"max_records": 1},
    ):
        assert str(capture_error(lambda options=options: topic.read(**options))).startswith(
            "topic.read from a position (since=) needs Spark"
        )


def test_out_of_range_date_error_matches_spark(lake: Lake) -> None:
    for reading in (lake.topic("t").reading, lake.reading):
        with pytest.raises(InvalidRequest, match="outside the years 1 to 9999"), reading():
            datetime.date(10_000, 1, 1)


@pytest.mark.parametrize(
    "open_topic",
    [lambda lake: lake.topic("t"), lambda lake: Topic(TopicContext(None, lake.root, "t", lake.clock, dict))],
)
def test_assigned_clock_reaches_operations(lake, monkeypatch, open_topic):
    times = []

    def record_time(log, known, now):
        times.append(now)
        return TopicStatus(log.name, "offset", 0, 0, 0, 0, 0, None, 0, 0, 0, [], {}), None

    monkeypatch.setattr("lakelog.api.topic.read_status", record_time)
    lake.clock = lambda: 1
    topic, other = open_topic(lake), open_topic(lake)
    assert topic == other
    get_context(topic).clock = lambda: 2
    topic.status()
    other.status()
    assert times == [2, 1]
