"""Find the changes that only the published table still has, as after a return to a backup of the lake.

A publish may change a row only for a reason: a newer record, a revert, a restore or an erasure. That holds by itself as
long as the latest table descends from the published version. Otherwise the rows are compared.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from lakelog.errors import Damaged
from lakelog.latest import silver, soft_deletes
from lakelog.latest.erasure import erased
from lakelog.log import bronze
from lakelog.log.ledger import DUMP
from lakelog.log.source_positions import DatabaseRead
from lakelog.log.stored_rows import select_entries
from lakelog.log.tokens import read_token_rows
from lakelog.metadata.commit_metadata import FULL_HISTORY_LIMIT, get_metadata
from lakelog.metadata.published_table import identify_commit
from lakelog.model.hints import describe_repair_choice
from lakelog.model.log_state import RESTORE, REVERT
from lakelog.model.names import TableRef, quote_identifier
from lakelog.model.records import build_lookup
from lakelog.model.spark_functions import F
from lakelog.model.targets import CURRENT
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.publishing import columns, rows
from lakelog.publishing.attempt import Attempt
from lakelog.publishing.state import Cursor, TableState
from lakelog.snapshots.take import MAX_REBUILD_COUNT
from lakelog.storage import commit_file, history, tables
from lakelog.storage.reader import open_table
from lakelog.storage.salvage.fsck import Loss

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame

LOSS = "the changes that only the published table has lose their history, timestamps, headers and unpublished columns"


def require_none(attempt: Attempt) -> None:
    """Raise `Damaged` if a publish would take back changes that only the published table has."""
    if count := count_survivors(attempt):
        raise Damaged(
            f"{attempt.log.name}: {describe(attempt.table, count)}.",
            effect="Nothing was published.",
            fix=f"If the sources can deliver them again, load them. {describe_choice(attempt.log.name)}",
            count=count,
        )


def describe(table: TableRef, count: int) -> str:
    """Describe the survivors in a clause."""
    return f"only the published table {table} has the last change of {format_count(count, 'key')}"


def describe_choice(topic: str) -> str:
    """Name the repairs that keep and drop the survivors, and the loss that they confirm."""
    return f"{describe_repair_choice(topic)} Even if they are kept, {LOSS}."


def count_survivors(attempt: Attempt) -> int:
    """Count the keys of `find_survivors`."""
    survivors = find_survivors(attempt)
    with tables.translate_errors(attempt.log.name):
        return 0 if survivors is None else survivors.count()


def find_survivors(attempt: Attempt) -> DataFrame | None:
    """Return a record for each key whose last change only the published table has, or None if there can be none.

    A record repeats what the table lacks, such as headers, from the key's row in the latest table. ``is_older`` marks
    those that would lose to that row.

    Cost: nothing while the latest table has the published version and has lost no file.
    """
    log = attempt.log
    shared = _find_shared_offsets(attempt)
    if (
        shared is None
        or is_taken_back_on_purpose(log, attempt.table, attempt.state)
        or _is_compared_with_source(attempt, shared)
    ):
        return None
    conversion = attempt.conversion
    differing = rows.compare(conversion, attempt.live, attempt.stored).select(_select_key(log))
    published = conversion.read(attempt.stored).select(_select_key(log), F.struct("*").alias("published"))
    latest = silver.drop_control_rows(log, history.read_pinned(log.spark, log.silver, attempt.pending.cursor.version))
    unmerged = bronze.read_records(log).filter(_is_from(attempt.pending.cursor.offsets)).select("key")
    keys = differing.join(unmerged, "key", "left_anti").join(published, "key", "left").join(latest, "key", "left")
    keys = keys.withColumns({"value": _select_value(log), "tombstone": F.col("published").isNull()})
    if (flag := columns.find_flag(log)) is not None:
        column = f"published.{quote_identifier(flag.name)}"
        keys = keys.withColumn("headers", soft_deletes.mark_flagged(flag, column, F.col("headers")))
        keys = keys.withColumn("tombstone", F.expr(f"tombstone OR {flag.build_is_set_sql(column)}"))
    is_explained = F.coalesce(_is_from(shared), F.lit(False))
    # A late record explains nothing: it would have lost to the published row.
    is_newer = F.coalesce(log.rule.version() > F.col("version"), F.lit(False))
    digest = erased.build_key_digest_sql(log.uuid, log.types.key)
    is_erased = F.expr(erased.build_is_listed_sql(digest, {erasure.digest for erasure in attempt.erasures}))
    keys = keys.filter((~is_explained | is_newer) & ~(is_erased & F.col("offset").isNull()))
    if any(map(Loss.parse, attempt.state.foreign)):
        # The table has lost files too, so the absence of a row is no delete.
        keys = keys.filter("published IS NOT NULL")
    is_older = F.col("version").isNotNull() & F.coalesce(log.rule.version() < F.col("version"), F.lit(True))
    return keys.select("key", "value", "tombstone", "headers", "timestamp", "partition", is_older.alias("is_older"))


def build_records(log: TopicLog, survivors: DataFrame) -> DataFrame:
    """Turn survivors into the input of an append. A barrier goes before each that would lose, if the rule has them."""
    barriers = "if(is_older, array(true, false), array(false))" if log.rule.barriers else "array(false)"
    return survivors.selectExpr("*", f"explode({barriers}) AS is_barrier").selectExpr(
        "key",
        "if(is_barrier, NULL, value) AS value",
        "is_barrier OR tombstone AS tombstone",
        "if(is_barrier, NULL, headers) AS headers",
        *(["`timestamp`"] if log.rule.uses_create_time(log.config) else []),
        *(["`partition`"] if log.partitions > 1 else []),
    )


def _find_shared_offsets(attempt: Attempt) -> Sequence[int] | None:
    """Return the offsets from which records are new to the published table, or None if it cannot have survivors."""
    log = attempt.log
    cursor = attempt.state.cursor
    # Periods cannot be turned back into records.
    if log.target != CURRENT or cursor is None or cursor.uuid != log.uuid:
        return None
    if any(map(Loss.parse, attempt.pending.commits)):
        return cursor.offsets
    if attempt.pending.is_known:
        return None
    commits = open_table(log.spark, log.silver).history(FULL_HISTORY_LIMIT)
    if commits[-1]["version"] > cursor.version:
        # Delta has expired the published version.
        return None
    known = {(commit["version"], identify_commit(commit)) for commit in commits}
    for earlier in map(Cursor.parse, open_table(log.spark, attempt.table).history(FULL_HISTORY_LIMIT)):
        if earlier is not None and (earlier.version, earlier.source) in known:
            return earlier.offsets
    # The latest table is a copy from before the publishes in the history, or was created again from the log.
    is_recreated = attempt.pending.merged.generation > MAX_REBUILD_COUNT
    return cursor.offsets if is_recreated else [0] * log.partitions


def is_taken_back_on_purpose(log: TopicLog, published: TableRef, state: TableState) -> bool:
    """Return whether a revert or restore has followed the last publish."""

    def read_time(table: TableRef, commit: Any) -> float:
        # The history has the time of the file, which a copy resets.
        info = commit_file.read_commit_info(log.spark, table, commit["version"]) or {}
        return float(info.get("timestamp") or commit["timestamp"].timestamp() * 1000)

    commits = open_table(log.spark, log.table).history(FULL_HISTORY_LIMIT)
    last = next((commit for commit in commits if get_metadata(commit).get("lakelog") in (RESTORE, REVERT)), None)
    return last is not None and read_time(log.table, last) > read_time(published, state.commit)


def _is_compared_with_source(attempt: Attempt, shared: Sequence[int]) -> bool:
    """Return whether a database or a dump has had the last word on all keys."""
    # A database delivers every change since a backup again, but not the older rows that a rebuild lacks.
    is_backup = attempt.state.cursor is not None and shared != attempt.state.cursor.offsets
    return any(
        (is_backup and isinstance(entry.position, DatabaseRead))
        or (entry.compared == DUMP and any(span.first >= shared[index] for index, span in entry.spans.items()))
        for entry in select_entries(read_token_rows(attempt.log, "segment >= 0"))
    )


def _is_from(offsets: Sequence[int]) -> Column:
    return F.col("offset") >= build_lookup(offsets, F.col("partition"))


def _select_key(log: TopicLog) -> Column:
    """Build the topic's key from the published columns."""
    fields = {
        field: F.col(quote_identifier(name)) for name, side, field in columns.list_columns(log.types) if side == "key"
    }
    key = fields[""] if "" in fields else F.struct(*[column.alias(field) for field, column in fields.items()])
    return key.alias("key")


def _select_value(log: TopicLog) -> Column:
    """Build the topic's value from the row ``published``, and its unpublished columns from the stored ``value``."""
    published = F.col("published")
    stored = F.col("value")
    names = {field: name for name, side, field in columns.list_columns(columns.select_types(log)) if side == "value"}
    fields = [
        (published[names[field]] if field in names else stored[field]).alias(field)
        for field in getattr(log.types.value, "names", ())
    ]
    return F.when(published.isNull(), stored).otherwise(F.struct(*fields) if fields else published[names[""]])
