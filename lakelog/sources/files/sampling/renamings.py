"""Find the columns that a sender renamed between the files that ``init`` samples."""

from __future__ import annotations

import itertools
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from lakelog.ingest.columns import clean_name, fold_name
from lakelog.ingest.inputs.renames import pair_names
from lakelog.model.hints import configure_hint, name_option, replace_hint
from lakelog.model.input_settings import ALIASES, format_aliases
from lakelog.sources.files.file_rows import FileRows

# Two columns must agree in this many different values. Any two flags can agree by chance.
MIN_VALUES = 3


class Renaming(NamedTuple):
    """Two names that seem to be one column.

    Attributes:
        alias: The name that the table does not need.
        column: The name to keep.
        file: The first file after the change.
        is_confirmed: The same rows have the same values under both names.
    """

    alias: str
    column: str
    file: str
    is_confirmed: bool


def find_renamings(files: Mapping[str, FileRows], named: Collection[str]) -> list[Renaming]:
    """Find the columns that replace each other in consecutive files, and that no file has together.

    Args:
        files: The rows of each file by its name, oldest first.
        named: The columns that the user's options refer to. These keep their names, and others take their newest.
    """
    spellings = {file: _map_spellings(found) for file, found in files.items()}
    layouts = {frozenset(names) for names in spellings.values()}
    first_spellings = {name: text for names in reversed(spellings.values()) for name, text in names.items()}
    last_places = {name: place for place, names in enumerate(spellings.values()) for name in names}
    fixed = set(map(fold_name, named))
    renamings: dict[str, Renaming] = {}
    for change in sorted(_list_changes(files, spellings), key=lambda change: not change.is_confirmed):
        pair = {renamings[name].column if name in renamings else name for name in (change.alias, change.column)}
        names = pair | {alias for alias, known in renamings.items() if known.column in pair}
        if len(pair) == 1 or pair <= fixed or any(len(names & layout) > 1 for layout in layouts):
            continue
        # A guess must not change the name of a column that has aliases already.
        settled = set() if change.is_confirmed else {known.column for known in renamings.values()}
        alias, column = sorted(pair, key=lambda name: (name in fixed, name in settled, last_places[name]))
        if alias not in settled:
            renamings[alias] = change._replace(alias=alias)
            renamings |= {name: renamings[name]._replace(column=column) for name in names - {column}}
    return [
        found._replace(alias=first_spellings[found.alias], column=first_spellings[found.column])
        for found in renamings.values()
    ]


def select_aliases(renamings: Sequence[Renaming]) -> dict[str, str]:
    """Return the ``column.aliases`` of the confirmed renamings."""
    return {found.alias: found.column for found in renamings if found.is_confirmed}


def describe_renamings(topic: str, renamings: Sequence[Renaming]) -> list[str]:
    """Return warnings that say which names became one column, and how to join those that stayed apart."""
    warnings = [
        f"{found.alias} is loaded as {found.column}, because that column was renamed in {found.file} and kept its"
        f" values. For two columns, {replace_hint()}, and name both in {name_option('types')}."
        for found in renamings
        if found.is_confirmed
    ]
    if guesses := [found for found in renamings if not found.is_confirmed]:
        pairs = "; ".join(f"{found.alias} and {found.column} replace each other in {found.file}" for found in guesses)
        command = configure_hint(topic, ALIASES, format_aliases({found.alias: found.column for found in renamings}))
        warnings.append(
            f"{pairs}. They are loaded as separate columns. If that is a renaming, join their values before the first"
            f" run with {command}, which leaves {', '.join(found.alias for found in guesses)} empty."
        )
    return warnings


def _map_spellings(found: FileRows) -> dict[str, str]:
    """Map the folded name of each column to its name in the rows. A file without rows shows no renaming."""
    return {fold_name(name): clean_name(name) for name in found.names if name} if found.rows else {}


def _list_changes(files: Mapping[str, FileRows], spellings: Mapping[str, Mapping[str, str]]) -> Iterator[Renaming]:
    """Pair the columns that each file drops with those that it adds, by their folded names."""

    def read_columns(file: str) -> dict[str, list[str]]:
        rows = files[file].rows
        return {name: [_format_value(row.get(text)) for row in rows] for name, text in spellings[file].items()}

    for earlier, later in itertools.pairwise(filter(spellings.get, files)):
        if pairs := pair_names(list(spellings[earlier]), list(spellings[later])):
            before = read_columns(earlier)
            after = read_columns(later)
            matches = _match_rows(before, after)
            for new, old in pairs.items():
                # Each pair of values counts once, so that a common default such as 0 proves nothing.
                values = {(before[old][first], after[new][second]) for first, second in matches} - {("", "")}
                equal = sum(one == other for one, other in values)
                yield Renaming(old, new, later, is_confirmed=equal >= MIN_VALUES and 2 * equal > len(values))


def _format_value(value: Any) -> str:
    return "" if value is None else str(value)


def _match_rows(before: Mapping[str, list[str]], after: Mapping[str, list[str]]) -> list[tuple[int, int]]:
    """Pair the row numbers of two files by the unique column that matches the most. The key may not be chosen yet."""
    best: list[tuple[int, int]] = []
    for name in filter(after.get, before):
        places = {value: place for place, value in enumerate(before[name])}
        if len(places) == len(before[name]) and len(set(after[name])) == len(after[name]):
            matches = [(places[value], place) for place, value in enumerate(after[name]) if value in places]
            best = max(best, matches, key=len)
    return best
