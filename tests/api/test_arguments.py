"""An argument of the wrong type raises an error that names it, and nothing is written."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from lakelog import Lake
from lakelog.errors import InvalidConfig, InvalidRequest, LakelogError, NotFound
from tests.tables import read_versions, write_lines

RECORD = {"key": "a", "value": "1"}


@pytest.mark.long
def test_wrong_argument_types_are_rejected(lake: Lake, tmp_path: Path) -> None:
    (tmp_path / "a.csv").write_text("key,value\na,1\n")
    table = str(tmp_path / "a.csv")
    orders: Any = lake.create_topic("orders", key="STRING", value="STRING")
    orders.append(RECORD)
    orders.merge()
    untyped: Any = lake
    native: Any = Lake(lake.root).topic("orders")
    before = read_versions(lake.root, "orders")
    file = write_lines(tmp_path / "a.ndjson", '{"key": "a"}')
    stream = lake.spark.readStream.format("rate").load().selectExpr("CAST(value AS STRING) AS key", "'x' AS value")
    refused: list[tuple[Callable[[], object], type[LakelogError], str]] = [
        (lambda: untyped.create_topic(5, key="STRING"), InvalidRequest, r"^5 is not a valid topic name"),
        (lambda: untyped.create_topic(None, key="STRING"), InvalidRequest, r"^None is not a valid topic name"),
        (lambda: untyped.topic(5), NotFound, r"^There is no topic 5 in "),
        (lambda: untyped.delete_topic(5), NotFound, r"^There is no topic 5 in "),
        (lambda: untyped.create_topic("x", key=5), InvalidConfig, r"^key: 5 is not a valid type"),
        (
            lambda: untyped.create_topic("x", key="STRING", value=["a"]),
            InvalidConfig,
            r"^value: \['a'\] is not a valid type",
        ),
        (
            lambda: untyped.create_topic("x", key="STRING", partitions="4"),
            InvalidConfig,
            r"^partitions='4': must be an integer from 1 to",
        ),
        (
            lambda: untyped.create_topic("x", key="STRING", partitions=1.5),
            InvalidConfig,
            r"^partitions=1\.5: must be an integer from 1 to",
        ),
        (
            lambda: untyped.create_topic("x", key="STRING", settings=["a=b"]),
            InvalidConfig,
            r"^Settings must be a dict .*, not \['a=b'\]",
        ),
        (lambda: untyped.configure("a=b"), InvalidConfig, r"^Settings must be a dict .*, not 'a=b'"),
        (lambda: orders.configure(["a=b"]), InvalidConfig, r"^Settings must be a dict .*, not \['a=b'\]"),
        (lambda: orders.configure(value=5), InvalidConfig, r"^value: 5 is not a valid type"),
        (
            lambda: orders.append(RECORD, expected_offset="0:3"),
            InvalidRequest,
            r"^expected_offset='0:3': must be a dict of partition",
        ),
        (
            lambda: orders.append(RECORD, expected_offset={"0": 3}),
            InvalidRequest,
            r"^expected_offset={'0': 3}: must be a dict of partition",
        ),
        (lambda: orders.append(RECORD, token=7), InvalidRequest, r"^token must be a string, got 7"),
        (lambda: orders.append(RECORD, epoch="1"), InvalidRequest, r"^epoch='1': must be an integer\.$"),
        (
            lambda: orders.append(RECORD, token="\udcff"),
            InvalidRequest,
            r"^A token must be a string of 1 to 1024 bytes, got",
        ),
        *[
            (
                lambda wrong=wrong: orders.append(RECORD, problems=wrong),
                InvalidRequest,
                rf"^problems={wrong!r}: must be an integer, at least 1\.$",
            )
            for wrong in (0, -1, "5", None)
        ],
        *[
            (
                lambda wrong=wrong: orders.load(file, identity=wrong),
                InvalidRequest,
                r"^The identity of a bulk load must be a string of 1 to 1000",
            )
            for wrong in ("", "x" * 1001, 5, "\udcff")
        ],
        *[
            (
                lambda wrong=wrong: orders.load(file, identity="x", chunk=wrong),
                InvalidRequest,
                r"^chunk=.*: must be an integer, at least 1\.$",
            )
            for wrong in (0, "5", None, 1.5)
        ],
        (
            lambda: orders.load(file, identity="x", problems=0),
            InvalidRequest,
            r"^problems=0: must be an integer, at least 1\.$",
        ),
        (
            lambda: orders.append(stream),
            InvalidRequest,
            r"^append does not accept a streaming DataFrame.* Append in foreachBatch",
        ),
        (lambda: orders.append(table, format=5), InvalidRequest, r"^There is no file format 5\."),
        (
            lambda: orders.append(table, encoding=5),
            InvalidRequest,
            r"^encoding=5: there is no such text encoding",
        ),
        (lambda: orders.append(table, delimiter=5), InvalidRequest, r"^delimiter=5: must be one character"),
        (
            lambda: orders.append(table, null=0),
            InvalidRequest,
            r"^null=0: must be a string, the text that means NULL\.$",
        ),
        (lambda: orders.merge(max_records=0), InvalidRequest, r"^max_records=0: must be an integer, at least 1\.$"),
        (
            lambda: orders.merge(max_records="9"),
            InvalidRequest,
            r"^max_records='9': must be an integer, at least 1\.$",
        ),
        (lambda: orders.snapshot(2026), InvalidRequest, r"^2026 is not a valid snapshot name"),
        (lambda: orders.latest(at=-1), InvalidRequest, r"^-1 is not a version"),
        (lambda: orders.latest(at=True), InvalidRequest, r"^True is not a version"),
        (lambda: orders.read(partition="a", offset=0), InvalidRequest, r"^partition='a': must be an integer\.$"),
        (lambda: orders.read(0, "0"), InvalidRequest, r"^offset='0': must be an integer\.$"),
        (lambda: orders.read(0, 0, limit=-1), InvalidRequest, r"^limit=-1: must be an integer, at least 0\.$"),
        (lambda: orders.verify(sample="0.5"), InvalidRequest, r"^sample='0\.5': must be a share of the keys"),
        (lambda: orders.verify(sample=True), InvalidRequest, r"^sample=True: must be a share of the keys"),
        (lambda: orders.clean(max_bytes="9"), InvalidRequest, r"^max_bytes='9': must be an integer, at least 1\.$"),
        (lambda: orders.delete_records("0", 1), InvalidRequest, r"^partition='0': must be an integer\.$"),
        (lambda: orders.delete_records(0, None), InvalidRequest, r"^offset=None: must be an integer\.$"),
        (lambda: orders.describe_snapshot(5), InvalidRequest, r"^snapshot=5: must be a string\.$"),
        (lambda: orders.delete_snapshot(5), InvalidRequest, r"^snapshot=5: must be a string\.$"),
        (lambda: orders.truncate(5), InvalidRequest, r"^snapshot=5: must be a string\.$"),
        (lambda: untyped.sql(5), InvalidRequest, r"^query=5: must be a string\.$"),
        (lambda: untyped.sql(5, engine="duckdb"), InvalidRequest, r"^query=5: must be a string\.$"),
        (lambda: orders.latest("9" * 5000), InvalidRequest, r"^'9+' is not a version"),
        (lambda: orders.restore("9" * 5000, dry_run=True), InvalidRequest, r"^'9+' is not a version"),
        (lambda: native.read(partition="0"), InvalidRequest, r"^partition='0': must be an integer\.$"),
        (lambda: native.read(partition=True), InvalidRequest, r"^partition=True: must be an integer\.$"),
        (lambda: native.read(offset=0.5), InvalidRequest, r"^offset=0\.5: must be an integer\.$"),
        (lambda: native.read(limit="5"), InvalidRequest, r"^limit='5': must be an integer, at least 0\.$"),
        (lambda: native.read().limit(None), InvalidRequest, r"^limit=None: must be an integer, at least 0\.$"),
        (lambda: native.describe_snapshot(5), InvalidRequest, r"^snapshot=5: must be a string\.$"),
        (
            lambda: orders.read(since=orders.start(), max_records=0),
            InvalidRequest,
            r"^max_records=0: must be an integer, at least 1\.$",
        ),
    ]
    for call, kind, message in refused:
        with pytest.raises(kind, match=message):
            call()
    assert read_versions(lake.root, "orders") == before
    assert [topic for topic in ("orders", "x") if (Path(lake.root) / topic).exists()] == ["orders"]


@pytest.mark.long
def test_orderability_ignores_field_names(lake: Lake) -> None:
    value = "named STRUCT<map_id: INT, variants: ARRAY<STRING>>, deep ARRAY<STRUCT<at: MAP<STRING, INT>>>"
    rule = {"compaction.strategy": "column", "compaction.strategy.column": "named"}
    assert lake.create_topic("by_struct", key="STRING", value=value, settings=rule).verify().problems == []
    with pytest.raises(InvalidConfig, match=r"deep is array<struct<at:map<string,int>>>, which is not orderable"):
        lake.create_topic("by_map", key="STRING", value=value, settings={**rule, "compaction.strategy.column": "deep"})
