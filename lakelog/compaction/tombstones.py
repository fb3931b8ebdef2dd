"""Expire silver's tombstones. The first clean to keep one sets its delete horizon; a clean after that removes it."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from lakelog.compaction.winners import build_is_permanent_sql
from lakelog.errors import Conflict
from lakelog.latest.layout import build_rewrite_conf
from lakelog.latest.silver import REMEMBERED
from lakelog.metadata.control_rows import CONTROL_BUCKET, PROGRESS_MOVED
from lakelog.metadata.progress import ROW_DIGEST_SQL, Progress
from lakelog.model.derived import REMEMBERED_HEADERS
from lakelog.model.names import format_sql_list, quote_literal
from lakelog.model.records import MAX_TIMESTAMP_MS
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames, tables
from lakelog.storage.markers import build_raise_sql, has_error_marker


@dataclass(frozen=True)
class TombstoneUpdate:
    """The changes that a clean makes to silver's tombstones.

    Attributes:
        stamp_below: per partition, the offset below which tombstones get a delete horizon.
        expire_below: per partition, the offset below which tombstones can expire.
        delete_retention_ms: ``delete.retention.ms``.
        version_retention_ms: ``tombstone.version.retention.ms``.
        now: the time in milliseconds.
        withheld: the offsets of deleted keys' versions that are past retention but must be kept. None keeps all.
        late: the same for expiring tombstones, when ``version_retention_ms`` is 0.
        failed: the partitions in which no version is dropped.
        known: the merge progress that these decisions are based on. If None, no version is dropped.
    """

    stamp_below: Mapping[int, int]
    expire_below: Mapping[int, int]
    delete_retention_ms: int
    version_retention_ms: int
    now: int
    withheld: Mapping[int, Sequence[int]] | None = None
    late: Mapping[int, Sequence[int]] | None = None
    failed: Sequence[int] = ()
    known: Progress | None = None

    def write(self, log: TopicLog) -> int | None:
        """Apply the changes in one MERGE on silver.

        An expired tombstone loses its value and headers but keeps its version. It is deleted entirely under offset
        ordering, or with ``tombstone.version.retention.ms=0`` if the log has no late record of its key. Conditions
        are evaluated on the current rows, so a row replaced by a concurrent merge is safe.

        Returns:
            The new table version, or None if there was nothing to do.

        Raises:
            Conflict: the commit conflicted, or versions were to be dropped and a merge ran since planning. That merge
                may have seen a late record, which leaves no other trace in silver.
        """
        partitions = sorted({*self.stamp_below, *self.expire_below})
        limits = [(index, self.stamp_below.get(index, -1), self.expire_below.get(index, -1)) for index in partitions]
        if self.version_retention_ms >= 0:
            limits = [*limits, *((index, -1, -1) for index in range(log.partitions) if index not in partitions)]
        if not limits:
            return None
        horizon = "unix_millis(t.delete_horizon)"
        row = "t.tombstone AND t.partition = s.partition"
        expire = f"t.control IS NULL AND {horizon} <= {self.now} AND t.offset < s.expire_below"
        stamp = "t.control IS NULL AND t.delete_horizon IS NULL AND t.offset < s.stamp_below"
        stamp += f" AND NOT {build_is_permanent_sql(log, 't.')}"
        forget, moved = self._build_drop_conditions()
        delete_now = "FALSE" if log.rule.versioned else "TRUE"
        if moved is not None and self.version_retention_ms == 0 and self.late is not None:
            delete_now = " AND ".join(
                ["TRUE", *(f"NOT ({condition})" for condition in _build_offset_conditions(self.late))]
            )
        keep_version = (
            f"UPDATE SET value = NULL, headers = {REMEMBERED_HEADERS.format('t.headers')},"
            f" control = {quote_literal(REMEMBERED)}, delete_horizon = timestamp_millis({self.now})"
        )
        # Every client can represent the times up to the end of the year 9999.
        horizon_ms = min(self.now + self.delete_retention_ms, MAX_TIMESTAMP_MS)
        rows = f"t.bucket >= 0 AND (({expire}) OR ({stamp}) OR ({forget}))"
        rows = rows if moved is None else f"(({rows}) OR ({moved}))"
        marks = {} if self.known is None else self.known.marks
        source_rows = [(*limit, marks[limit[0]].digest if limit[0] in marks else None) for limit in limits]
        abort = f"UPDATE SET bucket = CAST({build_raise_sql(PROGRESS_MOVED, 't.offset')} AS INT)"
        try:
            return tables.merge(
                frames.create_local_frame(
                    log.spark, "partition INT, stamp_below BIGINT, expire_below BIGINT, known STRING", source_rows
                ).hint("broadcast"),
                log.silver,
                on=f"{row} AND {rows}",
                clauses=(
                    f"WHEN MATCHED AND t.bucket = {CONTROL_BUCKET} THEN {abort}"
                    f" WHEN MATCHED AND {expire} AND {delete_now} THEN DELETE"
                    f" WHEN MATCHED AND {expire} THEN {keep_version}"
                    f" WHEN MATCHED AND {stamp} THEN UPDATE SET delete_horizon = timestamp_millis({horizon_ms})"
                    " WHEN MATCHED THEN DELETE"
                ),
                scatter=False,
                user_metadata=json.dumps({"lakelog": "clean"}),
                conf=build_rewrite_conf(),
            )
        except Exception as error:
            if not has_error_marker(error, PROGRESS_MOVED):
                raise
            raise Conflict(
                f"{log.silver}: a concurrent merge prevented the clean from expiring tombstones. The table was not"
                " changed. Run clean again."
            ) from error

    def _build_drop_conditions(self) -> tuple[str, str | None]:
        """Return SQL conditions for the versions to drop and for detecting a later merge (None if nothing is dropped).

        Both run in one transaction, so an earlier merge is detected and a concurrent one conflicts.
        """
        if self.version_retention_ms < 0 or self.withheld is None or self.known is None:
            return "FALSE", None
        exclusions = _build_offset_conditions(self.withheld)
        if self.failed:
            exclusions.append(f"t.partition IN ({format_sql_list(self.failed)})")
        due = f"t.control IS NOT NULL AND unix_millis(t.delete_horizon) <= {self.now - self.version_retention_ms}"
        moved = f"t.bucket = {CONTROL_BUCKET} AND NOT s.known <=> {ROW_DIGEST_SQL}"
        return due + "".join(f" AND NOT ({condition})" for condition in exclusions), moved


def _build_offset_conditions(offsets: Mapping[int, Sequence[int]]) -> list[str]:
    """Return one SQL condition per partition that matches the given offsets."""
    return [
        f"t.partition = {index} AND t.offset IN ({format_sql_list(values)})"
        for index, values in sorted(offsets.items())
    ]
