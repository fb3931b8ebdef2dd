"""Report a JVM that ran out of memory or died, or a disk that is full or read-only, in one line."""

from __future__ import annotations

import contextlib
import errno
import re
import subprocess
import traceback
from collections.abc import Iterator

from lakelog.errors import LakelogError, NotReady
from lakelog.model.text import choose_hint
from lakelog.storage.local_spark.prerequisites import get_cache_dir
from lakelog.storage.workarounds.error_causes import get_stack_trace
from lakelog.storage.workarounds.jvm import get_jvm_process
from lakelog.storage.workarounds.jvm import hide_py4j_logs as hide_py4j_logs

STOPPED = re.compile(r"because SparkContext was shut down|Cannot call methods on a stopped SparkContext")
# The operating system's words, which Python, Java and delta-rs all pass on.
FULL_DISK = re.compile(r"No space left on device|Disk quota exceeded|File too large")


def translate_crash(error: BaseException) -> LakelogError | None:
    """Return SPARK_CRASHED if an exception comes from the failure of the JVM, and otherwise None."""
    if isinstance(error, LakelogError):
        return None
    # Cleanup code that calls the JVM raises new errors, so the first one may be anywhere in the chain.
    chain = [error]
    while (cause := chain[-1].__cause__ or chain[-1].__context__) and cause not in chain:
        chain.append(cause)
    disconnected = any(map(_is_disconnect, chain))
    text = ""
    try:
        for link in reversed(chain):
            text += str(link) if type(link).__module__.startswith(("py4j", "pyspark")) else ""
    except Exception:
        # The message of a Java exception is fetched from the JVM.
        disconnected = True
    if "java.lang.OutOfMemoryError" in text:
        event = "Spark ran out of memory"
    elif disconnected or STOPPED.search(text):
        event = "Spark's JVM stopped, possibly for lack of memory"
    else:
        return None
    memory = _find_driver_memory()
    if memory is None:
        advice = ". Raise spark.driver.memory or spark.executor.memory"
    else:
        setting = choose_hint("the memory argument of local_session", "session.memory in lakelog.toml")
        advice = f" ({memory}). Raise {setting}"
    return LakelogError(
        f"{event}{advice}, or use smaller batches. A write in progress was committed completely or not at all.",
        name="SPARK_CRASHED",
    )


def translate_full_disk(error: BaseException) -> NotReady | None:
    """Return the error for a write that found no room, or None for any other exception."""
    match = FULL_DISK.search(f"{error}{get_stack_trace(error)}")
    if match is None:
        return None
    return NotReady(
        f"A file could not be written: {match[0]}.",
        effect="A write in progress was committed completely or not at all.",
        fix="Make room on the disks of the lake and of the temporary directory, and try again.",
    )


def translate_denied_file(error: BaseException) -> NotReady | None:
    """Return the error for a file that the operating system will not let Python use, or None for any other."""
    if not isinstance(error, OSError) or not error.filename:
        return None
    cache = get_cache_dir()
    problem = f"{error.filename} cannot be used: {error.strerror}."
    if str(error.filename).startswith(str(cache)) or str(error.filename) in map(str, cache.parents):
        return NotReady(problem, fix=f"Make the cache {cache} writable, or set LAKELOG_CACHE to a directory that is.")
    is_denied = error.errno in (errno.EACCES, errno.EPERM, errno.EROFS)
    return NotReady(problem, fix="Give the current user access to it.") if is_denied else None


def describe_root_cause(error: BaseException) -> str:
    """Return the innermost cause of a Java exception after a space, or an empty string."""
    causes = re.findall(r"^Caused by: .{1,300}", f"{error}\n{get_stack_trace(error)}", re.MULTILINE)
    return f" {causes[-1]}" if causes else ""


@contextlib.contextmanager
def translate_crashes() -> Iterator[None]:
    """Raise SPARK_CRASHED if the JVM fails in the block, and hide the tracebacks that Py4J logs meanwhile."""
    try:
        with hide_py4j_logs():
            yield
    except Exception as error:
        with hide_py4j_logs():
            crash = translate_crash(error)
        if crash is None:
            raise
        raise crash from None


def _is_disconnect(error: BaseException) -> bool:
    if isinstance(error, ConnectionError):
        modules = (frame.f_globals.get("__name__", "") for frame, _ in traceback.walk_tb(error.__traceback__))
        return any(module.startswith("py4j") for module in modules)
    # Py4J turns an empty answer into a plain Py4JError without a trace.
    is_unanswered = type(error).__name__ == "Py4JError" and _has_jvm_exited()
    return is_unanswered or type(error).__name__ == "Py4JNetworkError"


def _has_jvm_exited() -> bool:
    process = get_jvm_process()
    with contextlib.suppress(subprocess.TimeoutExpired):
        return process is not None and process.wait(1) is not None
    return False


def _find_driver_memory() -> str | None:
    """Return the heap setting from the JVM's command line, which is still known after it has died."""
    arguments = getattr(get_jvm_process(), "args", ())
    return next((argument for argument in arguments if argument.startswith("spark.driver.memory=")), None)
