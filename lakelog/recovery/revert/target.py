"""Find the loads and files that a user names, and the offsets that they occupy."""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING
from urllib.parse import unquote

from lakelog.errors import InvalidRequest, NotFound
from lakelog.log.loads import Appends
from lakelog.log.stored_rows import select_entries
from lakelog.metadata.log_rows import any_of
from lakelog.model.config import did_you_mean
from lakelog.model.hints import command_hint
from lakelog.model.loads import SHORT_ID_LENGTH, BatchRow, Load, OffsetRange
from lakelog.model.records import as_datetime
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.recovery.revert.dumps import Dump, find_repeats, list_dumps

if TYPE_CHECKING:
    from pyspark.sql import Column

# A load's id to the paths of the files to revert, or to None for the entire load.
Choice = Mapping[str, Sequence[str] | None]
MIN_PREFIX_LENGTH = 4


@dataclass(frozen=True)
class Target:
    """What a revert removes.

    Attributes:
        ranges: The chosen ranges that are not reverted yet, and the ranges kept only for a chosen dump (see `kept`).
        rows: Their batch rows.
        later_dumps: The other whole dumps that followed any of them.
    """

    appends: Appends
    choice: Choice
    rows: list[BatchRow]
    ranges: list[OffsetRange]
    later_dumps: list[Dump]

    @classmethod
    def of(cls, appends: Appends, choice: Choice) -> Target:
        """Resolve a choice to offsets."""
        dumps = [dump for dump in list_dumps(appends) if dump.id not in choice]
        standing = {dump.id for dump in dumps}
        rows = []
        ranges = []
        for row in appends.rows:
            if row.batch in choice:
                # A restore may have removed a dump that an earlier revert kept records for.
                orphans = [part for part in row.kept_ranges if not standing.issuperset(part.kept_by)]
                parts = [*row.select(choice[row.batch]), *orphans]
            else:
                parts = [part for part in row.kept_ranges if not choice.keys().isdisjoint(part.kept_by)]
            if parts:
                rows.append(row)
                ranges += parts
        later = [dump for dump in dumps if any(dump.follows(part.partition, part.first) for part in ranges)]
        return cls(appends, choice, rows, ranges, later)

    @property
    def firsts(self) -> dict[int, int]:
        """The first offset to remove in each affected partition."""
        return {part.partition: part.first for part in sorted(self.ranges, key=lambda part: -part.first)}

    @property
    def records(self) -> int:
        """The number of records appended in the ranges."""
        return sum(part.records for part in self.ranges)

    def select(self, row: BatchRow) -> list[OffsetRange]:
        """Return the ranges to remove from any batch row."""
        return [part for part in self.ranges if (part.batch, part.partition) == (row.batch, row.partition)]

    def contains(self) -> Column:
        """Test whether a row's ``partition`` and ``offset`` are in the ranges."""
        partition = F.col("partition")
        offset = F.col("offset")
        exact = any_of([(partition == p.partition) & offset.between(p.first, p.end - 1) for p in self.ranges])
        # The overall bounds are for data skipping.
        return offset.between(min(self.firsts.values()), max(part.end for part in self.ranges) - 1) & exact


def choose(topic: str, appends: Appends, names: Iterable[str], *, reload: bool = False) -> dict[str, list[str] | None]:
    """Resolve ids, prefixes of ids and file names. With ``reload``, a reused name means the file that is skipped.

    Raises:
        NotFound: A name matches nothing (LOAD_NOT_FOUND).
        InvalidRequest: A name matches several loads or files, or a file's records cannot be told from the others.
    """
    repeats = find_repeats(appends)
    loads = [load for load in list_revertible(appends) if load.id not in repeats]
    choice: dict[str, list[str] | None] = {}
    for name in names:
        candidates = _prefer_skipped(loads, name) if reload else loads
        matches = _match_files(topic, appends, candidates, name) or _match_dump(topic, appends, loads, name)
        for load, file in matches or [(_match_id(topic, appends, loads, name), None)]:
            chosen = choice.get(load.id, [])
            whole = file is None or chosen is None or load.files == [file]
            choice[load.id] = None if whole else sorted({*(chosen or ()), str(file)})
    return choice | {repeat: None for repeat, original in repeats.items() if original in choice}


def list_revertible(appends: Appends) -> list[Load]:
    """List the loads, the dumps that changed nothing, and the reverted files that only the ledger has; newest first."""
    others = []
    for batch, rows in appends.tokens.items():
        dump = next((row.empty_dump_files for row in rows if row.empty_dump_files is not None), None)
        reverted = [row for row in rows if row.is_reverted]
        if batch in appends.batches or (dump is None and not reverted):
            continue
        files = [entry.name for entry in select_entries(reverted)] if dump is None else dump
        time = as_datetime(rows[0].appended_ms)
        load = Load(batch, time, source=None, files=files, position=None, token=None, records=0, offsets={})
        others.append(replace(load, reverted=True, reverted_files=files) if reverted else load)
    return sorted([*others, *appends.list_loads()], key=lambda load: load.time, reverse=True)


def _prefer_skipped(loads: Sequence[Load], name: str) -> Sequence[Load]:
    """Return only the newest load of a name if that file is reverted, so that earlier deliveries under it stay."""
    matches = [(load, path) for load in loads for path in load.files if is_named(path, name)]
    for newest, file in matches[:1]:
        # A load that only the ledger has knows the file's name, but not its path.
        if file in newest.reverted_files and all(is_named(path, file) or is_named(file, path) for _, path in matches):
            return [newest]
    return loads


def _match_dump(topic: str, appends: Appends, loads: Sequence[Load], name: str) -> list[tuple[Load, str | None]]:
    """Find a source's dump in parts by its name, such as ``2026-05-06/part-*``, or by its folder."""

    def has_name(load: Load) -> bool:
        dumps = {entry.dump for entry in appends.get_entries(load.id) if entry.dump}
        return name in dumps or any(dump.rpartition("/")[0] == name.removesuffix("/") for dump in dumps if "/" in dump)

    matches = list(filter(has_name, loads))
    matches = [load for load in matches if not load.reverted] or matches[:1]
    _require_one_load(topic, appends, matches, name)
    return [(load, None) for load in matches]


def _require_one_load(topic: str, appends: Appends, loads: Sequence[Load], name: str) -> None:
    if len({appends.get_bulk_load(load.id) for load in loads}) > 1:
        raise InvalidRequest(
            f"{topic}: {name} was appended in {_list_loads(loads)}.",
            effect="Nothing was changed.",
            fix="Give the id of the load to revert.",
        )


def _match_id(topic: str, appends: Appends, loads: Sequence[Load], name: str) -> Load:
    matches = [load for load in loads if len(name) >= MIN_PREFIX_LENGTH and load.id.startswith(name)]
    if len(matches) > 1:
        raise InvalidRequest(
            f"{topic}: {name} matches {_list_loads(matches)}.",
            effect="Nothing was changed.",
            fix="Give more characters of the id.",
        )
    if not matches:
        for load in loads:
            is_unnamed = any(row.file_ranges and _may_lack(row, name) for row in appends.batches.get(load.id, []))
            if is_unnamed and any(is_named(entry.name, name) for entry in appends.get_entries(load.id)):
                raise _build_inseparable_error(topic, name, load)
        known = sorted({path.rpartition("/")[2] for load in loads for path in load.files})
        # The name of a file that was loaded is no misspelling, and a similar one is probably that of a good file.
        was_loaded = any(is_named(entry.name, name) or is_named(name, entry.name) for entry in appends.entries)
        hint = (
            " Its source has read it, but the log has none of its records." if was_loaded else did_you_mean(name, known)
        )
        raise NotFound(
            f"{topic}: the log has no load or file {name!r}.{hint}",
            effect="Nothing was changed.",
            fix=f"Give a file name or at least {MIN_PREFIX_LENGTH} characters of an id from"
            f" {command_hint('loads()', 'loads', topic)}. A load that retention or a restore removed from"
            " the log cannot be reverted.",
            name="LOAD_NOT_FOUND",
        )
    return matches[0]


def _match_files(topic: str, appends: Appends, loads: Sequence[Load], name: str) -> list[tuple[Load, str | None]]:
    """Find the file of that name. It is in one load, or in several chunks of a bulk load."""
    matches = [(load, path) for load in loads for path in load.files if is_named(path, name)]
    # After a corrected file was loaded, its name no longer refers to the reverted one.
    current = [(load, path) for load, path in matches if path not in load.reverted_files]
    matches = current or matches[:1]
    if len(paths := sorted({path for _, path in matches})) > 1:
        raise InvalidRequest(
            f"{topic}: {name} matches {format_count(len(paths), 'file')}, such as {paths[0]} and {paths[1]}.",
            effect="Nothing was changed.",
            fix="Give more of the path.",
        )
    _require_one_load(topic, appends, [load for load, _ in matches], name)
    for load, file in matches:
        rows = appends.batches.get(load.id, [])
        is_empty_dump = not rows and not load.reverted
        lacks_ranges = any(_may_lack(row, file) for row in rows)
        if len(load.files) > 1 and (is_empty_dump or lacks_ranges):
            raise _build_inseparable_error(topic, name, load)
    return list(matches)


def _may_lack(row: BatchRow, file: str) -> bool:
    """Return whether a file may have records in a batch beyond the files that the batch's row names."""
    ranges = row.file_ranges
    return not ranges or (ranges[-1].end < row.end and all(part.file != file for part in ranges))


def _build_inseparable_error(topic: str, name: str, load: Load) -> InvalidRequest:
    return InvalidRequest(
        f"{topic}: {name} is one of the files in the load {load.id[:SHORT_ID_LENGTH]}, which does not record the"
        " file of each record.",
        effect="Nothing was changed.",
        fix="Revert the entire load by its id.",
    )


def is_named(path: str, name: str) -> bool:
    """Return whether a name is a file's path, the end of that path, or its path from the working directory."""
    spellings = {f"/{path}", f"/{unquote(path)}"}
    return bool(name) and (path == os.path.abspath(name) or any(text.endswith(f"/{name}") for text in spellings))


def _list_loads(loads: Sequence[Load]) -> str:
    listed = ", ".join(f"{load.id[:SHORT_ID_LENGTH]} at {load.time:%Y-%m-%d %H:%M:%S}" for load in loads[:10])
    return f"{format_count(len(loads), 'load')}: {listed}{', …' if len(loads) > 10 else ''}"
