"""Find the columns in which a source's records differ from the rows that the old job has made of them."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING, Any

from lakelog.comparison.pairing import join_by_key
from lakelog.ingest.columns import fold_name
from lakelog.model.equality import build_comparable_sql
from lakelog.model.names import quote_identifier
from lakelog.model.results.previews import ColumnDifferences
from lakelog.model.spark_functions import F

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


def compare_columns(
    records: DataFrame, rows: DataFrame, *, order: Sequence[str] = (), ignored: Collection[str] = ()
) -> ColumnDifferences:
    """Count for each column the rows whose value is in no record of their key.

    It is unknown which record the job applied last, so any of them may explain a value. With ordering columns that the
    table has, only the records with the row's own ordering value count.

    Args:
        records: The rows of a request.
        rows: The ``key`` and ``value`` of the table's rows, in the same types. The value may lack ordering columns.
        order: The ordering columns.

    Cost: one join.
    """
    value_type: Any = rows.schema["value"].dataType
    fields = {fold_name(field.name): field for field in value_type}

    def build_equality(name: str) -> str:
        field = fields[name]
        sides = (f"{side}.{quote_identifier(field.name)}" for side in ("value", "row"))
        return " <=> ".join(build_comparable_sql(side, field.dataType) for side in sides)

    skipped = set(map(fold_name, ignored))
    names = [name for name in fields if name not in skipped]
    versions = [name for name in map(fold_name, order) if name in names]
    is_upsert = "NOT tombstone AND value IS NOT NULL"
    is_compared = " AND ".join([is_upsert, "row IS NOT NULL", *map(build_equality, versions)])
    valid = records.filter("problem IS NULL AND key IS NOT NULL").select("key", "value", "tombstone")
    pairs = join_by_key(valid, rows.selectExpr("key", "value AS row"), "left")
    keys = pairs.groupBy("key").agg(
        F.expr(f"some({is_upsert}) AND (some(row IS NOT NULL) OR every({is_upsert})) AS is_live"),
        F.expr("some(row IS NOT NULL) AS is_found"),
        F.expr(f"some({is_compared}) AS is_compared"),
        *[F.expr(f"some({is_compared} AND {build_equality(name)}) AS c{index}") for index, name in enumerate(names)],
    )
    live, found, compared, *differing = (
        keys.filter("is_live")
        .selectExpr(
            "count(*)",
            "count_if(is_found)",
            "count_if(is_compared)",
            *[f"count_if(is_compared AND NOT c{index})" for index in range(len(names))],
        )
        .collect()[0]
    )
    columns = {fields[name].name: count for name, count in zip(names, differing, strict=True) if count}
    return ColumnDifferences(live, found, compared, columns)
