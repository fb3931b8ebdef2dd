"""A source's small Parquet files are appended without Spark, exactly once and with the rows that Spark would write."""

import datetime
import json
from decimal import Decimal

import pyarrow
import pytest
from pyarrow import parquet

from lakelog import InvalidRecords, Lake, NotReady
from lakelog.api.binding.access import get_context
from lakelog.log import ledger
from lakelog.sources.configured import DirectorySource
from lakelog.sources.files import loading
from lakelog.storage import commit_cache
from tests.job.catalogs import act_as_another_process


def write(folder, name, **columns):
    folder.mkdir(exist_ok=True)
    parquet.write_table(pyarrow.table(columns), folder / name)
    return DirectorySource(str(folder))


def test_file_is_appended_once(stored, tmp_path):
    topic = stored.topic("orders")
    source = write(tmp_path / "in", "a.parquet", id=[7, 8, 9], status=["x", None, "z"], revision=[50, 51, 52])
    stale = loading.find_new_files(get_context(topic), source)
    assert (source.append(get_context(topic)).records, source.append(get_context(topic)).records) == (3, 0)
    assert topic.get(8, fresh=True)["revision"] == 51
    assert topic.loads(limit=1)[0].files == [str(tmp_path / "in" / "a.parquet")]
    # Another process listed the directory before the append.
    assert loading.append_batch(get_context(topic), source, stale.plan.loads, stale) is None
    assert sum(topic.ends().values()) == 11


def test_a_run_knows_the_ledger_after_its_append(stored, tmp_path, monkeypatch):
    topic = stored.topic("orders")
    source = write(tmp_path / "in", "a.parquet", id=[7], status=["x"], revision=[50])
    with commit_cache.open_run():
        commit_cache.watch(None, topic.bronze)
        source.append(get_context(topic))
    with act_as_another_process():
        entries = ledger.read_entries(get_context(topic).log, *source.identities)
    monkeypatch.delattr(ledger, "read_token_rows")

    assert ledger.read_entries(get_context(topic).log, *source.identities) == entries
    assert list(entries) == ["a.parquet"]


@pytest.mark.parametrize(
    "columns",
    [
        {"id": [1], "status": ["x"]},
        {"id": [None, 1], "status": ["x", "y"], "revision": [1, 2]},
        {"id": [1], "status": [["x"]], "revision": [1]},
        {"id": [1], "status": pyarrow.array([b"\xff"]).view(pyarrow.string()), "revision": [1]},
    ],
)
def test_unusual_files_are_left_to_spark(stored, tmp_path, columns):
    topic = stored.topic("orders")
    with pytest.raises(NotReady, match="Spark"):
        write(tmp_path / "in", "a.parquet", **columns).append(get_context(topic))
    assert sum(topic.ends().values()) == 8


@pytest.mark.long
def test_same_rows_as_spark(spark, tmp_path, clock, monkeypatch):
    noon = datetime.datetime(2024, 2, 29, 12, 0, 0, 123456)
    source = write(
        tmp_path / "in",
        "a.parquet",
        id=pyarrow.array([1, 2, 1, -(2**31)], pyarrow.int32()),
        text=["é", "", None, "x"],
        amount=[Decimal("1.50"), None, Decimal("-0.01"), Decimal("99.99")],
        day=[datetime.date(1500, 1, 1), None, noon.date(), datetime.date(9999, 12, 31)],
        at=[noon, None, noon, datetime.datetime(1582, 10, 10)],
        ratio=[0.1, float("inf"), None, -0.0],
        _tombstone=[False, None, False, True],
    )
    value, logs, engines = "text STRING, amount DECIMAL(12,2), day DATE, at TIMESTAMP, ratio DOUBLE", [], []
    for reader in ("delta-rs", "spark"):
        monkeypatch.setenv("LAKELOG_METADATA_READER", reader)
        topic = Lake(spark, tmp_path / "lake", clock=clock).create_topic(
            reader[0], key="id BIGINT", value=value, partitions=2
        )
        version = source.append(get_context(topic)).batches[0].version
        commit = (tmp_path / "lake" / reader[0] / "bronze" / "_delta_log" / f"{version:020}.json").read_text()
        engines.append(json.loads(commit.splitlines()[0])["commitInfo"]["engineInfo"] == "lakelog")
        rows = (
            Lake(topic.root)
            .topic(topic.name)
            .read()
            .toArrow()
            .sort_by([("partition", "ascending"), ("offset", "ascending")])
        )
        logs.append((rows.to_pylist(), topic.loads()[0].files, topic.status().cleaning))
    assert (logs[0], engines) == (logs[1], [True, False])
    monkeypatch.delenv("LAKELOG_METADATA_READER")
    write(
        tmp_path / "in",
        "b.parquet",
        **{**parquet.read_table(tmp_path / "in" / "a.parquet").to_pydict(), "id": [1, None, 2, 3]},
    )
    with pytest.raises(InvalidRecords, match="b.parquet"):
        source.append(get_context(topic))
