"""Judge the value columns that a whole file or DataFrame lacks. That is a hazard only if a stored row loses by it."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from lakelog.ingest.staging.examples import find_affected
from lakelog.model.equality import make_hashable
from lakelog.model.hazards import MAX_EXAMPLES, Affected, Configured, Hazard, allow_hint, format_example
from lakelog.model.input_settings import MISSING_COLUMNS, MISSING_ORDER, ONLY_KEYS
from lakelog.model.names import quote_identifier
from lakelog.model.records import UNUSED_FIELD
from lakelog.model.spark_functions import F

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

    from lakelog.ingest.values.native_records import Record
    from lakelog.model.topic_log import TopicLog

MAX_LISTED = 10


def describe_missing(
    topic: Configured, subject: str, missing: Sequence[str], ordering: Collection[str], *, only_keys: bool
) -> list[Hazard]:
    """Describe what the ``missing`` columns would do to the stored rows of the input's keys."""
    if only_keys:
        problem = f"{subject} has keys but no values, which deletes those keys."
        return [Hazard(f"{problem} If you mean to, set the tombstone flag.", kind=ONLY_KEYS)]
    hazards: list[Hazard] = []
    if names := [name for name in missing if name in ordering]:
        problem = f"{subject} has no ordering column {', '.join(names)}, so its updates lose to rows that have one."
        hazards.append(Hazard(problem, kind=MISSING_ORDER, columns=names))
    if names := [name for name in missing if name not in ordering and name != UNUSED_FIELD]:
        listed = ", ".join(names[:MAX_LISTED])
        if len(names) > MAX_LISTED:
            listed += f" and {len(names) - MAX_LISTED} more"
        fix = (
            "Correct the input. If its rows are partial updates, load them with the option partial. If a missing"
            f" column always means NULL, run {allow_hint(topic, MISSING_COLUMNS)}."
        )
        problem = f"{subject} has no column {listed}, so NULL replaces the current values."
        hazards.append(Hazard(problem, kind=MISSING_COLUMNS, fix=fix, columns=names))
    return hazards


def find_losses(
    log: TopicLog,
    hazard: Hazard,
    lacking: DataFrame,
    batch: DataFrame,
    look_up: Callable[[DataFrame], DataFrame | None],
) -> Affected | None:
    """Find the keys of the ``lacking`` rows to which a hazard of `describe_missing` applies. None if that is unknown.

    Their rivals are the topic's rows, and the rows of earlier files in the ``batch``.

    Cost: a lookup of those keys, and `find_affected`.
    """
    known = look_up(lacking)
    if known is None:
        return None
    version = log.rule.version()
    earlier = batch.select("key", version.alias("version"), "tombstone", "value", "src")
    stored = _select_rivals(hazard, known.withColumn("src", F.lit(""))).withColumn("is_stored", F.lit(True))
    rivals = stored.unionByName(_select_rivals(hazard, earlier).withColumn("is_stored", F.lit(False)))
    own = lacking.select(F.col("key").alias("own_key"), version.alias("own_version"), F.col("src").alias("own_src"))
    condition = F.expr("key = own_key AND (is_stored OR src < own_src)")
    if hazard.kind == MISSING_COLUMNS:
        # An older row loses, and so replaces nothing.
        condition &= F.expr("version IS NULL OR own_version >= version")
    return find_affected(rivals.join(own, condition, "left_semi").select("key", "shown"))


def _select_rivals(hazard: Hazard, rows: DataFrame) -> DataFrame:
    """Select the rows that have something to lose to a hazard, or that win because of it."""
    cells = [F.col(f"value.{quote_identifier(name)}").alias(name) for name in hazard.columns]
    if hazard.kind == MISSING_ORDER:
        rows = rows.filter("version IS NOT NULL")
    else:
        rows = rows.filter("NOT tombstone")
    if hazard.kind == MISSING_COLUMNS:
        rows = rows.filter(F.array_contains(F.array(*(cell.isNotNull() for cell in cells)), True))
    shown = F.struct(*cells[:MAX_LISTED]) if cells else F.lit(None).cast("string")
    return rows.select("key", "version", "src", shown.alias("shown"))


def find_native_losses(
    log: TopicLog, hazard: Hazard, lacking: Sequence[Record], known: Iterable[Mapping[str, Any]]
) -> Affected:
    """Do what `find_losses` does for the records of one input in memory, given the ``known`` rows of their keys."""
    stored = {make_hashable(row["key"]): row for row in known}
    examples = {}
    for record in lacking:
        row = stored.get(make_hashable(record.key))
        if row is None:
            continue
        shown = {name: (row["value"] or {}).get(name) for name in hazard.columns}
        if hazard.kind == MISSING_ORDER:
            applies = row["version"] is not None
        elif hazard.kind == ONLY_KEYS:
            applies = not row["tombstone"]
        else:
            has_values = any(cell is not None for cell in shown.values())
            applies = has_values and not row["tombstone"] and not _is_older(log, record, row["value"])
        if applies:
            examples[make_hashable(record.key)] = format_example({"key": record.key, "shown": shown})
    return Affected(len(examples), sorted(examples.values())[:MAX_EXAMPLES])


def _is_older(log: TopicLog, record: Record, stored: Mapping[str, Any]) -> bool:
    """Return whether the ordering columns show that a record loses to the ``stored`` value."""

    def rank(value: Mapping[str, Any]) -> list[tuple[bool, Any]]:
        return [(value[name] is not None, value[name]) for name in log.rule.columns]

    return bool(log.rule.columns) and rank(record.value) < rank(stored)
