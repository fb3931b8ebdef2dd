"""Time travel: resolve a snapshot name or id, a table version or a time, and read silver as of that point."""

from __future__ import annotations

import contextlib
import datetime
import os
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import takewhile
from typing import TYPE_CHECKING, Any
from urllib.parse import unquote

from lakelog.errors import Damaged, LakelogError, NotFound
from lakelog.latest import silver
from lakelog.latest.erasure import erased
from lakelog.metadata import snapshot_registry
from lakelog.metadata.control_rows import collect_control_rows, read_last_merge_time
from lakelog.metadata.retained_versions import find_retained_version, iterate_commits, keeps_live_rows, read_retained
from lakelog.metadata.snapshot_registry import SnapshotEntry
from lakelog.model.hints import command_hint
from lakelog.model.names import TableRef, strip_file_scheme
from lakelog.model.point_in_time import At, is_snapshot_reference, parse_published_version, parse_version_or_time
from lakelog.model.positions import SnapshotPosition
from lakelog.model.records import as_datetime
from lakelog.model.results import Snapshot
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.snapshots.published_versions import find_source_version
from lakelog.snapshots.time_checks import warn_about_zone
from lakelog.storage import history, tables
from lakelog.storage.deltars.table import Table
from lakelog.storage.errors import build_vacuumed_version_error, find_missing_file
from lakelog.storage.location import resolve_local_path
from lakelog.storage.reader import open_table

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

Point = Snapshot | At


@dataclass(frozen=True)
class StateLocation:
    """The location of a silver state: a version (None for the current one) or a snapshot copy.

    ``entry`` is set if the state was looked up as a registered snapshot, and ``rows`` if the lookup has opened it.
    """

    version: int | None
    copy: TableRef | None = None
    entry: SnapshotEntry | None = None
    rows: DataFrame | None = field(default=None, compare=False, repr=False)


def resolve(log: TopicLog, point: Point) -> StateLocation:
    """Resolve a point to the location of its state.

    Raises:
        NotFound: there is no such snapshot, or silver's history does not go back that far (SNAPSHOT_NOT_FOUND).
        InvalidRequest: the text is not a version, time, name or id.
    """
    if isinstance(point, Snapshot):
        point = point.name or point.id
    if isinstance(point, str) and point.lower() == "now":
        point = None
    if is_snapshot_reference(point):
        entry = find_snapshot(log, str(point), any_point=True)
        return locate(log, entry)
    version = resolve_version(log, point)
    if version is not None:
        try:
            return StateLocation(version, rows=tables.read(log.spark, log.silver, version))
        except NotFound:
            version = find_retained_version(log.spark, log.silver, version) or version
    return StateLocation(version)


def resolve_version(log: TopicLog, point: At) -> int | None:
    """Resolve a version, ``published:N`` or a time to a version of the latest table. Needs no Spark session."""
    if (published := parse_published_version(point)) is not None:
        return find_source_version(log, published)
    at = parse_version_or_time(point)
    if not isinstance(at, datetime.datetime):
        return at
    warn_about_zone(log.spark, point)
    try:
        if log.spark:
            return tables.find_version_at(log.spark, log.silver, at)
        return Table(log.silver).find_version_at(at)
    except NotFound:
        # The oldest state can be older than its remaining commits. Its control rows tell since when it held.
        *_, oldest = iterate_commits(open_table(log.spark, log.silver))
        if keeps_live_rows(oldest):
            with contextlib.suppress(Damaged, NotFound):
                merged_ms = read_last_merge_time(log.spark, log.silver, oldest["version"])
                if merged_ms is not None and as_datetime(merged_ms) <= at:
                    return int(oldest["version"])
        raise


def to_snapshot_position(entry: SnapshotEntry) -> SnapshotPosition:
    """Convert a registry entry to the form used to validate reader positions."""
    return SnapshotPosition(entry.id.epoch, entry.id.ends, entry.name, entry.version, entry.id.text)


def find_snapshot(log: TopicLog, text: str, *, any_point: bool = False) -> SnapshotEntry:
    """Read the registry and look up a snapshot. See `snapshot_registry.find_entry`."""
    return snapshot_registry.find_entry(
        log.name, snapshot_registry.read_entries(log.spark, log.root, log.uuid), text, any_point=any_point
    )


def find_exact_snapshot(log: TopicLog, snapshot: Snapshot) -> SnapshotEntry:
    """Return the registry entry of exactly this snapshot, ignoring a newer one with the same name.

    Raises:
        NotFound: it has been deleted (SNAPSHOT_NOT_FOUND).
    """
    wanted = (snapshot.name, snapshot.id, snapshot.created_at)
    for entry in snapshot_registry.read_entries(log.spark, log.root, log.uuid):
        if (entry.name, entry.id.text, as_datetime(entry.created)) == wanted:
            return entry
    raise NotFound(
        f"{log.name}: snapshot {snapshot.name or snapshot.id} has already been deleted.",
        effect="Nothing was changed.",
        name="SNAPSHOT_NOT_FOUND",
    )


def read_stored(log: TopicLog, place: StateLocation) -> DataFrame:
    """Read a silver state as stored, including control rows and internal columns.

    Raises:
        NotFound: the version has expired, or it is a snapshot that is lost (SNAPSHOT_NOT_FOUND).
    """
    if place.rows is not None:
        return place.rows
    if place.entry is None:
        return _open_stored(log, place)
    with translate_read_errors(lambda _: [log], [place.version], log.silver):
        return _open_stored(log, place)


def _open_stored(log: TopicLog, place: StateLocation) -> DataFrame:
    """Like `read_stored`, but raise `Damaged` if the snapshot's control rows were vacuumed."""
    if place.copy is not None:
        return tables.read(log.spark, place.copy)
    if place.entry is not None and place.version is not None:
        rows = history.read_pinned(log.spark, log.silver, place.version)
        # A recreated table numbers its versions from 0 again.
        require_matching_progress(
            log.name, place.entry, collect_control_rows(open_table(log.spark, log.silver, place.version))
        )
        return rows
    return read_retained(log.spark, log.silver, place.version)


def locate(log: TopicLog, entry: SnapshotEntry) -> StateLocation:
    """Return the location of a registered snapshot."""
    return StateLocation(entry.version, entry.table(log.root), entry)


def require_files(log: TopicLog, version: int) -> None:
    """Check that the data files of silver at ``version`` still exist. Only local tables are checked.

    Raises:
        NotFound: a file is missing (SNAPSHOT_NOT_FOUND).
    """
    if _has_missing_files(log, log.silver, version):
        raise build_vacuumed_version_error(log.silver, version)


def require_copy_files(log: TopicLog, copy: TableRef) -> None:
    """Check a snapshot that is stored as a separate table, as `require_files` checks a version."""
    if _has_missing_files(log, copy, None):
        raise NotFound(f"files of {copy} were removed.", name="SNAPSHOT_NOT_FOUND")


def _has_missing_files(log: TopicLog, table: TableRef, version: int | None) -> bool:
    if table.path is None or resolve_local_path(log.spark, table.path) is None:
        return False
    paths = (re.sub(r"^file:(//)?(?=/)", "", address) for address in open_table(log.spark, table, version).files())
    return any(path.startswith("/") and not os.path.exists(unquote(path)) for path in paths)


def describe_lost_snapshots(log: TopicLog) -> list[str]:
    """Return a warning for each registered snapshot that can no longer be read.

    On remote storage only the control rows are read. Every merge replaces them, so VACUUM removes them first.
    """
    entries = snapshot_registry.read_entries(log.spark, log.root, log.uuid)
    return [warning for entry in entries if (warning := _describe_loss(log, entry))]


def find_lost_snapshots(log: TopicLog, entries: Sequence[SnapshotEntry]) -> list[SnapshotEntry]:
    """Return those of a topic's snapshots that can no longer be read.

    VACUUM removes the files of older versions first, so versions are checked only up to the oldest readable one.
    """
    lost = [entry for entry in entries if entry.copy is not None and _describe_loss(log, entry)]
    versions = sorted((entry for entry in entries if entry.copy is None), key=lambda entry: entry.version)
    return [*lost, *takewhile(lambda entry: _describe_loss(log, entry), versions)]


def _describe_loss(log: TopicLog, entry: SnapshotEntry) -> str | None:
    """Return why a snapshot can no longer be read, or None if it can."""
    copy = entry.table(log.root)
    name = entry.name or entry.id.text
    table, version = (log.silver, entry.version) if copy is None else (copy, None)
    control_rows = None
    with contextlib.suppress(NotFound, Damaged), tables.translate_errors(table):
        if not _has_missing_files(log, table, version):
            control_rows = collect_control_rows(open_table(log.spark, table, version))
    if control_rows is None:
        delete = command_hint(f"delete_snapshot({name!r})", "snapshot delete", log.name, name)
        return (
            f"The snapshot {name} is lost: its files were removed, for example by a VACUUM outside"
            f" lakelog. Recover them from a backup, or remove the snapshot with {delete}."
        )
    if copy is None:
        try:
            require_matching_progress(log.name, entry, control_rows)
        except NotFound:
            return f"The {_describe_recreation(entry)}"
    return None


def _describe_recreation(entry: SnapshotEntry) -> str:
    return (
        f"snapshot {entry.name or entry.id.text} is lost: the latest table was recreated, so its version"
        f" {entry.version} now holds different data. Delete the snapshot and take a new one."
    )


@contextlib.contextmanager
def translate_read_errors(
    logs: Callable[[str], Iterable[TopicLog]], points: Sequence[Point], table: object
) -> Iterator[None]:
    """Translate read errors like `tables.translate_errors`, but do not treat a vacuumed old version as damage.

    Args:
        logs: given the path of a missing file, opens the topics it may belong to.
        table: the table to name in error messages.

    Raises:
        NotFound: a file that only an older version needs is missing (SNAPSHOT_NOT_FOUND).
    """
    try:
        with tables.translate_errors(table):
            yield
    except Damaged as error:
        missing_path = find_missing_file(error.__cause__)
        if missing_path is None:
            raise
        for log in logs(missing_path):
            version = None
            # If the topic cannot be inspected, assume that the file belongs to another one.
            with contextlib.suppress(LakelogError):
                version = _find_vacuumed_version(log, points, missing_path)
            if version is not None:
                raise build_vacuumed_version_error(log.silver, version) from error
        raise


def _find_vacuumed_version(log: TopicLog, points: Sequence[Point], missing_path: str) -> int | None:
    """Return the old version among ``points`` that needs a missing file or deletion vector.

    Return None if there is none, or if the current version is affected too.
    """
    newest = tables.read_latest_version(log.spark, log.silver)
    # A snapshot is read at its own version, even if that number resolves to a later one with the same rows.
    versions = [point for point in points if isinstance(point, int)]
    for point in points:
        with contextlib.suppress(NotFound):
            place = resolve(log, point)
            if place.copy is None and place.version is not None:
                versions.append(place.version)
    for version in dict.fromkeys(versions):
        if version >= newest:
            continue
        with tables.translate_errors(log.silver):
            uses_file = missing_path in _list_files(history.read_pinned(log.spark, log.silver, version))
        if uses_file:
            return version if _is_readable_without(log, missing_path) else None
    return None


def _list_files(rows: DataFrame) -> set[str]:
    """Return the paths of a version's files, in the format of `find_missing_file`."""
    return {unquote(strip_file_scheme(address)) for address in history.list_input_files(rows)}


def _is_readable_without(log: TopicLog, missing_path: str) -> bool:
    """Return whether the current version is unaffected: it does not use the file, or uses another deletion vector."""
    with tables.translate_errors(log.silver):
        rows = tables.read(log.spark, log.silver)
        if missing_path not in _list_files(rows):
            return True
    with contextlib.suppress(Damaged), tables.translate_errors(log.silver):
        rows.filter(F.col("_metadata.file_name") == os.path.basename(missing_path)).agg(
            F.max(F.xxhash64("key"))
        ).collect()
        return True
    return False


def has_matching_rows(log: TopicLog, entry: SnapshotEntry, condition: str) -> bool:
    """Return whether any row of a snapshot matches a SQL condition.

    A lost snapshot (its version expired, or the latest table was recreated) has no readable rows, so none match.

    Raises:
        Damaged: one of the snapshot's files is missing or corrupt.
    """
    with translate_snapshot_errors(log, entry):
        try:
            snapshot_rows = _open_stored(log, locate(log, entry))
        except NotFound:
            return False
        return not snapshot_rows.filter(condition).isEmpty()


def require_readable(log: TopicLog, entry: SnapshotEntry) -> None:
    """Scan the entire snapshot, and raise `Damaged` if one of its files is missing or corrupt."""
    with translate_snapshot_errors(log, entry):
        # Spark cannot find the last row without reading every column of every file.
        last = F.last(F.struct("*")).cast("string")
        read_stored(log, locate(log, entry)).agg(F.length(last)).collect()


@contextlib.contextmanager
def translate_snapshot_errors(log: TopicLog, entry: SnapshotEntry) -> Iterator[None]:
    """Re-raise read errors as `Damaged`, adding the snapshot's name and the fix."""
    try:
        with translate_read_errors(lambda _: [log], [entry.version], log.silver):
            yield
    except (Damaged, NotFound) as error:
        name = entry.name or entry.id.text
        delete = command_hint("delete_snapshot()", "snapshot delete", log.name, name)
        raise Damaged(
            f"{log.name}: snapshot {name} has missing or corrupt files. Recover the files or delete the snapshot"
            f" with {delete}, then try again. Cause: {error}",
            snapshot=name,
        ) from error


def require_matching_progress(topic: str, entry: SnapshotEntry, control_rows: Sequence[Mapping[str, Any]]) -> None:
    """Raise `NotFound` unless the control rows match the snapshot's end offsets and epoch."""
    ends = {row["partition"]: row["offset"] + 1 for row in control_rows}
    if ends != dict(entry.id.ends) or max((row["epoch"] for row in control_rows), default=None) != entry.id.epoch:
        raise NotFound(
            f"{topic}: the {_describe_recreation(entry)}",
            name="SNAPSHOT_NOT_FOUND",
            expected=entry.id.text,
            version=entry.version,
        )


def read_rows(log: TopicLog, point: Point) -> DataFrame:
    """Read silver as of ``point``, without control rows and with values in the topic's current types."""
    return silver.select_visible_rows(log, read_stored(log, resolve(log, point)))


def read_bootstrap_rows(log: TopicLog, point: Point) -> DataFrame:
    """Read silver as of ``point`` for a reader that will continue from the log.

    Deleted keys whose tombstones have expired appear as tombstones without value or headers, so that a late record
    cannot bring them back. Keys that were erased since are left out, because no record in the log would remove them.
    """
    rows = silver.drop_control_rows(log, read_stored(log, resolve(log, point))).drop("control")
    return erased.exclude_erased(rows, log.uuid, erased.read_erasures(log.spark, log.root, log.uuid))


def diff(log: TopicLog, before: Point, after: Point) -> DataFrame:
    """Return one row per key that was added, changed or removed between two points. See `Topic.diff`."""
    return diff_locations(log, resolve(log, before), resolve(log, after))


def diff_locations(log: TopicLog, before: StateLocation, after: StateLocation) -> DataFrame:
    """Compute `diff` for two resolved locations."""

    def read_side(place: StateLocation, name: str) -> DataFrame:
        live = silver.select_visible_rows(log, read_stored(log, place)).filter(~F.col("tombstone"))
        text = F.to_json(F.struct("value"), erased.HASH_JSON_OPTIONS).alias(f"{name}_text")
        value_columns = [F.col("value").alias(name), F.col("offset").alias(f"{name}_offset"), text]
        return live.select(
            F.col("partition").alias(f"{name}_partition"), F.col("key").alias(f"{name}_key"), *value_columns
        )

    old = read_side(before, "before")
    new = read_side(after, "after")
    same_key = (F.col("before_partition") == F.col("after_partition")) & F.col("before_key").eqNullSafe(
        F.col("after_key")
    )
    joined = old.join(new, same_key, "full")
    added = F.col("before_offset").isNull()
    removed = F.col("after_offset").isNull()
    changed = F.col("before_text") != F.col("after_text")
    place = [F.coalesce(f"after_{name}", f"before_{name}").alias(name) for name in ("partition", "key")]
    change = F.when(added, "added").when(removed, "removed").otherwise("changed").alias("change")
    output_columns = ["before", "after", "before_offset", "after_offset"]
    return joined.filter(added | removed | changed).select(*place, change, *output_columns)
