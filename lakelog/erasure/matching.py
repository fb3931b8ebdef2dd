"""Find the keys whose rows meet a condition, such as a person's email address."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.erasure.occurrences import list_lasting_snapshots
from lakelog.erasure.targets import NOTHING_ERASED
from lakelog.errors import InvalidRequest, NotFound
from lakelog.ingest.inputs.mapping import translate_mapping_errors
from lakelog.latest import fresh
from lakelog.model.json_values import to_json_value
from lakelog.model.mapping import RowMapping
from lakelog.model.records import build_not_null_sql, list_flat_columns
from lakelog.model.spark_functions import F
from lakelog.model.sql_tokens import escape_variables
from lakelog.model.topic_log import TopicLog
from lakelog.model.widening import widen_column
from lakelog.quality import quarantine
from lakelog.snapshots import time_travel
from lakelog.storage import frames, tables
from lakelog.storage.errors import summarize_error

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

# The driver holds the keys of an erasure, and its queries list their digests.
MAX_KEYS = 100_000
# Columns beside the user's, which may have any other name.
KEY = "__lakelog_key"
IS_LIVE = "__lakelog_is_live"


class Matches(NamedTuple):
    """The keys to erase, and the live keys that met the condition only in another row. Both are JSON values."""

    keys: list[Any]
    spared: list[Any]


def find_matches(log: TopicLog, where: str, *, waiting: Sequence[DataFrame] = ()) -> Matches:
    """Search the current rows, the log, the quarantine, the lasting snapshots and the ``waiting`` records of sources.

    A live key matches only by its current row, because the key may have passed to someone else. Any row counts for a
    key that is not live.

    Raises:
        InvalidRequest: The condition is invalid, or too many keys match.
    """
    from pyspark.errors import AnalysisException

    state = fresh.read_topic_state(log)
    current = fresh.read_fresh_rows(log, state)
    others = [fresh.plan_pinned_query(log, fresh.build_records_sql(log, state.end.version)), *_read_other_rows(log)]
    parts = [_flatten(log, current, "NOT tombstone"), *(_flatten(log, rows, "false") for rows in (*others, *waiting))]
    rows = frames.union_all(parts)
    try:
        matching = rows.filter(escape_variables(where)).groupBy(KEY).agg(F.max(IS_LIVE).alias("matches_now"))
        # Force analysis, which is lazy over Spark Connect.
        matching.schema  # noqa: B018
    except AnalysisException as error:
        reason = summarize_error(error).partition(" Did you mean")[0].partition(" SQLSTATE")[0]
        names = ", ".join(name for name, _, _ in list_flat_columns(log.types.key, log.types.value))
        raise InvalidRequest(
            f"Invalid condition {where!r}: {reason}", effect=NOTHING_ERASED, fix=f"Columns: {names}."
        ) from error
    live = current.filter("NOT tombstone").selectExpr(f"key AS {KEY}", "true AS is_live")
    judged = matching.join(live, KEY, "left").selectExpr(KEY, "matches_now OR is_live IS NULL AS is_chosen")
    with tables.translate_errors(log.name), translate_mapping_errors(RowMapping(where=where)):
        found = frames.prepare_for_collect(judged.distinct().orderBy(KEY).limit(MAX_KEYS + 1)).collect()
    require_few_enough(len(found))
    return Matches(
        keys=[to_json_value(key, log.types.key) for key, is_chosen in found if is_chosen],
        spared=[to_json_value(key, log.types.key) for key, is_chosen in found if not is_chosen],
    )


def require_few_enough(count: int) -> None:
    """Raise `InvalidRequest` for more than `MAX_KEYS` keys."""
    if count > MAX_KEYS:
        raise InvalidRequest(
            f"An erasure takes at most {MAX_KEYS:,} keys.",
            effect=NOTHING_ERASED,
            fix="Split the list, or narrow the condition.",
        )


def _read_other_rows(log: TopicLog) -> list[DataFrame]:
    """Read the places that can have a row after compaction has removed it from the log."""
    parts = [quarantine.read_rows(log)] if quarantine.exists(log) else []
    for entry in list_lasting_snapshots(log):
        # A lost snapshot has no rows.
        with contextlib.suppress(NotFound):
            parts.append(time_travel.read_stored(log, time_travel.locate(log, entry)))
    return parts


def _flatten(log: TopicLog, rows: DataFrame, is_live: str) -> DataFrame:
    sides = {"key": F.col("key"), "value": widen_column(F.col("value"), rows.schema["value"].dataType, log.types.value)}
    columns = [
        (sides[side][field] if field else sides[side]).alias(name)
        for name, side, field in list_flat_columns(log.types.key, log.types.value)
    ]
    keyed = rows.filter(build_not_null_sql("key", log.types.key))
    return keyed.select(F.col("key").alias(KEY), F.expr(is_live).alias(IS_LIVE), *columns)
