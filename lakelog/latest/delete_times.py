"""When a change without a version of its own takes effect in the history of a topic that is ordered by a time column.

A delete often has the version of the row that it deletes, or none. That version would leave the row's period empty, as
if the key had not existed since its last update. The same goes for a partial update that inherits its version, and for
a deleted row that returns. Such a change takes effect at the time of its dump, or else at its record timestamp.

Both engines compute in microseconds since 1970. A date or a time without a zone counts as UTC, as it does in the input.
"""

# The queries interpolate only numbers and quoted names.
# ruff: noqa: S608

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.ingest.values.scalars import MICROS_PER_DAY
from lakelog.model.derived import DUMP_TIME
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


class RecordTimes(NamedTuple):
    """One engine's expressions for the times of a record, and the precision of a version. All are in microseconds.

    ``last_value`` is its template for the window function that returns the last value other than NULL.
    """

    version: str
    dump: str
    record: str
    precision: int
    last_value: str

    def add_effective_time(self, source: str, *, content: str, derived: str, forward: str, backward: str) -> str:
        """Add ``effective_micros``, the time at which a record takes effect. It is NULL if the version gives that time.

        It is never after the time of a record that ranks higher, so that periods do not overlap.

        Args:
            content: An expression that is equal for records with equal values.
            derived: The condition that a record has inherited its version.
            forward: The definition of a window over a key's records, from the lowest rank to the highest.
            backward: The same from the highest to the lowest.
        """

        def select_previous(value: str, condition: str = "NOT tombstone") -> str:
            last = self.last_value.format(f"CASE WHEN {condition} THEN {value} END")
            return f"{last} OVER ({forward} ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING)"

        compared = f"""
            SELECT *, lag(tombstone, 1, false) OVER ({forward}) AS follows_delete,
                {self.version} IS NOT NULL AND (version IS NOT DISTINCT FROM {select_previous("version")}) AS is_tied,
                ({content} IS NOT DISTINCT FROM {select_previous(content)}) AS is_unchanged,
                {derived} AND (version IS NOT DISTINCT FROM lag(version) OVER ({forward})) AS inherits,
                coalesce({self.version}, {select_previous(self.version)}) AS version_micros,
                {self.dump} AS dump_micros
            FROM {source}"""
        # Outside a dump, another value after a delete is a new row from the same day or second. Its version dates it.
        returns = "follows_delete AND (is_unchanged OR dump_micros IS NOT NULL)"
        is_undated = f"inherits OR (tombstone AND {self.version} IS NULL) OR (is_tied AND (tombstone OR ({returns})))"
        dated = f"""
            SELECT *, CASE WHEN {is_undated} THEN {self._build_arrival_sql()} ELSE {self.version} END AS own_micros,
                is_tied AND NOT (tombstone OR inherits OR follows_delete) AS is_replacement
            FROM ({compared})"""
        # A redelivery or a correction takes the place of the record before it, and so its time.
        replaced = select_previous("own_micros", "NOT is_replacement")
        placed = f"SELECT *, CASE WHEN is_replacement THEN {replaced} ELSE own_micros END AS micros FROM ({dated})"
        return f"""(
            SELECT *, CASE WHEN micros IS NOT NULL AND coalesce(capped_micros > version_micros, true)
                THEN capped_micros END AS effective_micros
            FROM (SELECT *, min(micros) OVER ({backward}) AS capped_micros FROM ({placed}))
        )"""

    def _build_arrival_sql(self) -> str:
        """Select the time of a record's dump, or else its timestamp, but no earlier time than its version."""
        # A dump that lacks a row of its own day was taken later on that day.
        time = f"""CASE
            WHEN dump_micros > version_micros OR version_micros IS NULL THEN coalesce(dump_micros, {self.record})
            WHEN dump_micros + {MICROS_PER_DAY} > version_micros
                THEN least({self.record}, dump_micros + {MICROS_PER_DAY})
            ELSE {self.record} END"""
        if self.precision > 1:
            time = f"CAST(floor(({time}) / {self.precision}) AS BIGINT) * {self.precision}"
        return f"greatest({time}, version_micros)"


class TimeColumn(NamedTuple):
    """The first ordering column, which is a time: the name of its type, and how many ordering columns follow it."""

    type_name: str
    followers: int

    @property
    def spark_times(self) -> RecordTimes:
        """The times of a record in Spark."""
        header = f"try_element_at(filter(headers, header -> header.key = '{DUMP_TIME}'), -1).value"
        return RecordTimes(
            version=TO_MICROS[self.type_name].format("version.v0" if self.followers else "version"),
            dump=f"unix_micros(try_cast(CAST({header} AS STRING) AS TIMESTAMP_LTZ))",
            record="unix_micros(`timestamp`)",
            precision=self._precision,
            last_value="last_value({0}) IGNORE NULLS",
        )

    @property
    def duckdb_times(self) -> RecordTimes:
        """The times of a record in DuckDB, where `native_ranking` wraps each field of a struct to compare it."""
        header = f"list_filter(headers, lambda item: item['key'] = '{DUMP_TIME}')[-1]['value']"
        return RecordTimes(
            version="epoch_us(version.f1.member)" if self.followers else "epoch_us(version)",
            dump=f"epoch_us(TRY_CAST(CAST({header} AS VARCHAR) AS TIMESTAMPTZ))",
            record="epoch_us(`timestamp`)",
            precision=self._precision,
            last_value="last_value({0} IGNORE NULLS)",
        )

    @property
    def _precision(self) -> int:
        return MICROS_PER_DAY if self.type_name == "date" else 1

    def build_version_sql(self, micros: str) -> str:
        """Convert microseconds to a version in Spark. Its other ordering columns are NULL, and NULL stays NULL."""
        time = FROM_MICROS[self.type_name].format(micros)
        if not self.followers:
            return time
        others = ", ".join(f"'v{index + 1}', NULL" for index in range(self.followers))
        return f"CASE WHEN {micros} IS NOT NULL THEN named_struct('v0', {time}, {others}) END"

    def to_versions(self, micros: pyarrow.ChunkedArray, version_type: pyarrow.DataType) -> pyarrow.Array:
        """Compute `build_version_sql` in Arrow."""
        import pyarrow

        times = micros.combine_chunks().cast(pyarrow.timestamp("us"))
        if not self.followers:
            return times.cast(version_type)
        first, *others = version_type
        members = [times.cast(first.type), *(pyarrow.nulls(len(times), field.type) for field in others)]
        return pyarrow.StructArray.from_arrays(members, fields=list(version_type), mask=times.is_null())


def find_time_column(log: TopicLog) -> TimeColumn | None:
    """Describe the topic's first ordering column if it is a date or a timestamp."""
    if not log.rule.columns:
        return None
    value: Any = log.types.value
    type_name = value[log.rule.columns[0]].dataType.typeName()
    return TimeColumn(type_name, followers=len(log.rule.columns) - 1) if type_name in TO_MICROS else None
