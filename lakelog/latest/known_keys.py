"""Read the keys and versions with which an append compares the rows that may be a hazard."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any, cast

from lakelog.errors import LakelogError
from lakelog.ingest.staging import hazards
from lakelog.ingest.values.native_records import to_python
from lakelog.latest.fresh import read_fresh_rows, read_topic_state
from lakelog.latest.key_filter import MAX_KEYS, KeyFilter
from lakelog.latest.native_ranking import NativeReader
from lakelog.latest.redelivery import UNREADABLE

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

    from lakelog.model.delta_types import DeltaType
    from lakelog.model.topic_log import TopicLog

COLUMNS = ("key", "version", "tombstone")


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


def _tolerate_errors(log: TopicLog) -> contextlib.suppress:
    """Let an append continue without the keys. A mere warning must not require that the writer can read them."""
    is_optional = log.config.text(hazards.SETTING) == "warn"
    return contextlib.suppress(LakelogError) if is_optional else contextlib.suppress(*UNREADABLE)
