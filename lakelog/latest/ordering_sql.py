"""The ordering rule as SQL that both Spark and DuckDB run, for fresh reads and history.

A ``source`` is a relation with the columns ``partition``, ``key``, ``offset``, ``version`` and ``tombstone``.
Identifiers are backquoted; DuckDB needs them replaced with double quotes. See `lakelog.model.ordering` for the rule.
"""

# The queries interpolate only numbers and quoted names.
# ruff: noqa: S608

from __future__ import annotations

from collections.abc import Mapping

from lakelog.latest.change_times import RecordTimes
from lakelog.metadata.tail import group_by_end_offset
from lakelog.model.names import format_sql_list
from lakelog.model.ordering import OrderingRule, build_barrier_sql

BY_KEY = "PARTITION BY `partition`, key"
IS_KEYED_RECORD = "`partition` >= 0 AND segment >= 0 AND control IS NULL AND key IS NOT NULL"


def build_from_offsets_sql(starts: Mapping[int, int]) -> str:
    """Build the condition that a row is in one of these partitions, at or above its start offset."""
    if not starts:
        return "false"
    # Spark skips files by the overall bounds, and delta-rs also by those of each group.
    overall, *groups = (
        f"(`partition` IN ({format_sql_list(partitions)}) AND `offset` >= {start})"
        for start, partitions in [(min(starts.values()), list(starts)), *group_by_end_offset(starts)]
    )
    if len(starts) == 1:
        return overall
    return f"{overall} AND ({' OR '.join(groups)}) AND `offset` >= {_select_by_partition(starts)}"


def build_below_offsets_sql(ends: Mapping[int, int]) -> str:
    """Build the condition that a row is below its partition's end offset."""
    return f"`offset` < {_select_by_partition(ends)}"


def _select_by_partition(offsets: Mapping[int, int]) -> str:
    return f"CASE `partition` {' '.join(f'WHEN {index} THEN {offset}' for index, offset in offsets.items())} END"


def build_supersedes_sql(rule: OrderingRule, later: str, earlier: str) -> str:
    """Build the condition that a record outranks one with the same key and a lower offset. Both are table aliases."""
    if not rule.versioned:
        return "true"
    is_barrier = f" OR {build_barrier_sql(later)}" if rule.barriers else ""
    return f"({earlier}.version IS NULL OR coalesce({later}.version >= {earlier}.version, false){is_barrier})"


def build_winners_sql(rule: OrderingRule, source: str, by_key: str = BY_KEY) -> str:
    """Build the query for each key's highest-ranked row. It has extra columns."""
    order = ", ".join(f"{column} DESC NULLS LAST" for column in _list_rank_columns(rule))
    return f"""
        SELECT * FROM (
            SELECT *, row_number() OVER ({by_key} ORDER BY {order}) AS place FROM {_add_barriers(rule, source, by_key)}
        ) WHERE place = 1
    """


def build_intervals_sql(
    rule: OrderingRule,
    source: str,
    *,
    content: str,
    derived: str,
    position: str,
    tracked: str | None = None,
    times: RecordTimes | None = None,
) -> str:
    """Build the query for each key's successive values, with ``valid_from``, ``valid_to`` and ``is_current``.

    A record replaces the one before it if it has the same version, as in a merge, unless it is a tombstone, its
    version is derived, or ``times`` date it later. A record whose version is missing or derived is dropped if it
    repeats the one ranked before it. A tombstone ends an interval and starts none.
    ``place`` orders a key's rows.

    Args:
        content: An expression that is equal for records with equal values.
        derived: The condition that a record has the header `model.derived.VERSION`.
        position: The expression to report as the bounds of an interval.
        tracked: An expression that has to change for a new interval to start. An interval then has its last record.
        times: Given if the bounds are times. The result then has ``start_micros`` and ``end_micros``, which replace
            the bounds unless they are NULL. See `lakelog.latest.change_times`.
    """
    order = ", ".join(f"{column} ASC NULLS FIRST" for column in _list_rank_columns(rule))
    in_order = f"OVER ({BY_KEY} ORDER BY {order})"
    source = _add_barriers(rule, source)
    is_replaced = f"""version IS NOT NULL AND (version IS NOT DISTINCT FROM lead(version) {in_order})
        AND NOT lead(tombstone OR {derived}) {in_order}"""
    if times is not None:
        forward = f"{BY_KEY} ORDER BY {order}"
        reverse = ", ".join(f"{column} DESC NULLS LAST" for column in _list_rank_columns(rule))
        backward = f"{BY_KEY} ORDER BY {reverse}"
        if rule.versioned:
            source = times.add_effective_time(
                source, content=content, derived=derived, forward=forward, backward=backward
            )
        else:
            source = times.add_arrival_time(source, forward=forward, backward=backward)
        is_next_dated = f"lead(effective_micros) {in_order} IS NOT NULL"
        is_replaced += f" AND NOT ({is_next_dated} AND (tombstone OR lead(is_revision) {in_order}))"
    records = f"""
        SELECT * FROM (
            SELECT *, CASE
                WHEN {is_replaced} THEN true
                ELSE (version IS NULL OR {derived}) AND NOT tombstone AND NOT lag(tombstone, 1, true) {in_order}
                    AND ({content} IS NOT DISTINCT FROM lag({content}) {in_order}) END AS repeated
            FROM {source}
        ) WHERE NOT repeated"""
    is_shown = "NOT tombstone"
    if tracked is not None:
        records = _keep_interval_edges(records, tracked, in_order)
        is_shown += " AND is_last"

    def select_at_start(value: str) -> str:
        return value if tracked is None else f"CASE WHEN is_first THEN {value} ELSE lag({value}) {in_order} END"

    columns = [
        f"{select_at_start(position)} AS valid_from",
        f"lead(`offset`) {in_order} IS NULL AS is_current",
        f"row_number() {in_order} AS place",
    ]
    end = f"lead({position}) {in_order}"
    if times is not None:
        columns.append(f"{select_at_start('effective_micros')} AS start_micros")
        columns.append(f"lead(effective_micros) {in_order} AS end_micros")
        end = f"CASE WHEN lead(tombstone AND version IS NULL) {in_order} THEN {position} ELSE {end} END"
    return f"SELECT * FROM (SELECT *, {', '.join(columns)}, {end} AS valid_to FROM ({records})) WHERE {is_shown}"


def _keep_interval_edges(records: str, tracked: str, in_order: str) -> str:
    """Of successive records that agree in ``tracked``, keep the first (``is_first``) and the last (``is_last``)."""

    def differs_from(neighbor: str) -> str:
        is_changed = f"{tracked} IS DISTINCT FROM {neighbor}({tracked}) {in_order}"
        return f"tombstone OR {neighbor}(tombstone, 1, true) {in_order} OR ({is_changed})"

    return f"""
        SELECT * FROM (
            SELECT *, {differs_from("lag")} AS is_first, {differs_from("lead")} AS is_last FROM ({records})
        ) WHERE is_first OR is_last"""


def _list_rank_columns(rule: OrderingRule) -> list[str]:
    return [*(["barrier"] if rule.barriers else []), *(["version"] if rule.versioned else []), "`offset`"]


def _add_barriers(rule: OrderingRule, source: str, by_key: str = BY_KEY) -> str:
    """Add ``barrier``, the offset of the key's last barrier up to each row, if the rule has barriers."""
    if not rule.barriers:
        return source
    return f"""(
        SELECT *, max(CASE WHEN {build_barrier_sql()} THEN `offset` END)
            OVER ({by_key} ORDER BY `offset` ROWS UNBOUNDED PRECEDING) AS barrier
        FROM {source}
    )"""
