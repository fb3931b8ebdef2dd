"""Time travel without a JVM follows the same retention rules as Spark."""

from __future__ import annotations

import datetime
import json
import os
import shutil
import time
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

import pyarrow
import pytest
from deltalake import DeltaTable, write_deltalake

from lakelog import Damaged, Lake, NotFound
from lakelog.model.names import TableRef
from lakelog.storage.deltars import time_travel
from lakelog.storage.deltars.table import Table
from tests.conftest import CliResult
from tests.snapshots.topics import DAY, append_records, copy_backdated, create_topic
from tests.storage.deltars.damages import create_three_versions, list_commits, list_data_files, set_property

if TYPE_CHECKING:
    from tests.conftest import Clock


@pytest.fixture
def table(tmp_path: Path) -> TableRef:
    return create_three_versions(tmp_path / "table")


def now() -> int:
    return round(1000 * time.time())


def test_past_version_beyond_retention_is_rejected(table: TableRef) -> None:
    day_and_more = datetime.datetime.now(datetime.UTC) - datetime.timedelta(hours=30)
    for point in (0, 1, day_and_more):
        with pytest.raises(NotFound, match="cannot be read any more or does not exist.*86400 seconds") as refused:
            time_travel.open_table_at(table, point, now=now())
        assert refused.value.name == "SNAPSHOT_NOT_FOUND"
    assert time_travel.open_table_at(table, 1, now=now() - 3 * DAY // 2).query_rows("SELECT n FROM t") == [{"n": 1}], (
        "still readable half a day after the commit"
    )
    for point in (2, datetime.datetime.now(datetime.UTC)):
        assert time_travel.open_table_at(table, point, now=now() + 90 * DAY).version == 2
    # Registered snapshots are opened like this, without the retention check.
    assert Table(table, 0).query_rows("SELECT n FROM t") == [{"n": 0}]


def test_missing_file_is_damage_only_in_current_version(table: TableRef) -> None:
    for file in list_data_files(Path(table.path or "")):
        file.unlink()
    for at in (0, 1):
        with pytest.raises(
            NotFound, match=f"cannot be read any more or does not exist: files of version {at} were removed"
        ) as refused:
            Table(table, at).query_rows("SELECT n FROM t")
        assert refused.value.name == "SNAPSHOT_NOT_FOUND"
    for newest in (None, 2):
        with pytest.raises(Damaged, match="missing or corrupt"):
            Table(table, newest).query_rows("SELECT n FROM t")


def test_missing_file_shared_with_current_version_is_damage(table: TableRef) -> None:
    write_deltalake(table.path or "", pyarrow.table({"n": [3]}), mode="append")
    for file in list_data_files(Path(table.path or "")):
        file.unlink()
    for at, wrong in ((1, NotFound), (2, Damaged)):
        with pytest.raises(wrong, match="files of version 1 were removed" if at == 1 else "is missing"):
            Table(table, at).query_rows("SELECT n FROM t")


def test_version_without_commit_file_uses_checkpoint(table: TableRef) -> None:
    DeltaTable(table.path or "", version=1).create_checkpoint()
    for version in (0, 1):
        Path(table.path or "", "_delta_log", f"{version:020}.json").unlink()
    assert time_travel.open_table_at(table, 1, now=now()).query_rows("SELECT n FROM t") == [{"n": 1}], (
        "the commit time is unknown, so retention does not apply"
    )


@pytest.mark.parametrize("begun", [None, 1])
def test_in_commit_timestamps_override_file_times(table: TableRef, begun: int | None) -> None:
    """They apply from the version that enabled them. The file times simulate a copied table."""
    path, now = Path(table.path or ""), round(1000 * time.time())
    times = {version: now - (3 - version) * DAY + 7 for version in range(3)}
    for file in list_commits(path):
        version = int(file.stem)
        lines = [json.loads(line) for line in file.read_text().splitlines()]
        for line in lines:
            if "commitInfo" in line and version >= (begun or 0):
                line["commitInfo"]["inCommitTimestamp"] = times[version]
        file.write_text(
            "".join(json.dumps(line) + "\n" for line in sorted(lines, key=lambda line: "commitInfo" not in line))
        )
    set_property(path, "delta.enableInCommitTimestamps", "true")
    if begun is not None:
        set_property(path, "delta.inCommitTimestampEnablementVersion", str(begun))
        set_property(path, "delta.inCommitTimestampEnablementTimestamp", str(times[begun]))
    for file in list_commits(path):
        when = times[0] / 1000 if int(file.stem) < (begun or 0) else now / 1000 + 60
        os.utime(file, (when, when))
    for version, when in times.items():
        for later in (0, DAY - 1):
            at = datetime.datetime.fromtimestamp((when + later) / 1000, tz=datetime.UTC)
            assert Table(table).find_version_at(at) == version, (version, later)
    with pytest.raises(NotFound, match="its versions go back to"):
        Table(table).find_version_at(datetime.datetime.fromtimestamp((times[0] - 2) / 1000, tz=datetime.UTC))
    set_property(path, "delta.enableInCommitTimestamps", "false")
    for file in list_commits(path):
        os.utime(file, (now / 1000 + 90, now / 1000 + 90))
    with pytest.raises(NotFound, match="its versions go back to"):
        Table(table).find_version_at(datetime.datetime.fromtimestamp(times[2] / 1000, tz=datetime.UTC))


@pytest.mark.long
def test_engines_agree_on_in_commit_timestamps(lake: Lake, cli: Callable[..., CliResult], tmp_path: Path) -> None:
    """The feature is enabled mid-history, and the lake is copied with new file times."""
    orders = create_topic(lake)
    append_records(orders, a="1")
    orders.merge()
    lake.spark.sql(f"ALTER TABLE {orders.silver.sql()} SET TBLPROPERTIES ('delta.enableInCommitTimestamps' = 'true')")
    append_records(orders, a="2")
    orders.merge()
    copied = Path(shutil.copytree(lake.root, tmp_path / "copied"))
    files = list_commits(copied / "t" / "silver")
    begun = next(int(file.stem) for file in files if "delta.inCommitTimestampEnablementVersion" in file.read_text())
    first, last = (
        json.loads(files[place].read_text().splitlines()[0])["commitInfo"]["inCommitTimestamp"] for place in (begun, -1)
    )
    assert 0 < begun < int(files[-1].stem)
    for file in files:
        when = (first if int(file.stem) < begun else last) / 1000 + 3600
        os.utime(file, (when, when))
    for at, code in ((first - 1, 5), (first, 0), (last - 1, 0), (last, 0)):
        text = datetime.datetime.fromtimestamp(at / 1000, tz=datetime.UTC).isoformat()
        native, through_spark = (
            cli(f"--root {copied} latest t --at {text} --json --engine {engine}") for engine in ("native", "spark")
        )
        assert (native.code, through_spark.code) == (code, code), (at, native, through_spark)
        assert native.out == through_spark.out or code, at


@pytest.mark.long
def test_engines_agree_on_expired_versions(lake: Lake, clock: Clock, cli: Callable[..., CliResult]) -> None:
    orders = create_topic(lake, **{"snapshot.retention.ms": DAY})
    append_records(orders, a="1")
    orders.snapshot("kept", keep="9000 days")
    append_records(orders, a="2")
    orders.merge()
    short = "'delta.logRetentionDuration' = 'interval 1 days', 'delta.deletedFileRetentionDuration' = 'interval 1 days'"
    lake.spark.sql(f"ALTER TABLE {orders.silver.sql()} SET TBLPROPERTIES ({short})")
    lake = copy_backdated(lake, clock, 30)
    newest = Table(lake.topic("t").silver).version
    old = (datetime.datetime.now(datetime.UTC) - datetime.timedelta(days=29)).isoformat()
    for at, code in (("1", 5), (str(newest - 1), 0), (str(newest), 0), ("kept", 0), (old, 0), ("2001-01-01", 5)):
        native, through_spark = (
            cli(f"--root {lake.root} latest t --at {at} --json --engine {engine}") for engine in ("native", "spark")
        )
        assert (native.code, through_spark.code) == (code, code), (at, native, through_spark)
        same = (
            ("SNAPSHOT_NOT_FOUND" in native.out, "SNAPSHOT_NOT_FOUND" in through_spark.out)
            if code
            else (native.out, through_spark.out)
        )
        assert same[0] == same[1] and same[0], at
    orders = lake.topic("t")
    kept, asked = orders.latest(at="kept"), lake.sql("SELECT value FROM t", at="kept")
    for at in (0, 1):
        with pytest.raises(NotFound, match="cannot be read any more"):
            orders.latest(at=at).collect()
    # A snapshot's DataFrame can still be evaluated later.
    assert [row["value"] for row in (*kept.collect(), *kept.filter("value > 0").collect(), *asked.collect())] == [
        "1"
    ] * 3
