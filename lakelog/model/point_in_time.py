"""Parse the ``at`` argument: a table version, a timestamp or a snapshot."""

from __future__ import annotations

import contextlib
import datetime
import re

from lakelog.errors import InvalidRequest
from lakelog.model.arguments import is_int
from lakelog.model.hints import command_hint
from lakelog.model.snapshot_id import ID, NAME

# A version, a timestamp, or a snapshot name or ID. Each may be given as a string. None means the current version.
At = int | str | datetime.date | datetime.datetime | None
Time = datetime.datetime | None
# The example timestamp in error messages.
EXAMPLE_TIMESTAMP = "2026-05-06T12:00:00"
# int() accepts this many digits under every PYTHONINTMAXSTRDIGITS setting.
MAX_VERSION_DIGITS = 640
PUBLISHED_VERSION = re.compile(rf"published:(\d{{1,{MAX_VERSION_DIGITS}}})", re.IGNORECASE)


def versions_hint(topic: str) -> str:
    """Return the call or command that lists a topic's versions."""
    return command_hint(f"lake.topic({topic!r}).versions()", "versions", topic)


def parse_published_version(at: object) -> int | None:
    """Return the number in ``published:N``, or None for any other point."""
    match = PUBLISHED_VERSION.fullmatch(at) if isinstance(at, str) else None
    return int(match[1]) if match else None


def parse_written_time(at: object) -> datetime.datetime | None:
    """Return a point as a time that has a zone only if one was given, or None if it is not a time."""
    if isinstance(at, str) and not at.isdecimal() and not is_snapshot_reference(at):
        with contextlib.suppress(ValueError):
            return datetime.datetime.fromisoformat(at)
    if isinstance(at, datetime.datetime):
        # pandas' NaT differs from itself.
        return at if at == at else None
    if isinstance(at, datetime.date):
        return datetime.datetime.combine(at, datetime.time.min)
    return None


def is_snapshot_reference(at: At) -> bool:
    """Return whether ``at`` is a snapshot name or ID. Versions and timestamps start with a digit and have no ``@``."""
    return isinstance(at, str) and bool(NAME.fullmatch(at) or ID.fullmatch(at))


def parse_timestamp(text: str, *, what: str, also: str = "") -> datetime.datetime:
    """Parse a past or future timestamp.

    Args:
        text: The timestamp in ISO 8601 format.
        what: The argument's name, for the error message.
        also: A suffix for the error message that lists other accepted values.

    Raises:
        InvalidRequest: The text is not a timestamp.
    """
    try:
        parsed = parse_version_or_time(text)
    except InvalidRequest:
        parsed = None
    if not isinstance(parsed, datetime.datetime):
        raise InvalidRequest(f"{what} {text!r} is not a timestamp such as {EXAMPLE_TIMESTAMP}{also}.")
    return parsed


def parse_version_or_time(at: At, *, now: int | None = None) -> int | datetime.datetime | None:
    """Normalize ``at`` to a version number, a timezone-aware datetime, or None.

    Args:
        at: The value to parse. A numeric string is a version, a date means midnight, and the default zone is UTC.
        now: The current time in milliseconds. If given, future timestamps are rejected.

    Raises:
        InvalidRequest: ``at`` is not a version or timestamp, or is in the future.
    """
    if isinstance(at, str):
        if at.isdecimal() and len(at) <= MAX_VERSION_DIGITS:
            return int(at)
        try:
            at = datetime.datetime.fromisoformat(at)
        except ValueError as error:
            raise InvalidRequest(
                f"{at!r} is not a version, a timestamp such as {EXAMPLE_TIMESTAMP}, or a snapshot name."
            ) from error
    if isinstance(at, datetime.date) and not isinstance(at, datetime.datetime):
        at = datetime.datetime(at.year, at.month, at.day)  # noqa: DTZ001
    is_version = is_int(at) and int(at) >= 0  # type: ignore[arg-type]
    # `at != at` detects pandas' NaT.
    if at != at or not (is_version or isinstance(at, (datetime.datetime, type(None)))):
        raise InvalidRequest(
            f"{at!r} is not a version (a non-negative integer), a timestamp such as {EXAMPLE_TIMESTAMP},"
            " or a snapshot name."
        )
    if isinstance(at, datetime.datetime) and at.tzinfo is None:
        at = at.replace(tzinfo=datetime.UTC)
    if isinstance(at, datetime.datetime) and now is not None and at.timestamp() * 1000 > now:
        raise InvalidRequest(f"{at.isoformat()} is in the future. Use an earlier timestamp.")
    return at if at is None or isinstance(at, datetime.datetime) else int(at)
