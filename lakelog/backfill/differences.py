"""Compare the rows that readers have with those that a backfilled topic would publish."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

from lakelog.ingest.values.texts import is_number
from lakelog.model.equality import build_comparable_sql
from lakelog.model.names import quote_identifier
from lakelog.model.results.backfills import RowDifferences
from lakelog.model.spark_functions import F
from lakelog.publishing.changes import MAX_FILTERED_CHANGES, build_key_hash_sql
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, Row
    from pyspark.sql.types import DataType

KINDS = ("changed", "added", "removed")
EXAMPLES_PER_KIND = 3
MAX_VALUE_LENGTH = 60


class Comparison(NamedTuple):
    """The differences, and the hashes of their keys if those are few, and both sides have the same columns."""

    differences: RowDifferences
    hashes: list[int] | None


def compare_rows(old: DataFrame, new: DataFrame, keys: Sequence[str]) -> Comparison:
    """Count the differences, and describe a few. Call this inside `lost_executors.repeat_if_lost`.

    ``keys`` are the key columns of both topics. Rows are paired by those that both sides have, so that a finer key
    shows as added rows and a coarser one as removed rows.

    Cost: one join of both sides, whose differing rows are kept for the examples, and a count of the new rows.
    """
    old_fields = {field.name.lower(): field for field in old.schema}
    new_fields = {field.name.lower(): field for field in new.schema}
    common = [name for name in new_fields if name in old_fields]
    paired = [index for index, name in enumerate(common) if name in map(str.lower, keys)]
    compared = [index for index in range(len(common)) if index not in paired]
    names = [new_fields[name].name for name in common]
    same = [
        _build_same_sql(index, old_fields[name].dataType, new_fields[name].dataType)
        for index, name in enumerate(common)
    ]

    def select(rows: DataFrame, side: str) -> DataFrame:
        columns = [f"{quote_identifier(name)} AS {side}{index}" for index, name in enumerate(common)]
        return rows.selectExpr(f"true AS is_{side}", *columns)

    condition = " AND ".join(same[index] for index in paired) or "is_old != is_new"
    pairs = select(old, "old").join(select(new, "new"), F.expr(condition), "full")
    differing = ", ".join(f"if({same[index]}, NULL, {index})" for index in compared)
    pairs = pairs.withColumn("differing", F.expr(f"array_compact(CAST(array({differing}) AS ARRAY<INT>))"))
    pairs = pairs.withColumn(
        "kind",
        F.expr(
            "CASE WHEN is_old IS NULL THEN 'added' WHEN is_new IS NULL THEN 'removed'"
            " WHEN size(differing) > 0 THEN 'changed' END"
        ),
    )
    texts = [f"{_build_texts_sql(side, len(common), paired)} AS {side}" for side in ("old", "new")]
    old_types = {name: field.dataType.simpleString() for name, field in old_fields.items()}
    has_same_columns = old_types == {name: field.dataType.simpleString() for name, field in new_fields.items()}
    key_hash = "NULL"
    if has_same_columns:
        key_hash = build_key_hash_sql([f"if(is_new, new{index}, old{index})" for index in paired])
    rows = pairs.filter("kind IS NOT NULL").selectExpr("kind", "differing", *texts, f"bigint({key_hash}) AS key_hash")
    rows = frames.checkpoint_lazily(rows, ordered=False)
    counts = rows.selectExpr(
        *(f"count_if(kind = '{kind}') AS {kind}" for kind in KINDS),
        *(f"count_if(kind = 'changed' AND array_contains(differing, {index})) AS c{index}" for index in compared),
    ).collect()[0]
    found = [kind for kind in KINDS if counts[kind]]
    examples = _collect_examples(rows, found) if found and paired else []
    hashes = None
    if has_same_columns and sum(counts[kind] for kind in KINDS) <= MAX_FILTERED_CHANGES:
        hashes = [row[0] for row in rows.select("key_hash").collect()] if found else []
    differences = RowDifferences(
        rows=new.count(),
        added=counts["added"],
        removed=counts["removed"],
        changed=counts["changed"],
        columns={names[index]: counts[f"c{index}"] for index in compared if counts[f"c{index}"]},
        added_columns=[field.name for name, field in new_fields.items() if name not in old_fields],
        removed_columns=[field.name for name, field in old_fields.items() if name not in new_fields],
        examples=[_describe_example(row, names, paired) for row in examples],
    )
    return Comparison(differences, hashes)


def _build_same_sql(index: int, old: DataType, new: DataType) -> str:
    """Build the condition that a column has the same value on both sides. Different types compare as text."""
    sides = (f"old{index}", f"new{index}")
    if old.simpleString() == new.simpleString():
        return " <=> ".join(build_comparable_sql(side, new) for side in sides)
    if is_number(old.simpleString()) and is_number(new.simpleString()):
        return " <=> ".join(sides)
    return " <=> ".join(f"CAST({side} AS STRING)" for side in sides)


def _build_texts_sql(side: str, width: int, keys: Sequence[int]) -> str:
    """Build the array of a side's values as text. It has only those that an example would show."""
    cells = []
    for index in range(width):
        text = f"left(CAST({side}{index} AS STRING), {MAX_VALUE_LENGTH})"
        cells.append(
            text if index in keys else f"if(kind = 'changed' AND array_contains(differing, {index}), {text}, NULL)"
        )
    return f"array({', '.join(cells)})"


def _collect_examples(rows: DataFrame, kinds: Sequence[str]) -> list[Row]:
    rows = rows.drop("key_hash")
    parts = [rows.filter(F.col("kind") == kind).limit(EXAMPLES_PER_KIND) for kind in kinds]
    return sorted(frames.union_all(parts).collect(), key=lambda row: (KINDS.index(row["kind"]), str(row[2:])))


def _describe_example(row: Row, names: Sequence[str], keys: Sequence[int]) -> str:
    old = ["NULL" if text is None else text for text in row["old"]]
    new = ["NULL" if text is None else text for text in row["new"]]
    shown = old if row["kind"] == "removed" else new
    key = ", ".join(f"{names[index]}={shown[index]}" for index in keys)
    if row["kind"] != "changed":
        return f"{key}: {row['kind']}"
    changes = [f"{names[index]} {old[index]} -> {new[index]}" for index in row["differing"]]
    return f"{key}: {', '.join(changes)}"
