"""The results of ``lakelog doctor`` and its self-test."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from lakelog.model.results import Result


@dataclass(frozen=True)
class Check(Result):
    """The result of one check. ``state`` is ok, warn, fail or skip (not checked). ``todo`` suggests a fix."""

    name: str
    state: str
    found: str
    todo: str = ""


def list_failed(checks: Sequence[Check]) -> list[str]:
    """Return the names of the checks that failed."""
    return [check.name for check in checks if check.state == "fail"]


def build_report(checks: Sequence[Check]) -> dict[str, Any]:
    """Build the JSON report."""
    return {"ok": not list_failed(checks), "checks": [check.to_dict() for check in checks]}
