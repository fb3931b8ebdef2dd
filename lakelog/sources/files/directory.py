"""Append each file of a directory exactly once, in name order. A batch and its ledger entries share one commit."""

from __future__ import annotations

import fnmatch
import hashlib
import re
import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, ClassVar

from lakelog.errors import (
    InvalidConfig,
    InvalidRecords,
    LakelogError,
    Refused,
    extend_message,
)
from lakelog.ingest.columns import list_names
from lakelog.ingest.files.detection import identify_header
from lakelog.ingest.files.file_order import sort_paths
from lakelog.ingest.files.partitions import FileInDirectory
from lakelog.ingest.files.tasks import get_codec
from lakelog.ingest.inputs.opening import FORMATS, FileOptions, build_csv_settings, detect_format
from lakelog.ingest.inputs.tabular import flatten_types
from lakelog.ingest.messages.decoding import normalize_decode
from lakelog.ingest.options import FILE_OPTIONS
from lakelog.ingest.staging.hazards import apply_policy
from lakelog.ingest.values.texts import is_mismatch
from lakelog.log import ledger
from lakelog.log.ledger import LedgerEntry, SourceToken
from lakelog.metadata.tail import read_log_end
from lakelog.model.mapping import DMS, RowMapping
from lakelog.model.names import resolve_folder
from lakelog.model.results import Appended, Taken, TakenBatch
from lakelog.model.text import choose_hint, format_count
from lakelog.model.toml_tables import NonEmpty, SettingType
from lakelog.sources.append import try_append
from lakelog.sources.files import dumps
from lakelog.sources.files.listing import File, Fingerprint, fingerprint_file, is_unchanged, list_files
from lakelog.sources.moved import require_unmoved
from lakelog.sources.protocol import (
    Backlog,
    ProgressCallback,
    Source,
    build_batch,
    build_result,
    ignore_progress,
    list_identities,
)

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from lakelog.api.topic import Topic

# Names of files that are still being written. Hadoop uses ._COPYING_; suffixes are compared in lower case.
UNFINISHED_STARTS, UNFINISHED_ENDS = ("_", "."), (".tmp", ".part", "._copying_")
# The maximum number of files and bytes in one append.
BATCH_FILES, BATCH_BYTES = 200, 256 << 20
# Some file systems have coarse modification times. Trust one only if the file was appended at least this much later.
MTIME_TOLERANCE_MS = 3000
# Names that sort the same way as their URIs, which determine the order of files within one append.
PLAIN_NAME = re.compile(r"[A-Za-z0-9._/=-]+")
LATE_LOAD = (
    "A LOAD file arrived after change files, so its rows replace those changes. If the changes are newer, set"
    " compaction.strategy=column on the DMS timestamp column and rebuild the latest table."
)
FILES_GONE = (
    "All DMS files that were loaded earlier are gone. DMS removes them when the table is truncated or dropped, and"
    " sends no deletes. If that happened, sync a new full load to delete the old rows."
)
TEXT_ENDS = tuple(f".{extension}" for extension, name in FORMATS.items() if name != "parquet")


@dataclass(frozen=True)
class DirectorySource(Source):
    """A directory whose files are each appended once, in name order.

    Attributes:
        name: The source's name in the ledger; defaults to its path. A named source can be moved.
        pattern: A shell pattern for the file names to include.
        recursive: Include subdirectories, except symbolic links. A file's name is then its relative path.
        files: The `FILE_OPTIONS` that are set.
        decode: How to decode files of messages, as in `Topic.append`.
        sync: Each file is a full dump, as in `Topic.sync`. With None, a run warns if the first files look like that.
        declared: The ledger keys of all the topic's sources, if this one is from lakelog.toml.
    """

    KIND: ClassVar[str] = "directory"
    SETTINGS: ClassVar[Mapping[str, SettingType]] = {
        "pattern": NonEmpty,
        "recursive": bool,
        **{name: option.setting_type for name, option in FILE_OPTIONS.items()},
        "decode": (str, dict),
        "sync": bool,
    }

    directory: str
    name: str | None = None
    pattern: str = "*"
    recursive: bool = False
    files: Mapping[str, Any] = field(default_factory=dict)
    decode: str | Mapping[str, str] | None = None
    mapping: RowMapping = RowMapping()
    sync: bool | None = None
    declared: tuple[str, ...] = field(default=(), compare=False)

    def __post_init__(self) -> None:
        if self.sync and (self.decode or self.mapping.partial or self.mapping.preset):
            raise InvalidConfig(
                f"{self.directory}: sync reads each file as the whole table, so it cannot be combined with decode,"
                " preset, partial or ignore_nulls.",
                fix="Remove one of them.",
                setting="sync",
            )

    @classmethod
    def parse(cls, settings: Mapping[str, Any], where: str, folder: Any) -> DirectorySource:
        """Build a source from its table in lakelog.toml."""
        options = {name: value for name, value in settings.items() if name != cls.KIND}
        if "decode" in options:
            options["decode"] = normalize_decode(options["decode"], f"{where}.decode", folder)
        return cls.parse_location(settings[cls.KIND], folder).override(options)

    @classmethod
    def parse_location(cls, text: str, folder: Any) -> DirectorySource:
        """Name a directory by a URI or an absolute path, without a trailing slash."""
        return cls(resolve_folder(text, folder).rstrip("/") or "/")

    def override(self, options: Mapping[str, Any]) -> DirectorySource:
        """Return the source with some of its settings replaced."""
        files = {name: FILE_OPTIONS[name].parse(value) for name, value in options.items() if name in FILE_OPTIONS}
        others = {name: value for name, value in options.items() if name not in files}
        return replace(self, files={**self.files, **files}, **others)

    @property
    def identity(self) -> str:
        """The source's key in the ledger."""
        return self.identities[0]

    @property
    def identities(self) -> tuple[str, ...]:
        """All keys that the ledger may have for it."""
        return list_identities(self.KIND, self.name, self.directory)

    @property
    def may_have_dumps(self) -> bool:
        """Whether no setting says if its files hold changes or whole tables."""
        mapping = self.mapping
        return self.sync is None and not (self.decode or mapping.delete_when or mapping.preset or mapping.partial)

    def __str__(self) -> str:
        return self.directory

    def takes(self, name: str) -> bool:
        """Return whether a file's relative name matches the pattern."""
        return self.pattern == "*" or fnmatch.fnmatchcase(name.rsplit("/", 1)[-1], self.pattern)

    def is_unfinished(self, name: str) -> bool:
        """Return whether a file's name marks it as still being written."""
        return any(part.startswith(UNFINISHED_STARTS) for part in name.split("/")) or name.lower().endswith(
            UNFINISHED_ENDS
        )

    def list_finished(self) -> list[File]:
        """List the files that match the pattern, and are neither empty nor still being written."""
        files = list_files(self.directory, recursive=self.recursive)
        return [file for file in files if file.size and self.takes(file.name) and not self.is_unfinished(file.name)]

    def select_complete(self, files: Sequence[File]) -> list[File]:
        """Return the first files that can be loaded now. A single run takes every file that has its final name."""
        return list(files)

    def check(self, topic: Topic) -> None:
        """Check that the directory can be listed and that no appended file has changed."""
        find_new_files(topic, self)

    def find_backlog(self, topic: Topic) -> Backlog:
        """Find the new files. Listing a directory never needs Spark."""
        listing = find_new_files(topic, self)
        size_bytes = sum(file.size for file in listing.new)
        is_text = all(file.name.lower().endswith(TEXT_ENDS) for file in listing.new)
        return Backlog(len(listing.new), size_bytes, _build_result(topic.name, self, [], listing), is_text)

    def read_digest(self, spark: SparkSession | None) -> str | None:
        """Hash the files' names, sizes and modification times. None if a file is too young to trust its time."""
        files = [file for file in list_files(self.directory, recursive=self.recursive) if self.takes(file.name)]
        settled_ns = time.time_ns() - MTIME_TOLERANCE_MS * 1_000_000
        if any(file.modified > settled_ns for file in files):
            return None
        return hashlib.sha256(repr([(file.name, file.size, file.modified) for file in files]).encode()).hexdigest()

    def append(self, topic: Topic, on_progress: ProgressCallback = ignore_progress) -> Taken:
        """Append the new files."""
        return append_new_files(topic, self, on_progress=on_progress)


@dataclass(frozen=True)
class Listing:
    """A directory's new files, the number already appended, and the names skipped.

    It is valid only in the log's ``epoch``, because a restore rolls the ledger back. ``has_changes`` means
    that a file other than a full-load file has been appended. ``late`` has the new files that sort before an
    appended one, with the last of those. ``is_emptied`` means that all appended files have been removed.
    ``corrected`` has the new files that replace a reverted one. ``loaded`` has the appended files that are still
    there, if the source is so young that a run looks for dumps in it. ``renamed`` has the new files that were
    appended under another name, with that name. ``revisions`` has the ledger revision of each new file whose name is
    not new.
    """

    new: list[File]
    known: int
    passed_over: list[str]
    epoch: int
    has_changes: bool = False
    late: Mapping[str, str] = field(default_factory=dict)
    is_emptied: bool = False
    corrected: Collection[str] = ()
    loaded: Sequence[File] | None = None
    renamed: Mapping[str, str] = field(default_factory=dict)
    revisions: Mapping[str, int] = field(default_factory=dict)


def find_new_files(topic: Topic, source: DirectorySource, files: Sequence[File] | None = None) -> Listing:
    """Find the files that have not been appended yet, among ``files`` or in the whole directory.

    Costs a directory listing and one metadata query. Appended files whose size or mtime changed are read again.

    Raises:
        NotFound: The directory does not exist.
        Refused: An appended file now has different content (SOURCE_FILE_CHANGED), or the directory has moved.
    """
    end = read_log_end(topic.log)
    entries = ledger.read_entries(topic.log, *source.identities)
    new, loaded, skipped = [], [], []
    for file in list_files(source.directory, recursive=source.recursive) if files is None else files:
        if not source.takes(file.name):
            continue
        entry = entries.get(file.name)
        if entry is not None and _is_appended(file, entry):
            loaded.append(file)
        elif entry is not None and not entry.reverted and not source.sync:
            raise _build_changed_error(topic.name, source, file, entries)
        elif source.is_unfinished(file.name) or not file.size:
            skipped.append(file.name)
        else:
            new.append(file)
    if not new:
        return Listing(new, len(loaded), skipped, end.epoch)
    # Beside another new file, such as an archived copy, it is unknown which dump is the newest.
    if len(new) == 1 and _is_next_dump(source, new[0].name, entries, loaded):
        return Listing(new, len(loaded), skipped, end.epoch, revisions={new[0].name: entries[new[0].name].revision + 1})
    if changed := next((file for file in new if file.name in entries and not entries[file.name].reverted), None):
        raise _build_changed_error(topic.name, source, changed, entries)
    if not entries:
        by_name = {file.name: file for file in new}
        require_unmoved(
            topic,
            source,
            declared=source.declared,
            end=end,
            has_entry=lambda entry: _is_file_of(entry, by_name.get(entry.name)),
        )
    rank = {name: index for index, name in enumerate(sort_names([*entries, *(file.name for file in new)], source))}
    new.sort(key=lambda file: rank[file.name])
    last = max((name for name, entry in entries.items() if not entry.reverted), key=rank.__getitem__, default=None)
    late = {file.name: last for file in new if last is not None and rank[file.name] < rank[last]}
    if last is not None and entries[last].revision:
        # A name that is reused says nothing about the order.
        late |= {file.name: last for file in new if file.modified < entries[last].modified}
    corrected = {file.name for file in new if file.name in entries}
    first = sorted(loaded, key=lambda file: rank[file.name]) if len(entries) < dumps.FIRST_FILES else None
    # Appending the last file once more changes no row.
    gone = entries.keys() - {last, *corrected, *(file.name for file in loaded)}
    return Listing(
        new=new,
        known=len(loaded),
        passed_over=skipped,
        epoch=end.epoch,
        has_changes=not all(map(source.mapping.is_full_load, entries)),
        late=late,
        is_emptied=bool(entries) and not loaded and not corrected,
        corrected=corrected,
        loaded=first,
        renamed=_find_renamed(new, [entries[name] for name in gone]),
        revisions={name: entries[name].revision for name in corrected},
    )


def _find_renamed(new: Sequence[File], gone: Sequence[LedgerEntry]) -> dict[str, str]:
    """Return the former name of each new file that has the modification time and the content of one that is gone."""
    entries = {(entry.size, entry.modified): entry for entry in gone}
    return {
        file.name: entry.name
        for file in new
        if (entry := entries.get((file.size, file.modified))) and fingerprint_file(file).digest == entry.content
    }


def _is_file_of(entry: LedgerEntry, file: File | None) -> bool:
    """Return whether a file is the one that an entry describes, or may be its correction."""
    if file is None:
        return False
    return entry.reverted or (file.size == entry.size and fingerprint_file(file).digest == entry.content)


def _find_complete_files(topic: Topic, source: DirectorySource) -> Listing:
    listing = find_new_files(topic, source)
    return replace(listing, new=source.select_complete(listing.new))


def sort_names(names: Collection[str], source: DirectorySource) -> list[str]:
    """Sort file names in the order in which they load: dump9 before dump10, and DMS files by their own rules."""
    return sorted(sort_paths(names), key=source.mapping.rank_file)


def _find_order_warnings(
    topic: Topic, source: DirectorySource, names: Collection[str], listing: Listing
) -> dict[str, int]:
    """Return the warnings for files that arrive out of order, or raise if one is a hazard that the topic rejects."""
    if any(name in listing.corrected for name in names):
        return {}
    if moved := next((name for name in names if name in listing.renamed), None):
        hazard = (
            f"{moved} was already loaded as {listing.renamed[moved]}, so it brings back old rows. Move loaded files"
            " out of the directory, or into a subdirectory whose name starts with _."
        )
        return apply_policy(topic.config, {hazard: 0})
    name = next((name for name in names if name in listing.late), None)
    if source.mapping.preset == DMS:
        is_late_load = listing.has_changes and any(map(source.mapping.is_full_load, names))
        warnings = {LATE_LOAD: is_late_load and topic.rule.strategy == "offset", FILES_GONE: listing.is_emptied}
        return {warning: 0 for warning, applies in warnings.items() if applies}
    if not source.sync or name is None:
        return {}
    last = listing.late[name]
    hazard = (
        f"The dump {name} arrived after {last}, and replaces its rows. If it is older, remove it; once it is loaded,"
        f" sync {last} again."
    )
    return apply_policy(topic.config, {hazard: 0})


def _find_dump_warning(topic: Topic, source: DirectorySource, listing: Listing) -> dict[str, int]:
    """Return a warning if a young source has files that look like full dumps, and no other way to delete rows."""
    if listing.loaded is None or not source.may_have_dumps or topic.config.text("input.hazards") == "ignore":
        return {}
    options = FileOptions.of(**source.files)
    if listing.is_emptied:
        reason = dumps.compare_with_topic(topic, listing.new[0], options) if listing.new else None
    else:
        reason = dumps.find_first_dump(topic, [*listing.loaded, *listing.new], len(listing.loaded), options)
    advice = "To delete them with the next file, set sync = true on the source in lakelog.toml, or else sync = false."
    return {} if reason is None else {f"{reason} {dumps.ADVICE} {advice}": 0}


def _is_appended(file: File, entry: LedgerEntry) -> bool:
    """Return whether a file is the one in the ledger. It is read only if its size and mtime leave doubt."""
    is_settled = file.modified // 1_000_000 < entry.taken_ms - MTIME_TOLERANCE_MS
    if is_settled and (file.size, file.modified) == (entry.size, entry.modified):
        return True
    return file.size == entry.size and fingerprint_file(file).digest == entry.content


def _is_next_dump(
    source: DirectorySource, name: str, entries: Mapping[str, LedgerEntry], loaded: Sequence[File]
) -> bool:
    """Return whether a file has overwritten the source's last dump, as opposed to correcting an earlier one."""
    if not source.sync or name not in entries:
        return False
    order = sorted(sort_names(entries, source), key=lambda other: entries[other].taken_ms)
    later = {other for other in order[order.index(name) + 1 :] if not entries[other].reverted}
    if entries[name].revision:
        # The name is known to be reused, so a stray file matters only while it is there.
        return later.isdisjoint(file.name for file in loaded)
    return not later and not entries[name].reverted


def _build_changed_error(
    topic: str, source: DirectorySource, file: File, entries: Mapping[str, LedgerEntry]
) -> Refused:
    entry = entries[file.name]
    fix = (
        "To append its records too, rename the file. To replace its records, revert it first. Otherwise restore the old"
        " content or move the file out of the directory."
    )
    if source.sync:
        fix = (
            "A dump may only overwrite the last one, while no other file is new. If this is the newest dump, exclude"
            " the other files with pattern, and give the source a new name in lakelog.toml. Otherwise move this file"
            " out of the directory."
        )
    elif source.may_have_dumps and len(entries) == 1:
        fix = f"If it holds the whole table each time, set sync = true on the source in lakelog.toml. {fix}"
    return Refused(
        f"{topic}: {file.path} has changed since it was appended ({format_count(entry.size, 'byte')} then,"
        f" {file.size:,} now).",
        effect="Nothing was written.",
        fix=fix,
        name="SOURCE_FILE_CHANGED",
        expected=entry.content,
        actual=fingerprint_file(file).digest,
        source=str(source),
        file=file.name,
    )


def append_new_files(
    topic: Topic, source: DirectorySource, *, on_progress: ProgressCallback = ignore_progress
) -> Taken:
    """Append the files of a directory that are not yet in the log.

    Each new file is read twice: for its digest, and by Spark, which caches it. Files of one format share an append.
    A file goes alone if it is Parquet, CSV with a different header or corrected, or if records can be quarantined.

    Raises:
        LakelogError: As `find_new_files` and `Topic.append`. Earlier files stay in the log; ``details["taken"]`` lists
            them.
    """
    done: list[TakenBatch] = []
    listing = _find_complete_files(topic, source)
    try:
        dump_warning = _find_dump_warning(topic, source, listing)
        # This terminates: each race lost to another process leaves fewer files to append.
        while True:
            total, count = len(listing.new), 0
            for batch in _group_files(topic, source, listing.new, listing.corrected):
                warnings = _find_order_warnings(topic, source, batch, listing)
                result = _append(topic, source, batch, listing)
                if result is None:
                    listing = _find_complete_files(topic, source)
                    break
                result = replace(result, warnings={**result.warnings, **warnings, **({} if done else dump_warning)})
                done.append(_build_batch_result(result, batch))
                count += len(batch)
                on_progress(count, total)
            else:
                return _build_result(topic.name, source, done, listing)
    except LakelogError as error:
        taken = _build_result(topic.name, source, done, listing)
        error.details = {**error.details, "taken": taken.to_dict()}
        if isinstance(error, InvalidRecords):
            waiting = format_count(total - count, "new file")
            extend_message(
                error, after=f"The source stops here, with {waiting}, until that file is corrected or removed."
            )
            if error.problems and is_mismatch(error.problems[0]["reason"]):
                extend_message(error, after=_advise_type_change())
        if done:
            extend_message(error, after=f"Already appended from {source}: {format_count(taken.files, 'file')}.")
        raise


def _advise_type_change() -> str:
    """Say how to load a valid file whose values have outgrown a column's type."""
    return choose_hint(
        "If the file is right, widen the column with configure(), or change its type with lake.copy_topic().",
        "If the file is right, widen the column with `lakelog topic configure`. For another type, use `lakelog topic"
        " copy`, or, if the directory still has all files, repeat `lakelog init` with --replace and --types.",
    )


def _append(
    topic: Topic, source: DirectorySource, batch: Mapping[str, tuple[File, Fingerprint]], listing: Listing
) -> Appended | None:
    """Append a batch of files. Return None if the directory has to be listed again."""

    def unchanged() -> None:
        for file, _ in batch.values():
            if not is_unchanged(file):
                raise Refused(
                    f"{topic.name}: {file.path} changed while it was being read. The file was not appended.",
                    fix="Write files under a name that starts with _ or ends in .tmp, rename them when complete, and"
                    " run again.",
                    name="SOURCE_CHANGED",
                    source=str(source),
                    file=file.name,
                )

    entries = [
        LedgerEntry(name, file.size, content.digest, file.modified, revision=listing.revisions.get(name, 0))
        for name, (file, content) in batch.items()
    ]
    options: dict[str, Any] = {"sync": True} if source.sync else {"file_order": "path", "decode": source.decode}
    token = SourceToken.of(source.identity, entries, unchanged)
    is_corrected = any(name in listing.corrected for name in batch)
    return try_append(
        topic,
        [FileInDirectory(file.path, source.directory) for file, _ in batch.values()],
        replace(token, compared=ledger.CORRECTION if is_corrected else ""),
        listing.epoch,
        **source.files,
        **options,
        **source.mapping.arguments(),
    )


def _group_files(
    topic: Topic, source: DirectorySource, files: list[File], corrected: Collection[str] = ()
) -> Iterator[dict[str, tuple[File, Fingerprint]]]:
    """Group consecutive files into batches, fingerprinting each file as its batch is built."""
    alone = source.sync or topic.config.text("quality.on.failure") == "quarantine"
    batch: dict[str, tuple[File, Fingerprint]] = {}
    batch_key: object = None
    for file in files:
        content = fingerprint_file(file)
        file_key = None if alone or file.name in corrected else _get_batch_key(topic, source, file, content)
        earlier = [member for member, _ in batch.values()]
        if batch and (file_key is None or file_key != batch_key or not can_share_append(earlier, file)):
            yield batch
            batch = {}
        batch[file.name], batch_key = (file, content), file_key
    if batch:
        yield batch


def can_share_append(batch: Sequence[File], file: File) -> bool:
    """Return whether a file can follow others in one append, which reads its files in path order."""
    has_room = len(batch) < BATCH_FILES and sum(member.size for member in batch) + file.size <= BATCH_BYTES
    is_plain = all(PLAIN_NAME.fullmatch(member.name) for member in (batch[-1], file))
    return has_room and is_plain and file.name > batch[-1].name


def _get_batch_key(topic: Topic, source: DirectorySource, file: File, content: Fingerprint) -> object:
    """Return a key that is equal for files that can share an append, or None if the file must go alone."""
    options = replace(FileOptions.of(**source.files), mapping=source.mapping)
    form = detect_format([file.path], options.form, messages=bool(source.decode))
    if form == "ndjson":
        return form
    if form != "csv" or get_codec(file.name):
        return None
    settings = build_csv_settings(options, flatten_types(topic.types), list_names("key", topic.types.key))
    return identify_header(content.head, len(content.head) == file.size, file.name, settings)


def _build_batch_result(result: Appended, batch: Mapping[str, tuple[File, Fingerprint]]) -> TakenBatch:
    return build_batch(list(batch), result, sum(file.size for file, _ in batch.values()))


def _build_result(topic: str, source: DirectorySource, batches: list[TakenBatch], listing: Listing) -> Taken:
    files = sum(len(batch.names) for batch in batches)
    return build_result(topic, source, batches, files=files, known=listing.known, passed_over=listing.passed_over)
