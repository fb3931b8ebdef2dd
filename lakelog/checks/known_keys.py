"""Read the keys, versions and values with which an append compares the rows that may be a hazard."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any, cast

from lakelog.checks.redelivery import UNREADABLE
from lakelog.errors import LakelogError
from lakelog.ingest.values.native_records import to_python
from lakelog.latest.fresh import TopicState, read_fresh_rows, read_topic_state
from lakelog.latest.key_filter import MAX_KEYS, KeyFilter
from lakelog.latest.native_ranking import NativeReader
from lakelog.log.append_conditions import AppendConditions
from lakelog.metadata.tail import LogEnd, read_log_end
from lakelog.model.input_settings import HAZARD_POLICY
from lakelog.model.records import UNUSED_FIELD
from lakelog.model.spark_functions import F
from lakelog.model.widening import widen_column
from lakelog.storage import tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

    from lakelog.model.delta_types import DeltaType
    from lakelog.model.topic_log import TopicLog

COLUMNS = ("key", "version", "tombstone")


def read_rows_at(log: TopicLog, wider: TopicLog, end: LogEnd) -> DataFrame:
    """Return each key's latest record at ``end``, in the types of ``wider``. Raises LOG_MOVED if the log is past it."""
    state = read_topic_state(log, known=end)
    AppendConditions(as_of=end).require_unmoved(state.end)
    rows = read_fresh_rows(log, state)
    return rows.withColumn("value", widen_column(rows["value"], log.types.value, wider.types.value))


def read_known_keys(log: TopicLog) -> DataFrame | None:
    """Return the `COLUMNS` of each key's latest record, or None while the latest table is unreadable."""
    with _tolerate_errors(log):
        return read_fresh_rows(log, read_topic_state(log)).select(*COLUMNS)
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
    is_optional = log.config.text(HAZARD_POLICY) == "warn"
    return contextlib.suppress(LakelogError) if is_optional else contextlib.suppress(*UNREADABLE)
