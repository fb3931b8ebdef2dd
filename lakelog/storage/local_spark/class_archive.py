"""Speed up Spark startup with a Java class data sharing (CDS) archive.

Without the archive, the JVM loads and verifies about 20,000 classes on every start. The archive is written once, when a
recording JVM exits: either by `lakelog doctor --spark`, or by a background process after the first command that starts
Spark.

An archive is specific to a JVM and class path. Java silently ignores one that does not match, but does not detect a
truncated file. Set LAKELOG_CLASS_ARCHIVE=off to disable the feature.
"""

from __future__ import annotations

import atexit
import contextlib
import hashlib
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from lakelog.storage.local_spark.prerequisites import find_java, get_cache_dir

ENABLE_VARIABLE = "LAKELOG_CLASS_ARCHIVE"
# Number of archives to keep, across Java versions and sets of jars.
MAX_ARCHIVES = 3
QUIET_OPTIONS = "-Xlog:cds=off -Xlog:cds+dynamic=off -Xlog:class+path=off"
# Maximum number of attempts to create an archive in the background.
ATTEMPTS = 3
LOW_PRIORITY_PREFIX = ("nice", "-n", "19") if shutil.which("nice") else ()
# The background process runs the doctor's smoke test, which exercises every operation.
RECORDING_SCRIPT = (
    "from lakelog.cli import doctor; from lakelog.project import settings;"
    " doctor.check_spark(settings.Settings(master='local[2]', memory='1g'))"
)
# Archives that this process is recording (mapped to their temporary files), and those scheduled for exit.
_pending: dict[Path, Path] = {}
_scheduled: set[Path] = set()


@dataclass(frozen=True)
class ClassArchive:
    """The archive file for one JVM and class path. It may not exist yet."""

    file: Path

    @property
    def exists(self) -> bool:
        """Whether the archive exists and has its recorded size. Java crashes on a truncated archive."""
        try:
            return self._lock.read_text().rpartition(" ")[2] == str(self.file.stat().st_size)
        except (OSError, ValueError):
            return False

    def java_options(self) -> str:
        """Return the JVM options that use the archive, or write it during `recording`. Empty if there is none."""
        pending = _pending.get(self.file)
        if pending is not None:
            return f'"-XX:ArchiveClassesAtExit={pending}" -XX:TieredStopAtLevel=1 {QUIET_OPTIONS}'
        return f'-Xshare:auto "-XX:SharedArchiveFile={self.file}" {QUIET_OPTIONS}' if self.exists else ""

    @contextlib.contextmanager
    def recording(self) -> Iterator[bool]:
        """Record the archive from a JVM that starts with `java_options` and exits inside this context.

        Nothing changes if the JVM does not write a complete archive.

        Yields:
            False if the archive exists, another process is recording it, or the cache directory is not writable.
        """
        with _try_lock(self._lock) as acquired:
            if not acquired or self.exists:
                yield False
                return
            with self._lock.open("ab") as attempts:
                attempts.write(b".")
            pending = self.file.with_suffix(f".{os.getpid()}")
            _pending[self.file] = pending
            try:
                yield True
                if pending.exists() and pending.stat().st_size:
                    with pending.open("rb") as written:
                        os.fsync(written.fileno())
                    os.replace(pending, self.file)
                    with self._lock.open("a") as lock_file:
                        lock_file.write(f" {self.file.stat().st_size}")
                    self._remove_old_archives()
            finally:
                del _pending[self.file]
                pending.unlink(missing_ok=True)

    def schedule_recording(self) -> None:
        """Schedule a detached, low-priority process to create the archive when this process exits.

        Gives up after `ATTEMPTS` failures, because containers and services kill leftover processes.
        """
        if self.file not in _scheduled and not self._is_out_of_attempts():
            _scheduled.add(self.file)
            atexit.register(self._begin)

    def _is_out_of_attempts(self) -> bool:
        try:
            return self._lock.read_text().count(".") >= ATTEMPTS
        except (OSError, ValueError):
            return False

    def _begin(self) -> None:
        if self.exists or self._is_out_of_attempts():
            return
        environment = {name: value for name, value in os.environ.items() if name != "JDK_JAVA_OPTIONS"}
        with contextlib.suppress(OSError):
            self.file.parent.mkdir(parents=True, exist_ok=True)
            with _try_lock(self._lock) as acquired:
                if not acquired:
                    return
            subprocess.Popen(
                [*LOW_PRIORITY_PREFIX, sys.executable, "-c", RECORDING_SCRIPT],
                cwd=self.file.parent,
                env=environment,
                start_new_session=True,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
            )

    @property
    def _lock(self) -> Path:
        """The lock file. It contains one dot per attempt, followed by the archive's size."""
        return self.file.with_suffix(".lock")

    def _remove_old_archives(self) -> None:
        """Delete all but the newest archives."""
        archives = sorted(self.file.parent.glob("*.jsa"), key=lambda archive: archive.stat().st_mtime, reverse=True)
        for old in archives[MAX_ARCHIVES:]:
            old.unlink(missing_ok=True)
            old.with_suffix(".lock").unlink(missing_ok=True)


def locate_archive(class_path: Sequence[Path], environment: Mapping[str, str] = os.environ) -> ClassArchive | None:
    """Locate the archive for Spark's JVM. Return None if archiving is disabled or Java is missing.

    Args:
        class_path: The jars that precede Spark's own on the class path.
        environment: Supplies JAVA_HOME, the cache directory and LAKELOG_CLASS_ARCHIVE.
    """
    java = find_java(environment)
    if environment.get(ENABLE_VARIABLE, "").lower() in ("off", "0", "false", "no") or java is None:
        return None
    import pyspark

    home = Path(java).resolve().parent.parent
    spark = Path(pyspark.__file__).parent / "jars"
    parts = [str(home), str(spark), pyspark.__version__, *map(str, class_path)]
    for file in (home / "release", home / "lib" / "modules", home / "lib" / "server" / "libjvm.so", spark, *class_path):
        with contextlib.suppress(OSError):
            stat = file.stat()
            # Use whole seconds, as Java does. Container images drop the fraction.
            parts.append(f"{file.name} {stat.st_size} {int(stat.st_mtime)}")
    key = hashlib.sha256("\n".join(parts).encode()).hexdigest()[:16]
    return ClassArchive(get_cache_dir(environment) / "classes" / f"spark-{pyspark.__version__}-{key}.jsa")


def exclude_bundled_jars(jars: Sequence[Path]) -> list[Path]:
    """Drop the jars that Spark already bundles in any version, so that Spark's copies take precedence."""
    import pyspark

    def artifact(name: str) -> str:
        return re.sub(r"-\d[^/]*$", "", name)

    bundled = {artifact(name) for name in os.listdir(Path(pyspark.__file__).parent / "jars")}
    return [jar for jar in jars if artifact(jar.name.partition("_")[2]) not in bundled]


@contextlib.contextmanager
def _try_lock(file: Path) -> Iterator[bool]:
    """Try to lock a file and yield whether that succeeded. The OS releases the lock if the process dies."""
    from filelock import FileLock

    with contextlib.ExitStack() as held:
        try:
            held.enter_context(FileLock(file, blocking=False, fallback_to_soft=False, preserve_lock_file=True))
        except OSError:
            yield False
        else:
            yield True
