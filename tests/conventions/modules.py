"""Parse the source modules."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).parent.parent.parent


def parse_modules() -> Iterator[tuple[Path, ast.Module]]:
    for path in [*sorted((ROOT / "lakelog").glob("**/*.py")), *sorted((ROOT / "jobs").glob("*.py"))]:
        yield path, ast.parse(path.read_text(encoding="utf-8"))


def get_module_name(path: Path) -> str:
    """Return a file's module name relative to the lakelog package."""
    return (
        ".".join(path.relative_to(ROOT / "lakelog").with_suffix("").parts)
        if "lakelog" in path.relative_to(ROOT).parts
        else path.stem
    )
