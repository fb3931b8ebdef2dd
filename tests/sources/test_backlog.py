"""A source tells without Spark whether it has anything new."""

import os

import pyarrow
import pytest
from deltalake import DeltaTable, write_deltalake

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.sources.append import append_from
from lakelog.sources.configured import DirectorySource, KafkaSource, TableSource


@pytest.mark.long
def test_backlog_and_digest_without_spark(lake, tmp_path):
    inbox, raw = tmp_path / "in", str(tmp_path / "raw")
    inbox.mkdir()

    def write(name):
        (inbox / name).write_text('{"id": 1, "v": "a"}\n')
        os.utime(inbox / name, (1000, 1000))

    write("1.ndjson")
    rows = pyarrow.table({"id": [2], "v": ["b"]})
    write_deltalake(raw, rows)
    sources = [DirectorySource(str(inbox)), TableSource(raw)]
    topic = lake.create_topic("backlog", key="id BIGINT", value="v STRING")
    append_from(get_context(topic), sources)
    native = Lake(None, lake.root).topic("backlog")
    DeltaTable(raw).alter.set_table_properties({"delta.appendOnly": "false"})

    idle = [source.find_backlog(get_context(native)) for source in sources]
    assert [backlog.items for backlog in idle] == [0, 0]
    assert [backlog.report for backlog in idle] == append_from(get_context(topic), sources)
    before = [source.read_digest(None) for source in sources]
    assert None not in before and before == [source.read_digest(None) for source in sources]

    write("2.ndjson")
    write_deltalake(raw, rows, mode="append")
    backlogs = [source.find_backlog(get_context(native)) for source in sources]
    assert [(backlog.items, backlog.size_bytes) for backlog in backlogs] == [(1, 20), (1, None)]
    assert not set(before) & {source.read_digest(None) for source in sources}
    for unknown in (KafkaSource("orders", "localhost:9"), TableSource("main.raw.orders")):
        assert (unknown.find_backlog(get_context(native)), unknown.read_digest(None)) == (None, None)
