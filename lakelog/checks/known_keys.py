"""Read the stored rows with which the checks of an append compare its records."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, cast

from lakelog.errors import Conflict, Damaged, LakelogError, Refused
from lakelog.ingest.values.native_records import to_python
from lakelog.latest.fresh import TopicState, read_fresh_rows, read_topic_state
from lakelog.latest.key_filter import MAX_KEYS, KeyFilter
from lakelog.latest.lookup import KeySet, collect_keys, look_up_rows
from lakelog.latest.native_ranking import NativeReader
from lakelog.log.append_conditions import AppendConditions
from lakelog.metadata.tail import LogEnd, read_log_end
from lakelog.model.acceptance import get_load
from lakelog.model.input_settings import HAZARD_POLICY
from lakelog.model.records import UNUSED_FIELD
from lakelog.model.spark_functions import F
from lakelog.model.widening import widen_column
from lakelog.storage import tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

    from lakelog.model.delta_types import DeltaType
    from lakelog.model.topic_log import TopicLog

COLUMNS = ("key", "version", "tombstone", "value")
# Raised while the latest table cannot be read, for example before a rebuild. That must not block appends.
UNREADABLE = (Conflict, Damaged, Refused)


@dataclass(frozen=True)
class CurrentRows:
    """Each key's latest record at ``end``, in the types of ``wider``. A read raises LOG_MOVED if the log is past it."""

    log: TopicLog
    wider: TopicLog
    end: LogEnd

    def look_up(self, keys: KeySet) -> DataFrame:
        """Return the rows of some keys. See `lookup.look_up_rows`."""
        return self._widen(look_up_rows(self.log, self._read_state(), keys))

    def read_all(self) -> DataFrame:
        """Return all rows, for a comparison with a whole table."""
        return self._widen(read_fresh_rows(self.log, self._read_state()))

    def _read_state(self) -> TopicState:
        state = read_topic_state(self.log, known=self.end)
        AppendConditions(as_of=self.end).require_unmoved(state.end)
        return state

    def _widen(self, rows: DataFrame) -> DataFrame:
        return rows.withColumn("value", widen_column(rows["value"], self.log.types.value, self.wider.types.value))


def read_known_keys(log: TopicLog, wanted: DataFrame) -> DataFrame | None:
    """Return the `COLUMNS` of the latest record of each ``key`` in ``wanted``. None while the table is unreadable."""
    keys = collect_keys(log, wanted)
    with _tolerate_errors(log):
        return look_up_rows(log, read_topic_state(log), keys).select(*COLUMNS)
    return None


def look_up_keys(log: TopicLog, keys: Sequence[Any]) -> Iterator[dict[str, Any]]:
    """Yield the rows of `read_known_keys` for some keys, without Spark."""
    with _tolerate_errors(log):
        state = read_topic_state(log)
        for start in range(0, len(keys), MAX_KEYS):
            wanted = KeyFilter(cast("DeltaType", log.types.key), keys[start : start + MAX_KEYS])
            for batch in NativeReader(log, wanted).read_columns(state, COLUMNS):
                yield from to_python(batch.to_struct_array())


def find_unused_columns(log: TopicLog, names: Sequence[str]) -> list[str]:
    """Return those of some value columns that a revert or restore may have left behind: no live row has a value.

    A column stays when the load that added it is undone. Later inputs lose nothing by lacking it.

    Cost: a scan of those columns, and none in a topic that was never reverted or restored.
    """
    fields = getattr(log.types.value, "names", ())
    unused = [name for name in names if name in fields and name not in (*log.rule.columns, UNUSED_FIELD)]
    with _tolerate_errors(log):
        if not unused or log.config.text(HAZARD_POLICY) == "ignore" or not read_log_end(log).epoch:
            return []
        state = read_topic_state(log)
        if log.spark:
            live = read_fresh_rows(log, state).filter("NOT tombstone")
            with tables.translate_errors(log.name):
                counts = live.agg(*[F.count(F.col("value")[name]) for name in unused]).collect()[0]
            return [name for name, count in zip(unused, counts, strict=True) if not count]
        return _find_unused_natively(log, state, unused)
    return []


def _find_unused_natively(log: TopicLog, state: TopicState, names: list[str]) -> list[str]:
    from pyarrow import compute

    for batch in NativeReader(log).read_columns(state, ("value", "tombstone")):
        values = batch["value"].filter(compute.invert(batch["tombstone"]))
        names = [name for name in names if values.field(name).null_count == len(values)]
        if not names:
            break
    return names


def _tolerate_errors(log: TopicLog) -> contextlib.suppress:
    """Let an append continue without the keys. A mere warning must not require that the writer can read them."""
    is_optional = log.config.text(HAZARD_POLICY) == "warn" or not get_load().may_stop
    return contextlib.suppress(LakelogError) if is_optional else contextlib.suppress(*UNREADABLE)
