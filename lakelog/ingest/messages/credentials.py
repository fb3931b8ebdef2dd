"""Credentials by reference: ``env:NAME``, ``file:/path``, or ``secret:SCOPE/KEY`` on Databricks."""

from __future__ import annotations

import importlib
import os
import re
from collections.abc import Mapping
from pathlib import Path

from lakelog.errors import InvalidConfig

REFERENCE = re.compile(r"(env|file|secret(?=:[^/]+/.)):(.+)", re.DOTALL)
SECRET_OPTION = re.compile(r"password|jaas|secret|token|credential|keystore\.key|private|user\.info", re.IGNORECASE)
NON_SECRET_SUFFIX = re.compile(r"\.(url|file|location|class|type|source)$", re.IGNORECASE)


def require_references(options: Mapping[str, str], where: str) -> None:
    """Reject secrets that are written inline.

    Raises:
        InvalidConfig: The message names the option, never its value.
    """
    for name, text in options.items():
        if SECRET_OPTION.search(name) and not NON_SECRET_SUFFIX.search(name) and not REFERENCE.fullmatch(text):
            raise InvalidConfig(
                f'{where}: {name} is a secret and must be a reference. Use "env:NAME" for an environment variable or'
                ' "file:/path" for a file. On Databricks, use "secret:SCOPE/KEY".',
                setting=f"{where}.{name}",
            )


def resolve_references(
    options: Mapping[str, str], where: str, environment: Mapping[str, str] = os.environ
) -> dict[str, str]:
    """Return the values of the options that are references. Other options are left out.

    Raises:
        InvalidConfig: A variable is not set, or a file or secret cannot be read.
    """
    values = {}
    for name, text in options.items():
        if reference := REFERENCE.fullmatch(text):
            try:
                values[name] = _read_reference(reference[1], reference[2], environment)
            except LookupError as error:
                raise InvalidConfig(f"{where}: {name} refers to {error}", setting=f"{where}.{name}") from None
    return values


def _read_reference(scheme: str, location: str, environment: Mapping[str, str]) -> str:
    """Return the value of a reference, or raise `LookupError` with what it refers to and why that is unreadable."""
    if scheme == "env":
        if not environment.get(location):
            raise LookupError(f"the environment variable {location}, which is not set.")
        return environment[location]
    if scheme == "file":
        try:
            return Path(location).read_text(encoding="utf-8").rstrip("\r\n")
        except (OSError, UnicodeDecodeError) as error:
            reason = getattr(error, "strerror", None) or "it is not UTF-8 text"
            raise LookupError(f"{location}, which cannot be read: {reason}.") from None
    if not environment.get("DATABRICKS_RUNTIME_VERSION"):
        raise LookupError(
            f'the secret {location}, which can be read only on Databricks. Use "env:NAME" or "file:/path".'
        )
    scope, _, key = location.partition("/")
    try:
        return str(importlib.import_module("databricks.sdk.runtime").dbutils.secrets.get(scope=scope, key=key))
    except Exception as error:
        reason = str(error).strip().partition("\n")[0].rstrip(".")
        fix = "Check its name, and that the job's user has READ on the scope."
        raise LookupError(f"the secret {location}, which cannot be read: {reason}. {fix}") from None
