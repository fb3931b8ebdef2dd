"""Template lakes that are built once per process and copied for each test."""

from __future__ import annotations

import functools
import shutil
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from lakelog import Lake, Topic

_folder = tempfile.TemporaryDirectory(prefix="lakelog-templates-")


def cache_lake(build: Callable[..., Topic]) -> Callable[..., Topic]:
    """Cache a topic builder: later calls with equal arguments copy the lake and restore its clock.

    The cache is bypassed if the lake's directory already exists.
    """
    templates: dict[Any, tuple[Path, str, int]] = {}

    @functools.wraps(build)
    def wrapper(lake: Lake, **kwargs: Any) -> Topic:
        if Path(lake.root).exists():
            return build(lake, **kwargs)
        cache_key = tuple(sorted(kwargs.items()))
        if cache_key not in templates:
            topic = build(lake, **kwargs)
            template = Path(_folder.name, f"{build.__name__}-{len(templates)}")
            templates[cache_key] = (Path(shutil.copytree(lake.root, template)), topic.name, lake.clock())
            return topic
        folder, name, now = templates[cache_key]
        shutil.copytree(folder, lake.root)
        lake.clock.now = now  # type: ignore[attr-defined]
        return lake.topic(name)

    return wrapper
