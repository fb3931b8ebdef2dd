"""Build the jar of lakelog's LogStores. Spark includes the Janino compiler, so this needs no JDK."""

from __future__ import annotations

import hashlib
import os
import subprocess
import tempfile
import zipfile
from collections.abc import Sequence
from importlib import resources
from pathlib import Path

from lakelog.errors import NotReady
from lakelog.storage.local_spark.prerequisites import find_java, get_cache_dir, get_spark_jar_dir

LOG_STORE = "lakelog.ConditionalLogStore"
LOCAL_LOG_STORE = "lakelog.LocalLogStore"
CHECKSUM_WRITER = "lakelog.ChecksumWriter"
STREAMING_PACKAGE = "org.apache.spark.sql.execution.streaming"
PLAIN_MANAGER = "FileSystemBasedCheckpointFileManager"
COMPILER = "org.codehaus.commons.compiler.samples.CompilerDemo"


def _is_spark_4_0() -> bool:
    """Return whether Spark is 4.0, which has the checksum writer's base class in another package."""
    return any(Path(get_spark_jar_dir() or "").glob("spark-sql_*-4.0.*.jar"))


def choose_checkpoint_manager(store: str) -> str:
    """Return the class that writes Delta's checksum files on S3 beside a LogStore.

    Spark's default opens an S3 client for each file. When Java collects that client, it closes the credentials provider
    that all of them share, and the credentials of a role can no longer be renewed.
    """
    if _is_spark_4_0():
        return f"{STREAMING_PACKAGE}.{PLAIN_MANAGER}"
    return CHECKSUM_WRITER if store == LOG_STORE else f"{STREAMING_PACKAGE}.checkpointing.{PLAIN_MANAGER}"


def build_jar(delta_jars: Sequence[Path]) -> Path:
    """Return the jar from the cache directory, compiling it on first use.

    Raises:
        NotReady: It could not be compiled.
    """
    classes = [LOG_STORE, LOCAL_LOG_STORE, *([] if _is_spark_4_0() else [CHECKSUM_WRITER])]
    names = [f"{name.rpartition('.')[2]}.java" for name in classes]
    sources = [resources.files(__package__).joinpath(name).read_bytes() for name in names]
    jar = get_cache_dir() / "jars" / f"lakelog-logstore-{hashlib.sha256(b''.join(sources)).hexdigest()[:12]}.jar"
    if jar.exists():
        return jar
    jar.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=jar.parent) as folder:
        work = Path(folder)
        for name, source in zip(names, sources, strict=True):
            (work / name).write_bytes(source)
        _compile(work, [*sorted(Path(get_spark_jar_dir() or "").glob("*.jar")), *delta_jars])
        with zipfile.ZipFile(work / jar.name, "w") as archive:
            for file in sorted(work.rglob("*.class")):
                # Without a timestamp, the same source always gives the same jar.
                archive.writestr(zipfile.ZipInfo(file.relative_to(work).as_posix()), file.read_bytes())
        os.replace(work / jar.name, jar)
    return jar


def _compile(work: Path, jars: Sequence[Path]) -> None:
    class_path = os.pathsep.join(str(jar.absolute()) for jar in jars)
    java = [find_java() or "java", "-XX:TieredStopAtLevel=1", "-cp", class_path]
    command = [*java, COMPILER, "-classpath", class_path, "-d", ".", *sorted(file.name for file in work.iterdir())]
    result = subprocess.run(command, cwd=work, capture_output=True, text=True, check=False)
    if result.returncode != 0 or not any(work.rglob("*.class")):
        raise NotReady(
            f"The LogStore for S3 could not be compiled: {(result.stdout + result.stderr).strip()[:300]}.",
            fix="To use Delta's own, which allows only one writer, set spark.delta.logStore.s3a.impl to"
            " io.delta.storage.S3SingleDriverLogStore.",
        )
