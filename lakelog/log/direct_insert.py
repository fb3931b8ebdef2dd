"""Commit a source's small batch to the log without Delta's connector, which would first replay the log in four jobs.

Spark still parses, validates and numbers the records. In place of the guarded INSERT, the commit takes exactly the
version after the one at which the log end was read: under the table lock on a local disk, and with a conditional put
in an object store.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from lakelog.log.ledger import SourceToken
from lakelog.log.tokens import Token, TokenWithMarker
from lakelog.metadata.tail import LogEnd
from lakelog.model import delta_types, limits
from lakelog.model.delta_types import DeltaType
from lakelog.model.records import as_datetime, list_nested_types
from lakelog.model.topic_log import TopicLog
from lakelog.storage import commit_cache
from lakelog.storage.deltars import writing
from lakelog.storage.deltars.arrow_types import to_arrow_type
from lakelog.storage.deltars.stores import explain_uncoordinated, is_object_store
from lakelog.storage.deltars.table import Table
from lakelog.storage.local_tables import try_read
from lakelog.storage.lock import is_locked
from lakelog.storage.statement import small_statement
from lakelog.storage.table_properties import IDENTITY

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

    from lakelog.ingest.staging.spark import Batch

PARTITION_COLUMNS = ("partition", "segment")


def is_suitable(log: TopicLog, batch: Batch, token: Token | None) -> bool:
    """Return whether a batch is small, and its token needs no other check than a lookup of its rows."""
    # A NULL has no size in the log, but up to 16 bytes in Arrow.
    cells = batch.records * len(list_nested_types(log.types.value))
    size_bytes = max(cells, sum(share.octets for share in batch.shares.values()))
    is_small = batch.records <= limits.SINGLE_TASK_MAX_RECORDS and size_bytes <= limits.SINGLE_TASK_MAX_BYTES
    return is_small and type(token.token if isinstance(token, TokenWithMarker) else token) is SourceToken


def try_insert(
    log: TopicLog, rows: DataFrame, end: LogEnd, token: Token, *, now: int, count: int, user_metadata: str
) -> int | None:
    """Commit rows as the version after ``end``. The caller holds the table lock. Cost: one Spark job.

    Returns:
        That version, or None if nothing was committed. `guard.insert` then writes the rows, or reports why it cannot.
    """
    if log.table.path is None or not commit_cache.is_current(log.spark, log.table, end.file):
        return None
    schema = try_read(log.spark, log.table, lambda table: table.schema if _accepts(log, table) else None, end.version)
    if schema is None or token.remembered(log, now) is not None:
        return None
    try:
        with small_statement(log.spark, count):
            files = _collect_files(rows, schema)
    except Exception as error:
        logging.getLogger("lakelog").debug("%s: appending through Delta: %s", log.name, error)
        return None
    if sum(file.rows.num_rows for file in files) != count:
        return None
    logging.getLogger("lakelog").debug(
        "%s: committing the small batch that Spark prepared with the native writer", log.name
    )
    version = end.version + 1
    with commit_cache.track_write(log.table):
        if not writing.commit_files(log.table, version, files, user_metadata):
            return None
        commit_cache.add_own_commit(log.spark, log.table, version)
    return version


def _accepts(log: TopicLog, table: Table) -> bool:
    """Return whether the log is this topic's, has its current types, and excludes other writers during a commit."""
    if is_object_store(log.root):
        is_exclusive = not explain_uncoordinated(log.root)
    else:
        is_exclusive = is_locked(log.table) and writing.supports_commits(log.table)
    return (
        is_exclusive
        and table.properties.get(IDENTITY) == log.uuid
        and writing.find_unsupported_feature(table) is None
        and table.schema["value"].dataType == delta_types.from_json(log.types.value.json())
    )


def _collect_files(rows: DataFrame, schema: DeltaType) -> list[writing.DataFile]:
    """Fetch rows of the log, and divide them into one file for each segment."""
    from pyarrow import compute

    table = rows.toArrow()
    files = []
    for location in table.group_by(list(PARTITION_COLUMNS), use_threads=False).aggregate([]).to_pylist():
        partition = location["partition"]
        segment = location["segment"]
        is_inside = compute.and_(compute.equal(table["partition"], partition), compute.equal(table["segment"], segment))
        inside = table.filter(is_inside)
        files.append(
            build_file(schema, (partition, segment), dict(zip(table.column_names, inside.columns, strict=True)))
        )
    return files


def build_file(schema: DeltaType, location: tuple[int, int], columns: Mapping[str, Any]) -> writing.DataFile:
    """Build one segment's file from lists or Arrow columns, with the statistics that Spark collects for the log."""
    import pyarrow
    from pyarrow import compute

    stored = [(field.name, to_arrow_type(field.dataType)) for field in schema.fields]
    stored = [(name, data_type) for name, data_type in stored if name not in PARTITION_COLUMNS]
    table = pyarrow.table({name: columns[name] for name, _ in stored}, schema=pyarrow.schema(stored))
    offsets = compute.min_max(table["offset"]).as_py()
    micros = compute.min_max(table["timestamp"].cast("int64")).as_py()
    statistics: dict[str, Any] = {"numRecords": table.num_rows}
    for side in ("min", "max"):
        statistics[f"{side}Values"] = values = {"offset": offsets[side]}
        if micros[side] is not None:
            text = as_datetime(micros[side] // 1000).isoformat(timespec="milliseconds")
            values["timestamp"] = text.replace("+00:00", "Z")
    statistics["nullCount"] = {"offset": 0, "timestamp": table["timestamp"].null_count}
    return writing.DataFile(dict(zip(PARTITION_COLUMNS, location, strict=True)), table, statistics)
