"""Commands and doctor report missing logs and data files without Spark."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import pyarrow
import pytest
from deltalake import write_deltalake

from lakelog import Damaged, Lake, TopicNotFound
from lakelog.api.binding.access import get_context
from lakelog.api.operations.recovery.integrity import require_whole
from lakelog.metadata import inspection as spark_inspection
from lakelog.metadata import native_inspection
from lakelog.model.names import TableRef
from lakelog.storage.deltars.table import Table
from tests.cli.processes import NO_SPARK
from tests.conftest import CliResult
from tests.printed import drop_lake_options
from tests.races.processes import REPOSITORY
from tests.storage.deltars.damages import (
    UNREADABLE,
    append_external_row,
    delete_rows,
    list_commits,
    list_data_files,
    restore_to_latest,
)

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

Cli = Callable[..., CliResult]


@pytest.fixture
def lake(root: str, tmp_path: Path) -> Iterator[Path]:
    """A copy of a lake with one topic, orders."""
    yield Path(shutil.copytree(root, tmp_path / "lake"))


def run_checks(cli: Cli, lake: Path) -> dict[str, tuple[str, str]]:
    checks = json.loads(cli(f"--root {lake} doctor --json").out)["checks"]
    return {check["name"]: (check["state"], f"{check['found']}. {check['todo']}") for check in checks}


@pytest.mark.long
def test_every_command_reports_missing_log(lake: Path, cli: Cli) -> None:
    assert run_checks(cli, lake)["topics"] == ("ok", "1 topic. ")
    shutil.rmtree(lake / "orders" / "bronze")
    assert cli(f"--root {lake} topic list").out == "orders\n"
    for command in (
        "status",
        "status orders",
        "lag",
        "lag orders",
        "latest orders",
        "read orders",
        "topic describe orders",
        "snapshot list orders",
    ):
        answer = cli(f"--root {lake} {command}")
        assert answer.code == 5, (command, answer)
        assert "Error (UNKNOWN_TOPIC): The topic orders is listed in " in answer.err, command
        advice = f"repair orders`. To remove the topic, run `lakelog --root {lake} topic delete orders`."
        assert advice in answer.err, command
    for query in ("SELECT * FROM orders", "DESCRIBE orders_log"):
        answer = cli(["--root", str(lake), "sql", "--engine", "duckdb", query])
        assert (answer.code, "(UNKNOWN_TOPIC): The topic orders is listed in " in answer.err) == (5, True), answer
    assert (
        cli(["--root", str(lake), "sql", "--engine", "duckdb", "SELECT orders.a FROM (SELECT 1 AS a) orders"]).code == 0
    )
    for command in ("status", "lag"):
        (entry,) = json.loads(cli(f"--root {lake} {command} --json").out)["topics"]
        assert (entry["topic"], entry["error"]) == ("orders", "UNKNOWN_TOPIC")
    with pytest.raises(TopicNotFound, match="is listed in"):
        Lake(str(lake)).topic("orders")
    state, detail = run_checks(cli, lake)["topic orders"]
    assert state == "fail" and "is listed in" in detail and "repair orders" in detail
    assert cli(f"--root {lake} doctor").code == 2


@pytest.mark.long
@pytest.mark.parametrize("table", ["bronze", "silver"])
def test_missing_data_file_is_reported_with_advice(lake: Path, table: str, cli: Cli) -> None:
    remedy = "run `lakelog repair orders`"
    lost = [file for file in list_data_files(lake / "orders" / table) if "=-" not in file.parent.name][0]
    lost.unlink()
    verb = "read" if table == "bronze" else "latest"
    answer = cli(f"--root {lake} {verb} orders")
    assert answer.code == 70
    assert (
        f"orders/{table}: {lost.relative_to(lake / 'orders' / table)} is missing."
        " A file of the table is missing or corrupt. " in answer.err
    )
    assert remedy in drop_lake_options(answer.err)
    with pytest.raises(Damaged, match="is missing"):
        require_whole(get_context(Lake(str(lake)).topic("orders")))
    state, detail = run_checks(cli, lake)["topic orders"]
    assert state == "fail" and lost.name in detail and remedy in drop_lake_options(detail)


@pytest.mark.long
def test_doctor_finds_corrupt_file_and_truncated_log(lake: Path, cli: Cli) -> None:
    (broken,) = [file for file in list_data_files(lake / "orders" / "silver") if "=-" not in file.parent.name][:1]
    whole = broken.read_bytes()
    broken.write_bytes(whole[:-1])
    state, detail = run_checks(cli, lake)["topic orders"]
    assert (state, f"{broken.name} is corrupt: expected {len(whole)} bytes, found {len(whole) - 1}" in detail) == (
        "fail",
        True,
    ), detail
    broken.write_bytes(whole)
    assert run_checks(cli, lake)["topics"][0] == "ok"
    # Remove both appends, including the one that is already merged.
    for file in list_commits(lake / "orders" / "bronze")[1:]:
        file.unlink()
        file.with_suffix(".crc").unlink(missing_ok=True)
    state, detail = run_checks(cli, Path(f"file://{lake}"))["topic orders"]
    assert state == "fail"
    assert f"log ends at 0: the log lost records. Run `lakelog --root file:{lake} repair orders`" in detail


@pytest.mark.long
def test_lag_and_status_report_damage_per_topic(lake: Path, cli: Cli) -> None:
    list_commits(lake / "orders" / "bronze")[0].write_text("{")
    for command in ("lag", "status"):
        answer = cli(f"--root {lake} {command} --json")
        assert (answer.code, [entry["error"] for entry in json.loads(answer.out)["topics"]]) == (70, ["DAMAGED"])


@pytest.mark.long
@pytest.mark.parametrize("damage", UNREADABLE)
def test_external_changes_are_reported_as_damage(damage: str, lake: Path, cli: Cli) -> None:
    """The error names the table and the fix for changed control rows, properties and replaced tables."""
    UNREADABLE[damage](lake, lake / "orders")
    kind = damage.split("-")[0]
    place = {"silver": lake / "orders" / "silver", "lake": lake / "_lakelog" / "runs"}.get(
        kind, lake / "orders" / "bronze"
    )
    remedy = "repair orders" if kind == "silver" else "ALTER TABLE"
    for command in (
        "status orders",
        "latest orders",
        *([] if kind == "silver" else ["read orders", "lag orders", "topic describe orders"]),
    ):
        answer = cli(f"--root {lake} {command}")
        assert (answer.code, "(DAMAGED)" in answer.err) == (70, True), (command, answer)
        assert str(place) in answer.err and remedy in drop_lake_options(answer.err), (command, answer.err)


@pytest.mark.long
@pytest.mark.parametrize("damage", UNREADABLE)
def test_engines_agree_on_external_changes(damage: str, lake: Path, cli: Cli) -> None:
    UNREADABLE[damage](lake, lake / "orders")
    for command in ("status orders --json", "latest orders --json"):
        native, through_spark = (cli(f"--root {lake} {command} --engine {engine}") for engine in ("native", "spark"))
        assert (native.code, native.out) == (through_spark.code, through_spark.out), command
        assert native.code == 70, (command, native)


@pytest.fixture
def readable(root: str) -> Iterator[Path]:
    """A world-readable copy of the lake."""
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        os.chmod(folder, 0o755)
        yield Path(shutil.copytree(root, Path(folder, "lake")))


@pytest.mark.long
@pytest.mark.parametrize(
    "closed",
    ["", "_lakelog", "orders", "orders/bronze", "orders/silver", "orders/silver/_delta_log", "orders/silver/bucket=0"],
)
@pytest.mark.usefixtures("unmeasured_subprocesses")
def test_permission_error_is_not_reported_as_damage(closed: str, readable: Path) -> None:
    (readable / closed).chmod(0)
    other = ["nobody"] if os.geteuid() == 0 else []
    environment = {**os.environ, "PYTHONPATH": str(REPOSITORY), "LAKELOG_CACHE": str(readable.parent)}
    for command in ("doctor", "latest orders", "status", "lag", "topic list"):
        answer = subprocess.run(
            [sys.executable, "-c", NO_SPARK, *other, *command.split(), "--root", str(readable)],
            cwd="/",
            env=environment,
            capture_output=True,
            text=True,
            check=False,
        )
        output = answer.stdout + answer.stderr
        assert not re.search("UNEXPECTED|Traceback|is missing|DAMAGED|topic delete|--rebuild", output), (
            command,
            output,
        )
        if command == "doctor":
            assert "Permission denied" in output
            continue
        # These two commands do not read the inaccessible directory.
        needless = (command == "topic list" and closed.startswith("orders")) or (
            command == "lag" and "silver" in closed
        )
        assert (answer.returncode, "Permission denied" in output) == ((0, False) if needless else (2, True)), (
            command,
            output,
        )
    (readable / closed).chmod(0o755)


@pytest.mark.long
def test_non_lake_directory_gets_specific_advice(lake: Path, cli: Cli) -> None:
    for folder, message in (
        (
            lake / "nowhere",
            "is not a lake: the directory does not exist."
            f" Run `lakelog --root {lake}/nowhere init` to create a lake there.",
        ),
        (lake.parent, f"is not a lake, but its subdirectory lake is. Use {lake} as the root."),
        (lake / "orders", f"is not a lake, but is inside one. Use {lake} as the root."),
    ):
        answer = cli(f"--root {folder} topic list")
        assert (answer.code, answer.err) == (5, f"Error (NOT_A_LAKE): {folder} {message}\n")
    assert run_checks(cli, lake.parent)["root"] == (
        "fail",
        f"{lake.parent} is not a lake, but its subdirectory lake is. Use {lake} as the root.",
    )
    shutil.rmtree(lake / "_lakelog" / "runs")
    answer = cli(f"--root {lake} topic list")
    assert (
        answer.code,
        f"{lake} is no longer a lake: it contains the topic orders, but _lakelog/runs" in answer.err,
    ) == (5, True)
    write_deltalake(str(lake.parent / "medallion" / "sales" / "bronze"), pyarrow.table({"n": [1]}))
    answer = cli(f"--root {lake.parent / 'medallion'} topic list")
    assert (
        "medallion is not a lake and is not empty. Use the root of an existing lake, or a new or empty directory."
        in answer.err
    )


# External changes to the log before a RESTORE to a timestamp, and the problem that each causes.
BY_HAND: dict[str, tuple[Callable[[Path], None], str]] = {
    "nothing": (lambda bronze: None, ""),
    "a record is gone": (
        lambda bronze: delete_rows(bronze, 'partition = 0 AND "offset" = 1 AND control IS NULL'),
        "missing from committed batches",
    ),
    "an append is gone": (
        lambda bronze: delete_rows(bronze, 'partition = 1 AND segment >= 0 AND "offset" = 0'),
        "entire batches are missing",
    ),
    "a batch row is gone": (
        lambda bronze: delete_rows(bronze, 'partition = 1 AND "offset" = 0 AND control IS NOT NULL'),
        "without a batch row",
    ),
    "a record without a batch": (
        lambda bronze: append_external_row(bronze, partition=0, segment=0, offset=1, tombstone=False),
        "added by another writer",
    ),
    "an offset given twice": (
        lambda bronze: append_external_row(bronze, partition=0, segment=0, offset=1, epoch=0, batch="x"),
        "1 offset given twice",
    ),
    "another partition": (
        lambda bronze: append_external_row(bronze, partition=7, segment=0, offset=0, epoch=0, batch="x"),
        "the topic has no such partition",
    ),
    "no state": (lambda bronze: delete_rows(bronze, "partition = 1 AND segment = -1"), "there is no state row"),
}


LEFT = (
    r"another writer changed the log: version \d+ at .* by delta-rs.*A later RESTORE by"
    r" timestamp may not have reverted it\."
)


@pytest.mark.long
def test_restore_to_timestamp_does_not_hide_damage(lake: Path, cli: Cli) -> None:
    """The RESTORE undoes no append, but leaves an earlier external DELETE in place."""
    bronze = lake / "orders" / "bronze"
    restore_to_latest(bronze)
    assert Lake(str(lake)).topic("orders").ends() == {0: 3, 1: 2}
    delete_rows(bronze, '"offset" = 0 AND control IS NULL')
    restore_to_latest(bronze)
    for command in ("status", "read", "lag"):
        answer = cli(f"--root {lake} {command} orders{' --offset 0' if command == 'read' else ''} --engine native")
        assert answer.code == 70 and re.search(LEFT, answer.err), (command, answer)


@pytest.mark.long
def test_engines_agree_on_log_problems(root: str, tmp_path: Path, spark: SparkSession) -> None:
    for number, (damage, wrong) in enumerate(BY_HAND.values()):
        copy = Path(shutil.copytree(root, tmp_path / f"lake{number}"))
        topic = Lake(spark, str(copy)).topic("orders")
        damage(copy / "orders" / "bronze")
        problems = native_inspection.find_problems(Table(TableRef(str(copy / "orders" / "bronze"))), topic.partitions)
        assert problems == spark_inspection.check_log(get_context(topic).log)[1]
        assert wrong in "; ".join(problems) and bool(wrong) == bool(problems), (wrong, problems)
        restore_to_latest(copy / "orders" / "bronze")
        for opened_lake in (Lake(str(copy)), Lake(spark, str(copy))):
            if wrong:
                with pytest.raises(Damaged, match=LEFT):
                    opened_lake.topic("orders").ends()
            else:
                assert opened_lake.topic("orders").ends() == {0: 3, 1: 2}
