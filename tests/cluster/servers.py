"""Test servers on loopback: an S3-compatible store and a standalone Spark cluster."""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

CACHE = Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache")) / "lakelog-tests"
MAVEN_PLUGIN = "org.apache.maven.plugins:maven-dependency-plugin:3.6.1"
POM = """<project>
  <modelVersion>4.0.0</modelVersion><groupId>lakelog</groupId><artifactId>tests</artifactId><version>0</version>
  <dependencies>{}</dependencies>
</project>
"""
DEPENDENCY = "<dependency><groupId>{}</groupId><artifactId>{}</artifactId><version>{}</version></dependency>"
BUCKET = "lake-bucket"
ACCESS, SECRET, REGION = "lakelog-tests", "not-a-secret", "us-east-1"


@dataclass(frozen=True)
class Store:
    """A running S3-compatible server with one empty bucket."""

    endpoint: str

    @property
    def root(self) -> str:
        """The Spark URI of a lake in the bucket."""
        return f"s3a://{BUCKET}/lake"

    @property
    def spark(self) -> dict[str, str]:
        """The Spark settings for this server."""
        settings = {
            "endpoint": self.endpoint,
            "endpoint.region": REGION,
            "access.key": ACCESS,
            "secret.key": SECRET,
            "path.style.access": "true",
            "connection.ssl.enabled": "false",
            "attempts.maximum": "3",
        }
        return {f"spark.hadoop.fs.s3a.{name}": value for name, value in settings.items()}

    @property
    def environment(self) -> dict[str, str]:
        """The variables that point every AWS client at this server, and at nothing else."""
        return {
            "AWS_ENDPOINT_URL": self.endpoint,
            "AWS_REGION": REGION,
            "AWS_ACCESS_KEY_ID": ACCESS,
            "AWS_SECRET_ACCESS_KEY": SECRET,
            "AWS_EC2_METADATA_DISABLED": "true",
        }

    def client(self) -> Any:
        """Create a boto3 client for this server."""
        import boto3

        return boto3.client(
            "s3", endpoint_url=self.endpoint, aws_access_key_id=ACCESS, aws_secret_access_key=SECRET, region_name=REGION
        )


def find_free_port() -> int:
    """Find an unused loopback port."""
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


@contextlib.contextmanager
def run_server(
    command: Sequence[str], port: int, log: Path, environment: dict[str, str] | None = None
) -> Iterator[int]:
    """Start a server in its log's directory, wait until it accepts connections, and yield its process ID."""
    with log.open("ab") as out:
        started = subprocess.Popen(
            command,
            stdout=out,
            stderr=subprocess.STDOUT,
            start_new_session=True,
            cwd=log.parent,
            env={**os.environ, **(environment or {})},
        )
    try:
        until = time.monotonic() + 120
        while True:
            assert started.poll() is None, log.read_text(errors="replace")[-3000:]
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port), timeout=1):
                break
            assert time.monotonic() < until, f"{command[0]} did not start: {log.read_text(errors='replace')[-3000:]}"
            time.sleep(0.2)
        yield started.pid
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(started.pid, signal.SIGKILL)
        started.wait(30)


@contextlib.contextmanager
def run_minio(folder: Path) -> Iterator[Store]:
    """Run MinIO, from conda-forge's ``minio-server``. Skips the test if it is not on the PATH."""
    program, port = shutil.which("minio"), find_free_port()
    if program is None:
        pytest.skip("MinIO is not installed")
    command = [program, "server", "--quiet", "--address", f"127.0.0.1:{port}", "--certs-dir", str(folder / "certs")]
    environment = {
        "MINIO_ROOT_USER": ACCESS,
        "MINIO_ROOT_PASSWORD": SECRET,
        "MINIO_BROWSER": "off",
        "MINIO_UPDATE": "off",
    }
    with run_server([*command, str(folder / "objects")], port, folder / "minio.log", environment):
        yield _create_bucket(Store(f"http://127.0.0.1:{port}"))


@contextlib.contextmanager
def run_moto(folder: Path) -> Iterator[Store]:
    """Run moto's in-memory S3 mock."""
    port = find_free_port()
    command = [sys.executable, "-m", "moto.server", "-H", "127.0.0.1", "-p", str(port)]
    with run_server(command, port, folder / "moto.log"):
        yield _create_bucket(Store(f"http://127.0.0.1:{port}"))


def _create_bucket(store: Store) -> Store:
    store.client().create_bucket(Bucket=BUCKET)
    return store


def fetch_jars(coordinates: str, *, transitive: bool = True, pinned: Sequence[str] = ()) -> list[Path]:
    """Return a Maven package's jars from ``CACHE/ARTIFACT-VERSION``, downloading them if that directory is missing.

    ``pinned`` replaces versions of its dependencies. If the repository does not have the package, the test is skipped.
    """
    parts = coordinates.split(":")
    folder = CACHE / "{1}-{2}".format(*parts)
    if not folder.exists():
        if shutil.which("mvn") is None:
            pytest.skip(f"Maven is not installed. Install it, or put the jars of {coordinates} in {folder}.")
        CACHE.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=CACHE) as work:
            dependencies = "".join(DEPENDENCY.format(*package.split(":")) for package in (coordinates, *pinned))
            Path(work, "pom.xml").write_text(POM.format(dependencies))
            goal = f"{MAVEN_PLUGIN}:copy-dependencies" if transitive else f"{MAVEN_PLUGIN}:copy"
            command = ["mvn", "-B", "-q", goal, f"-Dartifact={coordinates}", f"-DoutputDirectory={work}/jars"]
            result = subprocess.run(command, cwd=work, capture_output=True, text=True, timeout=1100, check=False)
            missing = "{}:{}:jar:{}".format(*parts)
            if f"Could not find artifact {missing}" in result.stdout or f"{missing} was not found" in result.stdout:
                pytest.skip(f"The Maven repository does not have {coordinates}. Put its jars in {folder}.")
            assert result.returncode == 0, result.stdout + result.stderr
            Path(work, "jars").rename(folder)
    return sorted(folder.glob("*.jar"))


@contextlib.contextmanager
def run_standalone_cluster(folder: Path, *, workers: int = 2, memory: str = "1g") -> Iterator[str]:
    """Run a standalone Spark master with single-core workers, and yield the master's URL."""
    import pyspark

    home = Path(pyspark.__file__).parent
    port = find_free_port()
    folder.mkdir(parents=True, exist_ok=True)
    environment = {
        "SPARK_HOME": str(home),
        "SPARK_LOCAL_IP": "127.0.0.1",
        "SPARK_DAEMON_MEMORY": "256m",
        "PYSPARK_PYTHON": sys.executable,
        "SPARK_WORKER_DIR": str(folder / "work"),
        "SPARK_LOCAL_DIRS": str(folder / "local"),
        "SPARK_NO_DAEMONIZE": "1",
    }
    spark_class = str(home / "bin" / "spark-class")
    address = f"spark://127.0.0.1:{port}"
    with contextlib.ExitStack() as stack:
        master = [
            spark_class,
            "org.apache.spark.deploy.master.Master",
            "--host",
            "127.0.0.1",
            "--port",
            str(port),
            "--webui-port",
            "0",
        ]
        stack.enter_context(run_server(master, port, folder / "master.log", environment))
        for number in range(workers):
            own_port = find_free_port()
            worker = [
                spark_class,
                "org.apache.spark.deploy.worker.Worker",
                "--host",
                "127.0.0.1",
                "--port",
                str(own_port),
                "--webui-port",
                "0",
                "--cores",
                "1",
                "--memory",
                memory,
                address,
            ]
            stack.enter_context(run_server(worker, own_port, folder / f"worker{number}.log", environment))
        yield address
