"""Widening the value type, including interrupted changes and a manual RESTORE."""

from __future__ import annotations

from collections.abc import Callable
from decimal import Decimal
from typing import TYPE_CHECKING, Any, cast

import pytest
from pyspark.sql.types import LongType, StructType

from lakelog.api.binding.access import get_context
from lakelog.cli.console.status import print_status
from lakelog.errors import InvalidConfig, LogIncomplete
from lakelog.latest import evolution
from lakelog.log.state import change_state
from lakelog.maintenance import configure
from lakelog.metadata.tail import read_log_end
from lakelog.model.log_state import Intent
from tests.interleaving import run_before_first_call
from tests.tables import read_versions

if TYPE_CHECKING:
    from lakelog import Lake, Topic

BY_V = {"compaction.strategy": "column", "compaction.strategy.column": "v"}


def make_order(key: str, v: Any, **kwargs: Any) -> dict[str, Any]:
    return {"key": key, "value": {"v": v, **kwargs}}


def read_live(topic: Topic, column: str = "v") -> dict[str, Any]:
    return {row["key"]: row[column] for row in topic.latest().collect()}


@pytest.mark.long
@pytest.mark.parametrize(
    ("old", "new", "low", "high"),
    [
        ("FLOAT", "DOUBLE", 1.0000000001, 1.0000000002),
        ("INT", "BIGINT", 2**31, 2**40),
        ("DECIMAL(4,2)", "DECIMAL(12,4)", Decimal("99.1234"), Decimal("99.1235")),
    ],
)
def test_version_column_widens_with_its_field(lake: Lake, old: str, new: str, low: Any, high: Any) -> None:
    topic = lake.create_topic("t", key="STRING", value=f"v {old}", settings=BY_V)
    topic.append([make_order("a", 1), make_order("b", 1)])
    topic.merge()
    topic.configure(value=f"v {new}")
    topic.append([make_order("a", high), make_order("b", low)])
    topic.merge()
    topic.append([make_order("a", low), make_order("b", high)])
    merged = topic.merge()
    assert (merged.late, merged.updated, read_live(topic)) == (1, 1, {"a": high, "b": high})
    assert topic.verify().problems == []


@pytest.mark.soak
def test_open_topic_sees_added_columns(lake: Lake) -> None:
    topic = lake.create_topic("t", key="STRING", value="v INT")
    topic.append([make_order("a", 1)])
    topic.merge()
    opened = [lake.topic("t") for _ in range(6)]
    topic.configure(value="v INT, more STRING")
    verbs: list[Callable[[Topic], list[str]]] = [
        lambda one: one.latest().columns,
        lambda one: one.latest(at=0).columns,
        lambda one: one.deleted().columns,
        lambda one: one.to_arrow().column_names,
    ]
    shown = ["key", "v", "more", "_partition", "_offset", "_timestamp", "_version"]
    assert [columns(handle) for handle, columns in zip(opened, verbs, strict=False)] == [shown] * 4
    assert [field.name for field in cast(StructType, opened[4].rows().schema["value"].dataType)] == ["v", "more"]
    opened[5].register()
    try:
        assert lake.spark.table("t").columns == shown
    finally:
        for view in ("t", "t_deleted", "t_log", "t_fresh", "t_history"):
            lake.spark.catalog.dropTempView(view)


@pytest.mark.long
def test_next_write_completes_interrupted_type_change(
    lake: Lake, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    class Cut(Exception):
        pass

    def cut(*_: Any, **__: Any) -> None:
        raise Cut

    places = (
        (configure.evolution, "apply"),
        (configure.table_properties, "change"),
        (configure.evolution, "reconcile"),
        (configure.state, "complete_intent"),
    )
    for number, (module, name) in enumerate(places):
        topic = lake.create_topic(f"t{number}", key="STRING", value="v INT", settings=BY_V)
        topic.append([make_order("a", 1)])
        topic.merge()
        with monkeypatch.context() as patch, pytest.raises(Cut):
            patch.setattr(module, name, cut)
            topic.configure(value="v BIGINT, note STRING")
        status = topic.status()
        assert status.intent == "configure"
        print_status([status])
        assert f"t{number}: the configure operation is unfinished" in capsys.readouterr().err
        assert read_live(lake.topic(topic.name)) == {"a": 1}, "the topic stays readable"
        topic.append([make_order("a", 2**40, note="x")])
        assert topic.merge().updated == 1
        assert (topic.status().intent, read_live(topic), read_live(topic, "note")) == (None, {"a": 2**40}, {"a": "x"})
        assert topic.types.value.simpleString() == "struct<v:bigint,note:string>"


@pytest.mark.long
def test_restored_latest_table_is_widened_again(lake: Lake) -> None:
    topic = lake.create_topic("t", key="STRING", value="v INT", settings=BY_V)
    topic.append([make_order("a", 1), make_order("b", 2)])
    before = topic.merge().version
    topic.configure(value="v BIGINT, note STRING")
    topic.append([make_order("a", 2**40, note="x")])
    topic.merge()
    assert read_live(topic, "note") == {"a": "x", "b": None}
    old = topic.latest(at=before)
    assert (old.columns[:3], {row["key"]: (row["v"], row["note"]) for row in old.collect()}) == (
        ["key", "v", "note"],
        {"a": (1, None), "b": (2, None)},
    )
    lake.spark.sql(f"RESTORE TABLE {topic.silver.sql()} TO VERSION AS OF {before}")
    assert read_live(topic, "note") == {"a": None, "b": None}
    topic.append([make_order("b", 2**41, note="y")])
    assert topic.merge().records == 2
    assert (read_live(topic), read_live(topic, "note"), topic.verify().problems) == (
        {"a": 2**40, "b": 2**41},
        {"a": "x", "b": "y"},
        [],
    )


@pytest.mark.long
def test_add_nested_fields_with_quoted_names(lake: Lake) -> None:
    topic = lake.create_topic("t", key="STRING", value="v INT, `a-b` STRUCT<c: INT>")
    topic.append([make_order("a", 1)])
    topic.merge()
    added = (
        "`a-b` STRUCT<c: INT, `d.e`: ARRAY<STRUCT<`x-y`: INT>>>, more STRUCT<`x-y`: INT,"
        " `select`: MAP<STRING, STRUCT<`1`: INT>>>"
    )
    topic.configure(value=f"v INT, {added}")
    topic.append(
        [make_order("b", 2, **{"a-b": {"c": 1, "d.e": [{"x-y": 7}]}, "more": {"x-y": 8, "select": {"m": {"1": 9}}}})]
    )
    assert topic.merge().inserted == 1
    assert topic.status().intent is None
    actual = {row["key"]: (row["a-b"], row["more"]) for row in topic.latest().collect()}
    assert actual == {"a": (None, None), "b": ((1, [(7,)]), (8, {"m": (9,)}))}


@pytest.mark.long
def test_rule_change_requires_complete_log(lake: Lake) -> None:
    topic = lake.create_topic("t", key="STRING", value="STRING")
    topic.append([{"key": "a", "value": "1", "timestamp": 5}, {"key": "a", "value": "2", "timestamp": 4}])
    topic.merge()
    end = read_log_end(get_context(topic).log)
    # Mark the log as cleaned.
    assert change_state(
        get_context(topic).log, end, {0: end.tails[0].state.next("x", cleaned=1)}, "clean", now=lake.clock()
    )
    before = read_versions(lake.root, "t") | read_versions(lake.root, "_lakelog")
    with pytest.raises(LogIncomplete, match="records below offset 1 were removed"):
        lake.configure({"log.cleaner.compaction.strategy": "timestamp"})
    with pytest.raises(LogIncomplete):
        topic.configure({"compaction.strategy": "timestamp"})
    assert read_versions(lake.root, "t") | read_versions(lake.root, "_lakelog") == before


@pytest.mark.long
def test_log_with_nonzero_origin(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    """Mirrored logs can start above offset 0."""
    from lakelog.maintenance import create

    write = create.bronze.create
    with monkeypatch.context() as patch:
        patch.setattr(create.bronze, "create", lambda *args, **kwargs: write(*args, **kwargs, origins={0: 100, 1: 7}))
        topic = lake.create_topic("t", key="STRING", value="STRING", partitions=2)
    assert (topic.ends(), topic.status().partitions[0].log_start_offset) == ({0: 100, 1: 7}, 100)
    assert topic.append([{"key": "a", "value": "1", "partition": 0}], expected_offset={0: 100, 1: 7}).offsets == {
        0: (100, 101)
    }
    merged = topic.merge()
    assert (merged.from_offsets, merged.to_offsets, merged.inserted) == ({0: 100, 1: 7}, {0: 101, 1: 7}, 1)
    topic.append([{"key": "a", "value": "2", "partition": 0}, {"key": "b", "value": "1", "partition": 1}])
    assert (topic.merge().updated, topic.merge(rebuild=True).records) == (1, 3)
    topic.configure({"compaction.strategy": "timestamp"})
    assert (topic.merge(rebuild=True).records, topic.verify().problems, topic.repair().done) == (3, [], [])
    assert [row["offset"] for row in topic.read(0, 100).collect()] == [100, 101]
    with pytest.raises(Exception, match=r"holds offsets \[100, 102\)"):
        topic.read(0, 99)


@pytest.mark.soak
def test_concurrent_type_change_is_revalidated(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    topic = lake.create_topic("t", key="STRING", value="v INT")
    topic.append([{"key": "a", "value": {"v": 1}}])
    with monkeypatch.context() as patch:
        run_before_first_call(
            patch, configure.state, "change_state", lambda: lake.topic("t").configure(value="v INT, g INT")
        )
        with pytest.raises(InvalidConfig, match="the field g is missing"):
            topic.configure(value="v INT, f INT")
    assert topic.status().intent is None
    assert topic.append([{"key": "b", "value": {"v": 1, "g": 2}}]).offsets == {0: (1, 2)}
    # Another command completes the change concurrently.
    with monkeypatch.context() as patch:
        run_before_first_call(
            patch, evolution, "lock_for_commit", lambda: lake.topic("t").append([{"key": "c", "value": {"v": 3}}])
        )
        topic.configure(value="v BIGINT, g INT, f INT")
    topic.append([{"key": "d", "value": {"v": 1 << 40, "f": 5}}])
    topic.merge()
    assert {row["key"]: (row["v"], row["g"], row["f"]) for row in topic.latest().collect()} == {
        "a": (1, None, None),
        "b": (1, 2, None),
        "c": (3, None, None),
        "d": (1 << 40, None, 5),
    }
    # An impossible pending change, left by an older version, is abandoned.
    end = read_log_end(get_context(topic).log)
    impossible = Intent(
        "configure", "x", {"value": StructType().add("value", StructType().add("v", LongType())).jsonValue()}
    )
    states = {index: tail.state.next("x", intent=impossible) for index, tail in end.tails.items()}
    assert change_state(get_context(topic).log, end, states, "intent", now=0)
    with pytest.raises(InvalidConfig, match="is missing"):
        topic.append([{"key": "e", "value": {"v": 1}}])
    assert topic.append([{"key": "e", "value": {"v": 1}}]).offsets == {0: (4, 5)}
