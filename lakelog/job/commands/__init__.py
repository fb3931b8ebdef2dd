"""The commands of ``lakelog-job``, and the parts that the CLI shares with them."""

import importlib
from typing import Any


def __getattr__(name: str) -> Any:
    """Keep the names importable that this package had as a module."""
    if name not in ("JobContext", "Outcome", "build_failure", "run_command"):
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(importlib.import_module(f"{__name__}.commands"), name)
