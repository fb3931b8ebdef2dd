"""Detect records that may bring back a key that was deleted before its table was adopted.

The table has no trace of such a key. What gives it away is a new key whose version is older than the newest adopted
one. That can also be a row that is merely late, so the topic's `SETTING` decides what happens.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, cast

from lakelog.checks.known_keys import UNREADABLE
from lakelog.errors import InvalidConfig
from lakelog.ingest.request import Request
from lakelog.ingest.sharing import MustSplit, find_first_file
from lakelog.latest import silver
from lakelog.latest.fresh import read_topic_state
from lakelog.latest.lookup import collect_keys, look_up_rows
from lakelog.metadata.tail import LogEnd
from lakelog.model.retry import retry_on_conflict
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.model.topic_properties import NEWEST_ADOPTED
from lakelog.model.widening import plan_type_changes
from lakelog.storage import frames, table_properties, tables

if TYPE_CHECKING:
    from pyspark.sql import Column
    from pyspark.sql.types import DataType

    from lakelog.ingest.values.native_records import Record
    from lakelog.model.delta_types import DeltaType

SETTING = "adopt.late.keys"
WARNING = (
    "The input inserts keys with a version older than the newest adopted row. They may have been deleted before the"
    f" adoption. To hold such records back, set {SETTING}=reject."
)
PROBLEM = (
    "INVALID_RECORD\tinserts a key with a version older than the newest adopted row, so the key may have been deleted"
    f" before the adoption ({SETTING}=reject)"
)
# Spark and Arrow both parse the text of these types without loss.
COMPARABLE = ("tinyint", "smallint", "int", "bigint", "decimal", "float", "double", "string", "date", "timestamp")


def record_newest_version(log: TopicLog) -> None:
    """Store the newest version of the merged rows. Do nothing if the topic has no ordering columns or no rows."""
    types = _list_types(log)
    if not types or not all(name.startswith(COMPARABLE) for name in types):
        return
    newest = F.max("version")
    cells = [newest] if len(types) == 1 else [newest[f"v{index}"] for index in range(len(types))]
    texts = [
        F.date_format(cell, "yyyy-MM-dd'T'HH:mm:ss.SSSSSSXXX") if name == "timestamp" else cell.cast("string")
        for cell, name in zip(cells, types, strict=True)
    ]
    with tables.translate_errors(log.silver):
        found = list(silver.read_rows(log).agg(*texts).collect()[0])
    if any(text is not None for text in found):
        stored: dict[str, str] = {NEWEST_ADOPTED: json.dumps(list(zip(log.rule.columns, types, found, strict=True)))}
        retry_on_conflict(log.table, lambda: table_properties.change(log.spark, log.table, stored))


def forget_revision_counter(log: TopicLog, *, events: int) -> None:
    """Stop the check if the version counts each key's revisions, so that every new key would look late.

    A sequence that all keys share is at least as high as its number of ``events``. An explicit `SETTING` still applies.
    """
    newest = find_newest_version(log, table_properties.read(log.spark, log.table) or {})
    if newest is None or log.config.is_set(SETTING) or not _list_types(log)[0].endswith("int"):
        return
    if int(newest[0] or 0) < events:
        retry_on_conflict(log.table, lambda: table_properties.change(log.spark, log.table, {NEWEST_ADOPTED: None}))


def _list_types(log: TopicLog) -> list[str]:
    return [data_type.simpleString() for data_type in _list_data_types(log)]


def _list_data_types(log: TopicLog) -> list[DataType]:
    return [cast("Any", log.types.value)[name].dataType for name in log.rule.columns]


def find_newest_version(log: TopicLog, properties: Mapping[str, str]) -> list[str | None] | None:
    """Return the text of each ordering column of the newest adopted row, or None if appends are not checked."""
    if NEWEST_ADOPTED not in properties or log.config.text(SETTING) == "ignore":
        return None
    names, _, texts = zip(*NEWEST_ADOPTED.read(properties), strict=True)
    return list(texts) if names == log.rule.columns else None


def carry_over(old: TopicLog, new: TopicLog, properties: Mapping[str, str]) -> dict[str, str]:
    """Translate `NEWEST_ADOPTED` for a copy, whose ordering columns may have other names and wider types."""
    if NEWEST_ADOPTED not in properties or len(old.rule.columns) != len(new.rule.columns):
        return {}
    try:
        for before, after in zip(_list_data_types(old), _list_data_types(new), strict=True):
            plan_type_changes(before, after)
    except InvalidConfig:
        return {}
    renames = dict(zip(old.rule.columns, new.rule.columns, strict=True))
    cells = [[renames.get(name, name), *rest] for name, *rest in NEWEST_ADOPTED.read(properties)]
    return {NEWEST_ADOPTED: json.dumps(cells)}


def flag_late_keys(
    log: TopicLog, request: Request, end: LogEnd, newest: Sequence[str | None], *, is_shared: bool = False
) -> Request:
    """Add a warning for the records of such keys, or make them invalid.

    Cost: one job over the request. Only if it has old versions, also a lookup of their keys.
    """
    rows = request.rows if request.repeatable else frames.checkpoint_lazily(request.rows)
    version = log.rule.version()
    request = replace(request, rows=rows)
    is_old = version < _build_version(log, newest)
    records = rows.filter("problem IS NULL AND key IS NOT NULL AND value IS NOT NULL")
    with contextlib.suppress(*UNREADABLE), tables.translate_errors(log.name), tables.translate_input_errors():
        if records.filter(is_old & ~F.col("tombstone")).isEmpty():
            return request
        last = F.max(F.struct(version.alias("version"), "tombstone", is_old.alias("is_old"))).alias("last")
        # A newer version in a later file does not save a record.
        by_file = is_shared and log.config.text(SETTING) == "reject"
        old = (
            records.groupBy(["key", "src"] if by_file else ["key"])
            .agg(last)
            .filter("last.is_old AND NOT last.tombstone")
            .select("key")
        )
        keys = collect_keys(log, old)
        known = look_up_rows(log, read_topic_state(log, known=end), keys).select("key")
        late = frames.checkpoint_lazily(keys.rows.join(known, "key", "left_anti"))
        count = records.join(late, "key", "left_semi").count()
        if not count:
            return request
        if log.config.text(SETTING) == "warn":
            return replace(request, warnings={**request.warnings, WARNING: count})
        if by_file:
            raise MustSplit("a file has late keys", find_first_file(records.join(late, "key", "left_semi")))
        marked = rows.join(late.withColumn("is_late", F.lit(True)), "key", "left")
        problem = F.coalesce("problem", F.when(F.col("is_late") & F.col("value").isNotNull(), PROBLEM))
        marked = marked.withColumn("problem", problem).select(*rows.columns)
        return replace(request, rows=marked.sortWithinPartitions("row_order"), repeatable=False)
    return request


def _build_version(log: TopicLog, texts: Sequence[str | None]) -> Column:
    cells = [F.lit(text).cast(name) for text, name in zip(texts, _list_types(log), strict=True)]
    return cells[0] if len(cells) == 1 else F.struct(*[cell.alias(f"v{index}") for index, cell in enumerate(cells)])


def check_native_records(log: TopicLog, records: Sequence[Record], newest: Sequence[str | None]) -> dict[str, int]:
    """Return the warning of `flag_late_keys` for records in memory."""
    import pyarrow

    from lakelog.latest.key_filter import MAX_KEYS, KeyFilter
    from lakelog.latest.native_ranking import NativeReader
    from lakelog.storage.deltars.arrow_types import to_arrow_type

    key_type = cast("DeltaType", log.types.key)
    value_type = cast("DeltaType", log.types.value)
    valued = [record for record in records if record.key is not None and record.value is not None]
    values = pyarrow.array([record.value for record in valued], to_arrow_type(value_type))
    columns = [values.field(name) for name in log.rule.columns]
    limit = _rank(
        [
            pyarrow.array([text], pyarrow.string()).cast(column.type)[0].as_py()
            for text, column in zip(newest, columns, strict=True)
        ]
    )
    keys = list(map(repr, pyarrow.array([record.key for record in valued], to_arrow_type(key_type)).to_pylist()))
    last: dict[str, tuple[tuple[Any, ...], bool]] = {}
    for key, record, *cells in zip(keys, valued, *[column.to_pylist() for column in columns], strict=True):
        if any(cell is not None for cell in cells):
            candidate = (_rank(cells), record.tombstone)
            last[key] = max(candidate, last.get(key, candidate))
    late = {key for key, (rank, is_delete) in last.items() if rank < limit and not is_delete}
    if not late:
        return {}
    wanted = list({key: record.key for key, record in zip(keys, valued, strict=True) if key in late}.values())
    with contextlib.suppress(*UNREADABLE):
        reader = NativeReader(log, KeyFilter(key_type, wanted) if len(wanted) <= MAX_KEYS else None)
        for batch in reader.read_keys(read_topic_state(log)):
            late.difference_update(map(repr, batch.to_pylist()))
        return {WARNING: sum(key in late for key in keys)} if late else {}
    return {}


def _rank(cells: Sequence[Any]) -> tuple[Any, ...]:
    """Order versions as Spark does, with NULL first."""
    return tuple((cell is not None, cell) for cell in cells)
