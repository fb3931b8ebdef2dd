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
        if TOPIC in item:
            continue
        # The lake does not remember all of a decode setting, so what is left of it need not be valid.
        source = parse_source({name: value for name, value in item.items() if name != "decode"}, "init", request.folder)
        if normalize_location(str(source)) == location:
            found.append(item)
    return min(found, key=lambda item: item.get("pattern") != request.source_table.get("pattern"), default=None)


def warn_of_dropped(dialog: Dialog, earlier: Mapping[str, Any], source: Mapping[str, Any]) -> None:
    """Name the options that a source has lost. The user has declined the choices, and they decide the file order."""
    if dropped := sorted(earlier.keys() - {*source, *CHOICES, "file_order"}):
        dialog.warn(f"The source no longer has {', '.join(dropped)}. To keep an option, add it to {name_invocation()}.")
