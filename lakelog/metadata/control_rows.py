"""Read the latest table's control rows (one per partition, in bucket -1) without validating them."""

from __future__ import annotations

import contextlib
import hashlib
import json
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any

from lakelog.metadata.retained_versions import read_retained
from lakelog.model.names import TableRef
from lakelog.storage.reader import TableReader, open_table

if TYPE_CHECKING:
    from pyspark.sql import Row, SparkSession

CONTROL_BUCKET = -1
# Error marker that aborts a statement if a control row has changed since it was read.
PROGRESS_MOVED = "LAKELOG_PROGRESS_MOVED"
# A table without these columns cannot have control rows.
CONTROL_COLUMNS = frozenset({"bucket", "partition", "offset", "epoch", "control"})


def read_control_rows(spark: SparkSession, table: TableRef, at: int | None = None) -> list[dict[str, Any]]:
    """Read silver's control rows, now or at a version that is within the table's retention."""
    if at is not None:
        read_retained(spark, table, at)  # Raises NotFound for an expired version.
    return collect_control_rows(open_table(spark, table, at))


def has_control_columns(columns: Iterable[str]) -> bool:
    """Return whether the columns can hold control rows. If not, an unrelated table has replaced the latest table."""
    return CONTROL_COLUMNS.issubset(columns)


def collect_control_rows(silver: TableReader) -> list[dict[str, Any]]:
    """Read the control rows of an opened table."""
    if not has_control_columns(silver.columns):
        return []
    return silver.select(f"SELECT `partition`, `offset`, epoch, control FROM t WHERE bucket = {CONTROL_BUCKET}")


def read_last_merge_time(spark: SparkSession, table: TableRef, at: int | None = None) -> int | None:
    """Return the time of the last merge in milliseconds, or None if unknown."""
    query = f"SELECT max(unix_millis(merged_at)) AS ms FROM t WHERE bucket = {CONTROL_BUCKET}"
    merged_at: int | None = open_table(spark, table, at).select(query)[0]["ms"]
    return merged_at


def parse_control(row: Row | Mapping[str, Any]) -> dict[str, Any]:
    """Parse a control row's JSON. Return an empty dict if it is invalid."""
    with contextlib.suppress(TypeError, ValueError):
        content = json.loads(row["control"])
        return content if isinstance(content, dict) else {}
    return {}


def compute_fingerprint(rows: Iterable[Iterable[Any]]) -> str:
    """Hash the fields of all control rows, valid or not, as `build_fingerprint_sql` does. Both skip NULL fields."""
    texts = sorted(" ".join(str(field) for field in row if field is not None) for row in rows)
    return hashlib.sha256("\n".join(texts).encode()).hexdigest()


def build_fingerprint_sql(condition: str = "true", window: str = "") -> str:
    """Build the aggregate that hashes the control rows which meet a condition, optionally over a window."""
    texts = f"collect_list(if({condition}, concat_ws(' ', `partition`, `offset`, epoch, control), NULL))"
    over = f" OVER ({window})" if window else ""
    return f"sha2(concat_ws(chr(10), sort_array({texts}{over})), 256)"
