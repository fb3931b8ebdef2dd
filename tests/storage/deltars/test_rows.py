"""Converting Arrow rows to Python values."""

from __future__ import annotations

import copy
import datetime
import pickle
from collections.abc import Iterator
from typing import Any

import pytest

from lakelog.api.queries.duckdb_query import connect_duckdb, execute_query
from lakelog.cli.console.rows import print_frame
from lakelog.errors import UNSUPPORTED_FEATURE, InvalidRequest, NotReady
from lakelog.model.delta_types import DeltaType, build_struct
from lakelog.storage.deltars.rows import Rows

AT = datetime.datetime(2026, 5, 6, 10, 0, 0, 250_000)
WHOLE = AT.replace(microsecond=0)


@pytest.mark.parametrize("kind", ["TIMESTAMP_S", "TIMESTAMP_MS", "TIMESTAMP", "TIMESTAMP_NS", "TIMESTAMPTZ"])
def test_timestamp_in_any_unit(kind: str) -> None:
    """Alone, in a STRUCT, a LIST and a MAP."""
    query = (
        f"SELECT t AS a, {{'t': t}} AS s, [t, NULL] AS l, MAP {{'k': t}} AS m,"
        f" NULL::{kind} AS n FROM (SELECT '{AT}'::{kind} AS t)"
    )
    actual = execute_query(connect_duckdb(), query, ()).collect()
    at = WHOLE if kind == "TIMESTAMP_S" else AT
    at = at.replace(tzinfo=datetime.UTC) if kind == "TIMESTAMPTZ" else at
    assert actual == [(at, (at,), [at, None], {"k": at}, None)]


def test_unsupported_types_become_strings() -> None:
    query = (
        'SELECT INTERVAL 90 MINUTE AS "a "" b", \'10:00:00+02\'::TIMETZ AS z,'
        " '101'::BIT AS b, [1, 2]::INT[2] AS l, 1 AS n"
    )
    assert execute_query(connect_duckdb(), query, ()).collect() == [("01:30:00", "10:00:00+02", "101", [1, 2], 1)]
    assert execute_query(
        connect_duckdb(), f"SELECT {2**128 - 1}::UHUGEINT AS a, {2**127 - 1}::HUGEINT AS b", ()
    ).collect() == [(str(2**128 - 1), 2**127 - 1)]


@pytest.mark.parametrize(
    ("value", "text"),
    [
        ("INTERVAL 1 DAY", "1 day"),
        ("'12:00:00+01'::TIMETZ", "12:00:00+01"),
        ("'101'::BIT", "101"),
        ("7::BIGNUM", "7"),
        ("7::UHUGEINT", "7"),
        ("'12:00:00.123456789'::TIME_NS", "12:00:00.123456789"),
    ],
)
def test_nested_unsupported_types_become_strings(value: str, text: str) -> None:
    """Fields that are merely named like such a type, and ENUM and JSON values, are unchanged."""
    kind = value.split("::")[-1].split()[0]
    query = f"""SELECT [v, NULL] AS l, {{'interval': 1, 'a b"c': [v]}} AS s, MAP {{v: {{'x': v}}}} AS m,
        [v]::{kind}[1] AS f,
        ['b'::ENUM('a', 'b')] AS e, {{'bit': 1, 'j': '{{}}'::JSON}} AS j,
        union_value(u := v) AS u FROM (SELECT {value} AS v)"""
    assert execute_query(connect_duckdb(), query, ()).collect() == [
        ([text, None], (1, [text]), {text: (text,)}, [text], ["b"], (1, "{}"), text)
    ]


def test_nested_map_keys_become_tuples(capsys: pytest.CaptureFixture[str]) -> None:
    query = "SELECT MAP {[2, NULL]: 1, [1]: 2} AS a, MAP {{'x': [1]}: 3} AS b, MAP {MAP {[1]: 2}: 4} AS c"
    rows = execute_query(connect_duckdb(), query, ())
    assert rows.collect() == [({(2, None): 1, (1,): 2}, {((1,),): 3}, {(((1,), 2),): 4})]
    for form, shown in (
        ("json", '{"a": {"[1]": 2, "[2, null]": 1}, "b": {"{\\"x\\": [1]}": 3}, "c": {"{\\"[1]\\": 2}": 4}}'),
        ("table", '{"[1]": 2, "[2, null]": 1}'),
        ("csv", '"{""[1]"": 2, ""[2, null]"": 1}"'),
    ):
        print_frame(rows, form)  # type: ignore[arg-type]
        assert shown in capsys.readouterr().out, form


def test_limit_must_be_non_negative_integer() -> None:
    rows = execute_query(connect_duckdb(), "SELECT * FROM range(3)", ())
    assert [rows.limit(number).count() for number in (0, 2, 2**63, 10**30)] == [0, 2, 3, 3]
    for wrong in (-1, 1.5, True, "1 OFFSET 2"):
        with pytest.raises(InvalidRequest, match=": must be an integer, at least 0"):
            rows.limit(wrong)  # type: ignore[arg-type]


def test_record_can_be_copied_and_pickled() -> None:
    (row,) = execute_query(connect_duckdb(), "SELECT 1 AS a, {'b': 2} AS s", ()).collect()
    for again in (copy.copy(row), copy.deepcopy(row), pickle.loads(pickle.dumps(row))):
        assert (again, again.a, again["s"].b, again.asDict()) == (row, 1, 2, row.asDict())


def test_nanoseconds_are_truncated() -> None:
    query = "SELECT t, [t] AS l FROM (SELECT '2026-05-06 10:00:00.123456789'::TIMESTAMP_NS AS t)"
    at = datetime.datetime(2026, 5, 6, 10, 0, 0, 123456)
    assert execute_query(connect_duckdb(), query, ()).collect() == [(at, [at])]


def test_limit_is_clamped_for_spark(capsys: pytest.CaptureFixture[str]) -> None:
    """Spark's limit is a 32-bit integer."""
    taken: list[int] = []

    class Limited(Rows):
        def limit(self, number: int) -> Rows:
            taken.append(number)
            return super().limit(number)

    rows = Limited(build_struct([("a", DeltaType("long"))]), lambda *_: iter(()))
    for limit in (3, 2**31 - 1, 2**31, 10**30):
        print_frame(rows, "csv", limit=limit)  # type: ignore[arg-type]
    assert taken == [3, 2**31 - 1, 2**31 - 1, 2**31 - 1]
    assert capsys.readouterr().out == "a\n" * 4


@pytest.mark.parametrize("form", ["table", "json", "csv"])
def test_unreadable_rows_print_nothing(form: str, capsys: pytest.CaptureFixture[str]) -> None:
    """This allows a clean fallback to Spark."""

    def read(*_: Any) -> Iterator[Any]:
        raise NotReady("beyond delta-rs", name=UNSUPPORTED_FEATURE)
        yield

    with pytest.raises(NotReady):
        print_frame(Rows(build_struct([("a", DeltaType("long"))]), read), form)  # type: ignore[arg-type]
    assert capsys.readouterr().out == ""


def test_empty_csv_has_header(capsys: pytest.CaptureFixture[str]) -> None:
    print_frame(Rows(build_struct([("a", DeltaType("long")), ("b", DeltaType("long"))]), lambda *_: iter(())), "csv")  # type: ignore[arg-type]
    assert capsys.readouterr().out == "a,b\n"


@pytest.mark.parametrize(
    "columns",
    [
        "1 AS a, 'x' AS a",
        "TIME '10:00' AS t, INTERVAL 1 DAY AS i",
        "1::UTINYINT AS u, [1::UBIGINT] AS l, {'u': 1::UINTEGER} AS s",
        "'x'::ENUM('x') AS e, '2026-05-06'::TIMESTAMP_NS AS t",
    ],
)
def test_empty_result_keeps_its_schema(columns: str) -> None:
    query = f"SELECT 1 AS id, {columns}"
    rows = execute_query(connect_duckdb(), query, ())
    for empty in (
        execute_query(connect_duckdb(), f"{query} WHERE false", ()),
        rows.limit(0),
        rows.limit(0).orderBy("id"),
    ):
        assert (empty.toArrow().num_rows, empty.toArrow().schema) == (0, rows.toArrow().schema)
        assert list(empty.toPandas().columns) == list(rows.toPandas().columns) == rows.columns
