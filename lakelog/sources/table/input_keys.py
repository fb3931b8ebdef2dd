"""Find the topic's keys in the rows of a table that has a transform, without calling the function.

The function must leave the key unchanged (`require_same_keys`), so only the part of ``select`` that makes the key
applies. The rest of the mapping is written for the function's result.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest.columns import fold_name
from lakelog.ingest.inputs.mapping import translate_mapping_errors
from lakelog.ingest.inputs.tabular import INTERNAL, flatten_type
from lakelog.ingest.transforms.removed_keys import KEY_ADVICE, list_key_inputs, list_key_items
from lakelog.latest.lookup import KeySet
from lakelog.model.names import quote_identifier
from lakelog.model.records import Types
from lakelog.model.spark_functions import F
from lakelog.sources.table.settings import TableSettings
from lakelog.sources.table.versions import align_columns
from lakelog.storage import frames
from lakelog.storage.change_feed import Changes
from lakelog.storage.joins import hint_shuffle

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

# The topic's key, and a struct of the table's columns from which it is computed.
KEY = f"{INTERNAL}key"
INPUTS = f"{INTERNAL}inputs"


def find_removed_keys(changes: Changes, table: DataFrame, types: Types, source: TableSettings) -> DataFrame | None:
    """Return `KEY` and `INPUTS` for each key that has left the table, or None if every key was added back.

    Cost: as for `changes.RemovedKeys`.
    """
    removed, added, current = (
        _select_keys(align_columns(rows, changes.added), types, source)
        for rows in (changes.removed, changes.added, table)
    )
    with translate_mapping_errors(source.mapping):
        candidates = removed.join(hint_shuffle(added), KEY, "left_anti").dropDuplicates([KEY])
        candidates = frames.checkpoint_lazily(candidates, ordered=False)
        keys = KeySet.collect(candidates.select(F.col(KEY).alias("key")), types.key)
        if not keys.count:
            return None
        remaining = keys.scan(current.select(F.col(KEY).alias("key"))).distinct().toDF(KEY)
        return frames.checkpoint_lazily(candidates.join(keys.hint_join(remaining), KEY, "left_anti"), ordered=False)


def has_repeated_keys(rows: DataFrame, types: Types, source: TableSettings) -> bool:
    """Return whether several rows have the same key. Cost: one Spark job that groups the keys."""
    with translate_mapping_errors(source.mapping):
        return not _select_keys(rows, types, source).groupBy(KEY).count().filter("count > 1").isEmpty()


def select_inputs(removed: DataFrame) -> DataFrame:
    """Return the result of `find_removed_keys` as the table's own columns, to which the mapping applies."""
    return removed.select(f"{INPUTS}.*")


def build_tombstones(removed: DataFrame, types: Types) -> DataFrame:
    """Return the result of `find_removed_keys` as records, which need no mapping."""
    value = F.lit(None).cast(types.value)
    return removed.select(F.col(KEY).alias("key"), value.alias("value"), F.lit(True).alias("tombstone"))


def _select_keys(rows: DataFrame, types: Types, source: TableSettings) -> DataFrame:
    """Select `KEY` and `INPUTS`, except for rows whose key the topic cannot have. The function drops those."""
    from pyspark.errors import AnalysisException
    from pyspark.sql.types import StructType

    fields = flatten_type("key", types.key)
    inputs = ", ".join(map(quote_identifier, list_key_inputs(source.mapping, fields, rows.columns)))
    try:
        items = list_key_items(source.mapping, fields, rows.columns)
        computed = rows.selectExpr(f"struct({inputs}) AS {INPUTS}", *items)
        spellings = {fold_name(name): name for name in computed.columns}
    except AnalysisException as error:
        raise InvalidRequest(
            f"The key {', '.join(fields)} cannot be computed from the columns of {source}, so its removed rows cannot"
            f" bypass the transform {source.transform}.",
            effect=NOTHING_WRITTEN,
            fix=KEY_ADVICE,
        ) from error
    parts = []
    fits = F.lit(True)
    has_value = F.lit(False)
    for name, data_type in fields.items():
        original = F.col(quote_identifier(spellings[fold_name(name)]))
        converted = original.try_cast(data_type)
        parts.append(converted.alias(name))
        fits &= converted.isNotNull() | original.isNull()
        has_value |= converted.isNotNull()
    key = F.struct(*parts) if isinstance(types.key, StructType) else parts[0]
    return computed.filter(fits & has_value).select(key.alias(KEY), INPUTS)
