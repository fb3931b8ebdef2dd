"""Convert whatever ended a command into a `LakelogError`."""

from __future__ import annotations

import signal

import typer

from lakelog.errors import InvalidRequest, LakelogError
from lakelog.ingest.options import INPUT_OPTIONS
from lakelog.run.interrupt import Interrupted, translate_environment
from lakelog.storage.local_spark.crashes import describe_root_cause

# The base class of Typer's usage errors. Its module differs between Typer releases, so look it up by name.
UsageError: type[Exception] = next(kind for kind in typer.BadParameter.__mro__ if kind.__name__ == "ClickException")


def convert_failure(caught: BaseException | None, received: int | None) -> LakelogError:
    """Return an error with a name and an exit code for whatever ended a command.

    Args:
        caught: The exception that was raised, if any.
        received: The signal that was received, if any. It takes precedence, because it caused the exception.
    """
    if received is not None:
        return Interrupted(received)
    if isinstance(caught, LakelogError):
        return caught
    if isinstance(caught, (KeyboardInterrupt, typer.Abort)):
        return Interrupted(signal.SIGINT)
    if isinstance(caught, UsageError):
        return InvalidRequest(caught.format_message() + _advise_on_option(caught))  # type: ignore[attr-defined]
    if caught is not None and (known := translate_environment(caught)):
        return known
    cause = "" if caught is None else describe_root_cause(caught)
    return LakelogError(f"{type(caught).__name__}: {_shorten_message(str(caught))}{cause}", name="UNEXPECTED")


def _advise_on_option(error: Exception) -> str:
    """Say where an input option belongs, if it was given to ``run``, which reads its sources from lakelog.toml."""
    command = getattr(getattr(error, "ctx", None), "info_name", None)
    for option in INPUT_OPTIONS.values():
        if command == "run" and option.flag == getattr(error, "option_name", None):
            return (
                f". Set {option.name} on the topic's source in lakelog.toml, which `lakelog init` writes, or give the"
                " option to `lakelog append`."
            )
    return ""


def _shorten_message(message: str) -> str:
    """Shorten the message of an unexpected error and drop its Java stack trace."""
    lines = [line.strip() for line in message.splitlines() if line.strip() and not line.startswith(("\tat ", "\t..."))]
    text = " ".join(lines[:2])
    return text if len(text) <= 500 else f"{text[:500]} … (use --debug for the full error)"
