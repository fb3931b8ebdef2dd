"""Decide which sources, and which of their options, outlast ``init --replace``.

Repeating the command without an option is how a wrong one is corrected. So the options that the last ``init`` wrote
about reading rows are stated again, and those that were added to lakelog.toml since then are kept.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import Any

from lakelog.errors import Invalid
from lakelog.model.hints import name_invocation
from lakelog.setup.init import ADJUSTABLE, NONE, Choices
from lakelog.setup.topic_setup import Dialog, SetupRequest
from lakelog.sources.configured import parse_source
from lakelog.sources.files import name_order
from lakelog.sources.protocol import normalize_location

LOCATION = ("directory", "table", "kafka", "bootstrap_servers")
CHOICES = ("delete_when", "sync")


def list_sources(section: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return the table of each source in a topic's section."""
    return [{"directory": item} if isinstance(item, str) else dict(item) for item in section.get("sources", ())]


def find_source(request: SetupRequest, sources: Sequence[dict[str, Any]]) -> dict[str, Any] | None:
    """Return the source at the request's location. Among several, prefer the one with its pattern."""
    location = normalize_location(str(request.source))
    found = [
        item for item in sources if normalize_location(str(parse_source(item, "init", request.folder))) == location
    ]
    return min(found, key=lambda item: item.get("pattern") != request.source_table.get("pattern"), default=None)


def list_stated(source: Mapping[str, Any], kept: Collection[str]) -> list[str]:
    """List the options that this ``init`` has written, and the next one does not keep."""
    return sorted(source.keys() - {*kept, *LOCATION, *CHOICES, *ADJUSTABLE, "name"})


def keep_options(
    request: SetupRequest, dialog: Dialog, earlier: Mapping[str, Any], stated: Collection[str]
) -> SetupRequest:
    """Complete a request with the earlier options that go with it, except for the ``stated`` ones."""
    kept = []
    for name, value in earlier.items():
        if name in (*stated, *request.source_table) or not _goes_with(request.choices, name, value):
            continue
        if name in CHOICES:
            extended = replace(request, choices=replace(request.choices, **{name: value}))
        else:
            extended = replace(request, source_table={**request.source_table, name: value})
        with contextlib.suppress(Invalid):
            # Parsing the source rejects options that exclude each other.
            _ = extended.source
            request = extended
            kept.append(name)
    if kept:
        dialog.inform(f"Keeping the source's {', '.join(kept)}.")
    return request


def warn_of_dropped(dialog: Dialog, earlier: Mapping[str, Any], source: Mapping[str, Any]) -> None:
    """Name the options that a source has lost. The user has declined the choices, and they decide the file order."""
    if dropped := sorted(earlier.keys() - {*source, *CHOICES, "file_order"}):
        dialog.warn(f"The source no longer has {', '.join(dropped)}. To keep an option, add it to {name_invocation()}.")


def _goes_with(choices: Choices, name: str, value: object) -> bool:
    """Return whether the user's choices leave room for an option."""
    if name == "sync":
        return choices.sync is None
    if name == "delete_when":
        return choices.delete_when is None
    if name == "file_order" and value == name_order.ARRIVAL:
        return choices.order_by in (None, NONE) and not choices.sync
    return (name, value) != ("file_order", name_order.AUTO)
