"""Let a backfill read the files from before a column was added, although today's ``select`` names that column."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.log import ledger
from lakelog.model.mapping import find_references, parse_output_name
from lakelog.sources import loaded_with
from lakelog.sources.files.directory import DirectorySource
from lakelog.sources.files.settings import OlderFiles

if TYPE_CHECKING:
    from lakelog.api.binding.context import TopicContext
    from lakelog.sources.protocol import Source


def mark_older_files(live: TopicContext, source: Source) -> Source:
    """Tell a folder which files the live topic has loaded, and which columns those may lack."""
    if not isinstance(source, DirectorySource) or source.transform is not None or source.mapping.partial:
        return source
    if not loaded_with.is_recorded(live.properties):
        return source
    earlier = [item for options in loaded_with.list_recorded(live, source) for item in options.get("select", ())]
    columns = list_optional_columns(source.mapping.select, earlier)
    if not columns:
        return source
    entries = ledger.read_entries(live.log, *source.identities)
    names = frozenset(name for name, entry in entries.items() if not (entry.reverted or entry.skipped))
    return replace(source, older=OlderFiles(names, columns))


def list_optional_columns(select: Sequence[str], earlier: Sequence[str]) -> tuple[str, ...]:
    """List the input columns of ``select`` whose absence from a loaded file takes no value from its rows.

    ``earlier`` has the items with which files were loaded. If one gave the same result from another column, the sender
    may have renamed that, and an older file has the value under its earlier name.
    """
    optional: dict[str, None] = {}
    required = set()
    for item in select:
        output = parse_output_name(item).lower()
        inputs = _list_inputs(item)
        former = _list_inputs(*(other for other in earlier if parse_output_name(other).lower() == output))
        if output and inputs >= former:
            optional |= dict.fromkeys(sorted(inputs))
        else:
            required |= inputs
    return tuple(name for name in optional if name not in required)


def _list_inputs(*items: str) -> set[str]:
    return {path[0].lower() for path in find_references(*items)}
