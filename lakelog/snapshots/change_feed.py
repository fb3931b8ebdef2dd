"""The change feed of the latest table, computed from its versions. It needs no setting and stores no files.

Each change is a pair of a key's ``old`` and ``new`` live row. A merge only adds rows with offsets beyond the previous
progress, which file statistics locate, so consecutive merges share one scan for the rows that they replaced. Any other
commit that may change live rows, such as a restore, is compared with the version before it.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import groupby
from typing import TYPE_CHECKING, Any

from lakelog.errors import Damaged, InvalidConfig, InvalidRequest
from lakelog.latest import silver, views
from lakelog.latest.erasure import erased
from lakelog.latest.fresh import SAME_KEY
from lakelog.metadata import progress
from lakelog.metadata.commit_metadata import get_metadata, preserves_data
from lakelog.metadata.control_rows import collect_control_rows
from lakelog.model.equality import build_comparable_sql
from lakelog.model.limits import BROADCAST_MAX_KEYS
from lakelog.model.records import build_constant, build_lookup, list_flat_columns
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.model.widening import plan_type_changes, widen_column
from lakelog.snapshots import time_travel
from lakelog.snapshots.time_travel import Point
from lakelog.storage import history, joins
from lakelog.storage.errors import build_unknown_version_error
from lakelog.storage.reader import open_table

if TYPE_CHECKING:
    from pyspark.sql import DataFrame
    from pyspark.sql.types import DataType

FEED_COLUMNS = ("_change_type", "_commit_version")
KEY_COLUMNS = ["partition", "key"]
# An erased row appears only in its delete, which then has no content.
CHANGE_TYPES = """CASE
    WHEN NOT new.erased AND NOT old.erased THEN array('update_preimage', 'update_postimage')
    WHEN NOT new.erased THEN array('insert')
    WHEN new IS NULL OR NOT old.erased THEN array('delete')
END"""


@dataclass(frozen=True)
class FeedCommit:
    """A commit that may have changed live rows. A merge has its first offset in each partition and its record count."""

    version: int
    starts: Mapping[int, int] | None = None
    records: int = 0


def read_changes(log: TopicLog, since: Point, until: Point) -> DataFrame:
    """Return the changes after one point, up to and including another. See `Topic.changes`."""
    for name, _, _ in list_flat_columns(log.types.key, log.types.value):
        if name.lower() in FEED_COLUMNS:
            raise InvalidRequest(f"{log.name}: the change feed needs the column name {name}. Use diff instead.")
    wanted = [_resolve_version(log, point) for point in (since, until)]
    newest = int(progress.open_silver(log).history(1)[0]["version"])
    first, last = (newest if version is None else version for version in wanted)
    if max(first, last) > newest:
        raise build_unknown_version_error(log.silver, max(first, last))
    if first > last:
        raise InvalidRequest(f"{log.name}: since is version {first}, which is after until, version {last}. Swap them.")
    feed = _Feed(log, last)
    time_travel.require_files(log, first)
    # Version 0 stands for an empty copy, but an import puts its rows there.
    parts = [feed.insert_first_rows()] if str(since) == "0" else []
    for is_merge, group in groupby(_list_steps(log, first, last, newest), lambda step: step.starts is not None):
        steps = list(group)
        parts += [feed.follow_merges(steps)] if is_merge else [feed.compare(step.version) for step in steps]
    return feed.format(_union(parts) if parts else feed.follow_merges([]))


def _resolve_version(log: TopicLog, point: Point) -> int | None:
    location = time_travel.resolve(log, point)
    if location.entry is not None:
        # A snapshot's separate copy has no history, so its original version must still hold that state.
        time_travel.read_stored(log, replace(location, copy=None))
    return location.version


def _list_steps(log: TopicLog, first: int, last: int, newest: int) -> Iterator[FeedCommit]:
    """List the commits in (first, last] that may have changed live rows. An unrecognized commit always counts."""
    # The margin allows for commits since ``newest`` was read.
    commits: dict[int, Any] = {
        row["version"]: row for row in open_table(log.spark, log.silver).history(newest - first + 5)
    }
    before = progress.parse_commit_progress(commits[first]) if first in commits else None
    for version in range(first + 1, last + 1):
        commit = commits.get(version)
        if commit and (preserves_data(commit) or get_metadata(commit).get("lakelog") in ("clean", "maintain")):
            continue
        after = progress.parse_commit_progress(commit) if commit else None
        if after is not None and before is None:
            with contextlib.suppress(Damaged):
                rows = collect_control_rows(open_table(log.spark, log.silver, version - 1))
                before = progress.parse_control_rows(log.silver, rows)
        if before is None or after is None or (before.uuid, before.generation) != (after.uuid, after.generation):
            yield FeedCommit(version)
        elif after.next != before.next:
            yield FeedCommit(version, before.next, sum(after.next.values()) - sum(before.next.values()))
        before = after


def _union(parts: Sequence[DataFrame]) -> DataFrame:
    """Combine DataFrames in a balanced tree. A chain would nest too deeply."""
    middle = len(parts) // 2
    return _union(parts[:middle]).unionAll(_union(parts[middle:])) if middle else parts[0]


def _is_widening(old: DataType, new: DataType) -> bool:
    """Return whether two version types are the same, apart from ordering columns that were widened."""
    try:
        return not any(change.added and len(change.path) == 2 for change in plan_type_changes(old, new))
    except InvalidConfig:
        return False


class _Feed:
    """Builds pairs (``partition``, ``key``, ``commit``, ``old``, ``new``) for a feed that ends at version ``last``."""

    def __init__(self, log: TopicLog, last: int) -> None:
        self.log = log
        self.last = last
        self.erasures = erased.read_erasures(log.spark, log.root, log.uuid)
        self._versions: dict[int, DataFrame] = {}
        stored = self._read(last).schema["version"].dataType
        current = log.rule.version_type(log.types.value)
        self.version_type = current if _is_widening(stored, current) else stored

    def _read(self, version: int) -> DataFrame:
        if version not in self._versions:
            stored = history.read_pinned(self.log.spark, self.log.silver, version)
            self._versions[version] = silver.drop_control_rows(self.log, stored)
        return self._versions[version]

    def _pack(self, rows: DataFrame, version: int) -> DataFrame:
        """Select the key, ``commit``, and the rest of each row as ``new``, which is NULL for a tombstone."""
        # A rebuild under another ordering rule can change the type of the version column.
        stored = self._read(version).schema["version"].dataType
        same_type = _is_widening(stored, self.version_type)
        ordering = widen_column(F.col("version"), stored, self.version_type) if same_type else F.lit(None)
        ordering = ordering.cast(self.version_type).alias("version")
        content = F.struct("value", "offset", "timestamp", ordering, "erased", F.lit(same_type).alias("same_type"))
        return erased.mark_erased(rows, self.log.uuid, self.erasures).select(
            *KEY_COLUMNS,
            build_constant(version, "partition").alias("commit"),
            F.when(~F.col("tombstone"), content).alias("new"),
        )

    def insert_first_rows(self) -> DataFrame:
        """Pair the rows of version 0 with nothing."""
        return self._pack(self._read(0), 0).selectExpr("*", "CASE WHEN false THEN new END AS old")

    def follow_merges(self, steps: Sequence[FeedCommit]) -> DataFrame:
        """Pair each row that consecutive merges wrote with the previous row of its key."""
        if not steps:
            return self._pack(self._read(self.last).limit(0), self.last).selectExpr("*", "new AS old")
        written = _union([self._pack(self._read_written(step), step.version) for step in steps])
        keys = written.select(*KEY_COLUMNS)
        base = steps[0].version - 1
        keys = joins.hint_batch(keys, can_broadcast=sum(step.records for step in steps) <= BROADCAST_MAX_KEYS)
        replaced = self._read(base).alias("s").join(keys.alias("t"), F.expr(SAME_KEY), "left_semi")
        rows = self._pack(replaced, base).unionAll(written)
        previous = "lag(new) OVER (PARTITION BY `partition`, key ORDER BY `commit`) AS old"
        return rows.selectExpr("*", previous).filter(F.col("commit") > base)

    def _read_written(self, step: FeedCommit) -> DataFrame:
        starts = [start for _, start in sorted((step.starts or {}).items())]
        offset = F.col("offset")
        # The first bound is for data skipping.
        is_new = (offset >= min(starts)) & (offset >= build_lookup(starts, F.col("partition")))
        return self._read(step.version).filter(is_new)

    def compare(self, version: int) -> DataFrame:
        """Pair all rows of a version with those of the version before it."""
        old = self._pack(self._read(version - 1), version - 1).selectExpr("`partition`", "key", "new AS old")
        pairs = self._pack(self._read(version), version).join(old, KEY_COLUMNS, "full")
        return pairs.selectExpr("`partition`", "key", f"{version}L AS `commit`", "new", "old")

    def format(self, pairs: DataFrame) -> DataFrame:
        """Turn the pairs that differ into feed rows."""
        old, new = (build_comparable_sql(side, pairs.schema["new"].dataType) for side in ("old", "new"))
        rows = pairs.filter(f"NOT ({old} <=> {new})").selectExpr("*", f"explode({CHANGE_TYPES}) AS _change_type")
        image = "CASE WHEN _change_type IN ('insert', 'update_postimage') THEN new WHEN NOT old.erased THEN old END"
        rows = rows.selectExpr("*", f"{image} AS image").select(*KEY_COLUMNS, "image.*", "_change_type", "commit")
        return rows.selectExpr(*views.build_select_list(self.log.types), "_change_type", "`commit` AS _commit_version")
