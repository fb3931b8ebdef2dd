"""Command-line input: files, standard input, settings and keys."""

from __future__ import annotations

import contextlib
import glob
import io
import os
import re
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, TextIO

from lakelog.errors import (
    NOTHING_WRITTEN,
    GateFailed,
    InvalidConfig,
    InvalidRecords,
    InvalidRequest,
    LakelogError,
    NotFound,
    edit_message,
    extend_message,
)
from lakelog.ingest.identity import expand_glob
from lakelog.job.commands.repeated import warn_of_repeated
from lakelog.model.config import did_you_mean
from lakelog.model.key_text import parse_key_text

STDIN = "standard input"
# The number of invalid records that an error lists.
MAX_LISTED = 20


def require_choice(option: str, value: str, choices: Sequence[str]) -> str:
    """Return an option's value, or raise `InvalidRequest` if it is not one of the choices."""
    if value not in choices:
        raise InvalidRequest(f"{option} {value}: must be one of {', '.join(choices)}.{did_you_mean(value, choices)}")
    return value


def require_files(files: Sequence[str], form: str | None, *, messages: bool = False) -> None:
    """Check, without Spark, that the files exist and their format is known."""
    from lakelog.ingest.inputs.opening import detect_format

    if "-" in files:
        if len(files) > 1:
            raise InvalidRequest(
                "- (standard input) cannot be combined with files. Append the files with a separate command."
            )
        detect_format([], form or "ndjson", messages=messages)
        return
    missing = [path for path in files if not _is_uri(path) and not os.path.exists(path) and not glob.glob(path)]
    if missing:
        others = f" Also missing: {', '.join(missing[1:])}." if len(missing) > 1 else ""
        raise NotFound(f"{missing[0]}: there is no such file.{others}", effect=NOTHING_WRITTEN, files=missing)
    detect_format(files, form, messages=messages)


@contextlib.contextmanager
def resolve_files(files: Sequence[str], form: str | None) -> Iterator[list[str]]:
    """Yield absolute paths for Spark, with patterns expanded. Standard input is copied to a temporary file."""
    if "-" not in files:
        yield [path if _is_uri(path) else os.path.abspath(path) for named in files for path in expand_glob(named)]
        return
    with tempfile.TemporaryDirectory(prefix="lakelog-") as folder:
        file = Path(folder, f"stdin.{form or 'ndjson'}")
        with file.open("wb") as copy:
            while block := sys.stdin.buffer.read(1 << 20):
                copy.write(block)
        try:
            yield [str(file)]
        except LakelogError as error:
            edit_message(error, lambda message: _replace_stdin_path(message, str(file)))
            error.details = _replace_stdin_path(dict(error.details), str(file))
            if isinstance(error, InvalidRecords):
                error.problems = list(error.details["problems"])
            raise


def open_stdin() -> TextIO:
    """Return standard input as text. Call this before reading from it.

    Invalid UTF-8 becomes surrogate escapes, as in command-line arguments, and is rejected where it is used.
    """
    if isinstance(sys.stdin, io.TextIOWrapper):
        sys.stdin.reconfigure(errors="surrogateescape")
    return sys.stdin


@contextlib.contextmanager
def write_problems(file: Path | None) -> Iterator[int]:
    """Write every rejected record to a file, one per line. Yield the number of records that an error should list."""
    if file is None:
        try:
            yield MAX_LISTED
        except InvalidRecords as error:
            if error.count > 1:
                extend_message(error, after="--problems FILE lists them all.")
            raise
        return
    try:
        file.write_text("", encoding="utf-8")
    except OSError as error:
        raise InvalidRequest(f"--problems {file}: {error.strerror}. Name a file that can be written.") from error
    try:
        yield 2**31 - 1
    except (InvalidRecords, GateFailed) as error:
        from lakelog.ingest.staging.invalid_records import format_location

        problems = list(error.details.get("problems", ()))
        with file.open("w", encoding="utf-8") as stream:
            stream.writelines(f"{format_location(problem)}: {problem['reason']}\n" for problem in problems)
        first = problems[:MAX_LISTED]
        error.details = {**error.details, "records": [problem["record"] for problem in first], "problems": first}
        extend_message(error, after=f"All of them are listed in {file}.")
        raise


def parse_settings(texts: Sequence[str] | None, option: str = "--set") -> dict[str, str | None]:
    """Parse the NAME=VALUE arguments of an option."""
    pairs: list[tuple[str, str]] = []
    for text in texts or []:
        name, equals, value = text.partition("=")
        if not equals:
            raise InvalidConfig(f"{option} {text}: write NAME=VALUE.")
        pairs.append((name.strip(), value))
    warn_of_repeated((f"{option} {name}", value) for name, value in pairs)
    return dict(pairs)


def parse_key(text: str | None, topic: Any) -> Any:
    """Parse a key from the command line. See `parse_key_text`."""
    return None if text is None else parse_key_text(text, topic.types.key, topic.name)


def _is_uri(path: str) -> bool:
    return re.match(r"[A-Za-z][A-Za-z0-9+.-]+:", path) is not None


def _replace_stdin_path(detail: Any, file: str) -> Any:
    """Replace the temporary file's path with "standard input" in an error's message or details."""
    if isinstance(detail, str):
        return detail.replace(f"file://{file}", STDIN).replace(file, STDIN)
    if isinstance(detail, dict):
        return {name: _replace_stdin_path(value, file) for name, value in detail.items()}
    if isinstance(detail, list):
        return [_replace_stdin_path(value, file) for value in detail]
    return detail
