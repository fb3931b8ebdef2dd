"""Plan how a revert changes ledger entries and tokens. Sources without files keep their position, and skip the load."""

from __future__ import annotations

from typing import Any

from lakelog.log import ledger
from lakelog.log.append_conditions import WHOLE
from lakelog.log.loads import Appends
from lakelog.maintenance.revert.target import Target, is_named

# A stored control row, and its content.
Entry = tuple[dict[str, Any], dict[str, Any]]


def plan_entries(target: Target, *, reload: bool) -> list[Entry]:
    """Return the rows to rewrite, each with its new content. With ``reload``, the files are to be loaded again."""
    appends = target.appends
    reloads = list_reloads(target) if reload else []
    planned = [
        (stored, {**_mark_file(appends, stored, content), "reload": True})
        for stored, content in reloads
        if not content.get("reload")
    ]
    for stored, content in _list_file_entries(target):
        # A plain revert also takes back a pending reload.
        if (content.get("reload") or not content.get("reverted")) and (stored, content) not in reloads:
            planned.append((stored, _mark_file(appends, stored, content)))
    for batch in target.choice:
        for stored, content in appends.tokens.get(batch, ()):
            if WHOLE in content and not ledger.is_file_entry(content) and not content.get("reverted"):
                planned.append((stored, {**content, "reverted": True}))
    return planned


def list_reloads(target: Target) -> list[Entry]:
    """List the newest entry under the name of each chosen file, unless it is that of a later load with records."""
    chosen = _list_file_entries(target)
    entries = [pair for rows in target.appends.tokens.values() for pair in rows if ledger.is_file_entry(pair[1])]
    entries.sort(key=lambda pair: (pair[1].get("revision", 0), pair[0]["ms"]))
    newest = {(content["source"], content["name"]): (stored, content) for stored, content in entries}
    names = {(content["source"], content["name"]) for _, content in chosen}
    return [pair for name, pair in newest.items() if name in names and (pair in chosen or not pair[1]["records"])]


def _list_file_entries(target: Target) -> list[Entry]:
    chosen = []
    for batch, paths in target.choice.items():
        entries = [pair for pair in target.appends.tokens.get(batch, ()) if ledger.is_file_entry(pair[1])]
        if paths is not None:
            # Both a.csv and day/a.csv end the path /in/day/a.csv.
            matches = ([pair for pair in entries if is_named(path, pair[1]["name"])] for path in paths)
            entries = [max(pairs, key=lambda pair: len(pair[1]["name"])) for pairs in matches if pairs]
        chosen += entries
    return chosen


def _mark_file(appends: Appends, stored: dict[str, Any], content: dict[str, Any]) -> dict[str, Any]:
    """Mark a file as reverted. If it has no offsets to give it a place among the loads, its name has to."""
    marked = ledger.mark_reverted(content, stored["ms"])
    marked.pop("reload", None)
    # A copy no longer knows which records came from which file.
    if stored["batch"] in appends.batches or any("copy_of" in row.content for row in appends.rows):
        return marked
    return {**marked, "unplaced": True}
