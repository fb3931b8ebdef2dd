"""Find the source of an existing section that a setup refers to."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from lakelog.model.hints import name_invocation
from lakelog.project.topic_sources import TOPIC
from lakelog.setup.topic_setup import Dialog, SetupRequest
from lakelog.sources.configured import parse_source
from lakelog.sources.protocol import normalize_location

LOCATION = ("directory", "table", "kafka", "bootstrap_servers")
CHOICES = ("delete_when", "sync")


def list_sources(section: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return the table of each source in a topic's section."""
    return [{"directory": item} if isinstance(item, str) else dict(item) for item in section.get("sources", ())]


def find_source(request: SetupRequest, sources: Sequence[dict[str, Any]]) -> dict[str, Any] | None:
    """Return the source at the request's location. Among several, prefer the one with its pattern."""
    location = normalize_location(str(request.source))
    found = []
    for item in sources:
        # A source that names a topic has a location only under a root.
        if TOPIC not in item and normalize_location(str(parse_source(item, "init", request.folder))) == location:
            found.append(item)
    return min(found, key=lambda item: item.get("pattern") != request.source_table.get("pattern"), default=None)


def warn_of_dropped(dialog: Dialog, earlier: Mapping[str, Any], source: Mapping[str, Any]) -> None:
    """Name the options that a source has lost. The user has declined the choices, and they decide the file order."""
    if dropped := sorted(earlier.keys() - {*source, *CHOICES, "file_order"}):
        dialog.warn(f"The source no longer has {', '.join(dropped)}. To keep an option, add it to {name_invocation()}.")
