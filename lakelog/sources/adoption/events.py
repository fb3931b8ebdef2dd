"""Parse the events of a source for a comparison with the adopted rows."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from lakelog.api.binding.context import TopicContext
from lakelog.api.operations.appending.append import open_source
from lakelog.api.operations.appending.parsing import parse_input
from lakelog.comparison.pairing import join_by_key
from lakelog.ingest.inputs.tabular import TabularInput, get_column
from lakelog.ingest.request import RecordSource
from lakelog.metadata.ignored_columns import IgnoredColumns
from lakelog.model.column_settings import CARRYING_SETTINGS, select_columns
from lakelog.model.config import KEPT_COLUMNS
from lakelog.model.mapping import RowMapping
from lakelog.model.results.previews import ColumnDifferences
from lakelog.model.spark_functions import F
from lakelog.sources.adoption import applied_events
from lakelog.sources.adoption.column_differences import compare_columns
from lakelog.sources.protocol import Source
from lakelog.sources.replay import Part, Position, Replay
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


@dataclass
class SourceEvents:
    """The events of one source, under its mapping."""

    context: TopicContext
    source: Source
    replay: Replay
    _last_read: tuple[Position, DataFrame | None] | None = None

    @property
    def volatile(self) -> list[str]:
        """The columns on the topic's list of those that are not compared, such as the ones from the clock."""
        return list(IgnoredColumns.parse(self.context.properties).reasons)

    def _open(self, part: Part, mapping: RowMapping) -> TabularInput | RecordSource:
        return open_source(self.context, part.records, part.options, mapping)

    def read(self, before: Position) -> DataFrame | None:
        """Return the events before a position, as `applied_events` takes them, or None if there are none."""
        if self._last_read is None or self._last_read[0] != before:
            self._last_read = (before, self._parse(before))
        return self._last_read[1]

    def _parse(self, before: Position) -> DataFrame | None:
        log = self.context.log
        mapping = self.source.mapping
        parts = []
        for part in self.replay.read(before):
            opened = self._open(part, mapping)
            _, request = parse_input(log, opened, mapping, "ignore")
            located = part.locate(request.rows)
            parts.append(applied_events.reduce_to_events(log, located, self.volatile, is_partial=mapping.partial))
        if not parts:
            return None
        events = frames.checkpoint_lazily(frames.union_all(parts).filter("source_partition IS NOT NULL"), ordered=False)
        return events if events.count() else None

    def compare_columns(self, before: Position, current: DataFrame) -> ColumnDifferences | None:
        """Compare the events before a position with the live rows. Return None without events, or if they are partial.

        Cost: reads the events again, and joins them with the rows.
        """
        log = self.context.log
        mapping = self.source.mapping
        if mapping.partial:
            return None
        parts = [
            parse_input(log, self._open(part, mapping), mapping, "ignore")[1].rows.select(
                "key", "value", "tombstone", "problem"
            )
            for part in self.replay.read(before)
        ]
        if not parts:
            return None
        ignored = [
            *self.volatile,
            *select_columns(log, *CARRYING_SETTINGS),
            *applied_events.list_source_only_columns(log),
        ]
        return compare_columns(
            frames.union_all(parts), current.filter("NOT tombstone"), order=log.rule.columns, ignored=ignored
        )

    def find_lacking_columns(self, current: DataFrame) -> list[str] | None:
        """Return the value columns that the source lacks, or None if it has no event that would show them.

        JSON may leave out a field just because it is null. Such a field counts only if the rows suggest that the old
        job filled it: all of them have a value, or a key with an event has one.
        """
        log = self.context.log
        if self.source.mapping.partial:
            return []
        # Only a partial update reports its absent fields in every format.
        mapping = replace(self.source.mapping, partial=True)
        parts = []
        has_schema = True
        for part in self.replay.read(self.replay.end):
            opened = self._open(part, mapping)
            has_schema &= isinstance(opened, TabularInput)
            rows = parse_input(log, opened, mapping, "ignore")[1].rows
            upserts = rows.filter("problem IS NULL AND value IS NOT NULL AND NOT tombstone")
            parts.append(upserts.select("key", get_column(rows, "absent", "array<string>").alias("absent")))
        absences = (
            [set(row[0] or ()) for row in frames.union_all(parts).select("absent").distinct().collect()]
            if parts
            else []
        )
        if not absences:
            return None
        lacking = sorted(set.intersection(*absences) - {*log.rule.columns, *select_columns(log, KEPT_COLUMNS)})
        if has_schema or not lacking:
            return lacking
        keys = frames.union_all(parts).select("key", F.lit(True).alias("has_event")).distinct()
        live = join_by_key(current.filter("NOT tombstone"), keys, "left")
        has_values = [F.col("value")[name].isNotNull() for name in lacking]
        filled = live.agg(*[F.every(has) | F.some(has & F.col("has_event")) for has in has_values]).collect()[0]
        return [name for name, is_filled in zip(lacking, filled, strict=True) if is_filled]
