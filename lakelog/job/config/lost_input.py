"""Compare what a topic has loaded with what its replacement would load."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

from lakelog.errors import NotFound
from lakelog.log import ledger
from lakelog.log.ledger import LedgerEntry
from lakelog.model.hints import spell_option
from lakelog.model.text import format_count
from lakelog.snapshots.removed_inputs import find_lost_files
from lakelog.sources.files import inherited
from lakelog.sources.files.contents import Contents
from lakelog.sources.files.directory import DirectorySource
from lakelog.sources.files.listing import File, list_files
from lakelog.sources.files.name_order import strip_codec
from lakelog.sources.protocol import normalize_location

if TYPE_CHECKING:
    from lakelog.api.topic import Topic
    from lakelog.sources.protocol import Source

# The number of files that a warning names.
MAX_NAMES = 50


class LostInput(NamedTuple):
    """The loaded files that the sources no longer have, and the warnings about them and about other differences.

    ``properties`` make the new topic skip the reverted files that the sources still have.
    """

    files: list[str]
    warnings: list[str]
    properties: dict[str, str]


def find_lost_input(topic: Topic, sources: Sequence[Source]) -> LostInput:
    """Find what ``sources`` cannot load again, and the reverted files that they must not."""
    listings = [(source, _list_loadable(source)) for source in sources if isinstance(source, DirectorySource)]
    present = [file for _, files in listings for file in files]
    identities = [name for name in ledger.list_sources(topic.log) if name.startswith(f"{DirectorySource.KIND} ")]
    entries = [entry for identity in identities for entry in ledger.read_entries(topic.log, identity).values()]
    missing = _list_missing(entries, present)
    # A dump replaces the one that it overwrites.
    has_only_dumps = all(source.sync for source, _ in listings)
    overwritten = [] if has_only_dumps else _list_overwritten(entries, present)
    # After a restore, only the quarantine has these, and it is deleted with the topic.
    missing += [lost.name for lost in find_lost_files(topic.log) if lost.name not in missing]

    direct = [load for load in topic.loads() if load.source is None and not load.reverted]
    appended = {path for load in direct for path in load.files if path not in load.reverted_files}
    missing += sorted(set(map(normalize_location, appended)) - {normalize_location(file.path) for file in present})
    warnings = []
    if missing:
        warnings.append(
            f"{format_count(len(missing), 'loaded file')} cannot be loaded again: {_format_names(missing)}. Rows that"
            " no other file has will leave the table. To keep them, put that into the source before the next run."
        )
    if overwritten:
        warnings.append(
            f"Only the newest delivery of {_format_names(overwritten)} can be loaded again. Rows that only its earlier"
            " deliveries had will leave the table. To keep them, put those into the source before the next run."
        )
    if records := sum(load.records for load in direct if not load.files):
        warnings.append(f"No source has what was appended directly or requeued: {format_count(records, 'record')}.")
    reverted = {}
    for source, files in listings:
        own = {entry.name: entry for entry in inherited.list_unrecorded(topic, source)}
        own |= ledger.read_entries(topic.log, *source.identities)
        if names := [file.name for file in files if _is_reverted(own.get(file.name), file)]:
            reverted[source.identity] = [own[name] for name in names]
            warnings.append(
                f"What you reverted stays out: {_format_names(names)}. To load such a file again, revert it with"
                f" {spell_option('reload')} after the next run."
            )
    return LostInput(list(dict.fromkeys([*missing, *overwritten])), warnings, inherited.build_property(reverted))


def _list_loadable(source: DirectorySource) -> list[File]:
    try:
        files = list_files(source.directory, recursive=source.recursive)
    except NotFound:
        return []
    return [
        file
        for file in files
        if source.takes(file.name) and not source.excludes(file.name) and not source.is_unfinished(file.name)
    ]


def _list_missing(entries: Sequence[LedgerEntry], present: Sequence[File]) -> list[str]:
    """List the loaded files that are not present, neither compressed nor under another name."""
    names = {strip_codec(file.name) for file in present}
    absent = [item for item in entries if not (item.reverted or item.skipped or strip_codec(item.name) in names)]
    sizes = {entry.size for entry in absent}
    contents = Contents()
    digests = {contents.hash(file) for file in present if file.size in sizes}
    return sorted(entry.name for entry in absent if entry.content not in digests)


def _list_overwritten(entries: Sequence[LedgerEntry], present: Sequence[File]) -> list[str]:
    """List the names with an earlier delivery that is neither in another file nor the start of the current one."""
    contents = Contents()

    def has_content(file: File, earlier: LedgerEntry) -> bool:
        if file.name == earlier.name and file.size > earlier.size:
            return contents.hash_start(file, earlier.size) == earlier.content
        return file.size == earlier.size and contents.hash(file) == earlier.content

    def is_lost(earlier: LedgerEntry) -> bool:
        has_rows = not (earlier.reverted or earlier.skipped or earlier.is_empty)
        return has_rows and not any(has_content(file, earlier) for file in present)

    return sorted(entry.name for entry in entries if any(map(is_lost, entry.earlier)))


def _is_reverted(entry: LedgerEntry | None, file: File) -> bool:
    """Return whether a file was reverted, and has been neither corrected nor marked to load again."""
    return entry is not None and entry.reverted and not entry.reload and Contents().hash(file) == entry.content


def _format_names(names: Sequence[str]) -> str:
    rest = f" and {len(names) - MAX_NAMES:,} more" if len(names) > MAX_NAMES else ""
    return ", ".join(names[:MAX_NAMES]) + rest
