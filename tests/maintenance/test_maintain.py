"""Maintenance of the lake's system tables and of snapshot copies."""

from __future__ import annotations

import datetime
import json
from pathlib import Path
from typing import TYPE_CHECKING

import pyarrow
import pytest
from deltalake import DeltaTable, write_deltalake

from lakelog.api.binding.access import get_context
from lakelog.maintenance import maintain
from lakelog.maintenance.maintain import MIN_FILES_TO_COMPACT
from lakelog.metadata import snapshot_registry
from tests.interleaving import run_before_first_call
from tests.snapshots.topics import append_records, create_topic, read_live
from tests.tables import find_int96_files

if TYPE_CHECKING:
    from lakelog import Lake

RUNS = 40


@pytest.mark.long
def test_maintain_compacts_runs_table(lake: Lake) -> None:
    assert RUNS > MIN_FILES_TO_COMPACT
    orders = create_topic(lake)
    append_records(orders, a="1")
    orders.snapshot("kept", keep="90 days")
    path = f"{lake.root}/_lakelog/runs"
    for night in range(RUNS):
        time = datetime.datetime(2026, 1, 1, tzinfo=datetime.UTC) + datetime.timedelta(days=night)
        row = {
            "started_at": time,
            "ended_at": time,
            "run_id": f"run{night}",
            "verb": "run",
            "topic": "t",
            "error": None,
            "report": json.dumps({"night": night}),
        }
        write_deltalake(
            path,
            pyarrow.Table.from_pylist([row], schema=pyarrow.schema(DeltaTable(path).schema().to_arrow())),
            mode="append",
        )
    before = sorted(DeltaTable(path).to_pyarrow_dataset().to_table().to_pylist(), key=str)
    assert len(before) == RUNS

    maintained = orders.maintain()
    assert maintained.files["_lakelog/runs"] == (RUNS, 1)
    assert "_lakelog/snapshots" not in maintained.files, "few files are left alone"
    assert len(DeltaTable(path).file_uris()) == 1
    assert sorted(DeltaTable(path).to_pyarrow_dataset().to_table().to_pylist(), key=str) == before
    assert len(list(Path(path).glob("*.parquet"))) > RUNS, "old files stay for their retention"
    assert find_int96_files(Path(lake.root)) == []

    assert lake.topics() == ["t"], "the table's properties list the topics"
    assert "_lakelog/runs" not in orders.maintain().files
    assert [snapshot.name for snapshot in orders.snapshots()] == ["kept"]
    append_records(orders, a="2")
    orders.merge()
    assert orders.verify().problems == []


@pytest.mark.long
def test_copy_survives_concurrent_cleanup(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    """Another process drops unused copies while a new copy is being registered, in either order."""
    orders = create_topic(lake, **{"snapshot.retention.ms": 1})
    append_records(orders, a="1")
    orders.snapshot("kept", keep="90 days")
    append_records(orders, a="2")
    orders.merge()
    removed: list[str] = []
    with monkeypatch.context() as patch:
        run_before_first_call(
            patch,
            snapshot_registry,
            "register_copy",
            lambda: removed.extend(maintain.drop_unused_copies(get_context(orders).log)),
        )
        assert orders.maintain().promoted == ["kept"]
    assert len(removed) == 1, "the copy existed but was not registered yet"
    assert (read_live(orders, "kept"), orders.describe_snapshot("kept").form) == ({"a": "1"}, "table")

    append_records(orders, b="1")
    orders.snapshot("second", keep="90 days")
    # Leave an unregistered copy, and register it after the cleanup has read the registry.
    with monkeypatch.context() as patch:
        patch.setattr(snapshot_registry, "register_copy", lambda *args: False)
        assert maintain.promote(get_context(orders).log, now=0) == []
    promoted: list[str] = []
    with monkeypatch.context() as patch:
        run_before_first_call(
            patch, maintain, "drop_copy", lambda: promoted.extend(maintain.promote(get_context(orders).log, now=0))
        )
        assert maintain.drop_unused_copies(get_context(orders).log) == []
    assert (promoted, read_live(orders, "second")) == (["second"], {"a": "2", "b": "1"})
