"""Print the receipt of an erasure, and what a topic's status says about data that is still stored."""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from typing import Any

from lakelog.cli.console.output import format_duration, print_line
from lakelog.model.hints import cli_hint
from lakelog.model.results import Erased, Holder, TopicStatus
from lakelog.model.results.erasure import UNKNOWN_KEY
from lakelog.model.text import format_count

MAX_SHOWN_KEYS = 20


def print_erased(result: Erased, *, line: Callable[[str], None] = print_line) -> None:
    """Print an erasure receipt: what was removed, or would be, and where the keys remain until when."""
    line(f"{result.topic}: {_describe_removal(result)}")
    if result.matched:
        line(f"  matching: {_list_keys(result.matched)}")
    if result.spared:
        line(
            f"  left alone, because the current row does not match: {_list_keys(result.spared)}."
            " To erase such a key, name it."
        )
    if result.erased_at is not None and not result.dry_run:
        line(
            f"  on the list of erased keys since {result.erased_at:%Y-%m-%d %H:%M} UTC: input that has already arrived"
            " and versions that are not newer stay out. Any other record, or a direct append, brings a key back."
        )
    if result.unread_input and result.keys:
        line(
            f"  not reached, so the next run keeps the keys out of all that it finds: {'; '.join(result.unread_input)}"
        )
    presence = "would stay" if result.dry_run and result.erased_at is None else "still present"
    for holder in result.held:
        line(
            f"  {presence if result.keys else 'keys erased earlier are'} in {_describe_holder(holder)}. {holder.remedy}"
        )
    if result.unread:
        line(
            f"  not searched: {format_count(result.unread, 'quarantined row')} without a readable key."
            f" See {cli_hint('quarantine list', result.topic, rule=UNKNOWN_KEY)}, and drop such rows with"
            f" {cli_hint('quarantine drop', result.topic, rule=UNKNOWN_KEY, reason='erasure')}."
        )
    if result.verified:
        keys = "key" if result.keys == 1 else "keys"
        line(f"  complete: no table, snapshot or old file of the topic contains the {keys}")
    elif result.complete:
        line("  complete, but not verified: the retention has passed for these, which were not searched:")
        for place in result.unsearched:
            line(f"    {place}")


def describe_retained(status: TopicStatus, *, details: bool) -> list[str]:
    """Describe a topic's open erasures and its quarantine. With ``details``, name the places of the erasures."""
    sentences = []
    if status.erasures:
        keys = format_count(sum(erasure.keys for erasure in status.erasures), "key")
        sentences.append(
            f"{format_count(len(status.erasures), 'open erasure')} of {keys}, since"
            f" {status.erasures[0].erased_at:%Y-%m-%d}. Maintenance finishes an erasure once its old files expire."
        )
    if details:
        # The newest erasure has the last deadline of a place.
        holders = {holder.where: holder for erasure in status.erasures for holder in erasure.held}
        for holder in holders.values():
            remedy = f" {holder.remedy}" if holder.until is None else ""
            sentences.append(f"erased keys may be in {_describe_holder(holder)}.{remedy}")
    if status.quarantined:
        age = format_duration(status.quarantined_age_ms)
        sentences.append(f"{format_count(status.quarantined, 'record')} in the quarantine, the oldest for {age}.")
    return sentences


def _describe_removal(result: Erased) -> str:
    action = "would erase" if result.dry_run else "erased"
    if not result.keys:
        return f"{action} nothing: no key was listed or matched"
    places = [f"{format_count(rows, 'row')} of {name}" for name, rows in result.removed.items() if rows]
    if result.snapshots:
        places.append(f"{format_count(len(result.snapshots), 'snapshot')} ({', '.join(result.snapshots)})")
    is_erased = result.erased_at is not None and (result.dry_run or any(holder.files for holder in result.held))
    removed = ", ".join(places) or ("nothing more: already erased" if is_erased else "nothing: no such key")
    if result.keys == 1:
        return f"{action} {removed}; key digest {result.digest[:16]}"
    return f"{action} {removed}; found {result.found:,} of {result.keys:,} keys; list digest {result.digest[:16]}"


def _describe_holder(holder: Holder) -> str:
    files = "" if holder.files is None else f" ({format_count(holder.files, 'file')})"
    deadline = "" if holder.until is None else f" until {holder.until:%Y-%m-%d %H:%M} UTC"
    return f"{holder.where}{files}{deadline}"


def _list_keys(keys: Sequence[Any]) -> str:
    shown = ", ".join(json.dumps(key, ensure_ascii=False) for key in keys[:MAX_SHOWN_KEYS])
    rest = len(keys) - MAX_SHOWN_KEYS
    return f"{shown} and {rest:,} more, which --json lists" if rest > 0 else shown
