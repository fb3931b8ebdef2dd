"""Reading Delta tables and their history with delta-rs."""

from __future__ import annotations

import datetime
import json
import random
import re
import sys
from collections.abc import Callable
from pathlib import Path

import deltalake
import pyarrow
import pytest
from deltalake import CommitProperties, DeltaTable, write_deltalake
from packaging.version import Version

from lakelog import Lake
from lakelog.errors import UNSUPPORTED_FEATURE, Damaged, NotFound, NotReady
from lakelog.metadata.extent import count_in_ranges
from lakelog.model.names import TableRef
from lakelog.storage import errors
from lakelog.storage.deltars.opening import open_table
from lakelog.storage.deltars.rows import Record
from lakelog.storage.deltars.stores import explain_unreadable
from lakelog.storage.deltars.table import Table
from tests.conftest import CliResult

BEGUN = datetime.datetime(2026, 5, 6, tzinfo=datetime.UTC)
READS_WITHOUT_CHECKPOINT = Version(deltalake.__version__) >= Version("1.8")


def commit(path: str, number: int) -> None:
    properties = CommitProperties(custom_metadata={"userMetadata": f"note {number}"})
    write_deltalake(path, pyarrow.table({"n": [number]}), mode="append", commit_properties=properties)


@pytest.fixture
def ref(tmp_path: Path) -> TableRef:
    """A table with four commits, each with user metadata."""
    path = str(tmp_path / "table")
    for number in range(4):
        commit(path, number)
    return TableRef(path)


def get_commit_path(ref: TableRef, version: int) -> Path:
    return Path(ref.path or "", "_delta_log", f"{version:020}.json")


def read_commit_metadata(table: Table, limit: int) -> list[tuple[int, str | None]]:
    return [(commit["version"], commit["userMetadata"]) for commit in table.history(limit)]


def test_history_versions_come_from_file_names(ref: TableRef) -> None:
    """Commits after the opened version must not shift the numbering."""
    newest, older = Table(ref), Table(ref, 1)
    commit(ref.path or "", 4)
    assert read_commit_metadata(newest, 2) == [(3, "note 3"), (2, "note 2")] and read_commit_metadata(older, 9) == [
        (1, "note 1"),
        (0, "note 0"),
    ]
    get_commit_path(ref, 5).write_text(json.dumps({"txn": {"appId": "another", "version": 1}}) + "\n")
    silent = Table(ref)
    assert read_commit_metadata(silent, 2) == [(5, None), (4, "note 4")], "commitInfo is optional"
    assert (silent.history(1)[0]["operation"], silent.read_commit_time()) == (
        "",
        get_commit_path(ref, 5).stat().st_mtime_ns // 1_000_000 / 1000,
    )
    DeltaTable(ref.path or "").create_checkpoint()
    get_commit_path(ref, 5).unlink()
    assert (read_commit_metadata(Table(ref), 3), Table(ref).read_commit_time()) == ([(5, None)], None), (
        "only the checkpoint remains"
    )


@pytest.mark.parametrize("version", [4, 1_795_725_600, 2**70])
def test_future_version_is_rejected_immediately(ref: TableRef, version: int) -> None:
    """For example, epoch seconds passed as a version. delta-rs would probe every version below it."""
    with pytest.raises(NotFound, match=f"there is no version {version}.") as refused:
        Table(ref, version)
    assert (" Its versions are 0 to 3." in str(refused.value)) == (version < 1 << 63), "as through Spark"
    assert ("To specify a time, use the format 2026-" in str(refused.value)) == (version > 4)


def test_orphan_checksum_is_not_damage(ref: TableRef) -> None:
    """A listing can show this briefly during a commit, or permanently if the commit file was removed."""
    info = DeltaTable(ref.path or "")
    lines = [json.loads(line) for line in get_commit_path(ref, 0).read_text().splitlines()]
    actions = {name: next(line[name] for line in lines if name in line) for name in ("metaData", "protocol")}
    sizes = {"tableSizeBytes": 1, "numFiles": 4, "numMetadata": 1, "numProtocol": 1}
    get_commit_path(ref, 4).with_suffix(".crc").write_text(
        json.dumps({**sizes, "metadata": actions["metaData"], "protocol": actions["protocol"]})
    )
    assert info.version() == Table(ref).version == 3


def test_missing_checkpoint_needs_spark_and_corrupt_one_is_damage(ref: TableRef) -> None:
    """Spark falls back to an older checkpoint or to the commit files. So does deltalake from 1.8."""
    DeltaTable(ref.path or "").create_checkpoint()
    (file,) = Path(ref.path or "", "_delta_log").glob("*.checkpoint.parquet")
    file.write_bytes(file.read_bytes()[:100])
    with pytest.raises(Damaged, match="missing or corrupt"):
        Table(ref)
    file.unlink()
    if READS_WITHOUT_CHECKPOINT:
        assert read_commit_metadata(Table(ref), 9) == [(number, f"note {number}") for number in (3, 2, 1, 0)]
        assert sorted(open_table(ref, None).to_pyarrow_table()["n"].to_pylist()) == [0, 1, 2, 3]
    else:
        with pytest.raises(
            NotReady, match="_last_checkpoint in its Delta log refers to a missing checkpoint"
        ) as refused:
            Table(ref)
        assert refused.value.name == UNSUPPORTED_FEATURE
    get_commit_path(ref, 2).unlink()
    Path(ref.path or "", "_delta_log", "_last_checkpoint").unlink()
    with pytest.raises(Damaged):
        Table(ref)


@pytest.mark.long
def test_cli_falls_back_to_spark(lake: Lake, cli: Callable[..., CliResult]) -> None:
    """Covers a missing checkpoint, and invalid UTF-8 in a string column."""
    topic = lake.create_topic("t", key="STRING", value="STRING")
    topic.append([{"key": "a", "value": "1"}])
    topic.merge()
    commands = ("latest t --json", "status t --json", "read t --json")

    def run_commands(options=""):
        outputs = [cli(f"--root {lake.root} {command} {options}").out for command in commands]
        # This figure includes the _last_checkpoint file that the test adds.
        return [re.sub(r'"retained_bytes": \d+', "", output) for output in outputs]

    whole = run_commands("--engine spark")
    for table in ("silver", "bronze"):
        place = Path(lake.root, "t", table)
        DeltaTable(str(place)).create_checkpoint()
        (file,) = (place / "_delta_log").glob("*.checkpoint.parquet")
        file.unlink()
        assert run_commands() == whole
    native = cli(f"--root {lake.root} latest t --json --engine native")
    if READS_WITHOUT_CHECKPOINT:
        assert (native.code, native.out) == (0, whole[0])
    else:
        assert (native.code, UNSUPPORTED_FEATURE in native.out + native.err) == (2, True), native
    texts = lake.create_topic("texts", key="STRING", value="STRING")
    texts.append([{"key": "a", "value": "A"}])
    # Older versions did not validate strings on append.
    lake.spark.sql(f"UPDATE delta.`{lake.root}/texts/bronze` SET value = CAST(X'41FF' AS STRING) WHERE control IS NULL")
    shown = cli(f"--root {lake.root} read texts --format json")
    assert (shown.code, shown.out.count("A\ufffd")) == (0, 1), shown


def test_count_in_thousands_of_ranges(tmp_path: Path) -> None:
    dice, partitions = random.Random(5), 7_000
    rows = [(index, dice.randrange(20)) for index in range(partitions) for _ in range(3)]
    times = [BEGUN + datetime.timedelta(milliseconds=dice.randrange(10_000)) for _ in rows]
    ints = {
        name: pyarrow.array([row[place] for row in rows], kind)
        for name, place, kind in (("partition", 0, "int32"), ("offset", 1, "int64"))
    }
    columns = {
        **ints,
        "segment": pyarrow.array([0] * len(rows), "int64"),
        "control": pyarrow.nulls(len(rows), "string"),
    }
    write_deltalake(
        str(tmp_path / "log"),
        pyarrow.table({**columns, "appended_at": pyarrow.array(times, pyarrow.timestamp("us", "UTC"))}),
    )
    spans = [
        (f"group {number}", index, dice.randrange(20), 15)
        for number in range(2)
        for index in range(number, partitions, number + 1)
    ]
    spans.append(("nothing", 0, 50, 60))
    wanted: dict[str, list[datetime.datetime]] = {}
    for name, index, low, high in spans:
        for (partition, offset), time in zip(
            rows[3 * index : 3 * index + 3], times[3 * index : 3 * index + 3], strict=True
        ):
            if partition == index and low <= offset < high:
                wanted.setdefault(name, []).append(time)
    actual = count_in_ranges(Table(TableRef(str(tmp_path / "log"))), spans)
    assert actual == {name: (len(times), round(min(times).timestamp() * 1000)) for name, times in wanted.items()}


def test_symlink_target_is_checked(tmp_path: Path) -> None:
    (tmp_path / "a%20b").mkdir()
    (tmp_path / "link").symlink_to(tmp_path / "a%20b")
    assert explain_unreadable(str(tmp_path / "link")).startswith("delta-rs interprets % in a directory name")


@pytest.mark.parametrize("name", ["v%31", "b\\s"])
def test_symlink_to_url_like_path_needs_spark(tmp_path: Path, name: str) -> None:
    """delta-rs would follow the link and read a different table, or none."""
    commit(str(tmp_path / "v1"), 1)
    commit(str(tmp_path / "made"), 2)
    (tmp_path / "made").rename(tmp_path / name)
    (tmp_path / "lake" / "orders").parent.mkdir()
    (tmp_path / "lake" / "orders").symlink_to(tmp_path / name)
    with pytest.raises(NotReady, match=f"delta-rs interprets {re.escape(name[1])} in a directory name") as refused:
        Table(TableRef(str(tmp_path / "lake" / "orders")))
    assert refused.value.name == UNSUPPORTED_FEATURE


@pytest.mark.parametrize("sign", ["#", "?", "%20", "\\"])
def test_url_characters_in_path_need_spark(sign: str) -> None:
    assert explain_unreadable(f"/lakes/a{sign}b").startswith(f"delta-rs interprets {sign[0]} in a directory name")
    assert explain_unreadable(f"s3://bucket/a{sign}b") == explain_unreadable("/lakes/a b") == ""


def test_unrelated_error_does_not_import_spark(monkeypatch: pytest.MonkeyPatch) -> None:
    """For example, a closed output pipe."""
    for name in ("delta", "delta.exceptions", "pyspark"):
        monkeypatch.setitem(sys.modules, name, None)
    with pytest.raises(BrokenPipeError), errors.translate_errors("table"):
        raise BrokenPipeError


def test_record_fields_by_name() -> None:
    record = Record((1, "x"), ["a", "b c"])
    assert (record.a, record["b c"], hasattr(record, "c"), record.asDict()) == (1, "x", False, {"a": 1, "b c": "x"})
