"""Measure how long records have been in the quarantine, and remove quoted values from closed records."""

from __future__ import annotations

from lakelog.errors import NotFound
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.quality.quarantine import read_rows, update_rows
from lakelog.storage import tables
from lakelog.storage.commit_file import is_absent
from lakelog.storage.reader import open_table
from lakelog.storage.table_properties import IDENTITY


def measure_open(log: TopicLog) -> tuple[int, int | None]:
    """Return the number of open records, and the time of the oldest in milliseconds. Cost: one metadata query."""
    if is_absent(log.spark, log.quarantine):
        return 0, None
    try:
        table = open_table(log.spark, log.quarantine)
        if table.properties.get(IDENTITY) != log.uuid:
            return 0, None
    except NotFound:
        return 0, None
    is_open = "outcome IS NULL" if "outcome" in table.columns else "TRUE"
    (row,) = table.select(f"SELECT count(*) AS records, min(unix_millis(time)) AS oldest FROM t WHERE {is_open}")  # noqa: S608
    return row["records"], row["oldest"]


def redact_closed(log: TopicLog) -> None:
    """Shorten the reasons of closed records to the error's name. The rest can quote a value, and the key is gone."""
    quoting = read_rows(log, closed=True).filter(F.col("reason").contains(": "))
    with tables.translate_errors(log.quarantine):
        if not quoting.isEmpty():
            update_rows(log, quoting, "WHEN MATCHED THEN UPDATE SET t.reason = substring_index(t.reason, ': ', 1)")
