"""``lakelog doctor`` reports problems and fixes, even without optional dependencies."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable, Sequence
from importlib import metadata
from pathlib import Path

import pytest

from lakelog.cli import doctor
from lakelog.project.settings import Settings
from lakelog.storage.local_spark import prerequisites
from tests.conftest import CliResult

CORE_ONLY = """
import sys
for name in ("pyspark", "delta", "pandas", "pyarrow", "great_expectations"):
    sys.modules[name] = None
from lakelog.cli.main import main
sys.exit(main(["doctor"]))
"""


def java_home(folder: Path, answer: str) -> str:
    """Create a JAVA_HOME whose java only prints a version line."""
    (folder / "bin").mkdir(parents=True)
    (folder / "bin" / "java").write_text(f"#!/bin/sh\necho '{answer}' >&2\n")
    (folder / "bin" / "java").chmod(0o755)
    return str(folder)


@pytest.mark.parametrize(
    ("answer", "state", "found"),
    [
        ('openjdk version "17.0.9" 2023-10-17', "ok", "17"),
        ('openjdk version "21" 2023-09-19', "ok", "21"),
        ('openjdk version "11.0.2" 2019-01-15', "fail", "version 11"),
        ('java version "1.8.0_392"', "fail", "version 8"),
        ('openjdk version "25.0.3" 2026-04-21', "ok", "25"),
        ('openjdk version "26" 2026-03-17', "fail", "version 26"),
        ("no version at all", "fail", "not a working Java"),
    ],
)
def test_java_must_be_one_that_spark_supports(
    answer: str, state: str, found: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("JAVA_HOME", java_home(tmp_path / "jdk", answer))

    check = doctor.check_java()

    assert check.state == state
    assert found in check.found
    assert ("JDK 25.0.3" in check.todo) == (state == "fail")


@pytest.mark.parametrize(("spark_version", "state"), [("4.0.2", "fail"), ("4.1.3", "fail"), ("4.2.0", "ok")])
def test_java_25_needs_spark_4_2(spark_version, state, tmp_path, monkeypatch):
    monkeypatch.setenv("JAVA_HOME", java_home(tmp_path / "jdk", 'openjdk version "25.0.3" 2026-04-21'))
    monkeypatch.setattr("importlib.metadata.version", lambda name: spark_version)

    check = doctor.check_java()

    assert check.state == state
    assert ("Spark 4.2 or later" in check.todo) == (state == "fail")


def test_missing_java_and_wrong_java_home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("JAVA_HOME", str(tmp_path / "nowhere"))
    assert "has no bin/java" in doctor.check_java().found

    monkeypatch.delenv("JAVA_HOME")
    monkeypatch.setenv("PATH", str(tmp_path))
    assert "no java on the PATH" in doctor.check_java().found


def test_missing_package_names_the_extra(monkeypatch: pytest.MonkeyPatch) -> None:
    there = metadata.version

    def version(name: str) -> str:
        if name == "delta-spark":
            raise metadata.PackageNotFoundError(name)
        return "4.99.0" if name == "pyspark" else there(name)

    monkeypatch.setattr(metadata, "version", version)
    checks = {check.name: check for check in doctor.check_packages()}

    assert checks["delta-spark"].state == "fail"
    assert checks["delta-spark"].todo == "Run `pip install '.[local]'` in a lakelog checkout."
    assert checks["pyspark"].state == "warn"
    assert doctor.check_jars().state == "fail"


def test_missing_jars_only_warn(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("LAKELOG_CACHE", str(tmp_path))

    assert (doctor.check_jars().state, "when Spark first starts" in doctor.check_jars().todo) == ("warn", True)


@pytest.mark.parametrize("root", ["s3a://bucket/lake", "s3://bucket/lake"])
def test_s3_warns_about_two_writers_only_with_an_unsafe_log_store(root: str) -> None:
    def check_with(store: str | None) -> doctor.Check:
        spark = {f"spark.delta.logStore.{root.partition(':')[0]}.impl": f"io.delta.storage.{store}"} if store else {}
        return next(doctor.check_lake(Settings(root=root, spark=spark)))

    unsafe = check_with("S3SingleDriverLogStore")

    assert (unsafe.name, unsafe.state, "one process" in unsafe.todo) == ("two writers", "fail", True)
    assert (check_with(None).state, check_with("S3DynamoDBLogStore").state) == ("ok", "ok")


def test_root_states(tmp_path: Path) -> None:
    def found(root: Path | None) -> tuple[str, str]:
        check = next(
            check for check in doctor.check_lake(Settings(root=str(root) if root else None)) if check.name == "root"
        )
        return check.state, check.found

    (tmp_path / "lake" / "_lakelog" / "runs" / "_delta_log").mkdir(parents=True)
    (tmp_path / "empty").mkdir()
    (tmp_path / "photos").mkdir()
    (tmp_path / "photos" / "cat.jpg").touch()

    assert found(tmp_path / "lake") == ("ok", f"{tmp_path / 'lake'} is a lake")
    assert found(tmp_path / "empty")[0] == "ok"
    assert found(tmp_path / "new")[0] == "ok"
    assert found(tmp_path / "photos")[0] == "fail"
    assert found(None)[0] == "warn"


def test_runs_without_optional_dependencies(tmp_path: Path) -> None:
    environment = {**os.environ, "PYTHONPATH": str(Path(__file__).parent.parent.parent)}
    answer = subprocess.run(
        [sys.executable, "-c", CORE_ONLY], cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
    )

    assert answer.stderr == ""
    assert "java" in answer.stdout


def test_invalid_settings_are_reported(
    cli: Callable[..., CliResult], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "lakelog.toml").write_text('roto = "./lake"\n')
    monkeypatch.chdir(tmp_path)

    answer = cli("doctor --json")
    report = json.loads(answer.out)

    assert (answer.code, report["ok"]) == (2, False)
    assert "Did you mean root?" in report["checks"][-1]["found"]


@pytest.mark.integration
@pytest.mark.parametrize(
    "inherited", [(), ("SPARK_CONNECT_MODE_ENABLED", "SPARK_LOCAL_REMOTE"), ("SPARK_API_MODE", "SPARK_REMOTE")]
)
@pytest.mark.java
def test_java_start_failure_is_explained(inherited: Sequence[str]) -> None:
    """Java is started even if a Spark Connect parent process left its variables in the environment."""
    script = "from lakelog import local_session; local_session(memory='lots')"
    environment = {**os.environ, **dict.fromkeys(inherited, "connect")}
    answer = subprocess.run(
        [sys.executable, "-c", script], capture_output=True, text=True, env=environment, check=False
    )

    assert "NotReady: Spark did not start: " in answer.stderr
    assert "Invalid maximum heap size: -Xmxlots." in answer.stderr


@pytest.mark.integration
@pytest.mark.long
def test_connect_mode_variable_is_ignored() -> None:
    """``bin/pyspark`` passes the variable to its children. Installing pyspark-connect has the same effect."""
    script = (
        "from lakelog import local_session; spark = local_session();"
        " print(spark.range(3).count(), spark.sparkContext.master)"
    )
    environment = {**os.environ, "SPARK_CONNECT_MODE": "1"}
    answer = subprocess.run(
        [sys.executable, "-c", script], capture_output=True, text=True, env=environment, check=False
    )

    assert answer.stdout == "3 local[*]\n", answer.stderr


@pytest.mark.long
@pytest.mark.usefixtures("spark")
def test_spark_check(cli: Callable[..., CliResult], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)

    answer = cli("doctor --spark --root ./lake")

    assert answer.code == 0
    assert "wrote and read a Delta table" in answer.out
    assert list(tmp_path.iterdir()) == []


def test_a_period_in_the_root_does_not_end_the_finding(tmp_path):
    root = tmp_path / "St. Louis"
    root.touch()
    (check,) = doctor.check_lake(Settings(root=str(root)))
    assert (check.found, check.todo) == (f"{root} is a file", "The lake root must be a directory.")


def test_a_spark_that_is_too_old_rules_out_no_java(monkeypatch):
    monkeypatch.setattr(prerequisites.metadata, "version", lambda name: "3.5.6")
    assert prerequisites.list_supported_javas() == [17, 21, 25]
