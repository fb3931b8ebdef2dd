"""Count the periods of a topic's history that a new topic in its place could not get back.

The history is computed twice: from the log, and from the records as the sources would deliver them again. A period is
lost unless both have it with the same values, start and end. So a lost delete counts too, and so does a period that
only the time of its load has dated.
"""

# The query interpolates only names.
# ruff: noqa: S608

from __future__ import annotations

import logging
import uuid
from collections.abc import Callable, Collection, Sequence
from typing import TYPE_CHECKING, NamedTuple

from lakelog.backfill.lost_rows import Gap, list_gaps, mark_gaps
from lakelog.errors import NOTHING_WRITTEN, LakelogError, Refused, join_sentences
from lakelog.latest.fresh import COLUMNS
from lakelog.latest.history import build_flat_intervals_sql
from lakelog.latest.history_columns import name_period_columns
from lakelog.latest.kept_history import HELD
from lakelog.latest.ordering_sql import IS_KEYED_RECORD
from lakelog.log.ledger import LedgerEntry
from lakelog.log.loads import Appends
from lakelog.metadata.tail import scan_log_end
from lakelog.model import derived, history_settings
from lakelog.model.hints import name_invocation, spell_command, spell_option
from lakelog.model.names import TableRef, quote_identifier
from lakelog.model.records import list_flat_columns
from lakelog.model.spark_functions import F
from lakelog.model.targets import HISTORY
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.publishing import surviving_periods
from lakelog.storage import frames, tables

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame, SparkSession

    from lakelog.sources.protocol import Source
    from lakelog.sources.remainder import Remainder

# What tells one change of a key from another. Sources give a delete different values.
CHANGE = "xxhash64(to_json(struct(key, if(coalesce(tombstone, false), NULL, value) AS value)))"


class LostPeriods(NamedTuple):
    """How many of the history's periods are lost. Unless the number ``is_exact``, the sources may have some of them."""

    lost: int
    total: int
    is_exact: bool


class Review(NamedTuple):
    """How a loss of periods is reported, and whether the user has accepted it."""

    topic: str
    warn: Callable[[str], None]
    is_confirmed: bool
    dry_run: bool


def review_history(log: TopicLog, count: Callable[[], LostPeriods], table: TableRef | None, review: Review) -> None:
    """Warn of the periods that are lost with a topic, if it keeps its history. Writes nothing.

    Args:
        table: The history table that would lose them too, if any.

    Raises:
        Refused: There is such a table, and the user has not confirmed the loss (LOG_HELD).
    """
    if not log.config.flag(history_settings.KEEP):
        return
    try:
        lost, total, is_exact = count()
        if table is not None and (surviving := surviving_periods.find_for_topic(log)):
            lost += surviving.number
            total += surviving.number
            is_exact = False
    except LakelogError as error:
        # Starting over is also the way out of a damaged topic.
        problem = f"Periods of the history may be lost, and cannot be counted: {error}"
        _report(problem, "", table, review, periods=None)
        return
    if lost:
        number = f"{'' if is_exact else 'up to '}{lost:,}"
        problem = f"No source can deliver {number} of the history's {format_count(total, 'period')} again."
        copy = spell_command("topic copy", log.name, f"{log.name}_copy")
        advice = f"To keep the history, first run `{copy}`, or change the columns with such a copy instead."
        _report(problem, advice, table, review, periods=lost)


def review_orphan(spark: SparkSession, table: TableRef, review: Review) -> None:
    """Do what `review_history` does for the table that a deleted topic has left, which is the only copy."""
    with tables.translate_errors(table):
        periods = tables.read(spark, table).count()
    if periods:
        problem = f"The source may be unable to deliver a deleted topic's {format_count(periods, 'period')} again."
        _report(problem, f"To keep them, set {HISTORY.setting} to a new table.", table, review, periods=periods)


def _report(problem: str, advice: str, table: TableRef | None, review: Review, *, periods: int | None) -> None:
    """Warn of a loss, or raise `Refused` if it is one of a table and the user has not confirmed it."""
    confirm = spell_option("confirm")
    if table is None:
        review.warn(join_sentences(problem, advice))
    elif review.is_confirmed:
        review.warn(f"{problem} The history table {table} loses them.")
    elif review.dry_run:
        review.warn(
            join_sentences(problem, f"The history table {table} would lose them, so {confirm} is needed.", advice)
        )
    else:
        raise Refused(
            f"{review.topic}: {problem} The history table {table} would lose them.",
            effect=NOTHING_WRITTEN,
            fix=join_sentences(advice, f"To accept the loss, repeat {name_invocation()} with {confirm}."),
            name=HELD,
            periods=periods,
        )


def count_lost_in_reload(
    log: TopicLog,
    remainders: Sequence[tuple[Source, Remainder]],
    lost_files: Sequence[LedgerEntry],
    kept: Collection[Gap],
    *,
    now: int,
) -> LostPeriods:
    """Count the periods that a first load of the sources would not give, if the records in ``kept`` are copied.

    Cost: computes the history twice, and reads all that the Kafka and Delta sources of events have.
    """
    appends = Appends(log)
    # A dump or a table of current rows makes up for its earlier loads with every row, but not with every period.
    partial = []
    for source, item in remainders:
        is_complete = item.has_all_rows and item.files is None and item.read_records is None
        partial.append((source, item._replace(has_all_rows=is_complete, has_all_input=False)))
    gaps = list_gaps(scan_log_end(log).ends(), appends, partial, lost_files)
    if not any(item.read_records for _, item in remainders):
        # Of a stream's records, only the last of each key that it has lost is copied.
        kept_ends = {gap.partition: gap.end for gap in kept}
        gaps = [gap for gap in gaps if gap.end > kept_ends.get(gap.partition, 0)]
    # A copy has the timestamps of its original, but neither its loads nor their times.
    copies = [batch for batch, rows in appends.batches.items() if "copy_of" in rows[0].content]
    is_load_time = F.col("timestamp") == F.col("appended_at")
    if copies and all(item.files is not None for _, item in remainders):
        is_load_time |= F.col("batch").isin(copies)
    has_current_rows = any(item.has_all_rows for _, item in remainders)
    records = _read_records(log)
    marked = mark_gaps(log, records, gaps, "is_gone")
    parts = [_redate(marked.filter("NOT is_gone"), is_load_time, now)]
    if has_current_rows:
        parts.append(_select_current(marked, now))
    # A period that its dump does not date may outlast that dump in another one, and only the newest is considered.
    is_dated_by_dump = log.config.flag(history_settings.TIME) and not log.rule.columns
    has_earlier_dumps = any(item.has_all_rows and len(item.files or ()) > 1 for _, item in remainders)
    is_exact = not copies and (is_dated_by_dump or not (gaps and has_earlier_dumps))
    try:
        found = [
            _select_delivered(marked, item.read_records(), is_redated=source.delta_table is not None, now=now)
            for source, item in remainders
            if gaps and item.read_records is not None and not item.has_all_rows
        ]
        return _compare(log, records, [*parts, *found], is_exact=is_exact)
    except Exception as error:
        # The new options of a source need not produce the old columns. A damaged log fails again below.
        logging.getLogger("lakelog").debug("%s: cannot compare the sources: %s", log.name, type(error).__name__)
        return _compare(log, records, parts, is_exact=False)


def count_lost_in_adoption(log: TopicLog, *, now: int) -> LostPeriods:
    """Count the periods that a topic would not get from a table of its current rows."""
    records = _read_records(log)
    return _compare(log, records, [_select_current(records.withColumn("is_gone", F.lit(True)), now)], is_exact=True)


def _read_records(log: TopicLog) -> DataFrame:
    with tables.translate_errors(log.name):
        return tables.read(log.spark, log.table).filter(IS_KEYED_RECORD)


def _redate(records: DataFrame, condition: Column, now: int) -> DataFrame:
    """Give some records the timestamp of a load at ``now``."""
    return records.withColumn(
        "timestamp", F.when(condition, F.timestamp_millis(F.lit(now))).otherwise(F.col("timestamp"))
    )


def _forget_times(records: DataFrame, now: int) -> DataFrame:
    """Take from records the times of the deliveries that brought them. A time in a column stays."""
    undated = records.withColumn("headers", derived.remove_headers(F.col("headers"), *derived.TIME_HEADERS))
    return _redate(undated, F.lit(True), now)


def _select_current(marked: DataFrame, now: int) -> DataFrame:
    """Select the records that are gone, but whose rows are still current, and so arrive with the whole table."""
    is_last = F.expr("`offset` = max(`offset`) OVER (PARTITION BY `partition`, key)")
    current = marked.withColumn("is_last", is_last).filter("is_gone AND is_last AND NOT tombstone")
    return _forget_times(current.drop("is_last"), now)


def _select_delivered(marked: DataFrame, offered: DataFrame, *, is_redated: bool, now: int) -> DataFrame:
    """Select the records in gaps that a source still has. The first load of a Delta table has no times of commits."""
    changes = offered.filter("problem IS NULL").selectExpr(f"{CHANGE} AS offered_change")
    found = marked.filter("is_gone").join(changes, F.expr(f"{CHANGE} = offered_change"), "left_semi")
    is_load_time = F.col("timestamp") == F.col("appended_at")
    return _forget_times(found, now) if is_redated else _redate(found, is_load_time, now)


def _compare(log: TopicLog, records: DataFrame, reloaded: Sequence[DataFrame], *, is_exact: bool) -> LostPeriods:
    names = name_period_columns(log)
    compared = [*(name for name, _, _ in list_flat_columns(log.types.key, log.types.value)), *names[:2]]
    digest = f"xxhash64(to_json(struct({', '.join(map(quote_identifier, compared))}))) AS period"
    prefix = f"lakelog_records_{uuid.uuid4().hex}"
    views = {f"{prefix}_before": records, f"{prefix}_after": frames.union_all(reloaded)}
    try:
        with tables.translate_errors(log.name):
            for view, rows in views.items():
                rows.withColumn("version", log.rule.version()).createOrReplaceTempView(view)
            before, after = (
                log.spark.sql(build_flat_intervals_sql(log, f"SELECT {COLUMNS} FROM {view}")).selectExpr(digest)
                for view in views
            )
            both = before.join(after.distinct().withColumn("is_kept", F.lit(True)), "period", "left")
            lost, total = both.selectExpr("count_if(is_kept IS NULL)", "count(*)").collect()[0]
    finally:
        for view in views:
            log.spark.catalog.dropTempView(view)
    return LostPeriods(lost, total, is_exact)
