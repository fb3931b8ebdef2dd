"""Small topics for the revert tests, and ways to age them."""

from __future__ import annotations

from pathlib import Path
from urllib.parse import unquote, urlparse

import pytest
from deltalake import DeltaTable

from lakelog import InvalidRequest, Lake
from lakelog.api.binding.access import get_context

COLUMN = {"compaction.strategy": "column", "compaction.strategy.column": "rev"}


def create(lake, config=None, **options):
    return lake.create_topic("t", key="id INT", value="v STRING, rev BIGINT", settings=config or {}, **options)


def without_spark(topic):
    """Open the same topic without a session, which appends and reads much faster."""
    return Lake(topic.root, clock=get_context(topic).clock).topic(topic.name)


def append(topic, v, ids, rev=1, **options):
    """Append a row for each id, or a delete for a negative one."""
    records = [{"key": {"id": abs(n)}, "value": {"v": v, "rev": rev}, "tombstone": n < 0} for n in ids]
    return without_spark(topic).append(records, **options)


def read(topic):
    return {row["id"]: row["v"] for row in without_spark(topic).latest().collect()}


def read_versions(topic):
    status = without_spark(topic).status()
    return status.bronze_version, status.silver_version


def compact(topic):
    topic.roll()
    return topic.clean(force=True)


def vacuum(table):
    """Delete the data files that only older versions need, as VACUUM does after the retention."""
    live = {unquote(urlparse(uri).path) for uri in DeltaTable(table.path).file_uris()}
    for file in Path(table.path).glob("*=*/**/*.parquet"):
        if str(file) not in live:
            file.unlink()


def revert_accepting(topic, *loads, **options):
    """Revert loads from which later rows were derived. That must stop until it is accepted."""
    with pytest.raises(InvalidRequest, match="relied on the load.*For example: id=") as stop:
        topic.revert(*loads, **options)
    topic.resume(accept=stop.value.details["accept"])
    return topic.revert(*loads, **options)
