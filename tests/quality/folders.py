"""Helpers that build and write suites."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any


def rows(name: str, expression: str, severity: str = "critical", **kwargs: Any) -> dict[str, Any]:
    """Build a row rule."""
    return {
        "type": "expect_rows_to_satisfy",
        "kwargs": {"name": name, "expression": expression, **kwargs},
        "severity": severity,
        "description": name,
    }


def make_metric_rule(name: str, of: str, **bounds: float) -> dict[str, Any]:
    """Build a metric rule."""
    return {
        "type": "expect_figure_to_be_between",
        "kwargs": {"name": name, "figure": of, **bounds},
        "description": name,
    }


def stock(kind: str, severity: str = "critical", **kwargs: Any) -> dict[str, Any]:
    """Build one of Great Expectations' built-in expectations."""
    return {"type": kind, "kwargs": kwargs, "severity": severity, "description": kind}


def write(folder: Path, topic: str, **doors: list[dict[str, Any]]) -> str:
    """Write a topic's suites and return the directory."""
    (folder / topic).mkdir(parents=True, exist_ok=True)
    for door, expectations in doors.items():
        (folder / topic / f"{door}.json").write_text(
            json.dumps({"name": f"{topic}.{door}", "expectations": expectations}), encoding="utf-8"
        )
    return str(folder)
