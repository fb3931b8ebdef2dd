"""Export a topic to a directory: a snapshot of the latest table, the log after it, the ledger and a manifest."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.errors import Conflict, InvalidRequest, OffsetOutOfRange
from lakelog.latest import evolution, merge, silver
from lakelog.latest.erasure import erased
from lakelog.latest.erasure.erased_keys import list_lineage
from lakelog.log import reverted_input
from lakelog.log.tokens import TOKEN_PARTITION, TOKEN_SEGMENTS
from lakelog.maintenance.transfer import erasure_list, export_registry, manifest
from lakelog.maintenance.transfer.manifest import LOG, SILVER, Manifest
from lakelog.metadata.log_rows import WITHDRAWN_SEGMENT, filter_spans
from lakelog.metadata.progress import Progress
from lakelog.metadata.tail import LogEnd
from lakelog.model.config import format_setting
from lakelog.model.log_state import CONFIGURE, TRUNCATE
from lakelog.model.positions import SnapshotPosition, find_usable_snapshots
from lakelog.model.results import Exported
from lakelog.model.topic_log import TopicLog
from lakelog.model.topic_properties import (
    Operation,
    select_kept,
)
from lakelog.storage import history, table_properties
from lakelog.storage.file_reader import create_reader
from lakelog.storage.statement import use_writer_conf
from lakelog.storage.table_properties import PREFIX

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


def export(
    log: TopicLog,
    directory: str,
    place: SnapshotPosition,
    merged: Progress,
    stored: DataFrame,
    end: LogEnd,
    *,
    erasures: list[erased.Erasure],
    now: int,
) -> Exported:
    """Export a topic to a directory that is new, empty, or left by an interrupted export.

    The export is registered (`export_registry`) before any file is written, so that an erasure can find it. See
    `Topic.export` for the errors.

    Args:
        place: the snapshot to export.
        merged: the merge progress at the snapshot.
        stored: the silver rows at the snapshot.
        erasures: the erased keys, read before ``end``. A later erasure stops the export, because the log at ``end``
            may still have its keys.
    """
    if end.intent is not None and end.intent.operation not in (CONFIGURE, TRUNCATE):
        raise Conflict(
            f"{log.name}: cannot export while the operation {end.intent.operation} is pending.",
            effect="Nothing was exported.",
            fix="Try again later. If it was interrupted, the next write will finish it.",
        )
    merge.require_same_log(log, merged, end)
    if not find_usable_snapshots(end.states(), end.ends(), [place]):
        raise OffsetOutOfRange(
            f"{log.name}: {place} cannot be exported: the log no longer contains all later changes.",
            effect="Nothing was exported.",
            fix="Merge, then export the latest table or a newer snapshot.",
            starts=end.starts(),
            ends=dict(place.ends),
        )
    if manifest.is_occupied(directory):
        raise InvalidRequest(
            f"{directory} is not empty.",
            effect="Nothing was exported.",
            fix="Use a new or empty directory.",
            name="NOT_EMPTY",
        )
    export_registry.register(log, directory, now=now)
    root = directory.rstrip("/")
    # Versions from before an erasure still contain the key.
    rows = erased.exclude_erased(silver.drop_control_rows(log, stored), log.uuid, erasures)
    records = _read_log_rows(log, place, end)
    with use_writer_conf(log.spark):
        rows.write.mode("overwrite").parquet(f"{root}/{SILVER}")
        records.write.mode("overwrite").parquet(f"{root}/{LOG}")
    written = create_reader(log.spark).schema(rows.schema).parquet(f"{root}/{SILVER}")
    counts = (written.filter("control IS NULL").count(), records.filter("control IS NULL").count())
    settings = {
        setting.name: format_setting(setting.value) for setting in log.config.effective() if setting.origin != "default"
    }
    properties = table_properties.read(log.spark, log.table) or {}
    # An import stores these as it does the settings.
    portable = select_kept(Operation.EXPORT, properties) | reverted_input.build_skipped_property(log, end, properties)
    settings |= {name.removeprefix(PREFIX): text for name, text in portable.items()}
    states = {
        str(index): {
            "epoch": tail.state.epoch,
            "epochs": [list(pair) for pair in tail.state.epochs],
            "origin": tail.state.origin,
            "deletes_from": tail.state.deletes_from,
            "cleaned": tail.state.cleaned,
            "forgotten": tail.state.forgotten,
            "end": tail.end,
        }
        for index, tail in sorted(end.tails.items())
    }
    marks = {str(index): [mark.offset, mark.epoch, mark.control] for index, mark in sorted(merged.marks.items())}
    files = manifest.list_files(directory)
    erased_entries = erasure_list.read_entries(log, list_lineage(log, properties))
    if erased.read_erasures(log.spark, log.root, log.uuid) != erasures:
        manifest.remove(directory, files)
        raise Conflict(
            f"{log.name}: a key was erased during the export.",
            effect="Nothing was exported.",
            fix="Run the export again.",
        )
    manifest.write(
        directory,
        Manifest(
            log.name,
            log.uuid,
            evolution.serialize_types(log.types.key, log.types.value),
            log.partitions,
            settings,
            log.rule.to_json(),
            end.epoch,
            str(place.point),
            states,
            marks,
            *counts,
            end.version,
            files,
            format=table_properties.get_format(properties),
            erased=erased_entries,
        ),
    )
    return Exported(
        log.name,
        directory,
        str(place.point),
        dict(sorted(place.ends.items())),
        end.ends(),
        end.epoch,
        *counts,
        len(files),
        sum(file.octets for file in files),
    )


def _read_log_rows(log: TopicLog, place: SnapshotPosition, end: LogEnd) -> DataFrame:
    """Read the records and batch rows after the snapshot, and the source ledger with its withdrawn entries."""
    rows = history.read_pinned(log.spark, log.table, end.version)
    tail = filter_spans(log, rows.filter("segment >= 0"), place.ends, end.ends())
    is_ledger = f"`partition` = {TOKEN_PARTITION} AND (segment >= {TOKEN_SEGMENTS} OR segment = {WITHDRAWN_SEGMENT})"
    return tail.unionByName(rows.filter(is_ledger))
