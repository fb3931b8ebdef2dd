"""A directory whose files have the messages of many tables. A topic's ledger lists the files that have its table."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING
from urllib.parse import unquote

from lakelog.errors import LakelogError, Refused
from lakelog.ingest.inputs.opening import FileOptions, open_files
from lakelog.ingest.messages.events import TableName
from lakelog.ingest.messages.kafka import KafkaRecords
from lakelog.ingest.messages.routing import NAMELESS
from lakelog.ingest.messages.tables import parse_origin
from lakelog.log import ledger
from lakelog.log.ledger import InputPart, LedgerEntry, SourceToken
from lakelog.model.acceptance import Binding
from lakelog.model.hazards import Hazard, apply_policy
from lakelog.model.input_settings import REMOVED_FILES
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.sources.databases.chunks import Chunk
from lakelog.sources.databases.feed import STRAY_TOMBSTONES, Feed, Share, omits_deletes
from lakelog.sources.databases.index import StreamIndex
from lakelog.sources.databases.readers import Lakes
from lakelog.sources.files import bad_files, directory, loading
from lakelog.sources.files.batches import BatchLimit, split_batch
from lakelog.sources.files.directory import DirectorySource
from lakelog.sources.files.listing import File, fingerprint_file, list_changed
from lakelog.storage import tables

if TYPE_CHECKING:
    from pyspark.sql import Row

    from lakelog.api.binding.context import TopicContext


@dataclass(frozen=True)
class FileDemand:
    """The files, in order, that have an origin and are not in the ledger of its topic as of ``epoch``."""

    source: str
    origin: str
    epoch: int
    files: Sequence[File]


class FileFeed(Feed[FileDemand]):
    """The index has the ``size``, ``modified`` time and ``tables`` of each file that is still in the directory.

    Under ``removed``, it has the files of each origin that have left since its topic was last checked.
    """

    UNIT = "file"

    def __init__(
        self,
        source: DirectorySource,
        index: StreamIndex,
        lakes: Lakes,
        warn: Callable[[str], None],
        includes: Callable[[TableName], bool],
    ) -> None:
        self._index = index
        self._source = source
        self._scanned = index["file"]
        self._lakes = lakes
        self._warn = warn
        files = {file.name: file for file in source.list_finished()}
        self._files = source.select_complete([files[name] for name in directory.sort_names(files, source)])
        self._removed = index["removed"]
        self._note_removals(files, includes)
        # The digest of each file in the current chunk, and the URI of each that has messages.
        self._digests: dict[File, str] = {}
        self._uris: dict[str, str] = {}

    def _note_removals(self, files: Mapping[str, File], includes: Callable[[TableName], bool]) -> None:
        """Move the files that have left the directory to ``removed``, and forget those that are back or renamed."""
        unscanned = {(file.size, file.modified) for name, file in files.items() if name not in self._scanned}
        for name in sorted(self._scanned.keys() - files.keys()):
            entry = self._scanned.pop(name)
            if (entry["size"], entry["modified"]) in unscanned:
                continue
            for origin in entry["tables"]:
                if (table := parse_origin(origin)[0]) and includes(table):
                    self._removed.setdefault(origin, []).append(name)
        for names in self._removed.values():
            names[:] = [name for name in names if name not in files]

    def _is_scanned(self, file: File) -> bool:
        entry = self._scanned.get(file.name)
        return entry is not None and (entry["size"], entry["modified"]) == (file.size, file.modified)

    @property
    def has_unscanned(self) -> bool:
        """Whether a file is new or has changed."""
        return not all(map(self._is_scanned, self._files))

    def find_demand(self, topic: TopicContext, source: str, origin: str) -> FileDemand | None:
        """Find the new files as a directory source does, among those that have the origin."""
        own = replace(self._source, name=source)
        files = [file for file in self._files if origin in self._scanned.get(file.name, {}).get("tables", ())]
        listing = loading.find_new_files(topic, own, files)
        new = set(listing.new)
        return FileDemand(own.identity, origin, listing.epoch, [file for file in files if file in new]) if new else None

    def check_losses(self, topic: TopicContext, source: str, origin: str) -> dict[str, int]:
        """Stop if files that have the origin were removed before the topic loaded them."""
        own = replace(self._source, name=source)
        lost = set(self._removed.get(origin, ()))
        if lost:
            lost -= {entry.name for entry in ledger.read_entries(topic.log, own.identity).values()}
        notices = {}
        if lost:
            hazard = Hazard(
                f"{self._source} no longer has {format_count(len(lost), 'file')} that the topic had not loaded, so"
                " those changes are missing.",
                kind=REMOVED_FILES,
                fix="Put such files back, or take a new snapshot of the table.",
                examples=sorted(lost),
                binding=Binding("\n".join([own.identity, *sorted(lost)])),
            )
            notices = apply_policy(topic.log, {hazard: 0})
        self._removed.pop(origin, None)
        return notices

    def count(self, demand: FileDemand) -> int:
        """Count the files."""
        return len(demand.files)

    def read_chunk(self, demands: Sequence[FileDemand], known: Collection[str]) -> Chunk:
        """Read as many files as one append of a directory source would."""
        wanted = {file for demand in demands for file in demand.files}
        batch = list[File]()
        limit = BatchLimit(self._lakes.start_spark().spark)
        for file in self._files:
            if file in wanted or not self._is_scanned(file):
                if batch and not (file.name > batch[-1].name and limit.admits(batch, file)):
                    break
                batch.append(file)
        self._digests = {file: fingerprint_file(file).digest for file in batch}
        with tables.translate_errors(self._source), tables.translate_input_errors():
            options = FileOptions.of(decode=self._source.decode, file_order="given")
            messages = open_files(self._lakes.start_spark().spark, [file.path for file in batch], options)
        assert isinstance(messages, KafkaRecords)
        chunk = Chunk(messages, known)
        if changed := [file.path for file in list_changed(batch)]:
            raise Refused(
                f"{changed[0]} changed while it was being read. The file was not loaded.",
                fix="Write files under a name that starts with _ or ends in .tmp, rename them when complete, and run"
                " again.",
                name="SOURCE_CHANGED",
            )
        self._uris = {self._find_name(group["topic"]): group["topic"] for group in chunk.groups}
        return chunk

    def _find_name(self, uri: str) -> str:
        names = (file.name for file in self._digests if unquote(uri).endswith(f"/{file.name}"))
        return max(names, key=len)

    def add_to_index(self, chunk: Chunk) -> None:
        """Record the tables of each file. A file that has changed keeps its earlier ones, whose topics must notice."""
        origins = {file.name: set(self._scanned.get(file.name, {}).get("tables", ())) for file in self._digests}
        names = {uri: name for name, uri in self._uris.items()}
        omitting = [origin for origin in self._index["table"] if omits_deletes(self._index, origin)]
        for group in chunk.groups:
            if group["origin"] != NAMELESS:
                origins[names[group["topic"]]].add(group["origin"])
            elif omitting:
                origins[names[group["topic"]]].update(omitting)
            else:
                self._warn(STRAY_TOMBSTONES)
        for file in self._digests:
            self._scanned[file.name] = {
                "size": file.size,
                "modified": file.modified,
                "tables": sorted(origins[file.name]),
            }

    def find_share(self, demand: FileDemand) -> Share | None:
        """Return the demand's first files, as far as the chunk has them."""
        files = list(itertools.takewhile(self._digests.__contains__, demand.files))
        return self._build_share(demand, files) if files else None

    def split_share(self, demand: FileDemand, share: Share, error: LakelogError) -> list[Share]:
        """Split the files as a directory source does, so that each is judged alone. A final error gets its file."""
        files = [file for file in demand.files if file.name in share.names]
        if len(files) < 2 or not bad_files.may_load_apart(error):
            bad_files.note_file(error, files[0].name)
            return []
        parts = split_batch(share.token.paths, bad_files.list_culprits(error))
        return [self._build_share(demand, files[part]) for part in parts]

    def _build_share(self, demand: FileDemand, files: Sequence[File]) -> Share:
        entries = [LedgerEntry(file.name, file.size, self._digests[file], file.modified) for file in files]
        uris = [self._uris[file.name] for file in files if file.name in self._uris]
        has_strays = omits_deletes(self._index, demand.origin)
        origins = [demand.origin, NAMELESS] if has_strays else [demand.origin]
        return Share(
            F.col("origin").isin(origins) & F.col("topic").isin(uris),
            replace(SourceToken.of(demand.source, entries), parts=tuple(InputPart(file.path) for file in files)),
            demand.epoch,
            [file.name for file in files],
            sum(file.size for file in files),
            len(files) == len(demand.files),
            has_strays,
        )

    def locate(self, group: Row) -> str:
        """Name the file."""
        return f"{self._source.directory}/{self._find_name(group['topic'])}"
