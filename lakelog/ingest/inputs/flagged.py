"""Recognize the deletes that a source flags in the topic's own ``soft.delete.column``. See `derived.FLAGGED`.

`mark_rows` runs inside the mapping, where the source's column still exists. `mark_records` then turns its result into
the header, or into a hazard under ``soft.delete.values=fail``.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

from lakelog.ingest.columns import build_names_sql, fold_name, list_names
from lakelog.ingest.inputs.tabular import CORRUPT, EXTRA, INTERNAL, SRC, TabularInput, flatten_type, get_column
from lakelog.ingest.request import IGNORED_VALUES, Request
from lakelog.ingest.values.conversion import convert_timestamp
from lakelog.ingest.values.texts import describe_mismatch, parse_text
from lakelog.model import derived, soft_deletes
from lakelog.model.column_settings import TIME_TYPES, select_columns
from lakelog.model.config import CHANGE_ONLY_COLUMNS, INSERT_ONLY_COLUMNS, KEPT_COLUMNS
from lakelog.model.mapping import RowMapping, find_references, parse_output_name
from lakelog.model.names import quote_identifier, quote_literal
from lakelog.model.records import FLAT_FIELDS, UNUSED_FIELD, Types
from lakelog.model.soft_deletes import Flag
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog

if TYPE_CHECKING:
    from pyspark.sql import Column
    from pyspark.sql.types import DataType

# A column of the request: NULL, or for a flagged record its time in ``micros`` and whether it ``has_values``.
FLAGGED = "flagged"
# A column of the mapping: whatever values the row has are meant for the table.
MAY_HAVE_VALUES = f"{INTERNAL}may_have_values"


class OwnFlag(NamedTuple):
    """A flag that the source sets itself.

    Attributes:
        ordering: The topic's ordering columns, which even a delete without values has.
        change_only: Its change-only columns, which describe a change and not the row.
        is_followed: The topic publishes the values and times of flagged records. Otherwise it stops at one.
    """

    flag: Flag
    ordering: Collection[str]
    change_only: Collection[str]
    is_followed: bool


def find_own_flag(log: TopicLog, mapping: RowMapping) -> OwnFlag | None:
    """Return the topic's flag if ``delete_when`` reads it, unless the user has chosen to keep the stored values."""
    flag = Flag.parse(log.config.text(soft_deletes.SETTING))
    if flag is None or not flag.is_read_by(mapping.delete_when) or not hasattr(log.types.value, "names"):
        return None
    choice = log.config.text(soft_deletes.VALUES)
    if choice == soft_deletes.STORED:
        return None
    change_only = select_columns(log, CHANGE_ONLY_COLUMNS)
    return OwnFlag(flag, log.rule.columns, change_only, is_followed=choice == soft_deletes.SOURCE)


def mark_rows(
    table: TabularInput, mapping: RowMapping, types: Types, own: OwnFlag, *, is_deleted: Column
) -> TabularInput:
    """Add `FLAGGED` to the rows that are deletes, and whose flag is set. A time that cannot be read is a problem.

    Args:
        table: Rows with `MAY_HAVE_VALUES`.
        is_deleted: The row is valid, and matches ``delete_when``.
    """
    name = next((name for name in table.columns if name.lower() == own.flag.name.lower()), None)
    if name is None:
        return table
    text = F.trim(F.col(quote_identifier(name)).cast("string"))
    truth = text.try_cast("boolean")
    is_flagged = is_deleted & (text != "") & ~truth.eqNullSafe(False)
    micros = F.lit(None).cast("bigint")
    columns = {}
    if own.is_followed and (own.flag.is_time or table.columns[name].typeName() in TIME_TYPES):
        micros = _read_micros(table, name, text)
        problem = describe_mismatch(F.lit(name), text, "timestamp", table.origin.formats)
        is_unreadable = is_flagged & truth.isNull() & micros.isNull()
        columns[CORRUPT] = F.coalesce(get_column(table.rows, CORRUPT, "string"), F.when(is_unreadable, problem))
    has_values = F.coalesce(F.col(MAY_HAVE_VALUES) & _has_values(table, mapping, types, own), F.lit(False))
    columns[EXTRA + FLAGGED] = F.when(is_flagged, F.struct(micros.alias("micros"), has_values.alias("has_values")))
    return table.with_rows(table.rows.withColumns(columns))


def _read_micros(table: TabularInput, name: str, text: Column) -> Column:
    """Read a column as microseconds since 1970. The size of a number tells its unit."""
    data_type = table.columns[name]
    if data_type.typeName() in TIME_TYPES:
        return F.unix_micros(convert_timestamp(F.col(quote_identifier(name)), data_type, name, text=False)[0])
    formats = table.origin.formats
    parsed = F.unix_micros(parse_text(text, "timestamp", formats))
    day = F.unix_date(parse_text(text, "date", formats)).cast("bigint") * 86_400_000_000
    digits = F.when(text.rlike(soft_deletes.EPOCH), F.rpad(text, 16, "0"))
    return F.coalesce(parsed, day, digits.cast("bigint"))


def _has_values(table: TabularInput, mapping: RowMapping, types: Types, own: OwnFlag) -> Column:
    """Test whether a row has more than its key, its version, the marks of a delete and facts about its delivery.

    This looks at the input, so that a constant in ``select`` does not count.
    """
    keys = flatten_type("key", types.key)
    others = {name.lower() for name in (*keys, *own.ordering, *FLAT_FIELDS, UNUSED_FIELD, own.flag.name)}
    values = [name for name in list_names("value", types.value) if name.lower() not in others]
    # Tools add columns such as _airbyte_extracted_at to every record, also to a delete that has only its key.
    metadata = [name for name in values if name.startswith("_") or name in own.change_only]
    if metadata != values:
        others |= {name.lower() for name in metadata}
        values = [name for name in values if name not in metadata]
    computed = [item for item in mapping.computed if parse_output_name(item).lower() not in others]
    read = {*mapping.trace_columns(dict.fromkeys(values)), *(path[0] for path in find_references(*computed))}
    marks = {*mapping.trace_columns(dict.fromkeys([*keys, *own.ordering])), *FLAT_FIELDS}
    marks |= {path[0] for path in find_references(mapping.delete_when)}
    wanted = set(map(fold_name, read)) - set(map(fold_name, marks))
    tests = [
        f"{quote_identifier(name)} {_build_is_set_sql(kind)} AND NOT {_build_is_folder_sql(name)}"
        for name, kind in table.columns.items()
        if fold_name(name) in wanted
    ]
    # The row of a topic without other columns is complete with its key.
    is_complete = f"array_min(array({', '.join(['true', *map(_build_is_folder_sql, values)])}))"
    return F.expr(f"array_contains(array({', '.join([*tests, is_complete])}), true)")


def _build_is_set_sql(data_type: DataType) -> str:
    return "!= ''" if data_type.typeName() == "string" else "IS NOT NULL"


def _build_is_folder_sql(name: str) -> str:
    """Build the condition that a row has a column from a folder of its file, such as ``dt=2026-05-06``."""
    return f"(contains(lower({SRC}), {quote_literal(f'/{name.lower()}=')}) IS TRUE)"


def mark_records(log: TopicLog, request: Request, mapping: RowMapping, own: OwnFlag) -> Request:
    """Replace the column `FLAGGED` with the header `derived.FLAGGED`, or with `IGNORED_VALUES`."""
    rows = request.rows
    if FLAGGED not in rows.columns:
        return request
    flagged = F.col(FLAGGED)
    if not own.is_followed:
        rows = rows.withColumn(IGNORED_VALUES, F.when(flagged["has_values"], _describe_ignored(own.flag)))
        return replace(request, rows=rows.drop(FLAGGED))
    nullable = list_names("value", log.types.value) if mapping.ignore_nulls else select_columns(log, KEPT_COLUMNS)
    nulls = [F.when(F.col("value")[name].isNull(), name) for name in nullable]
    absent = F.coalesce(get_column(rows, "absent", "array<string>"), F.expr(build_names_sql([])))
    insert_only = F.expr(build_names_sql(select_columns(log, INSERT_ONLY_COLUMNS)))
    keeps = F.array_distinct(F.concat(absent, insert_only, F.array_compact(F.array(*nulls).cast("array<string>"))))
    headers = derived.mark_flagged(
        F.col("headers"), flagged.isNotNull(), micros=flagged["micros"], keeps=F.when(flagged["has_values"], keeps)
    )
    return replace(request, rows=rows.withColumn("headers", headers).drop(FLAGGED))


def _describe_ignored(flag: Flag) -> str:
    return (
        f"Rows that the source has flagged in {flag.name} would keep their earlier values, and would not be published"
        " if their key is new."
    )
