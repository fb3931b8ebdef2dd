"""When a delete ends a period of the history, in a topic that is ordered by a time column.

A delete often has the version of the row that it deletes, or none. That version would leave the row's period empty, as
if the key had not existed since its last update. The period then ends at the time of the dump that lacked the key, or
else at the delete's record timestamp.

Both engines compute in microseconds since 1970. A date or a time without a zone counts as UTC, as it does in the input.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.model.derived import DUMP_TIME
from lakelog.model.topic_log import TopicLog

if TYPE_CHECKING:
    import pyarrow

DAY_MICROS = 86_400_000_000
# Spark SQL for each time type. None of it depends on the session's time zone.
TO_MICROS = {
    "timestamp": "unix_micros({0})",
    "timestamp_ntz": f"unix_date(CAST({{0}} AS DATE)) * {DAY_MICROS} + (hour({{0}}) * 60 + minute({{0}})) * 60000000L"
    " + CAST(extract(SECOND FROM {0}) * 1000000 AS BIGINT)",
    "date": f"unix_date({{0}}) * {DAY_MICROS}",
}
FROM_MICROS = {
    "timestamp": "timestamp_micros({0})",
    "timestamp_ntz": "TIMESTAMP_NTZ '1970-01-01 00:00:00' + make_dt_interval(0, 0, 0, 0.000001) * {0}",
    "date": f"date_from_unix_date(CAST({{0}} DIV {DAY_MICROS} AS INT))",
}


class RecordTimes(NamedTuple):
    """One engine's expressions for the times of a record, and the precision of a version. All are in microseconds."""

    version: str
    dump: str
    record: str
    precision: int

    def build_delete_time_sql(self, window: str) -> str:
        """Select when the next record deleted this one. NULL if it is no delete or has a later version."""
        dump = f"lead({self.dump}) {window}"
        record = f"lead({self.record}) {window}"
        # A dump that lacks a row of its own day was taken later on that day.
        time = f"""CASE
            WHEN {dump} > {self.version} THEN {dump}
            WHEN {dump} + {DAY_MICROS} > {self.version} THEN least({record}, {dump} + {DAY_MICROS})
            ELSE {record} END"""
        if self.precision > 1:
            time = f"CAST(floor(({time}) / {self.precision}) AS BIGINT) * {self.precision}"
        lacks_version = f"lead(version) {window} IS NULL OR (lead(version) {window} IS NOT DISTINCT FROM version)"
        return f"CASE WHEN lead(tombstone) {window} AND ({lacks_version}) THEN greatest({time}, {self.version}) END"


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
        )

    @property
    def _precision(self) -> int:
        return DAY_MICROS if self.type_name == "date" else 1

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
