"""Work out, without Spark, what a key, an ordering and a delete condition make of the rows of a sample."""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Mapping, Sequence
from decimal import Decimal, InvalidOperation
from typing import Any

from lakelog.ingest.options import ValueFormats
from lakelog.ingest.values import stated
from lakelog.model.change_feeds import ChangeFeed, find_feed
from lakelog.model.delete_signs import TRUE_WORDS, UPDATE_WORDS, DeleteMarker
from lakelog.model.proposals import KEY_TYPES, is_key_name, is_loader_column
from lakelog.model.text import format_count
from lakelog.sources.sample import Chosen, Sample

Row = Mapping[str, Any]


def _split_files(sample: Sample) -> Iterator[range]:
    """Yield the positions of each file's rows. Other sources order their rows, or check that when they load."""
    if sum(sample.file_lengths) == len(sample.rows):
        for start, end in itertools.pairwise([0, *itertools.accumulate(sample.file_lengths)]):
            yield range(start, end)


def _pick(row: Row, names: Sequence[str]) -> tuple[str, ...]:
    return tuple(str(row.get(name)) for name in names)


def find_unordered_repeat(
    sample: Sample, unmapped: Sample, key: str, order: Sequence[str], markers: Sequence[DeleteMarker]
) -> str | None:
    """Return a key that has different rows in one file, which neither the ordering nor an operation tells apart."""
    if order and not any(name in row for row in sample.rows for name in order):
        # The values of a computed column are not known.
        return None
    data = [name for name in sample.schema.names if not is_loader_column(name)]
    for positions in _split_files(sample):
        last: dict[tuple[str, ...], int] = {}
        for index in positions:
            row = sample.rows[index]
            version = _pick(row, [key, *order])
            earlier = last.get(version)
            last[version] = index
            if earlier is None or _pick(sample.rows[earlier], data) == _pick(row, data):
                continue
            if not any(_is_change(marker, unmapped.rows[earlier], unmapped.rows[index]) for marker in markers):
                return version[0]
    return None


def _is_change(marker: DeleteMarker, earlier: Row, later: Row) -> bool:
    """Return whether a marker shows that the later row changes the earlier one. Two inserts are two rows."""
    if marker.read(earlier) != marker.read(later):
        return True
    return (marker.read(later) or "").lower() in UPDATE_WORDS


def list_completions(sample: Sample, key: str, types: Mapping[str, str]) -> list[str]:
    """List the columns that, together with a key, are unique in each file. Those named like a key come first."""
    names = []
    for name, type_name in types.items():
        if not type_name.startswith((*KEY_TYPES, "date")) or is_loader_column(name):
            continue
        pairs = ([_pick(sample.rows[index], [key, name]) for index in positions] for positions in _split_files(sample))
        if all(len(set(of_file)) == len(of_file) for of_file in pairs):
            names.append(name)
    return sorted(names, key=lambda name: not is_key_name(name))


def describe_outcome(
    sample: Sample, unmapped: Sample, chosen: Chosen, markers: Sequence[DeleteMarker], formats: ValueFormats
) -> str | None:
    """Count the sample's rows that are kept, replaced and deleted. None if its keys are not known."""
    if not all(any(name in row for row in sample.rows) for name in chosen.keys):
        return None
    source = chosen.source_table
    condition = source.get("delete_when")
    applied = [marker for marker in markers if marker.condition == condition]
    unapplied = [name for name in ("where", "sync", "preset") if source.get(name)]
    if condition and not applied:
        unapplied.insert(0, "delete_when")
    feed = find_feed(unmapped.schema.names) if find_feed(marker.column for marker in applied) else None
    changes: dict[tuple[str, ...], list[tuple[Row, bool]]] = {}
    for row, original in zip(sample.rows, unmapped.rows, strict=True):
        if feed is None or not _is_old_row(feed, original):
            is_delete = any(marker.marks(original) for marker in applied)
            changes.setdefault(_pick(row, chosen.keys), []).append((row, is_delete))
    parse_time = stated.build_time_parser("timestamp", formats)

    def rank(change: tuple[Row, bool]) -> list[tuple[int, Any]]:
        row, is_delete = change
        ranks: list[tuple[int, Any]] = []
        for name in chosen.order:
            text = str(row.get(name) or "")
            if not text:
                # A delete without a version removes what came before it.
                ranks.append((4 if is_delete else 0, 0))
            elif (number := _parse_number(text)) is not None:
                ranks.append((1, number))
            elif (time := parse_time(text)) is not None:
                ranks.append((2, time))
            else:
                ranks.append((3, text))
        return [*ranks, (0, feed is not None and not is_delete)]

    deleted = 0
    for of_key in changes.values():
        if any(is_delete for _, is_delete in of_key):
            deleted += max(reversed(of_key), key=rank)[1]
    kept = len(changes) - deleted
    caveat = f", without applying {' and '.join(unapplied)}" if unapplied else ""
    return (
        f"Of {format_count(len(sample.rows), 'sampled row')}{caveat}: {kept:,} kept,"
        f" {len(sample.rows) - len(changes):,} replaced by a newer row of their key, {deleted:,} deleted."
    )


def _is_old_row(feed: ChangeFeed, row: Row) -> bool:
    texts = {name.lower(): str(value).lower() for name, value in row.items()}
    is_update = feed.update_flag is None or texts.get(feed.update_flag) in TRUE_WORDS
    return is_update and texts.get(feed.column) == feed.old_row


def _parse_number(text: str) -> Decimal | None:
    try:
        number = Decimal(text)
    except InvalidOperation:
        return None
    return number if number.is_finite() else None
