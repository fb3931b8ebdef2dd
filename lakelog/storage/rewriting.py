"""Overwrite a table with its own rows, without losing what another writer has just added.

A DataFrame keeps the columns that the table had when it was analyzed, but reads the files that it has when the
statement runs. If a writer adds a column and fills it in between, Delta writes those rows back with NULL in it.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from lakelog.errors import NOTHING_WRITTEN, Conflict
from lakelog.model.names import TableRef, quote_identifier
from lakelog.model.spark_functions import F
from lakelog.storage import tables
from lakelog.storage.lock import table_lock
from lakelog.storage.markers import has_error_marker, raise_marker
from lakelog.storage.statement import plan_once

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame, SparkSession

NEW_FILE = "LAKELOG_NEW_FILE"
FILE_HASH = "_lakelog_file"


def rewrite_rows(
    spark: SparkSession,
    table: TableRef,
    arrange: Callable[[DataFrame], DataFrame],
    where: Column | str,
    *,
    conf: Mapping[str, str],
    is_change: bool = False,
) -> int:
    """Write the rows that match ``where`` again, as ``arrange`` divides and orders them, and return the version.

    The files are listed before the columns are read, and the statement accepts no other file. That also holds on
    storage without locks. Unless ``is_change``, streams and the change data feed skip the commit.

    Raises:
        Conflict: Another writer committed meanwhile. The table is unchanged.
    """
    with table_lock(spark, table), tables.translate_errors(table):
        with plan_once(spark):
            listed = tables.read_analyzed(spark, table).filter(where)
            known = [row[0] for row in listed.select(_hash_file_name(listed)).distinct().collect()]
        rows = tables.read_analyzed(spark, table).filter(where)
        # The column keeps Spark from applying the condition to empty files, which were not listed.
        abort = raise_marker(NEW_FILE, F.col(quote_identifier(rows.columns[-1])).isNull()).cast("boolean")
        named = rows.select("*", _hash_file_name(rows).alias(FILE_HASH))
        guarded = named.filter(F.when(F.col(FILE_HASH).isin(known), True).otherwise(abort)).drop(FILE_HASH)
        try:
            return tables.replace(
                arrange(guarded),
                table,
                where,
                user_metadata=json.dumps({"lakelog": "maintain"}),
                options={"dataChange": str(is_change).lower()},
                conf=conf,
            )
        except Exception as error:
            if not has_error_marker(error, NEW_FILE):
                raise
            raise Conflict(
                f"{table}: another writer committed during the rewrite.", effect=NOTHING_WRITTEN, fix="Try again."
            ) from error


def _hash_file_name(rows: DataFrame) -> Column:
    # Spark makes way for a column of the same name. Over Spark Connect, a write cannot resolve `metadataColumn`.
    name = "_metadata"
    while name in map(str.lower, rows.columns):
        name = f"_{name}"
    return F.xxhash64(f"{name}.file_name")
