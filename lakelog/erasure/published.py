"""Erase a key from a topic's published tables, and search their old files and change files for it.

Only the key is deleted, with all its periods. Nothing else is published, because the latest table may have failed its
audit. Except for `purge`, the functions work on the table of ``log.target``.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from lakelog.erasure.change_files import ERASURE_TAG, strip_values
from lakelog.erasure.old_files import COLUMN_MAPPING, HAS_FEED, OldFiles, count_matching_files, describe_old_files
from lakelog.errors import LakelogError
from lakelog.latest.erasure.erased import build_is_listed_sql, build_key_digest_sql, purge_deleted_rows
from lakelog.metadata.progress import read_progress
from lakelog.metadata.published_table import identify_lineage
from lakelog.metadata.tail import read_log_end
from lakelog.model.log_state import Intent
from lakelog.model.names import TableRef, quote_identifier
from lakelog.model.results import Holder
from lakelog.model.retry import retry_on_conflict
from lakelog.model.topic_log import TopicLog
from lakelog.model.widening import build_struct
from lakelog.publishing import columns, ownership, target
from lakelog.publishing.conversion import Conversion, fold_name
from lakelog.publishing.definition import Definition
from lakelog.publishing.layout import Layout
from lakelog.publishing.publish import translate_rejections
from lakelog.publishing.state import read_state
from lakelog.publishing.vacuum import vacuum_published
from lakelog.storage import frames, tables
from lakelog.storage.catalog import skip_if_restricted
from lakelog.storage.lock import table_lock


def _build_digest_sql(log: TopicLog, conversion: Conversion, alias: str = "") -> str:
    """Build the digest of a published row's key, which equals that of the topic's key."""
    values = conversion.list_key_sql(alias)
    fields = (f"{value} AS {name}" for value, name in zip(values, columns.list_key_columns(log.types), strict=True))
    key = f"struct({', '.join(fields)})" if log.types.key.typeName() == "struct" else values[0]
    return build_key_digest_sql(log.uuid, log.types.key, key)


def _read_conversion(log: TopicLog, table: TableRef) -> Conversion:
    return Conversion(log.types, Definition.read(log.spark, table).schema)


def count_rows(log: TopicLog, table: TableRef, digests: Collection[str]) -> int:
    """Count the current rows with any of the keys."""
    definition = Definition.read(log.spark, table)
    with tables.translate_errors(table):
        return definition.rows.filter(
            build_is_listed_sql(_build_digest_sql(log, Conversion(log.types, definition.schema)), digests)
        ).count()


def has_erased_rows(log: TopicLog, table: TableRef, digests: Collection[str]) -> bool:
    """Return whether rows of the keys have outlasted their erasure. A publish since then has only their new rows."""
    if not count_rows(log, table, digests):
        return False
    state = read_state(log, table)
    if state is None or state.cursor is None or state.diverged or state.foreign:
        return True
    return state.cursor.lineage != identify_lineage(read_progress(log))


def delete_keys(log: TopicLog, digests: Collection[str], intent: Intent) -> None:
    """Delete keys from the topic's published table, if it has one. The next publish compares all rows."""
    table = ownership.find_owned(log)
    if table is None:
        return

    def delete() -> None:
        definition = Definition.read(log.spark, table)
        conversion = Conversion(log.types, definition.schema)
        conf = conversion.merge_conf | Layout.read(definition).build_vector_conf()
        with table_lock(log.spark, table), translate_rejections(log, table):
            pending = read_log_end(log, pin=True).intent
            if pending is None or pending.id != intent.id:
                # Another process has finished the erasure, and new rows of the keys may have been published since.
                return
            tables.merge(
                frames.create_local_frame(log.spark, "digest STRING", [(digest,) for digest in sorted(digests)]),
                table,
                on=f"s.digest = {_build_digest_sql(log, conversion, 't.')}",
                clauses="WHEN MATCHED THEN DELETE",
                user_metadata=ERASURE_TAG,
                conf=conf,
            )

    retry_on_conflict(table, delete)
    strip_values(log.spark, table, _list_identifying_columns(log))


def _list_identifying_columns(log: TopicLog) -> list[str]:
    """List the columns that a reader of the change feed needs to apply a delete: the key, its version and period."""
    names = columns.list_period_columns(log)
    for name, side, field in columns.list_columns(log.types):
        if side == "key" or field in log.rule.columns:
            names.append(name)
    return names


def describe_unreached(log: TopicLog) -> list[Holder]:
    """Name the published table if it is left alone because this lake was copied or moved."""
    table = target.locate(log)
    other = None if table is None else ownership.find_other_lake(log, table, read_state(log, table))
    if other is None:
        return []
    place = f"the {log.target.noun} {table}, which belongs to the lake at {other.root}: not searched"
    return [Holder(place, None, None, "Erase the key in that lake. After a move, publish, and run erase again.")]


def describe_former(log: TopicLog, digests: Collection[str]) -> list[Holder]:
    """Name the former published tables that have one of the keys. They are the user's now, and stay as they are."""
    from pyspark.errors import AnalysisException

    held = []
    for table in ownership.list_former_tables(log):
        place = f"the former {log.target.noun} {table}"
        try:
            if count_rows(log, table, digests):
                held.append(Holder(place, None, None, "Drop that table, or delete the rows there and run VACUUM."))
        except (LakelogError, AnalysisException):
            # Its key columns may have changed since.
            held.append(Holder(f"{place}: not searched", None, None, "Drop or move that table."))
    return held


def purge(log: TopicLog) -> list[str]:
    """Rewrite the files in which deletion vectors hide rows, and vacuum. Return what the catalog did not allow."""
    skipped = list[str]()
    for _, table in ownership.list_owned(log):
        with skip_if_restricted(skipped):
            purge_deleted_rows(log.spark, table)
        with skip_if_restricted(skipped):
            vacuum_published(log.spark, table)
    return skipped


def describe_files(log: TopicLog, table: TableRef) -> tuple[OldFiles, OldFiles]:
    """Describe the table's removed data files with its change files, and its commit files."""
    data, commits = describe_old_files(log.spark, table)
    if data.obstacle in ("", HAS_FEED):
        keys = set(map(fold_name, columns.list_key_columns(log.types)))
        partitioned_by = {fold_name(quote_identifier(name)) for name in tables.read_partition_columns(log.spark, table)}
        data = replace(data, obstacle="which is partitioned by the key" if keys & partitioned_by else "")
    return data, replace(commits, obstacle=commits.obstacle or "which have minimums and maximums of any column")


def count_files(log: TopicLog, table: TableRef, digests: Collection[str]) -> int:
    """Count the data files and change files that contain a key. Unreadable ones count too, because they may."""
    # With column mapping, the files have other column names. `describe_files` reports that.
    if table.path is None or describe_old_files(log.spark, table)[0].obstacle == COLUMN_MAPPING:
        return 0
    hit = build_is_listed_sql(_build_digest_sql(log, _read_conversion(log, table)), digests)
    fields = columns.build_schema(log.types).fields[: len(columns.list_key_columns(log.types))]
    schema = build_struct({field.name: field.dataType for field in fields})
    # Spark skips directories whose names start with an underscore, unless they are named.
    folders = (table.path, f"{table.path}/_change_data")
    return sum(count_matching_files(log.spark, folder, schema, hit) for folder in folders)
