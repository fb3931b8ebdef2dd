"""When each change takes effect in a history whose bounds are times. This never affects how records rank.

If the topic is ordered by a time column, that is usually the record's version. But a delete often has the version of
the row that it deletes, or none. That version would leave the row's period empty, as if the key had not existed since
its last update. The same goes for a partial update that inherits its version, for a deleted row that returns, and for
a row that a later dump changes without advancing its version. Such a change, and every change in a topic without a
time column, takes effect at the time in its `TIME_HEADERS`, or else at its record timestamp.

Both engines compute in microseconds since 1970. A date or a time without a zone counts as UTC, as it does in the input.
"""

# The queries interpolate only numbers and quoted names.
# ruff: noqa: S608

from __future__ import annotations

import datetime
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.ingest.values.scalars import MICROS_PER_DAY
from lakelog.model import history_settings
from lakelog.model.derived import TIME_HEADERS, records_times
from lakelog.model.records import as_datetime
from lakelog.model.topic_log import TopicLog

if TYPE_CHECKING:
    import pyarrow

# Spark SQL for each time type. None of it depends on the session's time zone.
TO_MICROS = {
    "timestamp": "unix_micros({0})",
    "timestamp_ntz": f"unix_date(CAST({{0}} AS DATE)) * {MICROS_PER_DAY}"
    " + (hour({0}) * 60 + minute({0})) * 60000000L + CAST(extract(SECOND FROM {0}) * 1000000 AS BIGINT)",
    "date": f"unix_date({{0}}) * {MICROS_PER_DAY}",
}
FROM_MICROS = {
    "timestamp": "timestamp_micros({0})",
    "timestamp_ntz": "TIMESTAMP_NTZ '1970-01-01 00:00:00' + make_dt_interval(0, 0, 0, 0.000001) * {0}",
    "date": f"date_from_unix_date(CAST({{0}} DIV {MICROS_PER_DAY} AS INT))",
}
NO_TIME = "CAST(NULL AS BIGINT)"
TIME_HEADER_LIST = ", ".join(f"'{name}'" for name in TIME_HEADERS)
# Under these strategies, a row that is appended again keeps its version.
DATED_APART = ("offset", "column")


class RecordTimes(NamedTuple):
    """One engine's expressions for the times of a record, and the precision of a version. All are in microseconds.

    Attributes:
        version: The time in the record's version, or `NO_TIME`.
        source: The time in its header.
        has_header: The condition that it has such a header, even an empty one.
        record: Its timestamp.
        last_value: The template for the window function that returns the last value other than NULL.
    """

    version: str
    source: str
    has_header: str
    record: str
    precision: int
    last_value: str

    def add_arrival_time(self, source: str, *, forward: str, backward: str) -> str:
        """Do what `add_effective_time` does, for records without versions. No change alters an earlier period.

        A record with an earlier time than the one before it therefore takes that one's time. But a timestamp is often
        only the time of a load, so it gives way to the time that a later record has from its source.
        """
        dated = f"SELECT *, {self.source} AS source_micros FROM {source}"
        own = f"coalesce(source_micros, least({self.record}, min(source_micros) OVER ({backward})))"
        return f"""(
            SELECT *, max(micros) OVER ({forward}) AS effective_micros, false AS is_revision
            FROM (SELECT *, {own} AS micros FROM ({dated}))
        )"""

    def add_effective_time(self, source: str, *, content: str, derived: str, forward: str, backward: str) -> str:
        """Add ``effective_micros``, the time at which a record takes effect. It is NULL if the version gives that time.

        It is never after the time of a record that ranks higher, so that periods do not overlap. ``is_revision``
        marks a later change that has the version of the record before it.

        Args:
            content: An expression that is equal for records with equal values.
            derived: The condition that a record has inherited its version.
            forward: The definition of a window over a key's records, from the lowest rank to the highest.
            backward: The same from the highest to the lowest.
        """
        steps = _DatingSteps(self, content=content, derived=derived, forward=forward, backward=backward)
        timed = steps.read_times(source)
        compared = steps.compare_with_previous(timed)
        dated = steps.choose_own_time(compared)
        placed = steps.keep_replaced_time(dated)
        capped = steps.cap_at_later_records(placed)
        return steps.keep_if_after_version(capped)


class _DatingSteps(NamedTuple):
    """The steps of `RecordTimes.add_effective_time`. Each takes a relation, and returns it with further columns.

    These are one key's records in the order of their rank, and what each step adds. Times are days of a month.

    | Record | `read_times`         | `compare_with_previous` | `choose_own_time` | Kept | Capped | Effective |
    |--------|----------------------|-------------------------|-------------------|------|--------|-----------|
    | A      | Version 1, dump 1    |                         | 1                 | 1    | 1      | NULL      |
    | B      | Version 1, dump 5    | Tied, later             | 5, a revision     | 5    | 5      | 5         |
    | B      | Version 1, dump 6    | Tied, later, unchanged  | 1, a replacement  | 5    | 5      | 5         |
    | Delete | Version 1, dump 9    | Tied, later             | 9                 | 9    | 7      | 7         |
    | C      | Version 7, dump 11   | Follows a delete, later | 7                 | 7    | 7      | NULL      |

    The key thus has A from day 1, B from day 5, and C from day 7.
    """

    times: RecordTimes
    content: str
    derived: str
    forward: str
    backward: str

    def read_times(self, records: str) -> str:
        """Add the times in a record's version and in its header."""
        times = self.times
        return f"""(
            SELECT *, {times.version} AS time_micros, {times.source} AS source_micros, {times.has_header} AS has_header
            FROM {records}
        )"""

    def compare_with_previous(self, timed: str) -> str:
        """Add how a record relates to the record before it, and to the last one that is not a delete."""
        forward = self.forward
        is_seen_later = f"coalesce(source_micros, {self.times.record}) > lag(source_micros) OVER ({forward})"
        return f"""(
            SELECT *, lag(tombstone, 1, false) OVER ({forward}) AS follows_delete,
                version IS NOT NULL AND (version IS NOT DISTINCT FROM {self._select_previous("version")}) AS is_tied,
                ({self.content} IS NOT DISTINCT FROM {self._select_previous(self.content)}) AS is_unchanged,
                {self.derived} AND (version IS NOT DISTINCT FROM lag(version) OVER ({forward})) AS inherits,
                coalesce(time_micros, {self._select_previous("time_micros")}) AS version_micros,
                time_micros IS NULL AND (NOT tombstone OR lag(time_micros) OVER ({forward}) IS NULL) AS lacks_time,
                has_header AND coalesce({is_seen_later}, true) AS is_later
            FROM {timed}
        )"""

    def choose_own_time(self, compared: str) -> str:
        """Add ``own_micros``: the time in a record's version, or that of its change if the version does not date it."""
        # Without a header, another value after a delete is a new row from the same day or second. Its version dates it.
        returns = "follows_delete AND (is_unchanged OR has_header)"
        is_revision = "is_tied AND is_later AND NOT (tombstone OR follows_delete OR is_unchanged)"
        is_undated = f"inherits OR time_micros IS NULL OR (is_tied AND (tombstone OR ({returns}))) OR ({is_revision})"
        return f"""(
            SELECT *, CASE WHEN {is_undated} THEN {self._build_arrival_sql()} ELSE time_micros END AS own_micros,
                {is_revision} AS is_revision,
                is_tied AND NOT (tombstone OR inherits OR follows_delete OR ({is_revision})) AS is_replacement
            FROM {compared}
        )"""

    def keep_replaced_time(self, dated: str) -> str:
        """Add ``micros``. A redelivery or a correction takes the place of the record before it, and so its time."""
        replaced = self._select_previous("own_micros", "NOT is_replacement")
        return f"(SELECT *, CASE WHEN is_replacement THEN {replaced} ELSE own_micros END AS micros FROM {dated})"

    def cap_at_later_records(self, placed: str) -> str:
        """Add ``capped_micros``, which is not after the time of any record that ranks higher."""
        return f"(SELECT *, min(micros) OVER ({self.backward}) AS capped_micros FROM {placed})"

    def keep_if_after_version(self, capped: str) -> str:
        """Add ``effective_micros``: the capped time if it is after the version's, or if there is no such time."""
        return f"""(
            SELECT *, CASE WHEN micros IS NOT NULL AND (lacks_time OR coalesce(capped_micros > version_micros, true))
                THEN capped_micros END AS effective_micros
            FROM {capped}
        )"""

    def _select_previous(self, value: str, condition: str = "NOT tombstone") -> str:
        """Select the last value other than NULL among the earlier records that meet a condition."""
        last = self.times.last_value.format(f"CASE WHEN {condition} THEN {value} END")
        return f"{last} OVER ({self.forward} ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING)"

    def _build_arrival_sql(self) -> str:
        """Select the time in a record's header, or else its timestamp, but no earlier time than its version."""
        record = self.times.record
        precision = self.times.precision
        # A dump that lacks a row of its own day was taken later on that day.
        time = f"""CASE
            WHEN source_micros > version_micros OR version_micros IS NULL THEN coalesce(source_micros, {record})
            WHEN source_micros + {MICROS_PER_DAY} > version_micros
                THEN least({record}, source_micros + {MICROS_PER_DAY})
            ELSE {record} END"""
        if precision > 1:
            time = f"CAST(floor(({time}) / {precision}) AS BIGINT) * {precision}"
        return f"greatest({time}, version_micros)"


class TimeBounds(NamedTuple):
    """How a history has times as its bounds.

    Attributes:
        type_name: The type of those times.
        ordering: The number of ordering columns if the first is a time, and otherwise 0.
        is_struct: A bound has a field for each of those columns, like a version.
    """

    type_name: str
    ordering: int = 0
    is_struct: bool = False

    @property
    def spark_times(self) -> RecordTimes:
        """The times of a record in Spark."""
        header = f"try_element_at(filter(headers, header -> header.key IN ({TIME_HEADER_LIST})), -1).value"
        version = TO_MICROS[self.type_name].format("version.v0" if self.ordering > 1 else "version")
        return RecordTimes(
            version=version if self.ordering else NO_TIME,
            source=f"unix_micros(try_cast(CAST({header} AS STRING) AS TIMESTAMP_LTZ))",
            has_header=f"{header} IS NOT NULL",
            record="unix_micros(`timestamp`)",
            precision=self._precision,
            last_value="last_value({0}) IGNORE NULLS",
        )

    @property
    def duckdb_times(self) -> RecordTimes:
        """The times of a record in DuckDB, where `native_ranking` wraps each field of a struct to compare it."""
        header = f"list_filter(headers, lambda item: item['key'] IN ({TIME_HEADER_LIST}))[-1]['value']"
        version = "epoch_us(version.f1.member)" if self.ordering > 1 else "epoch_us(version)"
        return RecordTimes(
            version=version if self.ordering else NO_TIME,
            source=f"epoch_us(TRY_CAST(CAST({header} AS VARCHAR) AS TIMESTAMPTZ))",
            has_header=f"{header} IS NOT NULL",
            record="epoch_us(`timestamp`)",
            precision=self._precision,
            last_value="last_value({0} IGNORE NULLS)",
        )

    @property
    def _precision(self) -> int:
        return MICROS_PER_DAY if self.type_name == "date" else 1

    def build_bound_sql(self, micros: str, version: str) -> str:
        """Build a bound in Spark from microseconds, or from a version if those are NULL.

        In a struct that is built from microseconds, the other ordering columns are NULL.
        """
        time = FROM_MICROS[self.type_name].format(micros)
        if self.is_struct:
            others = ", ".join(f"'v{index}', NULL" for index in range(1, self.ordering))
            return f"CASE WHEN {micros} IS NOT NULL THEN named_struct('v0', {time}, {others}) ELSE {version} END"
        if not self.ordering:
            return time
        return f"coalesce({time}, {version}.v0)" if self.ordering > 1 else f"coalesce({time}, {version})"

    def to_bounds(
        self, micros: pyarrow.ChunkedArray, versions: pyarrow.ChunkedArray, time_type: pyarrow.DataType
    ) -> pyarrow.ChunkedArray:
        """Compute `build_bound_sql` in Arrow."""
        import pyarrow
        from pyarrow import compute

        times = micros.combine_chunks().cast(pyarrow.timestamp("us"))
        if self.is_struct:
            first, *others = versions.type
            members = [times.cast(first.type), *(pyarrow.nulls(len(times), field.type) for field in others)]
            structs = pyarrow.StructArray.from_arrays(members, fields=list(versions.type), mask=times.is_null())
            return compute.coalesce(structs, versions)
        if not self.ordering:
            return pyarrow.chunked_array([times.cast(time_type)])
        own = versions.flatten()[0] if self.ordering > 1 else versions
        return compute.coalesce(times.cast(own.type), own)


def find_time_bounds(log: TopicLog) -> TimeBounds | None:
    """Describe the bounds of a topic's history if they are, or start with, dates or timestamps."""
    columns = log.rule.columns
    is_asked = log.config.flag(history_settings.TIME)
    value: Any = log.types.value
    if columns and (type_name := value[columns[0]].dataType.typeName()) in TO_MICROS:
        return TimeBounds(type_name, len(columns), is_struct=len(columns) > 1 and not is_asked)
    return TimeBounds("timestamp") if is_asked or log.rule.strategy == "timestamp" else None


def records_dump_times(log: TopicLog) -> bool:
    """Return whether the records of a dump get its time. Under a time column, even a compacted history needs that."""
    bounds = find_time_bounds(log)
    return records_times(log.config) or (bounds is not None and bounds.ordering > 0)


def build_starts_too_late_sql(log: TopicLog, dump_time: datetime.datetime | None) -> str:
    """Build the condition that only its timestamp dates a record, and that this is after the time of a dump.

    An adopted row is an example. If the dump has that row, it is appended again, so that its period starts in time.
    """
    bounds = find_time_bounds(log)
    if dump_time is None or bounds is None or not records_times(log.config) or log.rule.strategy not in DATED_APART:
        return "false"
    times = bounds.spark_times
    micros = (dump_time - as_datetime(0)) // datetime.timedelta(microseconds=1)
    return f"{times.version} IS NULL AND NOT ({times.has_header}) AND {times.record} > {micros}L"


def joins_equal_periods(log: TopicLog) -> bool:
    """Return whether a new version with the same values continues a period, because no column or bound shows it."""
    return log.config.flag(history_settings.TIME) and log.rule.versioned and not log.rule.columns
