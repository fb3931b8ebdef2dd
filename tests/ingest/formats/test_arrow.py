"""Reading several Parquet files with pyarrow: column types must agree, and missing columns are NULL."""

from __future__ import annotations

import io
from datetime import UTC, datetime
from typing import Any

import pyarrow
import pytest
from pyarrow import parquet

from lakelog.errors import InvalidRequest
from lakelog.ingest.files import arrow

AT = pyarrow.array([1_000], pyarrow.timestamp("ns"))


def _read(*tables: dict[str, Any]) -> list[dict[str, Any]]:
    """Write one file per table, read them as Spark tasks do, and return the rows without file names."""
    files = []
    for columns in tables:
        files.append(io.BytesIO())
        parquet.write_table(pyarrow.table(columns), files[-1])
    schema = arrow.merge_schemas([parquet.read_schema(file) for file in files])
    batches = [batch for file in files for batch in arrow.read_parquet_batches("f", file, schema=schema, src=arrow.SRC)]
    return [
        {name: value for name, value in row.items() if name != arrow.SRC}
        for batch in batches
        for row in batch.to_pylist()
    ]


@pytest.mark.parametrize(
    ("first", "second", "kinds"),
    [
        ([12345], ["00501"], "column x: BIGINT and STRING"),
        (pyarrow.array([1.5], pyarrow.float32()), [0.1], "column x: FLOAT and DOUBLE"),
        ([5], pyarrow.array([5], pyarrow.int32()), "column x: BIGINT and INT"),
        (AT, [1_000], "column x: TIMESTAMP_NTZ and BIGINT"),
        ([{"a": 1}], [{"a": "1"}], "column x: STRUCT<`a`: BIGINT> and STRUCT<`a`: STRING>"),
    ],
)
def test_conflicting_column_types_are_rejected(first: Any, second: Any, kinds: str) -> None:
    with pytest.raises(InvalidRequest, match="The Parquet files have conflicting column types") as refused:
        _read({"at": AT, "x": first}, {"at": AT, "x": second})
    assert kinds in str(refused.value)


def test_time_without_zone_is_utc_beside_a_zoned_time() -> None:
    naive, zoned = {"at": AT}, {"at": pyarrow.array([2_000], pyarrow.timestamp("ns", "Asia/Tokyo"))}
    first, second = (datetime(1970, 1, 1, microsecond=micros, tzinfo=UTC) for micros in (1, 2))
    assert [row["at"] for row in _read(naive, zoned)] == [first, second]
    assert [row["at"] for row in _read(zoned, naive)] == [second, first]


def test_missing_column_is_null() -> None:
    nothing = pyarrow.nulls(1)
    rows = _read({"key": ["a"], "at": AT, "x": nothing}, {"key": ["b"], "x": ["00501"]}, {"key": ["c"], "y": [7]})
    assert [(row["key"], row["at"] is None, row["x"], row["y"], row[arrow.PROBLEM]) for row in rows] == [
        ("a", False, None, None, None),
        ("b", True, "00501", None, None),
        ("c", True, None, 7, None),
    ]


def test_equivalent_arrow_types_are_compatible() -> None:
    micros = AT.cast(pyarrow.timestamp("us"))
    rows = _read(
        {"at": AT, "c": pyarrow.array(["x"]).dictionary_encode()},
        {"at": micros, "c": pyarrow.array(["y"], pyarrow.large_string())},
    )
    assert [(row["at"], row["c"]) for row in rows] == [(micros[0].as_py(), "x"), (micros[0].as_py(), "y")]
