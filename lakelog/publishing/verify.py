"""Compare the published table with the latest table, and the history table with the history view."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.errors import Conflict, Damaged, InvalidConfig, NotFound
from lakelog.latest.erasure import erased
from lakelog.model.equality import build_comparable_sql
from lakelog.model.names import TableRef, quote_identifier
from lakelog.model.targets import CURRENT
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.model.widening import plan_type_changes
from lakelog.publishing import columns, ownership, periods, rows, survivors, target
from lakelog.publishing.attempt import Attempt
from lakelog.publishing.conversion import Conversion, to_topic_type
from lakelog.publishing.definition import Definition
from lakelog.publishing.state import TableState, describe_commit, find_pending, read_state
from lakelog.storage import tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


def verify_all_published(log: TopicLog, *, sample: float = 1.0) -> tuple[list[str], list[str]]:
    """Return the problems and the warnings of `verify_published` for all of a topic's published tables."""
    found = [verify_published(aimed, sample=sample) for aimed, _ in target.list_published(log)]
    return [text for problems, _ in found for text in problems], [text for _, warnings in found for text in warnings]


def verify_published(log: TopicLog, *, sample: float = 1.0) -> tuple[list[str], list[str]]:
    """Compare the table of ``log.target`` with the version of the latest table that it claims to have.

    Returns:
        The problems and the warnings.
    """
    table = target.locate(log)
    if table is None:
        return [], []
    state = read_state(log, table)
    named = f"{log.target.noun} {table}"
    if state is None or not ownership.is_owned(log, table, state) or ownership.find_predecessor(log, state):
        return [], [f"The {named} was not compared, because it has no publish of this topic."]
    remedy = f"Run {ownership.format_overwrite_hint(log.name)} to make it match the topic."
    if state.foreign:
        commit = describe_commit(state.foreign[-1])
        return [f"Another writer changed the {named} in {commit}. {remedy}"], []
    pending = find_pending(log, state)
    if pending is not None:
        attempt = Attempt(log, table, state, pending, erased.read_erasures(log.spark, log.root, log.uuid))
        if (ahead := survivors.count_survivors(attempt)) and not ownership.find_other_lake(log, table, state):
            return [f"{survivors.describe(table, ahead)}. {survivors.describe_choice(log.name)}"], []
    behind = f"The {named} is behind {log.target.source_noun}"
    if state.cursor is not None and not state.cursor.has_flag_of(log):
        return [], [f"{behind}. The next publish updates it."]
    try:
        if state.cursor is None:
            # The last publish has expired, so a difference may be an unpublished change.
            return [], [f"{behind}. The next publish updates it."] if count_differences(log, table, state) else []
        # Without pending changes, the newest version has the same live rows, and its files have not been vacuumed.
        version = None if pending is None else state.cursor.version
        # After other commits than merges, the published version may no longer be the one that had this number.
        is_known = pending is None or (pending.is_known and pending.cursor.basis == state.cursor.basis)
        count = count_differences(log, table, state, version, sample) if is_known else None
    except InvalidConfig as error:
        return [f"The {named} has other columns than the topic ({error}) {remedy}"], []
    except Conflict as error:
        return [], [f"The {named} was not compared. {error}"]
    except (Damaged, NotFound):
        if pending is None:
            raise
        count = None
    if count is None:
        # Only the old version of the latest table may be unreadable. This raises if the published table is.
        with tables.translate_errors(table):
            tables.read(log.spark, table, state.version).selectExpr("max(hash(string(struct(*))))").collect()
        return [], [f"{behind} and was not compared, because the version that it has can no longer be read."]
    differences = format_count(count, log.target.row_noun)
    problem = f"The {named} differs from {log.target.source_noun} in {differences}. {remedy}"
    return [problem] if count else [], [] if pending is None else [f"{behind}. The next publish updates it."]


def count_differences(
    log: TopicLog, table: TableRef, state: TableState, version: int | None = None, sample: float = 1.0
) -> int:
    """Count the rows in which the table differs from a version of the latest table, by default the newest."""
    keys = columns.list_row_key(log)
    definition = Definition.read(log.spark, table, state.version)
    partitioned_by = state.cursor.partitioned_by if state.cursor else definition.partitioned_by
    conversion = Conversion(columns.select_types(log), definition.schema, partitioned_by or (), columns.find_flag(log))
    for field in conversion.fields:
        plan_type_changes(to_topic_type((conversion.find(field) or field).dataType), field.dataType, (field.name,))

    def take_sample(frame: DataFrame, key: list[str]) -> DataFrame:
        return frame.filter(f"pmod(xxhash64({', '.join(key)}), 1000000) < {round(sample * 1_000_000)}")

    live = take_sample(_read_wanted(log, version), keys)
    published = take_sample(definition.rows, conversion.list_key_sql())
    with tables.translate_errors(table):
        if _have_same_digest(conversion, live, conversion.read(published)):
            return 0
        duplicates = rows.find_duplicate_keys(conversion.read(published), keys)
        return rows.compare(conversion, live, published).count() + duplicates.count()


def _read_wanted(log: TopicLog, version: int | None) -> DataFrame:
    """Read the rows that the table should have at a version of the latest table."""
    erasures = erased.read_erasures(log.spark, log.root, log.uuid)
    if log.target == CURRENT:
        return rows.read_live(log, version, erasures)
    pending = find_pending(log, None, version)
    assert pending is not None
    return periods.read_periods(log, pending, erasures)


def _have_same_digest(conversion: Conversion, live: DataFrame, published: DataFrame) -> bool:
    """Compare the number and the hashes of the rows, which takes one scan of each side and no join."""
    parts = []
    for field in conversion.fields:
        value = build_comparable_sql(quote_identifier(field.name), field.dataType)
        # A hash skips NULL, so it would not tell which column, element or field has it.
        is_nested = field.dataType.typeName() in ("array", "map", "struct")
        parts += [value, f"string({value})" if is_nested else f"{value} IS NULL"]
    row_hash = f"xxhash64({', '.join(parts)}) AS hash"
    hashes = live.selectExpr("1 AS side", row_hash).unionAll(published.selectExpr("-1", row_hash))
    return not any(hashes.selectExpr("sum(side)", "bit_xor(hash)").collect()[0])
