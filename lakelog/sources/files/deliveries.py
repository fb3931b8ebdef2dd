"""Tell data from the other files of a directory, and put the parts of a dump together. No I/O."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from lakelog.ingest.inputs.opening import FORMATS
from lakelog.log.ledger import LedgerEntry
from lakelog.sources.files.listing import File
from lakelog.sources.files.name_order import (
    get_date_text,
    get_series,
    get_stem,
    has_date,
    is_dated_by_folder,
    strip_codec,
)
from lakelog.sources.files.settings import UNFINISHED_STARTS, DirectorySettings

# Checksums, signatures, markers and notes that senders put beside their data.
COMPANION_EXTENSIONS = frozenset(
    "md5 md5sum sha1 sha256 sha512 crc sig done ok ready trg ctl lock manifest md pdf ini".split()
)
COMPANION_NAME = re.compile("manifest|readme|checksums?|md5sums?|sha256sums?|schema|metadata", re.IGNORECASE)
# The number in part-00000.csv, or in export_2026-05-06_part1.csv.
PART = re.compile(r"(?<![^/])part-(?:[mr]-)?\d{5}|(?:(?<=/)|(?<=\d[-_.]))part[-_]?\d{1,5}(?!\d)", re.IGNORECASE)
# How other exporters end the names of parts: data_0_0_0, 0000_part_00, 000000_0, x-000000000000, x-1-of-4 or chunk1.
EXPORTED_PART = re.compile(
    r"(?:_\d+_\d_\d+|/0\d{5}_\d|0{8}\d{4}|\d[-_]?of[-_]?\d+|(?<![a-z])(?:part|chunk|shard)[-_]?\d+)\.[^/]*$",
    re.IGNORECASE,
)
SLICE = re.compile(r"\D*0\d{3}_part_\d\d")
JOB_ID = re.compile("[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")
NOT_DATA = "not a data file"
EXCLUDED = "matches exclude"


class Delivery(NamedTuple):
    """The unit of loading: one file, or all parts of a dump, whose ``name`` is then a pattern such as ``day1/*``."""

    name: str
    files: Sequence[File]

    @property
    def has_parts(self) -> bool:
        """Whether it is a dump that its sender may split."""
        return self.name != self.files[0].name

    @property
    def modified(self) -> int:
        """The newest modification time of its files."""
        return max(file.modified for file in self.files)


@dataclass
class Inventory:
    """The files that match a source's pattern, by kind.

    Attributes:
        deliveries: The data, whether loaded or not.
        markers: For each dump that needs a ``done_file``, that file, or None if the dump is incomplete.
        unfinished: The names of files that are empty or still being written.
        skipped: The reason for each other file.
    """

    deliveries: list[Delivery] = field(default_factory=list)
    markers: dict[str, File | None] = field(default_factory=dict)
    unfinished: list[str] = field(default_factory=list)
    skipped: dict[str, str] = field(default_factory=dict)


def list_finished(source: DirectorySettings) -> list[File]:
    """List the data files that match the pattern, and are neither empty nor still being written."""
    inventory = take_inventory(source, source.list_files(), {})
    return [file for delivery in inventory.deliveries for file in delivery.files]


def take_inventory(source: DirectorySettings, files: Sequence[File], entries: Mapping[str, LedgerEntry]) -> Inventory:
    """Sort a listing into deliveries and other files."""
    inventory = Inventory()
    markers = {posixpath.dirname(file.name): file for file in files if source.is_marker(file.name)}
    finished = []
    for file in files:
        if source.takes(file.name) and not source.is_marker(file.name):
            if file.size and not source.is_unfinished(file.name):
                finished.append(file)
            else:
                inventory.unfinished.append(file.name)
    companions = _find_companions(source, [file.name for file in finished], entries)
    inventory.skipped = {name: NOT_DATA for name in companions if not source.excludes(name)}

    dumps = {entry.dump for entry in entries.values() if entry.dump}
    folders = {get_series(name) for name in (*dumps, *(f"{folder}/*" for folder in markers if folder))}
    groups: dict[str, list[File]] = {}
    for file in finished:
        if file.name not in companions:
            name = _name_dump(source, file.name, markers, folders) if source.sync else file.name
            if source.parts_by_date and _is_excluded_on_any_date(source, file.name):
                name = file.name
            groups.setdefault(name, []).append(file)
    needs_marker = source.sync and source.done_file
    for delivery in (item for name, parts in groups.items() for item in _split_by_job(Delivery(name, parts))):
        names = [file.name for file in delivery.files]
        # A dump without one of its parts would delete rows.
        if any(map(source.excludes, names)):
            inventory.skipped[delivery.name] = EXCLUDED
            continue
        if delivery.has_parts:
            delivery = delivery._replace(files=_drop_compressed_twins(delivery.files))
        inventory.deliveries.append(delivery)
        if is_dump_of_date(source, delivery):
            # A sender who writes no marker is not expected to. The plan counts the parts instead.
            if needs_marker and (markers or source.done_file != DirectorySettings.done_file):
                found = [_find_marker(name, markers) for name in names]
                inventory.markers[delivery.name] = found[0] if all(found) else None
        elif delivery.has_parts and needs_marker:
            inventory.markers[delivery.name] = _find_marker(delivery.name, markers)
    for name in inventory.unfinished:
        if source.sync and _is_upload_of_part(source, name):
            inventory.markers[_name_dump(source, name, markers, folders)] = None
    return inventory


def group_by_date(files: Iterable[File]) -> list[Delivery]:
    """Group files as ``parts_by_date`` does, in the order of each date's first file. One without a date stays alone."""
    groups: dict[str, list[File]] = {}
    for file in files:
        groups.setdefault(_name_date(file.name), []).append(file)
    return [Delivery(name, parts) for name, parts in groups.items()]


def is_dump_of_date(source: DirectorySettings, delivery: Delivery) -> bool:
    """Return whether ``parts_by_date`` has put a delivery together."""
    return bool(source.parts_by_date) and delivery.has_parts and has_date(delivery.files[0].name)


def _name_date(name: str) -> str:
    """Return the pattern for all files of a name's date, or the name itself if it has none."""
    date = get_date_text(name)
    return f"*{date}*" if date else name


def _is_excluded_on_any_date(source: DirectorySettings, name: str) -> bool:
    """Return whether ``exclude`` names a kind of file, such as each day's summary, which is then part of no dump."""
    date = get_date_text(name)
    return source.excludes(name) and bool(date) and source.excludes(name.replace(date, re.sub(r"\w", "0", date)))


def _get_extension(name: str) -> str:
    return posixpath.splitext(strip_codec(name))[1].lower().lstrip(".")


def _find_companions(source: DirectorySettings, names: Iterable[str], entries: Mapping[str, LedgerEntry]) -> set[str]:
    """Find the files that accompany the data.

    A file in an unknown format is one of them, unless it is named like the data or is all that there is. It may then be
    a delivery, and has to fail rather than get lost.
    """
    new = {name: _get_extension(name) for name in names if name not in entries}
    companions = {
        name
        for name, extension in new.items()
        if extension in COMPANION_EXTENSIONS and not source.pattern.lower().endswith(extension)
    }
    has_format = bool(source.decode or source.files.get("format"))
    unknown = {name for name, extension in new.items() if not (has_format or extension in FORMATS or _is_zip(name))}
    # The files of a change stream may be named after any table.
    named = {name for name in new if COMPANION_NAME.search(posixpath.basename(name)) and not source.is_change_stream}
    doubtful = (unknown | named) - companions
    data = {*entries, *new} - doubtful - companions if doubtful else set()
    extensions = set(map(_get_extension, data))
    stems = set(map(get_stem, data))
    series = set(map(get_series, data)) if unknown - companions else set()
    if data:
        for name in doubtful:
            if name in unknown:
                is_companion = get_stem(name) in stems or get_series(name) not in series
            else:
                last_word = re.split("[/.]", get_stem(name))[-1]
                is_companion = new[name] not in extensions or bool(COMPANION_NAME.fullmatch(last_word))
            if is_companion:
                companions.add(name)
    return companions - _find_like_loaded(companions, entries) if companions else companions


def _find_like_loaded(names: Collection[str], entries: Mapping[str, LedgerEntry]) -> set[str]:
    """Find the names that continue a series which has had records, as ``d2.csv.ready`` does after ``d1.csv.ready``."""
    extensions = set(map(_get_extension, names))
    loaded = {
        (get_series(name), extension)
        for name, entry in entries.items()
        if not (entry.skipped or entry.is_empty or entry.reverted) and (extension := _get_extension(name)) in extensions
    }
    return {name for name in names if loaded and (get_series(name), _get_extension(name)) in loaded}


def _is_zip(name: str) -> bool:
    """Return whether a file is an archive, whose format only its content tells."""
    return name.lower().endswith(".zip")


def _list_folders(name: str) -> list[str]:
    """List the folders above a file, from its own to the source's directory, which is the empty string."""
    parts = name.split("/")
    return ["/".join(parts[:length]) for length in reversed(range(len(parts)))]


def _find_marker(dump: str, markers: Mapping[str, File]) -> File | None:
    """Find the marker that completes a dump. For a folder such as day=2026-05-06, Spark writes it in the parent."""
    folder = posixpath.dirname(dump)
    while folder not in markers and "=" in posixpath.basename(folder):
        folder = posixpath.dirname(folder)
    return markers.get(folder)


def _is_part_of_day(source: DirectorySettings, name: str) -> bool:
    """Return whether a file is a part of its dated folder's dump. If the sender writes no marker, every file is."""
    return bool(not source.done_file or EXPORTED_PART.search(name)) and is_dated_by_folder(name)


def _is_upload_of_part(source: DirectorySettings, name: str) -> bool:
    """Return whether a part is still being written. Hidden files, such as checksums, may stay for good."""
    base = posixpath.basename(name)
    is_dated_part = _is_part_of_day(source, name) or (source.parts_by_date and has_date(name))
    is_part = PART.search(name) or (not base.startswith(UNFINISHED_STARTS) and is_dated_part)
    return bool(is_part) and source.is_unfinished(base)


def _name_dump(source: DirectorySettings, name: str, marked: Collection[str], series: Collection[str]) -> str:
    """Return the name of the dump that a file is a part of. A file that is a whole dump keeps its own name.

    ``marked`` are the folders with a marker, and ``series`` the name series in which each folder holds one dump.
    """
    if source.parts_by_date and has_date(name):
        return _name_date(name)
    base = posixpath.basename(name)
    part = PART.search(name, len(name) - len(base))
    is_part_of_day = _is_part_of_day(source, name)
    # The number before the word in 0001_part_00 is that of a part too.
    if part and part.start() > len(name) - len(base) and not (is_part_of_day and SLICE.match(base)):
        return f"{name[: part.start()]}*"
    if not (part or is_part_of_day or series):
        return name
    # A folder such as depot=north is inside a dump, whereas day=2026-05-06 is one unless a marker above says otherwise.
    folders = _list_folders(name)
    folder = next(filter(marked.__contains__, folders[:-1]), None) or next(
        folder for folder in folders if "=" not in posixpath.basename(folder) or _ends_with_date(folder)
    )
    dump = posixpath.join(folder, "*")
    is_in_dump = part or is_part_of_day or (get_series(dump) in series and (has_date(dump) or not has_date(base)))
    return dump if is_in_dump else name


def _split_by_job(dump: Delivery) -> list[Delivery]:
    """Split a folder to which a Spark job adds each dump. Every job has its own id, and numbers its parts from 0."""
    if len(dump.files) == 1 or has_date(dump.name):
        return [dump]
    jobs: dict[str, list[File]] = {}
    for file in dump.files:
        match = JOB_ID.search(posixpath.basename(file.name))
        jobs.setdefault(match[0] if match else "", []).append(file)
    starts = {min(file.name.partition(job)[0] for file in files) for job, files in jobs.items() if job}
    if "" in jobs or len(jobs) == 1 or len(starts) > 1:
        return [dump]
    return [Delivery(f"{dump.name}{job}*", files) for job, files in jobs.items()]


def _ends_with_date(folder: str) -> bool:
    return has_date(folder) and not has_date(posixpath.dirname(folder))


def _drop_compressed_twins(files: Sequence[File]) -> list[File]:
    """Leave out part-0.csv.gz beside part-0.csv."""
    names = {file.name for file in files}
    return [file for file in files if strip_codec(file.name) == file.name or strip_codec(file.name) not in names]
