"""Append the rows of a database table that differ from a topic's.

Each load that writes adds a ledger entry with the cursor that it reached. The entry is named by its sequence number,
which is chosen before the table is read. Of two concurrent loads only one commits, so an older read cannot follow a
newer one. A restore rewinds the cursor together with the rows.
"""

from __future__ import annotations

import contextlib
import functools
import hashlib
import json
from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from lakelog.api import sync
from lakelog.api.topic import Topic
from lakelog.errors import Conflict, FencedEpoch, InvalidConfig
from lakelog.ingest.columns import fold_name, list_names
from lakelog.ingest.inputs.tabular import flatten_type, flatten_types
from lakelog.ingest.staging.hazards import apply_policy
from lakelog.latest.fresh import BROADCAST_MAX_RECORDS
from lakelog.latest.sync import Difference
from lakelog.log import ledger
from lakelog.log.ledger import LedgerEntry, SourceToken
from lakelog.metadata.tail import read_log_end
from lakelog.model.hints import compare_hint
from lakelog.model.names import quote_identifier
from lakelog.model.records import UNUSED_FIELD, format_ddl
from lakelog.model.results import Taken
from lakelog.model.retry import MAX_ATTEMPTS, attempts
from lakelog.model.snapshot_id import parse_duration_ms
from lakelog.model.spark_functions import F
from lakelog.model.widening import build_struct, plan_type_changes
from lakelog.sources.jdbc.reading import Column, TableReader
from lakelog.sources.jdbc.source import JdbcSource
from lakelog.sources.protocol import build_batch, build_result
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

MISSED_ROWS = (
    "The full comparison repaired rows that the cursor had missed. They were committed later than the overlap allows,"
    " or changed without a new cursor value. Raise overlap, or lower compare_every."
)


def load_table(topic: Topic, source: JdbcSource) -> Taken:
    """Read the whole table or the cursor's window, and append the differences in one commit.

    Raises:
        Refused: A full read would delete too many rows (SYNC_UNCONFIRMED).
        Conflict: The database is unreachable (NETWORK_EXCEPTION).
        LakelogError: See `TableReader` and `Topic.sync`.

    Cost: One query that counts the rows, and their read. Except in a first load, also two scans of the latest table.
    """
    reader = TableReader(topic.spark, source)
    if topic.config.text("unknown.columns") == "add" and not source.mapping.select:
        follow_columns(topic, reader)
    for _ in attempts(topic.name):
        with contextlib.suppress(FencedEpoch), source.connection.translate_errors():
            return _load(topic, reader)
    raise Conflict(f"{topic.name}: the log was restored during each of {MAX_ATTEMPTS} loads of {source}. Retry later.")


def follow_columns(topic: Topic, reader: TableReader) -> None:
    """Give the topic the table's new columns and wider types."""
    if topic.types.value.typeName() != "struct":
        return
    before = flatten_type("value", topic.types.value)
    names, after = {fold_name(name): name for name in flatten_types(topic.types)}, dict(before)
    for column in reader.columns:
        name = names.get(fold_name(column.name))
        if name is None:
            after[column.name] = frames.parse_type(topic.spark, column.type.ddl, what="value")
        elif name in before and format_ddl(before[name]) != column.type.ddl and not column.type.misfit:
            wanted = frames.parse_type(topic.spark, column.type.ddl, what="value")
            # For any other change of type, the append converts the values that fit and names one that does not.
            with contextlib.suppress(InvalidConfig):
                plan_type_changes(before[name], wanted)
                after[name] = wanted
    if added := after.keys() - before.keys():
        after |= {
            name: frames.parse_type(topic.spark, "STRING", what="value") for name in added & set(reader.find_misfits())
        }
    if after != before:
        topic.configure(value=format_ddl(build_struct(after)))


def list_dropped_columns(topic: Topic, reader: TableReader) -> list[str]:
    """List the topic's value columns that the table lacks."""
    if reader.source.mapping.select or topic.types.value.typeName() != "struct":
        return []
    present = {fold_name(column.name) for column in reader.columns}
    return [name for name in list_names("value", topic.types.value) if fold_name(name) not in present]


def add_nulls(topic: Topic, rows: DataFrame, names: list[str]) -> DataFrame:
    """Add value columns of the topic as NULL."""
    types = flatten_types(topic.types)
    return rows.select("*", *(F.lit(None).cast(types[name]).alias(name) for name in names))


def _load(topic: Topic, reader: TableReader) -> Taken:
    source, now, end = reader.source, topic.clock(), read_log_end(topic.log)
    entries = [entry.more or {} for entry in ledger.read_entries(topic.log, source.identity).values()]
    last: Mapping[str, Any] = max(entries, key=lambda entry: entry["number"], default={})
    layout, dropped = _hash_layout(reader), list_dropped_columns(topic, reader)
    # A new column or mapping changes rows whose cursor value stays the same.
    is_known = last.get("layout") == layout
    warnings = {} if is_known else _warn_of_dropped_columns(topic, reader, dropped)
    start = reader.find_window_start(last["cursor"]) if is_known and last["cursor"] is not None else None
    is_full = start is None or not 0 <= now - last["compared"] < (parse_duration_ms(source.compare_every) or 0)
    key = list_names("key", topic.types.key)
    reader.require_unique_keys(topic.name, key)
    targets = {} if source.mapping.select else flatten_types(topic.types)
    # A column is reported once, because a table may use such values on purpose.
    reported = last.get("substituted", [])
    watched = [column for column in reader.list_substituting_columns(targets) if column.source not in reported]
    extent = reader.measure(key, None if is_full else start, watched)
    warnings |= {_describe_substitution(reader, column): count for column, count in extent.substituted.items()}
    is_empty = not any(end.ends().values())
    if not extent.rows and is_known and (is_empty or not is_full):
        return build_result(topic.name, source, [], kind="read")
    state = {
        "number": last.get("number", 0) + 1,
        "layout": layout,
        "cursor": last["cursor"] if extent.cursor is None and not is_full else extent.cursor,
        "compared": now if is_full else last["compared"],
        "label": "all rows" if is_full else f"rows with a recent {source.cursor}",
        "substituted": [*reported, *(column.source for column in extent.substituted)],
    }
    token = SourceToken.of(source.identity, [LedgerEntry(f"read {state['number']}", 0, "", more=state)])
    rows = add_nulls(topic, reader.read(extent, targets), dropped)
    compared: dict[str, int] = {}
    if is_empty and reader.has_primary_key_in(key) and not source.mapping.select:
        result = topic.append(rows, token=token, epoch=end.epoch, **source.mapping.arguments())
    else:
        narrow = functools.partial(sync.restrict_to_listed_keys, broadcast=extent.rows <= BROADCAST_MAX_RECORDS)
        has_moved = source.cursor is not None and (is_full or state["cursor"] != last["cursor"])
        appended, difference = sync.sync_rows(
            topic._context,
            rows,
            source.mapping,
            token=token,
            epoch=end.epoch,
            advice=f"If {source.table} has lost those rows on purpose, run"
            f" {compare_hint(topic.name, 'repair', 'confirm')}. To allow this in every run, raise"
            " sync.max.delete.ratio to 1.",
            narrow=None if is_full else narrow,
            skip_if_equal=is_known and not has_moved,
        )
        if appended is None or difference is None:
            return build_result(topic.name, source, [], kind="read")
        result = appended
        if is_full and last:
            compared = {name: difference.counts[name] for name in ("inserted", "updated", "deleted")}
            compared |= {} if start is None else _count_missed(topic, reader, difference, start)
    if compared.get("missed"):
        warnings[MISSED_ROWS] = compared["missed"]
    batch = build_batch([str(state["label"])], replace(result, warnings={**result.warnings, **warnings}))
    return build_result(topic.name, source, [] if result.repeated else [batch], kind="read", compared=compared)


def _hash_layout(reader: TableReader) -> str:
    columns = [(column.source, column.name, column.type.ddl) for column in reader.columns]
    declared = [column.declared for column in reader.table.columns]
    layout = [columns, declared, reader.source.cursor, reader.source.mapping.arguments()]
    return hashlib.sha256(json.dumps(layout, sort_keys=True).encode()).hexdigest()[:16]


def _warn_of_dropped_columns(topic: Topic, reader: TableReader, dropped: list[str]) -> dict[str, int]:
    excluded = [name for name in dropped if fold_name(name) in map(fold_name, reader.source.exclude_columns)]
    gone = [name for name in dropped if name not in (*excluded, UNUSED_FIELD)]
    hazard = f"{reader.table.table} has no column {', '.join(gone)}, so NULL replaces the topic's values."
    notice = (
        f"NULL replaces the values of the excluded column {', '.join(excluded)}. The log and older table versions keep"
        " them until compaction and VACUUM remove them."
    )
    return apply_policy(topic.config, {hazard: 0} if gone else {}) | ({notice: 0} if excluded else {})


def _describe_substitution(reader: TableReader, column: Column) -> str:
    assert column.type.substitution is not None
    return (
        f"The column {column.source} of {reader.table.table} has {column.type.substitution.description}. To keep such"
        " values, make the column a STRING in the topic (see docs/guides/databases.md#types)."
    )


def _count_missed(topic: Topic, reader: TableReader, difference: Difference, start: int) -> dict[str, int]:
    """Count the new and changed rows before the cursor's window, if the topic has the cursor's column."""
    assert reader.cursor is not None
    for side in ("key", "value"):
        for name, data_type in flatten_type(side, getattr(topic.types, side)).items():
            if fold_name(name) == fold_name(reader.cursor.name) and format_ddl(data_type) != "string" and name != side:
                if not difference.counts["inserted"] + difference.counts["updated"]:
                    return {"missed": 0}
                cursor = reader.build_cursor_sql(f"{side}.{quote_identifier(name)}", format_ddl(data_type))
                return {"missed": difference.request.rows.filter(f"NOT tombstone AND {cursor} < {start}").count()}
    return {}
