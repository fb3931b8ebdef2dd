"""Copy the records that no source can deliver again from the live topic to the one that replaces it.

That takes two steps, so that each key's records keep their order:

- `Handover.copy_leading` runs before the sources load. It copies the records that precede all of the sources' input,
  such as those of archived files. Later partial updates need them, and they keep their periods in the history.
- `Handover.copy_latest` runs after the merge. It appends each lost row that is the live topic's latest and that the new
  topic does not show, such as a direct append, unless input that the live topic has yet to load is newer.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property
from typing import TYPE_CHECKING, NamedTuple

from lakelog.api.binding.context import TopicContext
from lakelog.api.operations.appending.append import append_prepared
from lakelog.backfill.lost_input import LostInput
from lakelog.backfill.lost_periods import CHANGE
from lakelog.backfill.lost_rows import (
    Gap,
    label_gaps,
    list_file_spans,
    map_file_spans,
    mark_gaps,
    select_cleaned,
    select_lost_rows,
)
from lakelog.checks.check import Checklist
from lakelog.errors import InvalidRequest
from lakelog.ingest.inputs.opening import FileOptions
from lakelog.ingest.inputs.tabular import flatten_type, flatten_types
from lakelog.ingest.staging.examples import find_affected
from lakelog.latest.erasure.erased_inputs import read_positions
from lakelog.latest.fresh import TopicState, read_fresh_rows, read_topic_state
from lakelog.latest.history import find_removed_ranges
from lakelog.latest.soft_deletes import find_flag, is_soft
from lakelog.log.append import AppendOptions
from lakelog.log.loads import Appends
from lakelog.maintenance.transfer import copy, reshape
from lakelog.model import acceptance, derived
from lakelog.model.equality import build_comparable_sql
from lakelog.model.hazards import Affected
from lakelog.model.mapping import RowMapping
from lakelog.model.spark_functions import F
from lakelog.storage import frames, tables

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame

RECORD = ("key", "value", "headers", "timestamp", "tombstone")
KEY_WINDOW = "PARTITION BY key"


class Pending(NamedTuple):
    """The lost rows that the new topic still lacks.

    Attributes:
        live: The number of live rows among them.
        deletes: The number of deletes.
        problem: Why some of them cannot be converted to the new types, if that is so.
        is_exact: False if a source may still have some of them.
    """

    rows: DataFrame | None = None
    live: int = 0
    deletes: int = 0
    problem: str | None = None
    is_exact: bool = True

    @property
    def total(self) -> int:
        """The number of rows and deletes."""
        return self.live + self.deletes


class Handover:
    """The lost records of one state of the live topic.

    Args:
        gaps: The parts of the live log that the new topic may lack.
        where: A condition on the live topic's columns that a copied row must meet.
        own_ends: The offsets below which the new topic's log has nothing that is newer than the live topic.
    """

    def __init__(
        self,
        lost: LostInput,
        state: TopicState,
        new: TopicContext,
        *,
        gaps: Sequence[Gap],
        where: str | None,
        own_ends: Sequence[int] = (),
    ) -> None:
        self._lost = lost
        self._old = lost.context.log
        self._state = state
        self._new = new
        self._gaps = gaps
        self._where = where
        self._own_ends = dict(enumerate(own_ends))

    def copy_leading(self) -> int:
        """Append the leading records to the new topic's empty log, and return their number."""
        if not self._lost.leading_gaps:
            return 0
        records = self._select_lost(self._read_records(), self._lost.leading_gaps)[0]
        # An earlier value must not stand in for a row that is left out.
        is_left_out = f"max_by(is_excluded OR problem IS NOT NULL, old_offset) OVER ({KEY_WINDOW})"
        converted = self._convert(records).withColumn("is_left_out", F.expr(is_left_out))
        return self._append(converted.filter("NOT (is_left_out OR is_excluded) AND problem IS NULL"))

    def find_pending(self, *, has_same_mapping: bool, compares_values: bool) -> Pending:
        """Find the lost rows that the merged new topic lacks. Unless it ``compares_values``, it has none of them.

        Cost: none without gaps. Otherwise it reads both latest tables, and all that the Kafka and Delta sources have.
        """
        if not self._gaps and not self._doubts_flagged:
            return Pending()
        winners, is_exact = self._select_lost(self._read_winners(), self._gaps, doubts_flagged=self._doubts_flagged)
        rows = self._convert(self._add_partly_lost(winners)).filter("NOT is_excluded")
        rows = rows.join(self._read_new_rows(has_same_mapping=has_same_mapping), F.expr("key = new_key"), "left")
        if not has_same_mapping and self._has_last_dumps():
            # The dumps have flagged such a row again, with the values of the new mapping.
            rows = rows.filter(~F.coalesce(is_soft() & F.col("new_is_soft"), F.lit(False)))
        rows = rows.filter(self._is_needed(compares_values=compares_values))
        with tables.translate_errors(self._old.name):
            rows = frames.checkpoint_lazily(rows, ordered=False)
            counts = rows.selectExpr("count_if(NOT tombstone)", "count_if(tombstone)", "min(problem)").collect()[0]
        problem = counts[2] and counts[2].replace("\t", ": ")
        return Pending(rows, counts[0], counts[1], problem, is_exact and not self._lost.untraced)

    def find_returning(self, *, has_same_mapping: bool) -> Affected:
        """Find the keys that the live topic may have lost to a delete of which only the gap is left.

        Cost: none unless a gap has lost records. Otherwise a join of the keys of both latest tables.
        """
        removed = find_removed_ranges(self._state)
        gaps = select_cleaned(self._lost.certain_gaps, self._lost.leading_gaps, removed)
        if not gaps or self._old.types.key != self._new.types.key:
            return Affected()
        rows = self._read_new_rows(has_same_mapping=has_same_mapping).filter("NOT (new_tombstone OR is_unseen)")
        known = read_fresh_rows(self._old, self._state).select("key")
        with tables.translate_errors(self._old.name):
            return find_affected(rows.selectExpr("new_key AS key").join(known, "key", "left_anti"))

    def copy_latest(self, pending: Pending) -> int:
        """Append the result of `find_pending`, and return the number of records."""
        return 0 if pending.rows is None or not pending.total else self._append(pending.rows)

    def _add_partly_lost(self, lost: DataFrame) -> DataFrame:
        """Add the winners that are partial updates of a key with a lost record, whose values they may carry."""
        if not any(source.mapping.partial for source, _ in self._lost.remainders):
            return lost
        records = mark_gaps(self._old, self._exclude_returned(self._read_records()), self._gaps, "is_in_gap")
        records = mark_gaps(self._old, records, self._lost.certain_gaps, "is_certain")
        keys = records.filter("is_in_gap AND is_certain").select("key")
        update = derived.read_partial()
        is_partial = update["ignore_nulls"] | (
            F.size(update["columns"]) < len(flatten_type("value", self._old.types.value))
        )
        updates = self._read_winners().filter(is_partial).join(keys, "key", "left_semi")
        return lost.unionByName(updates).dropDuplicates(["partition", "offset"])

    def _exclude_returned(self, records: DataFrame) -> DataFrame:
        """Leave out the records that an earlier backfill has copied for a file that is back."""
        if not self._lost.returned:
            return records
        return records.filter(~F.coalesce(derived.read_header(derived.KEPT).isin(self._lost.returned), F.lit(False)))

    def _name_lost_files(self, rows: DataFrame) -> DataFrame:
        """Give each record of a missing file its digest, so that a later backfill can prefer the file."""
        files = {(entry.name, entry.content) for entry in self._lost.missing}
        if not (digests := map_file_spans(self._lost.appends, files)):
            return rows
        places = {"partition": F.col("old_partition"), "offset": F.col("old_offset")}
        rows = label_gaps(self._old, rows.withColumns(places), digests, "digest")
        return rows.withColumn("headers", derived.add_header(F.col("headers"), derived.KEPT, F.col("digest")))

    @cached_property
    def _doubts_flagged(self) -> bool:
        """Whether a soft delete may be lost wherever it is. Its values are from an earlier load than the delete."""
        has_current_rows = any(item.has_all_rows for _, item in self._lost.remainders)
        is_first_switch = not self._own_ends
        return is_first_switch and find_flag(self._old) is not None and (bool(self._gaps) or has_current_rows)

    def _has_last_dumps(self) -> bool:
        """Return whether all input is dumps, and each one that is gone came before all that are left."""
        lost = self._lost
        if self._gaps or not all(item.has_all_rows and item.files is not None for _, item in lost.remainders):
            return False
        gone = {(entry.taken_ms, entry.name) for entry in (*lost.missing, *lost.overwritten)}
        entries = [entry for listed in lost.loaded.values() for entry in listed]
        left = {(entry.taken_ms, entry.name) for entry in entries if not (entry.reverted or entry.skipped)} - gone
        return bool(left) and (not gone or max(gone) < min(left))

    def _select_lost(
        self, rows: DataFrame, gaps: Sequence[Gap], *, doubts_flagged: bool = False
    ) -> tuple[DataFrame, bool]:
        return select_lost_rows(
            self._old,
            self._exclude_returned(rows.filter("key IS NOT NULL")),
            self._lost.remainders,
            gaps=gaps,
            certain=self._lost.certain_gaps,
            doubts_flagged=doubts_flagged,
        )

    def _read_records(self) -> DataFrame:
        return copy.read_records(self._old, self._state)

    def _read_winners(self) -> DataFrame:
        """Read the live topic's latest record of each key, by the new topic's key and ordering rule."""
        old = self._old
        new = self._new.log
        if (old.types.key, old.rule) == (new.types.key, new.rule):
            return copy.revive_remembered_deletes(old, read_fresh_rows(old, self._state))
        rows = self._convert(self._read_records().filter("key IS NOT NULL"))
        is_barrier = F.expr("tombstone AND version IS NULL") & F.lit(new.rule.barriers)
        rows = rows.withColumn("barrier", F.when(is_barrier, F.col("old_offset")))
        rows = rows.withColumn("barrier", F.expr(f"coalesce(max(barrier) OVER ({KEY_WINDOW}), 0)"))
        order = "old_offset >= barrier DESC, version DESC NULLS LAST, old_offset DESC"
        rows = rows.withColumn("place", F.expr(f"row_number() OVER ({KEY_WINDOW} ORDER BY {order})"))
        return rows.filter("place = 1 OR problem IS NOT NULL").select(f"{reshape.ORIGINAL}.*")

    def _convert(self, records: DataFrame) -> DataFrame:
        """Convert records to the new types. If the types have no conversion, that is every record's ``problem``."""
        new = self._new.log
        flat = reshape.select_columns(self._old, records, RowMapping())
        original = F.col(reshape.ORIGINAL)
        is_excluded = F.lit(False)
        if self._where is not None:
            is_excluded = ~original["tombstone"] & ~F.expr(f"coalesce(({self._where}\n), false)")
        flat = flat.withColumn(reshape.ORIGINAL, original.withField("is_excluded", is_excluded))
        stored = set(map(str.lower, flatten_types(self._old.types)))
        absent = [name for name in flatten_type("key", new.types.key) if name.lower() not in stored]
        problem = f"they lack the key column {absent[0]}" if absent else None
        try:
            converted = reshape.convert_records(flat, new)
        except InvalidRequest:
            problem = "a column has no lossless conversion to its new type"
            key = original["key"] if self._old.types.key == new.types.key else F.lit(None).cast(new.types.key)
            converted = flat.select(
                key.alias("key"),
                F.lit(None).cast(new.types.value).alias("value"),
                F.lit(None).cast("string").alias("problem"),
                reshape.ORIGINAL,
            )
        # A partial update is complete in the log, and its header names the old columns.
        headers = derived.remove_headers(original["headers"], derived.PARTIAL)
        rows = converted.select(
            "key",
            "value",
            headers.alias("headers"),
            *(original[name].alias(name) for name in ("timestamp", "tombstone", "is_excluded")),
            F.coalesce(F.lit(problem), "problem").alias("problem"),
            original["partition"].alias("old_partition"),
            original["offset"].alias("old_offset"),
            original.dropFields("is_excluded").alias(reshape.ORIGINAL),
        )
        return rows.withColumn("version", new.rule.version())

    def _read_new_rows(self, *, has_same_mapping: bool) -> DataFrame:
        """Read the new topic's latest rows. ``is_unseen`` marks those from input that the live topic has not loaded."""
        new = self._new.log
        state = read_topic_state(new)
        appends = Appends(new, state.end.version)
        rows = mark_gaps(new, read_fresh_rows(new, state), self._list_unseen_files(appends), "is_unseen")
        # A load from a stream mixes both. What the live log has too is not new, which only equal values can show.
        if has_same_mapping and (streamed := self._list_unseen_streams(appends, state)):
            seen = self._convert(self._read_records()).selectExpr(f"{CHANGE} AS seen").distinct()
            rows = mark_gaps(new, rows, streamed, "is_streamed").join(seen, F.expr(f"{CHANGE} = seen"), "left")
            rows = rows.withColumn("is_unseen", F.expr("is_unseen OR (is_streamed AND seen IS NULL)"))
        return rows.select(
            "is_unseen",
            is_soft().alias("new_is_soft"),
            *(F.col(name).alias(f"new_{name}") for name in ("key", "value", "version", "tombstone")),
        )

    def _list_unseen_files(self, appends: Appends) -> list[Gap]:
        seen = {entry.checksum for entry in self._lost.appends.entries if entry.is_file}
        files = {(entry.name, entry.checksum) for entry in appends.entries if entry.is_file}
        return self._clip(list_file_spans(appends, {file for file in files if file[1] not in seen}))

    def _list_unseen_streams(self, appends: Appends, state: TopicState) -> list[Gap]:
        loads = [load for load in appends.list_loads() if load.position is not None]
        if not loads:
            return []
        seen = read_positions(self._old, self._state.end)
        if all(position <= seen.get(name, 0) for name, position in read_positions(self._new.log, state.end).items()):
            return []
        return self._clip(
            [Gap(row.partition, row.first, row.end) for load in loads for row in appends.batches[load.id]]
        )

    def _clip(self, spans: Sequence[Gap]) -> list[Gap]:
        return [span for span in spans if span.first >= self._own_ends.get(span.partition, 0)]

    def _is_needed(self, *, compares_values: bool) -> Column:
        """Test whether a lost record, joined with the new topic's row of its key, would change that row."""
        value_type = self._new.types.value
        same_value = " <=> ".join(build_comparable_sql(name, value_type) for name in ("value", "new_value"))
        is_plain_delete = F.col("tombstone") & ~is_soft()
        is_deleted = F.expr("new_tombstone AND NOT new_is_soft AND version <=> new_version")
        is_shown = is_plain_delete & is_deleted
        if compares_values:
            is_shown |= F.expr(f"tombstone = new_tombstone AND {same_value}") & (is_soft() == F.col("new_is_soft"))
        # Without a version, a delete protects nothing once its key is gone.
        is_idle = is_plain_delete & F.expr("version IS NULL AND coalesce(new_tombstone, true)")
        is_outranked = F.expr("version < new_version OR (is_unseen AND NOT coalesce(version > new_version, false))")
        # The value and the version of a record that does not fit are unknown.
        fits = F.col("problem").isNull()
        return ~F.coalesce((fits & (is_shown | is_idle)) | is_outranked, F.lit(False))

    def _append(self, rows: DataFrame) -> int:
        """Append records as they are. They have passed the checks once, when the live topic took them."""
        new = self._new
        columns = [F.col(name) for name in RECORD]
        if (self._old.types.key, self._old.partitions) == (new.types.key, new.partitions):
            columns.append(F.col("old_partition").alias("partition"))
        records = self._name_lost_files(rows).orderBy("old_offset", "old_partition").select(*columns)
        new.prepare_write()
        with acceptance.never_stop():
            return append_prepared(new, records, FileOptions(), AppendOptions(), checks=Checklist(())).records
