"""Let the keys that have left a Delta table bypass its transform, and check that the function leaves keys unchanged."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING

from lakelog.ingest.columns import fold_name
from lakelog.ingest.inputs.tabular import LINE, NO_VALUE, SRC, flatten_type
from lakelog.ingest.transforms.failures import reject_result
from lakelog.model.mapping import RowMapping, find_references, parse_output_name
from lakelog.model.names import quote_identifier
from lakelog.model.records import Types
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.transform import Transform

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

KEY_ADVICE = (
    "Change the key in select, which also applies to removed rows. If they should delete no key, set removed_rows to"
    " ignore."
)


def list_key_items(mapping: RowMapping, key: Collection[str], columns: Collection[str]) -> list[str]:
    """List the select items that compute the ``key`` fields from ``columns``, after the items that they read."""
    spellings = {fold_name(name): name for name in columns}
    named = {fold_name(parse_output_name(item)): item for item in mapping.select if not item.startswith("*")}
    items = []
    for field in key:
        if item := named.get(fold_name(field)):
            items += [*mapping.list_earlier(item, columns), item]
        else:
            items.append(quote_identifier(spellings.get(fold_name(field), field)))
    return list(dict.fromkeys(items))


def list_key_inputs(mapping: RowMapping, key: Collection[str], columns: Collection[str]) -> list[str]:
    """List those of the ``columns`` from which the ``key`` fields are computed."""
    read = {fold_name(path[0]) for path in find_references(*list_key_items(mapping, key, columns))}
    return [name for name in columns if fold_name(name) in read]


def require_same_keys(
    transform: Transform, given: DataFrame, result: DataFrame, mapping: RowMapping, types: Types
) -> None:
    """Raise `InvalidRequest` if a function's result has a key that its input lacks. A delete would miss that row.

    Keys are compared as text, so the function may change their types. Cost: one Spark job.
    """
    names = list_key_inputs(mapping, flatten_type("key", types.key), result.columns)
    consequence = "Removed rows bypass the function, so they would not delete such rows."
    originals = {fold_name(name): name for name in given.columns}
    if added := [name for name in names if fold_name(name) not in originals]:
        problem = f"adds {', '.join(added)}, which the key needs. {consequence}"
        raise reject_result(transform, problem, KEY_ADVICE)
    if not names:
        # The append reports the missing key.
        return
    before = _select_texts(given, [originals[fold_name(name)] for name in names])
    if count := _select_texts(result, names).join(before, "texts", "left_anti").count():
        problem = f"changed the key {', '.join(names)} of {format_count(count, 'row')}. {consequence}"
        raise reject_result(transform, problem, KEY_ADVICE)


def _select_texts(rows: DataFrame, names: Sequence[str]) -> DataFrame:
    """Select some columns as one array, in which NULLs are equal."""
    return rows.select(F.array(*(F.col(quote_identifier(name)).cast("string") for name in names)).alias("texts"))


def add_tombstones(result: DataFrame, removed: DataFrame, delivery: str | None) -> DataFrame:
    """Add a delete without a value to a function's result for each ``removed`` row, which has only the key's inputs."""
    fields = {fold_name(field.name): field for field in result.schema}
    kept = {name: fields[fold_name(name)] for name in removed.columns if fold_name(name) in fields}
    tombstones = removed.select(
        *(F.col(quote_identifier(name)).try_cast(field.dataType).alias(field.name) for name, field in kept.items()),
        F.lit(delivery).alias(SRC),
        F.lit(0).cast("bigint").alias(LINE),
        F.lit(True).alias(NO_VALUE),
        F.lit(True).alias("_tombstone"),
    )
    return result.withColumn(NO_VALUE, F.lit(False)).unionByName(tombstones, allowMissingColumns=True)
