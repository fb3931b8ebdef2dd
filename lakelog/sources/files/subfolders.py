"""Notice new data in the subfolders that a source does not read, and tell it from archived files."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path, PurePosixPath

from lakelog.ingest.files.tasks import get_codec
from lakelog.ingest.inputs.opening import FORMATS
from lakelog.log.ledger import LedgerEntry
from lakelog.model.hazards import Hazard
from lakelog.model.hints import locate_source_option, spell_source_option
from lakelog.model.input_settings import UNREAD_FOLDER
from lakelog.model.names import to_local_path
from lakelog.model.text import format_count
from lakelog.sources.files import advice
from lakelog.sources.files.contents import Contents
from lakelog.sources.files.listing import File, list_linked_files, list_nested_files
from lakelog.sources.files.name_order import NameOrder, get_series, get_stem, strip_codec
from lakelog.sources.files.settings import DirectorySettings

# The names of folders in which people put files aside.
ARCHIVE = re.compile(
    r"archiv|backup|\bbad\b|done|error|failed|history|invalid|loaded|\bold\b|processed|quarantin|rejected",
    re.IGNORECASE,
)


def list_candidates(source: DirectorySettings) -> list[File]:
    """List the files that the source would take if it read all subfolders, including those behind links."""

    def skips(folder: str) -> bool:
        return source.is_unfinished(folder) or source.excludes(f"{folder}/")

    files = list_linked_files(source.directory, skips)
    if not source.recursive:
        files += list_nested_files(source.directory, skips)
    return [
        file
        for file in files
        if file.size and source.takes(file.name) and not (source.is_unfinished(file.name) or source.excludes(file.name))
    ]


def select_stray(
    source: DirectorySettings,
    nested: Sequence[File],
    new: Sequence[File],
    entries: Mapping[str, LedgerEntry],
    contents: Contents,
    read_withdrawn: Callable[[], Collection[str]],
) -> list[File]:
    """Select those of the ``nested`` files that are new and named like the data.

    Args:
        new: The files that are about to be loaded.
        read_withdrawn: Returns the names of the files that a restore has removed from the ledger.
    """
    history = [item for entry in entries.values() for item in (*entry.earlier, entry)]
    data = {entry.name: entry.modified for entry in history if not entry.skipped}
    data |= {file.name: file.modified for file in new}
    if not data:
        # Before a source has had any file, only the name of a folder tells that it is an archive.
        files = [file for file in nested if _get_extension(file.name) in FORMATS and file.name not in entries]
        return [file for file in files if not ARCHIVE.search(posixpath.dirname(file.name))]
    kinds = set(map(_get_kind, data))
    extensions = set(map(_get_extension, data))
    # A pattern names the data, and DMS names its changes unlike its full load.
    has_any_name = source.pattern != "*" or source.mapping.preset
    alike = [
        file
        for file in nested
        if _get_kind(file.name) in kinds or (has_any_name and _get_extension(file.name) in extensions)
    ]
    known = _KnownFiles(history, new, contents)
    unknown = [file for file in alike if not known.has_name_and_size(file)]
    recent = _select_recent(unknown, data, min((entry.taken_ms for entry in history), default=None))
    return [
        file for file in recent if not known.has_content(file) and posixpath.basename(file.name) not in read_withdrawn()
    ]


def _select_recent(files: Sequence[File], data: Mapping[str, int], started_ms: int | None) -> list[File]:
    """Leave out the files from before the source's first, such as the archive of a longer history."""
    if not files:
        return []
    order = NameOrder({**{file.name: file.modified for file in files}, **data})
    bases = NameOrder({**{posixpath.basename(file.name): file.modified for file in files}, **data})
    ordered = bases.sort(data)
    first = ordered[0]
    last = ordered[-1]
    recent = []
    for file in files:
        base = posixpath.basename(file.name)
        is_older = bases.precedes(base, first) or order.precedes(file.name, first)
        has_arrived = started_ms is not None and file.modified // 1_000_000 >= started_ms
        if bases.precedes(last, base) or (has_arrived and not is_older):
            recent.append(file)
    return recent


class _KnownFiles:
    """The files that a source has, or has had."""

    def __init__(self, history: Sequence[LedgerEntry], new: Sequence[File], contents: Contents) -> None:
        self._contents = contents
        self._new = new
        # A name without a number, or one that the sender reuses, does not tell a copy from a new delivery.
        self._reused = {entry.name for entry in history if entry.revision}
        self._sizes: dict[str, set[int]] = {}
        known: list[LedgerEntry | File] = [*history, *new]
        for item in known:
            self._sizes.setdefault(strip_codec(item.name), set()).add(item.size)
        self._digests = {entry.content for entry in history}
        self._digests |= {entry.unpacked.digest for entry in history if entry.unpacked}

    def has_name_and_size(self, file: File) -> bool:
        """Return whether a file was moved here, or was accepted here, which is clear without reading it."""
        base = strip_codec(posixpath.basename(file.name))
        if file.size in self._sizes.get(strip_codec(file.name), ()):
            return True
        is_unique = any(map(str.isdigit, get_stem(base))) and base not in self._reused
        if not (is_unique and base in self._sizes):
            return False
        # A bad file that was moved to an archive folder differs from the correction that has taken its name.
        is_archived = ARCHIVE.search(posixpath.dirname(file.name))
        return bool(is_archived or get_codec(file.name)) or file.size in self._sizes[base]

    def has_content(self, file: File) -> bool:
        """Return whether a file is a copy of a known one, compressed or not."""
        unpacked = self._contents.hash_unpacked(file)
        digests = {self._contents.hash(file), *([unpacked.digest] if unpacked else [])}
        sizes = {file.size, *([unpacked.size] if unpacked else [])}
        new = {self._contents.hash(other) for other in self._new if other.size in sizes}
        return not digests.isdisjoint(self._digests | new)


def describe_stray(source: DirectorySettings, file: File, *, others: int) -> Hazard:
    """Describe the hazard of leaving a file in a subfolder unread."""
    more = f" So {'is' if others == 1 else 'are'} {format_count(others, 'other file')}." if others else ""
    folder = file.name.partition("/")[0]
    place = "is in a subfolder, which the source does not load"
    loading = f"To load the files in subfolders, set {locate_source_option('recursive', True)}."
    if link := _find_link(source, file):
        folder = link
        place = f"is behind the link {link}, which the source does not follow"
        loading = f"To load its files, add {source.directory.rstrip('/')}/{link} as a source, and exclude it here."
    exclude = [*source.exclude, *advice.list_exclude(f"{folder}/*")]
    return Hazard(
        f"{file.path} is new and named like the data, but {place}.{more}",
        kind=UNREAD_FOLDER,
        fix=f"{loading} To leave this folder out, set {spell_source_option('exclude', exclude)}. The following"
        " commands only end the stop, and do not load such files either.",
        exclude=exclude,
    )


def _find_link(source: DirectorySettings, file: File) -> str | None:
    """Return the relative name of the link to a folder behind which a file lies, if any."""
    path = to_local_path(source.directory)
    folders = map(str, PurePosixPath(file.name).parents[:-1]) if path else ()
    return next((folder for folder in folders if Path(path or "", folder).is_symlink()), None)


def _get_extension(name: str) -> str:
    return posixpath.splitext(strip_codec(name))[1].lower().lstrip(".")


def _get_kind(name: str) -> tuple[str, str]:
    return get_series(posixpath.basename(name)), _get_extension(name)
