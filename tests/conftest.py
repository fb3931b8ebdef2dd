"""Shared fixtures: one Spark session per run, and a new lake and a manual clock per test."""

from __future__ import annotations

import gc
import io
import os
import shlex
import socket
import sys
import tarfile
import warnings
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from tests.cluster.servers import Store

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from lakelog import Lake

pytest_plugins = [
    "tests.tiers",
    "tests.required",
    "tests.resume",
    "tests.durations",
    "tests.dead_workers",
    "tests.stack_traces",
]

NOON = 1_700_000_000_000


class Clock:
    """A manual clock in epoch milliseconds. Set ``now`` or call ``tick``."""

    def __init__(self, now: int = NOON) -> None:
        self.now = now

    def __call__(self) -> int:
        return self.now

    def tick(self, ms: int) -> int:
        """Advance by ``ms`` and return the new time."""
        self.now += ms
        return self.now


# The tests run thousands of small plans, which are twice as fast without code generation. Disabling adaptive execution
# and using one shuffle partition saves another fifth. The JVM's C2 compiler stays on: it pays off after four minutes,
# and the conformance cases take 50% longer without it. LAKELOG_TEST_CODE=generated turns this tuning off.
QUICK_JAVA = "-XX:ReservedCodeCacheSize=256m"
# For the shared session. Spark serializes Hadoop's settings for each scan. Two thirds of them are the defaults of YARN
# and MapReduce, which the empty files in data/hadoop hide.
SHARED_JAVA = (
    f"{QUICK_JAVA} -XX:+IgnoreUnrecognizedVMOptions -XX:+UseTransparentHugePages"
    f' "-Xbootclasspath/a:{Path(__file__).parent / "data" / "hadoop"}"'
)
# Without cached bytecode, every subprocess would recompile its imports.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
QUICK_SPARK = {
    "spark.sql.codegen.wholeStage": "false",
    "spark.sql.codegen.factoryMode": "NO_CODEGEN",
    "spark.sql.subexpressionElimination.enabled": "false",
    "spark.sql.adaptive.enabled": "false",
    "spark.sql.shuffle.partitions": "1",
}
# Delta 4.5 checks the functions in a replaceWhere by default. Delta 4.4 has the same check, turned off.
NEWEST_DELTA = {"spark.databricks.delta.checkConstraints.validation.enabled": "ASSERT"}
QUICK = os.environ.get("LAKELOG_TEST_CODE") != "generated"
CONNECT = os.environ.get("LAKELOG_TEST_SESSION") == "connect"


def confine_cloud_clients(config: pytest.Config) -> None:
    """Hide the machine's cloud credentials, and point S3 clients at a port of ours that refuses connections."""
    refusing = socket.socket()
    refusing.bind(("127.0.0.1", 0))
    config.add_cleanup(refusing.close)
    for name in [name for name in os.environ if name.startswith(("AWS_", "AZURE_", "GOOGLE_"))]:
        del os.environ[name]
    os.environ |= Store(f"http://127.0.0.1:{refusing.getsockname()[1]}").environment
    os.environ |= dict.fromkeys(("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE", "CLOUDSDK_CONFIG"), os.devnull)
    os.environ["NO_GCE_CHECK"] = "true"


def pytest_configure(config: pytest.Config) -> None:
    """Hide Java from ``-m fast``, so that a test which needs it without saying so fails at once."""
    confine_cloud_clients(config)
    if config.option.markexpr == "fast":
        os.environ["JAVA_HOME"] = "/mark-this-test-with-pytest.mark.java"


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Skip ``classic`` tests over Spark Connect."""
    for item in items:
        marker = item.get_closest_marker("classic")
        if CONNECT and marker is not None:
            item.add_marker(pytest.mark.skip(reason=str(marker.args[0])))


def _has_kafka_jars() -> bool:
    """Return whether the Kafka connector jars are available. Only tests that use a broker need them."""
    from lakelog import NotReady
    from lakelog.storage.local_spark.prerequisites import fetch_kafka_jars

    try:
        return bool(fetch_kafka_jars(print))
    except NotReady as error:
        warnings.warn(str(error), ResourceWarning, stacklevel=1)
        return False


@pytest.fixture(scope="session")
def spark(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SparkSession]:
    """The shared Spark session, with two cores, small shuffles and a temporary warehouse."""
    from lakelog.storage.session import local_session
    from tests import local_fs

    if CONNECT:
        yield from _start_connect_session(str(tmp_path_factory.mktemp("warehouse")))
        return
    with pytest.MonkeyPatch.context() as patch:
        if QUICK:
            patch.setenv("JDK_JAVA_OPTIONS", SHARED_JAVA, prepend=" ")
            patch.setenv("SPARK_DIST_CLASSPATH", str(local_fs.build_class_path()), prepend=os.pathsep)
        session = local_session(
            "lakelog-tests",
            master="local[2]",
            memory="3g",
            kafka=_has_kafka_jars(),
            config={
                "spark.sql.shuffle.partitions": "2",
                "spark.sql.warehouse.dir": str(tmp_path_factory.mktemp("warehouse")),
                "spark.sql.adaptive.coalescePartitions.initialPartitionNum": "2",
                "spark.databricks.delta.snapshotPartitions": "1",
                **NEWEST_DELTA,
                **(QUICK_SPARK if QUICK else {}),
            },
        )
    yield session
    session.stop()
    gc.collect()


def _start_connect_session(warehouse: str) -> Iterator[SparkSession]:
    """Start a Spark Connect server and yield a client session, which has no access to the JVM."""
    from pyspark.sql import SparkSession

    from lakelog.sources.jdbc.dialects import DIALECTS
    from lakelog.storage.local_spark.prerequisites import (
        SPARK_ENV_VARIABLES,
        fetch_delta_jars,
        fetch_driver_jars,
        fetch_kafka_jars,
    )
    from lakelog.storage.session import DELTA_CONF

    for name in SPARK_ENV_VARIABLES:
        os.environ.pop(name, None)
    # The server runs UDFs with this interpreter.
    os.environ |= {"PYSPARK_PYTHON": sys.executable, "PYSPARK_DRIVER_PYTHON": sys.executable}
    from pyspark.sql.connect.client import DefaultChannelBuilder

    # PySpark's local server has a fixed port. Choose a free one to allow concurrent test runs.
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port = probe.getsockname()[1]
    DefaultChannelBuilder.default_port = staticmethod(lambda: port)
    jars = [*fetch_delta_jars(print), *(fetch_kafka_jars(print) if _has_kafka_jars() else [])]
    jars += [jar for dialect in DIALECTS.values() for jar in fetch_driver_jars(str(dialect.PACKAGE), print)]
    builder = SparkSession.builder.remote("local[2]").config("spark.jars", ",".join(map(str, jars)))
    settings = {
        **DELTA_CONF,
        "spark.driver.memory": "2g",
        "spark.sql.session.timeZone": "UTC",
        "spark.sql.shuffle.partitions": "2",
        "spark.sql.warehouse.dir": warehouse,
        "spark.databricks.delta.snapshotPartitions": "1",
        "spark.sql.sources.parallelPartitionDiscovery.parallelism": "2",
        "spark.ui.enabled": "false",
        "spark.connect.grpc.binding.port": str(port),
        **NEWEST_DELTA,
        **(QUICK_SPARK if QUICK else {}),
    }
    for name, value in settings.items():
        builder = builder.config(name, value)
    with warnings.catch_warnings(), pytest.MonkeyPatch.context() as patch:
        if QUICK:
            patch.setenv("JDK_JAVA_OPTIONS", SHARED_JAVA, prepend=" ")
        # The client warns that it cannot change static settings such as the jars. The server already has them.
        warnings.simplefilter("ignore")
        session = builder.getOrCreate()
    import delta.connect.exceptions  # noqa: F401 - so that conflicts arrive as Delta's own errors

    from tests.sessions import close_extra_sessions

    yield session
    close_extra_sessions()
    session.stop()


@pytest.fixture(autouse=True)
def shared_session_is_active(request: pytest.FixtureRequest) -> None:
    """Give the CLI and ``local_session`` the shared session. An earlier ``createDataFrame`` can activate another."""
    if "spark" in request.fixturenames and not CONNECT:
        session = request.getfixturevalue("spark")
        type(session)._activeSession = session
        # The JVM parses declared types under the settings of its own active session. Reset that one after the test,
        # because the next module's fixtures are built before this one.
        request.addfinalizer(lambda: session._jsparkSession.setActiveSession(session._jsparkSession))


@pytest.fixture(scope="session", autouse=True)
def no_backoff() -> Iterator[None]:
    """Skip retry delays in this process. Writers started as subprocesses still back off."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("lakelog.model.retry.sleep", lambda seconds: None)
        yield


@pytest.fixture(scope="session", autouse=True)
def no_progress_lines() -> Iterator[None]:
    """Keep a command's output in this process independent of the machine's speed."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("lakelog.storage.activity.LINE_SECONDS", 86_400.0)
        yield


@pytest.fixture
def unmeasured_subprocesses(monkeypatch: pytest.MonkeyPatch) -> None:
    """Turn off coverage in subprocesses. One that becomes another user could not save its results."""
    monkeypatch.delenv("COVERAGE_PROCESS_CONFIG", raising=False)


@pytest.fixture
def write_file(tmp_path: Path) -> Callable[..., str]:
    """Write lines to a file and return its path."""

    def write(name: str, *lines: str) -> str:
        (tmp_path / name).write_text("".join(f"{line}\n" for line in lines), encoding="utf-8")
        return str(tmp_path / name)

    return write


@pytest.fixture
def clock() -> Clock:
    """A manual clock that starts at 1700000000000 (14 November 2023)."""
    return Clock()


@pytest.fixture
def lake(spark: SparkSession, tmp_path: Path, clock: Clock) -> Lake:
    """A fresh, empty lake under a path, with the test's clock."""
    from lakelog import Lake

    return Lake(spark, str(tmp_path / "lake"), clock=clock)


@pytest.fixture
def stored(tmp_path: Path, clock: Clock) -> Lake:
    """A lake that Spark wrote, opened without it."""
    from lakelog import Lake

    with tarfile.open(Path(__file__).parent / "data" / "format-3.tar.gz") as archive:
        archive.extractall(tmp_path, filter="data")
    clock.now = 1_900_000_000_000
    return Lake(str(tmp_path / "lake"), clock=clock)


@pytest.fixture(scope="module")
def shared_lake(spark: SparkSession, tmp_path_factory: pytest.TempPathFactory) -> Lake:
    """A lake shared by a module's tests, for requests that are rejected and leave it unchanged."""
    from lakelog import Lake

    return Lake(spark, str(tmp_path_factory.mktemp("inputs") / "lake"), clock=lambda: NOON)


@dataclass(frozen=True)
class CliResult:
    """The exit code and output of a CLI command."""

    code: int
    out: str
    err: str


@pytest.fixture
def cli(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> Callable[..., CliResult]:
    """Run the CLI in this process, with a command as a string or list, and optional piped input."""
    from lakelog.cli.main import main

    for name in ("LAKELOG_ROOT", "LAKELOG_CONFIG"):
        monkeypatch.delenv(name, raising=False)

    def run(command: str | list[str], stdin: str = "") -> CliResult:
        capsys.readouterr()
        monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(stdin.encode())))
        code = main(shlex.split(command) if isinstance(command, str) else command)
        captured = capsys.readouterr()
        return CliResult(code, captured.out, captured.err)

    return run
