"""Find the periods that only the history table still has, because the log has lost their records.

A publish may remove or lengthen a period only for a reason: a late record, a revert, a restore, an erasure or another
setting. That holds by itself unless the log has given up records since the last publish, or has been replaced by an
older copy. Only then are the periods compared.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from lakelog.errors import Damaged
from lakelog.latest.erasure import erased
from lakelog.latest.history_columns import PeriodColumns, name_period_columns
from lakelog.model.hints import lake_repair_hint
from lakelog.model.names import TableRef, quote_identifier
from lakelog.model.spark_functions import F
from lakelog.model.targets import HISTORY
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.publishing import columns, ownership, survivors
from lakelog.publishing.attempt import Attempt
from lakelog.publishing.state import find_pending, read_state
from lakelog.storage import frames, tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

# The number of periods that a repair lists.
MAX_LISTED = 20
WAY_TO_KEEP = f"to keep them, set {HISTORY.setting} to a new table"


class SurvivingPeriods(NamedTuple):
    """The number of periods that a publish would take from a table, and descriptions of the first ones."""

    table: TableRef
    number: int
    listed: list[str]

    def describe(self) -> str:
        """Describe the problem in a clause. It has no keys, so that a run's report may store it."""
        return f"only the history table {self.table} has {format_count(self.number, 'period')}, which the log has lost"

    def describe_loss(self) -> str:
        """List the periods in a clause."""
        rest = f" and {self.number - len(self.listed):,} more" if self.number > len(self.listed) else ""
        return f"these periods would go, or lose their end: {', '.join(self.listed)}{rest} ({WAY_TO_KEEP})"


def require_none(name: str, found: SurvivingPeriods | None) -> None:
    """Raise `Damaged` if a publish of the topic ``name`` would remove the only copy of some periods."""
    if found is not None:
        raise Damaged(
            f"{name}: {found.describe()}.",
            effect="The history was not published.",
            fix=f"To list them, run {lake_repair_hint(name)}, which removes them only after a confirmation. Or,"
            f" {WAY_TO_KEEP}.",
            count=found.number,
        )


def find_for_topic(log: TopicLog) -> SurvivingPeriods | None:
    """Do what `find` does, for the next publish of a topic that may not have a history table."""
    log = log.aim_at(HISTORY)
    table = ownership.find_owned(log)
    state = None if table is None else read_state(log, table)
    pending = None if state is None else find_pending(log, state)
    if table is None or state is None or pending is None:
        return None
    return find(Attempt(log, table, state, pending, erased.read_erasures(log.spark, log.root, log.uuid)))


def find(attempt: Attempt) -> SurvivingPeriods | None:
    """Return the periods of a history table that the attempt would lose, or None if there are none.

    Cost: nothing while the log has lost no record since the last publish. Otherwise the whole history is computed.
    """
    if attempt.log.target != HISTORY or not _may_have_survivors(attempt):
        return None
    last = attempt.state.cursor or ownership.read_publisher(attempt.log, attempt.table)
    if last is None or last.uuid != attempt.log.uuid:
        return None
    stored = PeriodColumns(*map(quote_identifier, last.period_columns))
    keys = [name for name, side, _ in columns.list_columns(attempt.log.types) if side == "key"]
    order = [*map(quote_identifier, keys), stored.valid_from]
    texts = [F.col(name).cast("string") for name in (*order, stored.valid_to)]
    with tables.translate_errors(attempt.log.name):
        lost = frames.checkpoint_lazily(_select_lost(attempt, stored), ordered=False)
        number = lost.count()
        first = lost.orderBy(*order).select(*texts).limit(MAX_LISTED).collect() if number else []
    listed = [
        f"key {'/'.join(map(str, key))} from {start}" + (f" to {end}" if end else "") for *key, start, end in first
    ]
    return SurvivingPeriods(attempt.table, number, listed) if number else None


def _may_have_survivors(attempt: Attempt) -> bool:
    state = attempt.state
    losses = attempt.pending.cursor.losses
    if state.cursor is None:
        # Delta has expired the last publish, so any loss may have followed it.
        return state.is_expired and bool(losses)
    if state.cursor.losses != losses:
        return True
    return attempt.pending.is_foreign and not survivors.is_taken_back_on_purpose(attempt.log, attempt.table, state)


def _select_lost(attempt: Attempt, stored: PeriodColumns) -> DataFrame:
    """Select the stored periods that the log lacks, or lets end later. A late record can only make one end sooner."""
    names = PeriodColumns(*map(quote_identifier, name_period_columns(attempt.log)))
    wanted = attempt.live.alias("wanted")
    rows = attempt.stored.alias("stored")
    if wanted.select(names.valid_to).dtypes[0][1] != rows.select(stored.valid_to).dtypes[0][1]:
        # Bounds of another type do not tell which period is which.
        return rows
    new_end = f"wanted.{names.valid_to}"
    old_end = f"stored.{stored.valid_to}"
    ends_in_time = f"NOT wanted.{names.is_current} AND ({new_end} <=> {old_end} OR {new_end} < {old_end})"
    is_same = f"wanted.{names.period_id} = stored.{stored.period_id}"
    is_kept = f"{is_same} AND (stored.{stored.is_current} OR ({ends_in_time}))"
    return rows.join(wanted, F.expr(is_kept), "left_anti")
