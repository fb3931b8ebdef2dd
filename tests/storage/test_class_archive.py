"""The class archive is created once, by one process. A mismatched or corrupt archive only slows startup."""

from __future__ import annotations

import contextlib
import os
import shlex
import subprocess
import sys
import time
from pathlib import Path

import pytest

from lakelog.cli import doctor
from lakelog.storage.local_spark import class_archive
from lakelog.storage.local_spark.class_archive import ATTEMPTS, ENABLE_VARIABLE, RECORDING_SCRIPT, ClassArchive
from lakelog.storage.local_spark.prerequisites import fetch_delta_jars, find_java, get_cache_dir

REPOSITORY = Path(__file__).parent.parent.parent


def run_launcher(archive: ClassArchive, *args: str) -> subprocess.CompletedProcess[str]:
    """Run Spark's launcher, its smallest runnable part, with the archive's JVM options."""
    import pyspark

    jars = Path(pyspark.__file__).parent / "jars"
    class_path = os.pathsep.join(
        map(str, [next(jars.glob("spark-launcher_*.jar")), next(jars.glob("spark-common-utils_*.jar"))])
    )
    main = [
        "-cp",
        class_path,
        *args,
        "org.apache.spark.launcher.Main",
        "org.apache.spark.deploy.SparkSubmit",
        "--version",
    ]
    environment = {**os.environ, "SPARK_HOME": str(jars.parent), "SPARK_SCALA_VERSION": "2.13"}
    command = [str(find_java()), *shlex.split(archive.java_options()), *main]
    return subprocess.run(command, capture_output=True, text=True, env=environment, timeout=120, check=False)


@pytest.mark.integration
def test_archive_is_created_and_corruption_is_harmless(tmp_path: Path) -> None:
    archive = ClassArchive(tmp_path / "with space" / "classes.jsa")
    plain = run_launcher(archive)
    assert plain.returncode == 0, plain.stderr
    with archive.recording() as making:
        assert making
        result = run_launcher(archive)
        assert not archive.exists
    assert (result.returncode, archive.exists) == (0, True), result.stderr
    assert [file.suffix for file in sorted(archive.file.parent.iterdir())] == [".jsa", ".lock"]
    # Prove that it is used: this JVM would not start without a matching archive.
    assert run_launcher(archive, "-Xshare:on").returncode == 0

    whole = archive.file.read_bytes()
    archive.file.chmod(0o644)
    for broken in (b"", whole[: len(whole) // 2], whole[:-1], bytes(4096) + whole[4096:]):
        archive.file.write_bytes(broken)
        assert archive.exists == (len(broken) == len(whole))
        started = run_launcher(archive)
        assert (started.returncode, started.stdout, started.stderr) == (0, plain.stdout, plain.stderr)
    archive.file.write_bytes(whole)
    with archive.recording() as making:
        assert not making, "the archive is complete again"


def test_one_process_records_with_limited_attempts(tmp_path: Path) -> None:
    archive = ClassArchive(tmp_path / "classes.jsa")
    for _ in range(ATTEMPTS):
        with archive.recording() as making, ClassArchive(archive.file).recording() as second:
            assert (making, second) == (True, False)
            assert "-XX:ArchiveClassesAtExit=" in archive.java_options()
    assert archive.java_options() == ""

    began = []
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(subprocess, "Popen", lambda *args, **_: began.append(args))
        archive._begin()
        ClassArchive(tmp_path / "other.jsa")._begin()
    assert len(began) == 1


def test_archive_depends_on_java_and_jars_and_can_be_disabled(tmp_path: Path) -> None:
    jar = tmp_path / "one.jar"
    jar.write_bytes(b"1")
    here = {"LAKELOG_CACHE": str(tmp_path / "cache"), "PATH": os.environ["PATH"]}
    first = class_archive.locate_archive([jar], here)
    assert first is not None
    assert first.file.parent == tmp_path / "cache" / "classes"
    assert class_archive.locate_archive([jar], here) == first
    jar.write_bytes(b"12")
    changed = class_archive.locate_archive([jar], here)
    assert changed is not None
    assert changed.file != first.file
    assert class_archive.locate_archive([jar], {**here, ENABLE_VARIABLE: "off"}) is None
    assert class_archive.locate_archive([jar], {**here, "PATH": ""}) is None


def test_jars_bundled_with_spark_are_excluded() -> None:
    beside = [jar.name for jar in class_archive.exclude_bundled_jars(fetch_delta_jars(print))]

    assert any(name.startswith("io.delta_delta-spark") for name in beside)
    assert not [name for name in beside if "jackson-databind" in name or "hadoop-client" in name or "log4j" in name]


@pytest.mark.integration
@pytest.mark.long
def test_first_start_creates_archive_and_second_uses_it(tmp_path: Path) -> None:
    script = (
        "from lakelog import local_session\n"
        "spark = local_session(master='local[1]', memory='1g')\n"
        "spark.range(1).count()\n"
        "maps = open(f'/proc/{spark._sc._gateway.proc.pid}/maps').read()\n"
        "print('ARCHIVE' if '.jsa' in maps.replace('classes.jsa', '').replace('classes_nocoops.jsa', '') else 'NONE')\n"
    )
    cache = tmp_path / "cache"
    cache.mkdir()
    (cache / "jars").symlink_to(get_cache_dir() / "jars")
    environment = {**os.environ, "LAKELOG_CACHE": str(cache), "PYTHONPATH": str(REPOSITORY)}

    def start() -> str:
        process = subprocess.run(
            [sys.executable, "-c", script], env=environment, capture_output=True, text=True, check=True, timeout=300
        )
        return process.stdout.strip()

    assert start() == "NONE"
    until = time.monotonic() + 600
    while not list((cache / "classes").glob("*.jsa")):
        assert time.monotonic() < until, (cache / "spark.log").read_text(errors="replace")[-2000:]
        time.sleep(1)
    assert start() == "ARCHIVE"
    with contextlib.suppress(OSError):
        assert len(list((cache / "classes").iterdir())) == 2


def test_recording_script_runs_the_smoke_test(monkeypatch):
    """The script runs in a background process, where a stale import would go unnoticed."""
    calls = []
    monkeypatch.setattr(doctor, "check_spark", calls.append)
    exec(RECORDING_SCRIPT, {})
    assert [settings.master for settings in calls] == ["local[2]"]
