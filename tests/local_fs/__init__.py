"""A local file system for the shared session, on which a Delta commit starts no process.

PySpark lacks Hadoop's native library, so Hadoop runs ``readlink`` and ``chmod`` for each file that Delta puts into
its log. The replacement writes the same files and checksums, and renames them with Hadoop's own code.
"""

import contextlib
import hashlib
import shutil
import tempfile
from pathlib import Path

from lakelog.storage.local_spark import log_store
from lakelog.storage.local_spark.prerequisites import get_cache_dir, get_spark_jar_dir

SOURCES = [Path(__file__).with_name(name) for name in ("QuickLocalFs.java", "core-site.xml")]


def build_class_path() -> Path:
    """Return a directory with the compiled classes, and the ``core-site.xml`` that selects them."""
    digest = hashlib.sha256(b"".join(file.read_bytes() for file in SOURCES)).hexdigest()[:12]
    folder = get_cache_dir() / "tests" / f"local-fs-{digest}"
    if not folder.exists():
        folder.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=folder.parent) as temporary:
            work = Path(temporary, "classes")
            work.mkdir()
            code, settings = SOURCES
            shutil.copy(code, work)
            log_store._compile(work, sorted(Path(get_spark_jar_dir()).glob("*.jar")))
            shutil.copy(settings, work)
            with contextlib.suppress(OSError):  # another worker was faster
                work.rename(folder)
    return folder
