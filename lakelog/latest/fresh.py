"""Fresh reads: the rows that a merge would produce now, from the latest table and the log's unmerged tail.

Only the tail is ranked. The latest table streams past the tail's keys and is neither shuffled nor sorted.
"""

# The queries interpolate only numbers and quoted names.
# ruff: noqa: S608

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from lakelog.errors import Conflict, Damaged
from lakelog.latest.merge import require_no_gap, require_rule, require_same_log
from lakelog.latest.ordering_sql import IS_KEYED_RECORD, build_from_offsets_sql, build_supersedes_sql, build_winners_sql
from lakelog.metadata.control_rows import CONTROL_BUCKET
from lakelog.metadata.progress import Progress, read_progress
from lakelog.metadata.tail import LogEnd, read_log_end
from lakelog.model.hints import command_hint
from lakelog.model.limits import BROADCAST_MAX_KEYS
from lakelog.model.log_state import TRUNCATE
from lakelog.model.ordering import OrderingRule
from lakelog.model.topic_log import TopicLog
from lakelog.model.widening import build_widening_sql
from lakelog.storage import history, tables
from lakelog.storage.statement import ignore_retention

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

COLUMNS = "`partition`, key, value, headers, `timestamp`, version, `offset`, epoch, tombstone, control"
# Joins the aliases ``s`` and ``t`` by partition and key. Spark hashes and sorts a single BIGINT fastest, so only the
# key's hash is compared with ``=``, which makes it the join key.
SAME_KEY = (
    "xxhash64(s.key) = xxhash64(t.key) AND s.key <= t.key AND s.key >= t.key"
    " AND s.`partition` <= t.`partition` AND s.`partition` >= t.`partition`"
)


@dataclass(frozen=True)
class TopicState:
    """A version of the latest table, and a version of the log that continues it."""

    progress: Progress
    end: LogEnd

    @property
    def tail_starts(self) -> dict[int, int]:
        """The first unmerged offset of each partition that has one."""
        merged = self.progress.next
        return {index: merged[index] for index, end in self.end.ends().items() if end > merged[index]}

    @property
    def tail_size(self) -> int:
        """An upper bound on the number of unmerged records."""
        tails = self.end.tails
        return sum(tails[index].end - max(start, tails[index].state.start) for index, start in self.tail_starts.items())


def read_topic_state(log: TopicLog, known: LogEnd | None = None) -> TopicState:
    """Pin both tables, and check them as a merge would. ``known`` is used if it is still the log end.

    Raises:
        Conflict: A restore or another operation on both tables is unfinished.
        Refused: The latest table was built with another ordering rule (RULE_CHANGED).
        Damaged: The latest table is invalid, or does not match the log.
    """
    progress = read_progress(log)
    while True:
        end = read_log_end(log, known=known, pin=True)
        # A truncation removes only records that are already merged.
        if end.intent is not None and end.intent.operation != TRUNCATE:
            raise Conflict(
                f"{log.name}: the operation {end.intent.operation} is in progress or was interrupted, so the log and"
                f" the latest table may disagree. Retry, or complete it with {format_merge_hint(log)}."
            )
        if not progress.empty:
            require_rule(log, progress)
        try:
            require_same_log(log, progress, end)
            require_no_gap(log, progress, end)
        except Damaged:
            # A restore may have run between the two reads.
            checked = progress
            progress = read_progress(log)
            if progress.version == checked.version:
                raise
        else:
            return TopicState(progress, end)


def format_merge_hint(log: TopicLog) -> str:
    """Name the call or command that merges the topic."""
    return command_hint("merge()", "merge", log.name)


def read_fresh_rows(log: TopicLog, state: TopicState) -> DataFrame:
    """Return each (partition, key)'s winning record as of ``state``, with `COLUMNS`. Starts no Spark job.

    Tombstones are included, and so are remembered versions, which are tombstones with a ``control`` value.
    """
    return plan_pinned_query(log, build_fresh_sql(log, state))


def plan_pinned_query(log: TopicLog, query: str) -> DataFrame:
    """Analyze a query over the versions in a `TopicState`, regardless of their age."""
    with tables.translate_errors(log.name), ignore_retention(log.spark):
        rows = log.spark.sql(query)
        # Force analysis, which is lazy over Spark Connect.
        rows.schema  # noqa: B018
        return rows


def build_fresh_sql(log: TopicLog, state: TopicState) -> str:
    """Build the Spark query of `read_fresh_rows`."""
    tail = build_tail_sql(log, state)
    if state.progress.empty:
        return f"SELECT {COLUMNS} FROM ({build_winners_sql(log.rule, f'({tail})')})"
    stored = build_stored_sql(log, state.progress.version)
    if not state.tail_starts:
        return stored
    return build_overlay_sql(log.rule, stored, tail, broadcast=state.tail_size <= BROADCAST_MAX_KEYS)


def build_tail_sql(log: TopicLog, state: TopicState) -> str:
    """Build the query for the log's unmerged keyed records, with `COLUMNS`."""
    return f"{build_records_sql(log, state.end.version)} AND {build_from_offsets_sql(state.tail_starts)}"


def build_records_sql(log: TopicLog, at: int | None) -> str:
    """Build the query for the log's keyed records, with `COLUMNS`. It ends in a WHERE clause."""
    return f"""
        SELECT `partition`, key, value, headers, `timestamp`, {log.rule.version_sql()} AS version, `offset`, epoch,
            tombstone, control
        FROM {log.table.sql()}{"" if at is None else f" VERSION AS OF {at}"} WHERE {IS_KEYED_RECORD}"""


def build_stored_sql(log: TopicLog, at: int | None) -> str:
    """Build the query for the latest table's rows, with `COLUMNS` in the current types. It ends in a WHERE clause."""
    schema = history.read_pinned(log.spark, log.silver, at).schema
    value = build_widening_sql("value", schema["value"].dataType, log.types.value)
    version = build_widening_sql("version", schema["version"].dataType, log.rule.version_type(log.types.value))
    return f"""
        SELECT `partition`, key, {value} AS value, headers, `timestamp`, {version} AS version, `offset`, epoch,
            tombstone, control
        FROM {log.silver.sql()}{"" if at is None else f" VERSION AS OF {at}"} WHERE bucket > {CONTROL_BUCKET}"""


def build_overlay_sql(rule: OrderingRule, stored: str, tail: str, *, broadcast: bool | None) -> str:
    """Build the query that applies the records of the query ``tail`` to the rows of the query ``stored``.

    Under a versioned rule, a second scan of the stored keys and versions finds the rows that make a record late. They
    are ranked together with the tail, without their values.

    Args:
        broadcast: Whether the tail is small enough to broadcast. None leaves that to Spark, which may underestimate it.
    """
    hint = "" if broadcast is None else f"/*+ {'BROADCAST' if broadcast else 'MERGE'}(t) */"
    join = f"JOIN lakelog_tail t ON {SAME_KEY}"
    supersedes = build_supersedes_sql(rule, "t", "s")
    candidates = "SELECT *, true AS unmerged FROM lakelog_tail"
    if rule.versioned:
        candidates += f"""
            UNION ALL SELECT {hint} `partition`, key, NULL, NULL, NULL, version, `offset`, NULL, false, NULL, false
            FROM lakelog_stored s LEFT SEMI {join} AND NOT {supersedes}"""
    hashed = f"(SELECT *, xxhash64(key) AS key_hash FROM ({candidates}))"
    winners = build_winners_sql(rule, hashed, "PARTITION BY key_hash, `partition`, key")
    return f"""
        WITH lakelog_stored AS ({stored}), lakelog_tail AS ({tail})
        SELECT {hint} {COLUMNS} FROM lakelog_stored s LEFT ANTI {join} AND {supersedes}
        UNION ALL SELECT {COLUMNS} FROM ({winners}) WHERE unmerged
    """
