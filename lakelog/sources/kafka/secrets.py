"""Resolve the secrets in a Kafka source's options, and list the strings that error messages must not contain."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from lakelog.ingest.messages.credentials import resolve_references

# A secret inside a longer text, such as password="..." in a JAAS configuration.
QUOTED_VALUE = re.compile(r"""=\s*(?:"((?:[^"\\]|\\.)+)"|'([^']+)')""")
MIN_SECRET_LENGTH = 4


@dataclass(frozen=True)
class ResolvedOptions:
    """Options with their references replaced by values, and the strings to redact from error messages."""

    options: Mapping[str, str] = field(repr=False)
    secrets: tuple[str, ...] = field(repr=False)


def resolve_options(
    options: Mapping[str, str], where: str, environment: Mapping[str, str] = os.environ
) -> ResolvedOptions:
    """Replace ``env:NAME`` and ``file:/path`` references by their values.

    Raises:
        InvalidConfig: A variable is not set, or a file cannot be read.
    """
    values = resolve_references(options, where, environment)
    secrets = {part for value in values.values() for part in _split_secret(value)}
    return ResolvedOptions({**options, **values}, tuple(sorted(secrets)))


def _split_secret(text: str) -> Iterator[str]:
    """Yield a secret, its lines, and the quoted values inside it."""
    quoted = [double or single for double, single in QUOTED_VALUE.findall(text)]
    yield from (part for part in [text, *text.splitlines(), *quoted] if len(part) >= MIN_SECRET_LENGTH)
