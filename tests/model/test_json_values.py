"""Values are formatted identically for both engines."""

from __future__ import annotations

import datetime
import math
from decimal import Decimal
from types import SimpleNamespace
from typing import Any

import pytest

from lakelog.cli.console.output import format_cell
from lakelog.cli.console.rows import to_display_value
from lakelog.model.delta_types import DeltaType
from lakelog.model.json_values import to_json_value

TEXT = DeltaType("string")


@pytest.mark.parametrize(
    ("value", "kind", "text"),
    [
        # PySpark returns these forms when Java uses scientific notation.
        ("1.0E-8", "10,8", "0.00000001"),
        ("1.0E-38", "38,38", f"0.{'0' * 37}1"),
        ("0E-8", "10,8", "0.00000000"),
        ("-1.20E-7", "10,8", "-0.00000012"),
        ("9" * 38, "38,0", "9" * 38),
        (f"0.{'9' * 38}", "38,38", f"0.{'9' * 38}"),
        ("1.50", "10,2", "1.50"),
        ("-0.01", "10, 2", "-0.01"),
    ],
)
def test_decimal_uses_declared_scale(value: str, kind: str, text: str) -> None:
    number, of = Decimal(value), DeltaType("decimal", kind)
    assert (
        to_json_value(number, of),
        format_cell(to_display_value(number, of)),
        type(to_display_value(number, of)),
    ) == (text, text, Decimal)
    assert to_json_value([number], DeltaType("array", elementType=of)) == [text]


def test_undeclared_decimal_keeps_its_scale() -> None:
    """For example, a member of a DuckDB UNION."""
    assert to_json_value(Decimal("1.50"), DeltaType("sparse_union<a: decimal128(3, 2)=0>")) == "1.50"


@pytest.mark.parametrize(("number", "text"), [(math.nan, "NaN"), (math.inf, "Infinity"), (-math.inf, "-Infinity")])
def test_non_finite_numbers_become_strings(number: float, text: str) -> None:
    assert (to_json_value(number, DeltaType("double")), to_display_value(number, DeltaType("float"))) == (text, text)


@pytest.mark.parametrize(
    ("time", "text"),
    [
        (0, "1970-01-01T00:00:00Z"),
        (-62_135_596_800_000_000, "0001-01-01T00:00:00Z"),
        (253_402_300_799_999_999, "9999-12-31T23:59:59.999999Z"),
        (datetime.datetime(9999, 12, 31, tzinfo=datetime.UTC), "9999-12-31T00:00:00Z"),
    ],
)
def test_timestamp_is_formatted_in_utc(time: Any, text: str) -> None:
    assert to_json_value(time, DeltaType("timestamp")) == text


@pytest.mark.parametrize(
    ("value", "kind", "keys"),
    [
        ({"k": 1, "n": None, "": 3}, TEXT, ["", "k", "n"]),
        ({10: 1, 9: None, -1: 2}, DeltaType("integer"), ["-1", "10", "9"]),
        ({True: 1, False: 2}, DeltaType("boolean"), ["false", "true"]),
        ({b"b": 1, b"\xff": 2, b"a": 3}, DeltaType("binary"), ["a", "b", '{"hex": "ff"}']),
        ([((2, None), 1), ((1,), 2)], DeltaType("array", elementType=DeltaType("integer")), ["[1]", "[2, null]"]),
    ],
)
def test_map_entries_are_sorted(value: Any, kind: DeltaType, keys: list[str]) -> None:
    """Arrow returns entries in storage order, and Spark in hash order."""
    shown = to_json_value(value, DeltaType("map", keyType=kind, valueType=DeltaType("integer")))
    assert list(shown) == keys


@pytest.mark.parametrize(
    ("value", "shown"),
    [
        ({"x": [1, None, True, "1"], "d": Decimal("1.50")}, {"x": [1, None, True, "1"], "d": 1.5}),
        (Decimal("9" * 38), int("9" * 38)),
        (Decimal("0.12345678901234567890"), "0.12345678901234567890"),
        (math.nan, "NaN"),
        (b"\xff", {"hex": "ff"}),
        ("text", "text"),
        (None, None),
        (datetime.date(2026, 5, 6), "2026-05-06"),
        (datetime.datetime(2026, 5, 6, 10, tzinfo=datetime.UTC), "2026-05-06T10:00:00Z"),
        (datetime.datetime(2026, 5, 6, 10), "2026-05-06T10:00:00"),
    ],
)
def test_variant_is_unwrapped(value: Any, shown: Any) -> None:
    """The result can be appended again. A number that JSON parsers would round becomes a string."""
    assert to_json_value(SimpleNamespace(toPython=lambda: value), DeltaType("variant")) == shown


@pytest.mark.parametrize(
    ("unscaled", "scale", "shown"),
    [
        (12345678901234567890123456789012345678, 0, 12345678901234567890123456789012345678),
        (10**29 + 1, 0, 10**29 + 1),
        (-(10**38 - 1), 10, f"-{'9' * 28}.{'9' * 10}"),
        (10**29 + 1, 38, f"0.{'0' * 8}1{'0' * 28}1"),
    ],
)
def test_variant_decimal_keeps_all_digits(unscaled: int, scale: int, shown: Any) -> None:
    """PySpark decodes it by multiplication, and Python's default context has only 28 digits."""
    from pyspark.sql.types import VariantVal

    # A 16-byte decimal primitive, with empty metadata.
    value = bytes([10 << 2, scale]) + unscaled.to_bytes(16, "little", signed=True)
    assert to_json_value(VariantVal(value, b"\x01\x00\x00"), DeltaType("variant")) == shown
