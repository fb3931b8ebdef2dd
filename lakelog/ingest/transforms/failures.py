"""Report an exception in a transform as the user's, with the place in their code."""

from __future__ import annotations

import contextlib
import os
import re
import sysconfig
import traceback
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest, LakelogError
from lakelog.ingest.files.file_order import format_file_path
from lakelog.ingest.transforms.advice import advise_on_failure, advise_on_session
from lakelog.model.transform import Transform
from lakelog.storage import tables
from lakelog.storage.errors import summarize_error, translate_python_mismatch
from lakelog.storage.lost_executors import is_lost
from lakelog.storage.workarounds.conf_requests import is_connection_error

OWN_FOLDER = f"{Path(__file__).parents[2]}{os.sep}"
SPARK_FILE = re.compile(r"[/\\](pyspark|py4j)[/\\]|^<frozen")
# A line of a Python worker's traceback, and the exception that ends it.
WORKER_FRAME = re.compile(r'^ +File "(.+)", line (\d+)', re.MULTILINE)
WORKER_ERROR = re.compile(r'^ +File ".*\n(?: .*\n)*(\S.*)', re.MULTILINE)
# How Spark names the place where a failed expression was built.
CALL_SITE = re.compile(r"was called from\n(.+):(\d+)$", re.MULTILINE)
# Spark's errors about cardinality, data, arguments and the query itself, and those of raise_error.
QUERY_ERROR = re.compile(r"\[[A-Z_.]+\] .*SQLSTATE: (2[123]|42|0A|P0001)")


def reject_result(transform: Transform, problem: str, fix: str) -> InvalidRequest:
    """Build the error for a fault of the function. ``problem`` continues the sentence that names it."""
    return InvalidRequest(
        f"The transform {transform} {problem}", effect=NOTHING_WRITTEN, fix=fix, transform=str(transform)
    )


@contextlib.contextmanager
def translate_code_errors(transform: Transform, delivery: str | None = None, function: Any = None) -> Iterator[None]:
    """Translate whatever the user's code raises in a block, unless Spark itself has failed."""
    try:
        yield
    except (Exception, SystemExit) as error:
        if is_lost(error) or _is_spark_gone(error):
            raise
        raise _build_error(transform, error, delivery, advise_on_failure(error, function)) from error


@contextlib.contextmanager
def translate_evaluation_errors(transform: Transform, delivery: str | None) -> Iterator[None]:
    """Translate the failure of a UDF or an expression while Spark computes the function's result."""
    try:
        with tables.translate_input_errors():
            yield
    except LakelogError:
        raise
    except Exception as error:
        if is_lost(error) or not (WORKER_FRAME.search(str(error)) or QUERY_ERROR.search(str(error))):
            raise
        function = None if isinstance(transform.function, str) else transform.function
        fix = advise_on_session(error, function)
        raise translate_python_mismatch(error) or _build_error(transform, error, delivery, fix) from error


def is_installed(path: str) -> bool:
    """Return whether a file or folder belongs to the installed packages."""
    return not {"site-packages", "dist-packages"}.isdisjoint(Path(path).parts)


def _is_spark_gone(error: BaseException) -> bool:
    """Tell a lost connection to Spark from a connection of the function's own."""
    if not SPARK_FILE.search(traceback.extract_tb(error.__traceback__)[-1].filename):
        return False
    # Py4J raises its base class for a wrong argument too.
    is_wrong_call = "does not exist" in str(error)
    return isinstance(error, Exception) and is_connection_error(error) and not is_wrong_call


def _build_error(
    transform: Transform, error: BaseException, delivery: str | None, fix: str | None = None
) -> InvalidRequest:
    # Only files and table versions have a slash in their names.
    file = format_file_path(delivery) if delivery and "/" in delivery else None
    place = _find_place(error)
    failure = reject_result(
        transform,
        f"failed{f' on {file}' if file else ''}{f' at {place}' if place else ''}: {_summarize(error).rstrip('.')}.",
        fix or "Correct the function or the data, and try again. The input stays unread until then.",
    )
    if file:
        failure.details = {**failure.details, "file": file}
    return failure


def _summarize(error: BaseException) -> str:
    text = str(error)
    if raised := WORKER_ERROR.findall(text):
        return str(raised[-1])[:300]
    if found := QUERY_ERROR.search(text):
        return found[0].partition(" SQLSTATE")[0][:500]
    name = type(error).__name__
    return f"{name}: {summarize_error(error)}" if text else name


def _find_place(error: BaseException) -> str | None:
    """Return the innermost line of the user's own files, or else the outermost of an installed package."""
    frames = [(frame.filename, frame.lineno) for frame in traceback.extract_tb(error.__traceback__)]
    frames += [*CALL_SITE.findall(str(error)), *WORKER_FRAME.findall(str(error))]
    if isinstance(error, SyntaxError) and error.filename:
        frames.append((error.filename, error.lineno))
    own = []
    installed = []
    for file, line in frames:
        if file.startswith(OWN_FOLDER) or SPARK_FILE.search(file):
            continue
        if is_installed(file):
            installed.append(f"{file}, line {line}")
        elif not file.startswith(sysconfig.get_path("stdlib")):
            own.append(f"{file}, line {line}")
    return next(iter([*own[-1:], *installed]), None)
