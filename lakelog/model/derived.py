"""The record headers that tell which parts of a record lakelog derived from the topic's rows.

`PARTIAL` marks a partial update. Its value is JSON with the fields of `PARTIAL_FIELDS`:

- ``columns``: the value fields that the update set. The others were filled in.
- ``ignore_nulls``: true if its NULL fields counted as absent.
- ``routed``: true if it had no partition, in a topic with several.

`VERSION` marks a record whose version does not date a change at the source. Its value is the origin of the version.

`DUMP_TIME` has the time of the dump that a record came from, in ISO 8601, and is empty if that dump had no date.
`CHANGE_TIME` has the time of any other change at its source: that of its commit, or the date of its file. Only the
history uses these two.

`FLAGGED` marks a delete that its source has flagged in the topic's ``soft.delete.column``. Its value is JSON with the
fields of `FLAGGED_FIELDS`:

- ``micros``: the time in that column, in microseconds since 1970, if it has one.
- ``keeps``: the value fields that stay as they are if the key has a row. The record sets the others. If this is
  missing, the record has no values, and sets only the ordering columns.

`KEPT` marks a record that a backfill has copied because its file was gone. Its value is the digest of that file.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.model import history_settings
from lakelog.model.changes import TRUNCATE_HEADER
from lakelog.model.config import TopicConfig
from lakelog.model.records import HEADERS
from lakelog.model.spark_functions import F

if TYPE_CHECKING:
    from pyspark.sql import Column

PARTIAL = "lakelog.partial"
VERSION = "lakelog.version"
DUMP_TIME = "lakelog.dump.time"
CHANGE_TIME = "lakelog.change.time"
FLAGGED = "lakelog.flagged"
KEPT = "lakelog.kept"
FLAGGED_FIELDS = "micros BIGINT, keeps ARRAY<STRING>"
TIME_HEADERS = (DUMP_TIME, CHANGE_TIME)
PARTIAL_FIELDS = "columns ARRAY<STRING>, ignore_nulls BOOLEAN, routed BOOLEAN"
# The version is that of the key's previous record; the time of a sync; or that of an unchanged row in a dump.
INHERITED = "inherited"
CLOCK = "clock"
CONFIRMED = "confirmed"
HAS_DERIVED_VERSION = f"coalesce(exists(headers, header -> header.key = '{VERSION}'), false)"
# What remains of a tombstone's headers when only its version is remembered. A later dump needs the version's origin.
# A delete that was made from a TRUNCATE has only lakelog's headers, which keep older changes of any key out.
REMEMBERED_HEADERS = (
    f"CASE WHEN exists({{0}}, header -> header.key = '{TRUNCATE_HEADER}') THEN {{0}}"
    f" WHEN exists({{0}}, header -> header.key = '{VERSION}')"
    f" THEN filter({{0}}, header -> header.key = '{VERSION}') END"
)


def read_header(name: str) -> Column:
    """Return the text of the last header with this name in ``headers``, or NULL."""
    matching = F.filter("headers", lambda header: header["key"] == F.lit(name))
    return F.try_element_at(matching, F.lit(-1))["value"].cast("string")


def add_header(headers: Column, name: str, value: Column) -> Column:
    """Append a header, unless ``value`` is NULL."""
    header = F.struct(F.lit(name).alias("key"), value.cast("binary").alias("value"))
    return F.when(value.isNull(), headers).otherwise(
        F.array_append(F.coalesce(headers, F.array().cast(HEADERS)), header)
    )


def records_times(config: TopicConfig) -> bool:
    """Return whether appends store when each change happened at its source, so that the history can use that."""
    return config.flag(history_settings.KEEP) or config.flag(history_settings.TIME)


def format_time(micros: Column) -> Column:
    """Format microseconds since 1970 for one of the `TIME_HEADERS`, whatever the session's time zone."""
    in_utc = F.expr("TIMESTAMP_NTZ '1970-01-01 00:00:00'") + F.expr("make_dt_interval(0, 0, 0, 0.000001)") * micros
    return F.concat(F.replace(in_utc.cast("string"), F.lit(" "), F.lit("T")), F.lit("+00:00"))


def remove_headers(headers: Column, *names: str) -> Column:
    """Remove the headers with these names. If those were the only ones, the result is NULL."""
    others = F.filter(headers, lambda header: ~F.coalesce(header["key"].isin(*names), F.lit(False)))
    return F.when((F.size(others) > 0) | (F.size(headers) == 0), others)


def read_partial() -> Column:
    """Parse the `PARTIAL` header in ``headers``. The result is NULL for a complete record."""
    return F.from_json(read_header(PARTIAL), PARTIAL_FIELDS)


def mark_partial(
    headers: Column, condition: Column, *, columns: Column, ignore_nulls: Column, routed: Column
) -> Column:
    """Replace the `PARTIAL` header of the records that meet the condition, and remove that of the others."""
    flags = (F.when(flag, True).alias(name) for name, flag in (("ignore_nulls", ignore_nulls), ("routed", routed)))
    text = F.to_json(F.struct(columns.alias("columns"), *flags), {"ignoreNullFields": "true"})
    return add_header(remove_headers(headers, PARTIAL), PARTIAL, F.when(condition, text))


def read_flagged() -> Column:
    """Parse the `FLAGGED` header in ``headers``. The result is NULL for any other record."""
    return F.when(F.col("tombstone"), F.from_json(read_header(FLAGGED), FLAGGED_FIELDS))


def mark_flagged(headers: Column, condition: Column, *, micros: Column, keeps: Column) -> Column:
    """Add the `FLAGGED` header to the records that meet the condition."""
    text = F.to_json(F.struct(micros.alias("micros"), keeps.alias("keeps")), {"ignoreNullFields": "true"})
    return add_header(headers, FLAGGED, F.when(condition, text))
