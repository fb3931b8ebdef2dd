"""Both engines read and print random rows of every type identically."""

from __future__ import annotations

import datetime
import itertools
import json
import random
from collections.abc import Callable, Mapping
from decimal import Decimal
from typing import TYPE_CHECKING, Any

import pytest
from hypothesis import given

from lakelog import Lake
from lakelog.model.json_values import to_json_value
from lakelog.model.records import ATOMIC
from tests.conftest import NOON, CliResult
from tests.strategies import limit_examples, random_generators

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


UTC = datetime.UTC
NUMBERS = itertools.count()
KEYS, RECORDS = 60, 150
Maker = Callable[[], Any]
INTEGERS = {"tinyint": 8, "smallint": 16, "int": 32, "bigint": 64}
FLOATS = (0.0, -0.0, 1.5, -0.1, float("nan"), float("inf"), float("-inf"))
EDGES: Mapping[str, tuple[Any, ...]] = {
    "boolean": (True, False),
    "float": (*FLOATS, 1e-45, 3.4028234663852886e38),
    "double": (*FLOATS, 5e-324, 1.7976931348623157e308, 0.1),
    "string": ("", "a", "é\n\t\r", "\u2028 \U0001f600", "NULL", '"a", \\', " b ", "x" * 300),
    "binary": (b"", b"text", b"\x00\xff", bytes(range(256))),
    "date": (
        datetime.date(1, 1, 1),
        datetime.date(1582, 10, 10),
        datetime.date(1969, 12, 31),
        datetime.date(9999, 12, 31),
    ),
    "timestamp_ntz": (
        datetime.datetime(1, 1, 2),
        datetime.datetime(1969, 12, 31, 23, 59, 59, 999999),
        datetime.datetime(2026, 5, 6, 12, 0, 0, 1),
        datetime.datetime(9999, 12, 30, 23, 59, 59, 999999),
    ),
}


def make_atomic(word: str, chance: random.Random) -> tuple[str, Maker]:
    """Return an atomic SQL type and a value generator that favors edge cases."""
    if word == "decimal":
        precision = chance.choice((1, 5, 9, 10, 18, 19, 38))
        scale = chance.randint(0, precision)
        # Built of digits: arithmetic would round to 28 of them.
        return f"decimal({precision},{scale})", lambda: Decimal(
            (chance.randint(0, 1), [chance.choice((0, 9, chance.randint(0, 9))) for _ in range(precision)], -scale)
        )
    if word in INTEGERS:
        most = 2 ** (INTEGERS[word] - 1)
        return word, lambda: chance.choice((0, -1, most - 1, -most, chance.randrange(-most, most)))
    if word == "timestamp":
        return word, lambda: chance.choice(EDGES["timestamp_ntz"]).replace(tzinfo=UTC)
    return word, lambda: chance.choice(EDGES[word])


def make_nullable(maker: Maker, chance: random.Random) -> Maker:
    """Wrap a generator so that it sometimes returns NULL."""
    return lambda: None if chance.random() < 0.2 else maker()


def array(inner: tuple[str, Maker], chance: random.Random) -> tuple[str, Maker]:
    kind, maker = inner[0], make_nullable(inner[1], chance)
    return f"array<{kind}>", lambda: [maker() for _ in range(chance.randint(0, 3))]


def mapping(inner: tuple[str, Maker], chance: random.Random) -> tuple[str, Maker]:
    """Build a map type with string keys, the only kind that dict records support."""
    key_kind, key = make_atomic("string", chance)
    maker = make_nullable(inner[1], chance)
    return f"map<{key_kind}, {inner[0]}>", lambda: {key(): maker() for _ in range(chance.randint(0, 3))}


def struct(inner: tuple[str, Maker], chance: random.Random) -> tuple[str, Maker]:
    first, make_inner = make_atomic(chance.choice(ATOMIC), chance), make_nullable(inner[1], chance)
    maker = make_nullable(first[1], chance)
    return f"struct<a: {first[0]}, b: {inner[0]}>", lambda: {"a": maker(), "b": make_inner()}


def make_fields(kinds: Mapping[str, tuple[str, Maker]], chance: random.Random) -> tuple[str, Maker]:
    """Return a DDL field list and its value generator."""
    makers = {name: make_nullable(maker, chance) for name, (_, maker) in kinds.items()}
    return ", ".join(f"{name} {kind}" for name, (kind, _) in kinds.items()), lambda: {
        name: maker() for name, maker in makers.items()
    }


def make_types(chance: random.Random) -> tuple[tuple[str, Maker], tuple[str, Maker]]:
    """Build key and value types with every atomic type. Values also nest arrays, maps and structs in each other."""
    key = make_fields({f"k{place}": make_atomic(word, chance) for place, word in enumerate(ATOMIC)}, chance)
    generators = {f"v{place}": make_atomic(word, chance) for place, word in enumerate(ATOMIC)}
    for outer, inner in itertools.product((array, mapping, struct), repeat=2):
        generators[f"{outer.__name__}_of_{inner.__name__}"] = outer(
            inner(make_atomic(chance.choice(ATOMIC), chance), chance), chance
        )
    return key, make_fields(generators, chance)


@pytest.fixture(scope="module")
def lake(spark: SparkSession, tmp_path_factory: pytest.TempPathFactory) -> Lake:
    """One lake for all examples."""
    return Lake(spark, str(tmp_path_factory.mktemp("frames") / "lake"), clock=lambda: NOON)


def format_rows(rows: Any, order: tuple[str, str]) -> tuple[list[str], list[str]]:
    """Format rows from Arrow and as printed JSON. Strings are compared because NaN does not equal itself."""
    ordered = rows.orderBy(*order)
    kinds = [field.dataType for field in ordered.schema.fields]
    printed = [
        json.dumps([to_json_value(value, kind) for value, kind in zip(row, kinds, strict=True)], sort_keys=True)
        for row in ordered.collect()
    ]
    return [repr(row) for row in ordered.toArrow().to_pylist()], printed


@given(random_generators())
@limit_examples(3)
@pytest.mark.long
def test_engines_agree_on_random_rows(lake: Lake, chance: random.Random) -> None:
    (key_type, key), (value_type, value) = make_types(chance)
    topic = lake.create_topic(f"t{next(NUMBERS)}", key=key_type, value=value_type, partitions=2)
    keys = [key() for _ in range(KEYS)]

    def record() -> dict[str, Any]:
        content = None if chance.random() < 0.1 else value()
        return {
            "key": chance.choice(keys),
            "value": content,
            "tombstone": chance.random() < 0.25,
            "headers": [["h", b"\x00"]],
        }

    topic.append([record() for _ in range(RECORDS)])
    topic.merge()
    topic.append([record() for _ in range(RECORDS // 3)])
    topic.merge()
    native = Lake(lake.root).topic(topic.name)

    place = ("_partition", "_offset")
    actual = {name: format_rows(getattr(topic, name)(), place) for name in ("latest", "deleted")}
    actual |= {
        "first": format_rows(topic.latest(at=1), place),
        "log": format_rows(topic.read(), ("partition", "offset")),
    }
    assert (len(actual["log"][0]), len(actual["first"][0]) > 0, len(actual["deleted"][0]) > 0) == (
        RECORDS + RECORDS // 3,
        True,
        True,
    )
    assert format_rows(native.latest(), place) == actual["latest"]
    assert format_rows(native.deleted(), place) == actual["deleted"]
    assert format_rows(native.latest(at=1), place) == actual["first"]
    assert format_rows(native.read(), ("partition", "offset")) == actual["log"]
    assert native.describe() == topic.describe()
    assert [field.name for field in native.latest().schema.fields] == [
        field.name for field in topic.latest().schema.fields
    ]


DIFFERENT = (
    "d DECIMAL(10,8), e DECIMAL(38,38), m MAP<STRING, TIMESTAMP>, a MAP<ARRAY<INT>, DECIMAL(10,8)>,"
    " n ARRAY<STRUCT<x: MAP<STRUCT<y: ARRAY<STRING>>, MAP<ARRAY<STRING>, INT>>>>"
)


@pytest.mark.long
def test_engines_agree_on_edge_case_values(lake: Lake, cli: Callable[..., CliResult]) -> None:
    """Covers decimals in scientific notation, unhashable map keys, and limits beyond Py4J's 32 bits."""
    topic = lake.create_topic(f"t{next(NUMBERS)}", key="k INT", value=DIFFERENT)
    topic.append(
        lake.spark.sql("""
        SELECT 1 AS k, CAST(0.00000001 AS DECIMAL(10,8)) AS d, CAST('1E-38' AS DECIMAL(38,38)) AS e,
            map('k', TIMESTAMP '2026-05-06 10:00:00', 'n', NULL, '', TIMESTAMP '1969-12-31 23:59:59') AS m,
            map(array(2, NULL), CAST(0.00000001 AS DECIMAL(10,8)), array(1), NULL) AS a,
            array(named_struct('x', map(named_struct('y', array('b', NULL)), map(array('c'), 1))),
                named_struct('x', NULL), NULL) AS n
        UNION ALL SELECT 2, 1.5, CAST(0 AS DECIMAL(38,38)), NULL, NULL, NULL""")
    )
    topic.merge()
    wrong = []
    for command in (
        *(f"{verb} {topic.name} --format {form}" for verb in ("latest", "read") for form in ("table", "json", "csv")),
        f"latest {topic.name} --limit 3000000000 --json",
        f"read {topic.name} --limit 2147483648 --json",
    ):
        native, through_spark = (
            cli(f"--root {lake.root} {command} --engine {engine}") for engine in ("native", "spark")
        )
        if (
            native != through_spark
            or native.code
            or "0.000000010" in native.out
            or not all(part in native.out for part in ("0.00000001", "2, null]"))
        ):
            wrong.append(f"{command}\n  native {native}\n  spark  {through_spark}")
    assert not wrong, "\n".join(wrong)
    assert topic.read(limit=2**31).count() == 2
    (record,) = topic.explain({"k": 1}).partitions[0].records
    assert record.value["a"] == {"[1]": None, "[2, null]": "0.00000001"}
    query = "SELECT map(array(1), 2) AS m, 3 AS n, 4 AS n, map(array(array(1)), array('x')) AS `a.b`"
    assert (
        cli(["--root", lake.root, "sql", query, "--format", "csv"]).out
        == 'm,n,n,a.b\n"{""[1]"": 2}",3,4,"{""[[1]]"": [""x""]}"\n'
    )
