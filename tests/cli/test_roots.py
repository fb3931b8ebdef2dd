"""Invalid roots and arguments give a one-line error with a fix, before Spark starts where possible."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from pyspark.sql import SparkSession

from lakelog import Invalid, InvalidRequest, Lake, NotReady
from lakelog.cli import doctor
from lakelog.cli.console import root
from lakelog.project.settings import Settings
from tests.cli.processes import NO_SPARK
from tests.conftest import CliResult
from tests.printed import drop_lake_options

ROOT = Path(__file__).parent.parent.parent
Cli = Callable[..., CliResult]


@pytest.fixture
def place(tmp_path: Path) -> Path:
    """A directory with the file layout of a lake that has the topic orders."""
    for table in ("_lakelog/runs", "orders/bronze", "orders/silver"):
        (tmp_path / "lake" / table / "_delta_log").mkdir(parents=True)
    (tmp_path / "afile").write_text("x")
    (tmp_path / "orders.ndjson").write_text('{"key": "a"}\n')
    return tmp_path


# The command line, the exit code and a fragment of the error.
EARLY = [
    ("append orders nope.ndjson --root ./lake", 5, "nope.ndjson: there is no such file"),
    (
        "append orders orders.ndjson nope.ndjson --root ./lake",
        5,
        "Error (NOT_FOUND): nope.ndjson: there is no such file",
    ),
    ("append orders orders.txt --root ./lake", 5, "orders.txt: there is no such file"),
    ("append orders afile --root ./lake", 2, "--format ndjson, csv or parquet"),
    ("append orders orders.ndjson --format cvs --root ./lake", 2, "Did you mean csv?"),
    ("append order orders.ndjson --root ./lake", 5, "Did you mean orders? Topics: orders."),
    (
        "append orders orders.ndjson --root ./nowhere",
        5,
        "is not a lake: the directory does not exist. Run `lakelog init` to create a lake there.",
    ),
    ("append orders orders.ndjson --root ./lake --problems nowhere/bad.txt", 2, "Name a file that can be written"),
    ("merge orders2 --root ./lake", 5, "There is no topic orders2"),
    ("status order --root ./lake", 5, "Did you mean orders?"),
    ("verify order --root ./lake", 5, "Did you mean orders?"),
    ("read order --root ./lake", 5, "Did you mean orders?"),
    ("latest order --root ./lake", 5, "Did you mean orders?"),
    ("latest orders --at 2999-01-01 --root ./lake", 2, "--at 2999-01-01T00:00:00+00:00 is in the future"),
    ("sql 'SELECT 1' --at 2026-13-45 --root ./lake", 2, "--at '2026-13-45' is not a version, a timestamp"),
    (
        "read orders --since 2026-99-99 --root ./lake",
        2,
        "--since '2026-99-99' is not a timestamp such as 2026-05-06T12:00:00, a position, start or end",
    ),
    ("commit orders billing now --root ./lake", 2, "POSITION 'now' is not a timestamp such as"),
    (
        "topic list --root file:./lake",
        2,
        "needs an absolute local path, such as file:/data/lake or file:///data/lake. Or omit the scheme",
    ),
    ("topic list --root file://localhost/lake", 2, "'file://localhost/lake' is not a valid root"),
    ("topic list --root file://localhost/lake", 2, "Or omit the scheme: /lake."),
    ("topic list --root file://data/lake", 2, "Or omit the scheme: /data/lake."),
    ("topic list --root FILE://./lake", 2, "Or omit the scheme: ./lake."),
    ("sql 'DROP TABLE orders' --root ./lake", 2, "A query cannot start with DROP"),
    ("topic list --root ./afile", 2, "afile is a file"),
    ("topic create x --root ./afile", 2, "afile is a file"),
    ("topic create x --root ./afile/inside", 2, "cannot write to"),
    ("topic create x --root /proc/lakelog", 2, "cannot write to /proc"),
    ("status --root abfss://c@a.dfs.core.windows.net/lake", 2, "org.apache.hadoop:hadoop-azure:3."),
    ("status --root gs://bucket/lake", 2, "gcs-connector"),
    ("topic create x --root default", 2, "For a directory, use ./default. For a catalog, add this to lakelog.toml"),
    ("topic create x --root spark_catalog.sales", 2, '"spark.sql.catalogImplementation" = "hive"'),
    ("topic list --root main.sales", 2, '"spark.sql.catalog.main" = '),
    ("topic list --root 'my lake'", 2, "is not a valid root"),
    ("topic create Orders --root ./lake", 2, "is not a valid topic name"),
    ("topic create x --set segment.mz=1 --root ./lake", 2, "Did you mean segment.ms?"),
    ("topic create x --set log.roll.ms=1 --root ./lake", 2, "For a topic it is called segment.ms."),
    ("topic configure orders --set segment.ms=soon --root ./lake", 2, "must be an integer"),
    (
        "lake configure --set segment.ms=1 --root ./lake",
        2,
        "There is no lake-wide default 'segment.ms'. Lake-wide it is called log.roll.ms.",
    ),
    ("lake configure --set silver.buckets=2 --root ./lake", 2, "It is set per topic, at creation."),
]


@pytest.mark.parametrize(("call", "code", "fragment"), EARLY)
def test_early_errors_do_not_start_spark(
    call: str, code: int, fragment: str, place: Path, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    from lakelog.project import settings

    monkeypatch.chdir(place)
    monkeypatch.setattr(settings, "local_session", lambda **_: pytest.fail("Spark was started"))
    before = sorted(place.rglob("*"))
    answer = cli(call)

    assert (answer.code, answer.out) == (code, "")
    assert answer.err.count("\n") == 1
    assert fragment in drop_lake_options(answer.err)
    assert len(answer.err) < 500
    assert sorted(place.rglob("*")) == before
    document = json.loads(cli(f"{call} --json").out)
    assert fragment.removeprefix("Error (NOT_FOUND): ") in drop_lake_options(document["message"])


def test_early_errors_do_not_import_pyspark(place: Path) -> None:
    for call in (["append", "orders", "nope.ndjson"], ["merge", "order"], ["sql", "DELETE FROM x"]):
        answer = subprocess.run(
            [sys.executable, "-c", NO_SPARK, *call, "--root", "./lake"],
            cwd=place,
            env={**os.environ, "PYTHONPATH": str(ROOT)},
            capture_output=True,
            text=True,
            check=False,
        )

        assert answer.returncode in (2, 5), answer.stderr


@pytest.fixture
def read_only() -> Iterator[Path]:
    """A world-readable lake without write permissions."""
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        for table in ("_lakelog/runs", "orders/bronze", "orders/silver"):
            Path(folder, "lake", table, "_delta_log").mkdir(parents=True)
        Path(folder, "orders.ndjson").write_text('{"key": "a"}\n')
        folders = [Path(folder), *[path for path in Path(folder).rglob("*") if path.is_dir()]]
        for directory in folders:
            directory.chmod(0o555)
        yield Path(folder)
        for directory in folders:
            directory.chmod(0o755)


@pytest.mark.parametrize(
    "call",
    ["append orders orders.ndjson", "merge orders", "topic create other", "topic configure orders --unset segment.ms"],
)
@pytest.mark.usefixtures("unmeasured_subprocesses")
def test_read_only_root_fails_early(call: str, read_only: Path) -> None:
    other = ["nobody"] if os.geteuid() == 0 else []
    answer = subprocess.run(
        [sys.executable, "-c", NO_SPARK, *other, *call.split(), "--root", "./lake"],
        cwd=read_only,
        env={**os.environ, "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        check=False,
    )

    assert answer.returncode == 2, answer.stderr
    assert answer.stderr.startswith("Error (NOT_READY): ")
    assert "(Permission denied). Make it writable for the current user, or use another root." in answer.stderr
    assert answer.stderr.count("\n") == 1


@pytest.mark.parametrize(
    ("named", "found"),
    [
        ("afile", "is a file"),
        ("/proc/lakelog", "cannot write to"),
        ("gs://bucket/lake", "no connector"),
        ("default", "no persistent catalog"),
    ],
)
def test_doctor_reports_unusable_root(named: str, found: str, place: Path) -> None:
    where = f"{place}/{named}" if named == "afile" else named
    wrong = [check for check in doctor.check_lake(Settings(root=where)) if check.state == "fail"]

    assert [found in check.found for check in wrong] == [True]
    assert wrong[0].todo


def test_configured_catalog_or_connector_passes() -> None:
    for named, settings in (
        ("default", {"spark.sql.catalogImplementation": "hive"}),
        ("main.sales", {"spark.sql.catalog.main": "io.unitycatalog.spark.UCSingleCatalog"}),
        ("abfss://c@a.invalid/lake", {"spark.jars.packages": "org.apache.hadoop:hadoop-azure:3.4.2"}),
        ("s3://bucket/lake", {}),
    ):
        assert [
            check.found for check in doctor.check_lake(Settings(root=named, spark=settings)) if check.state == "fail"
        ] == []


@pytest.mark.long
def test_unusable_root_in_python(spark: SparkSession, place: Path) -> None:
    for named, kind, fragment in (
        (f"{place}/afile", InvalidRequest, "is a file. The root of a lake must be a directory"),
        ("/proc/lakelog", Invalid, "Give every writer of this lake write access|the location is not writable"),
        ("s3a://bucket/lake", NotReady, "org.apache.hadoop:hadoop-aws:3."),
        ("nfs://host/lake", NotReady, "Spark cannot open nfs://"),
        ("hdfs://no-such-host.invalid/lake", NotReady, "unknown host"),
    ):
        with pytest.raises(kind, match=fragment) as refused:
            Lake(spark, named).create_topic("orders")
        assert len(str(refused.value)) < 400
        assert "\n" not in str(refused.value)


def test_remote_default_file_system_skips_local_checks(tmp_path: Path) -> None:
    elsewhere = {"spark.hadoop.fs.defaultFS": "hdfs://names:8020"}
    assert Settings(root=str(tmp_path)).get_local_directory() == tmp_path
    assert Settings(root=str(tmp_path), spark=elsewhere).get_local_directory() is None
    assert Settings(root=f"file://{tmp_path}", spark=elsewhere).get_local_directory() == tmp_path
    root.validate_lake(Settings(root="/no/such/place", spark=elsewhere), ["orders"])
