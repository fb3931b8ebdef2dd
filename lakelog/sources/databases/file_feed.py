"""A directory whose files have the messages of many tables. A topic's ledger lists the files that have its table."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING
from urllib.parse import unquote

from lakelog.errors import LakelogError, Refused
from lakelog.ingest.inputs.opening import FileOptions, open_files
from lakelog.ingest.messages.kafka import KafkaRecords
from lakelog.ingest.messages.routing import NAMELESS
from lakelog.log.ledger import InputPart, LedgerEntry, SourceToken
from lakelog.model.spark_functions import F
from lakelog.sources.databases.chunks import Chunk
from lakelog.sources.databases.feed import Feed, Share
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

NAMELESS_TOMBSTONES = (
    "Tombstones that do not name their table were skipped. That is harmless if their delete events were loaded. If the"
    " messages are flattened, use delete.tombstone.handling.mode=rewrite."
)


@dataclass(frozen=True)
class FileDemand:
    """The files, in order, that have an origin and are not in the ledger of its topic as of ``epoch``."""

    source: str
    origin: str
    epoch: int
    files: Sequence[File]


class FileFeed(Feed[FileDemand]):
    """The index has the ``size``, ``modified`` time and ``tables`` of each file that is still in the directory."""

    UNIT = "file"

    def __init__(self, source: DirectorySource, index: StreamIndex, lakes: Lakes, warn: Callable[[str], None]) -> None:
        self._source = source
        self._scanned = index["file"]
        self._lakes = lakes
        self._warn = warn
        files = {file.name: file for file in source.list_finished()}
        self._files = source.select_complete([files[name] for name in directory.sort_names(files, source)])
        # The tables of each file that has left the directory since the last run.
        self._removed = {name: self._scanned.pop(name)["tables"] for name in self._scanned.keys() - files.keys()}
        # The digest of each file in the current chunk, and the URI of each that has messages.
        self._digests: dict[File, str] = {}
        self._uris: dict[str, str] = {}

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
        lost = [name for name, origins in self._removed.items() if origin in origins and name not in listing.entries]
        if lost:
            self._warn(
                f"{topic.name} had not loaded {', '.join(sorted(lost))}, which {self._source} no longer has. To load"
                " those changes, put that back."
            )
        new = set(listing.new)
        return FileDemand(own.identity, origin, listing.epoch, [file for file in files if file in new]) if new else None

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
        for group in chunk.groups:
            if group["origin"] == NAMELESS:
                self._warn(NAMELESS_TOMBSTONES)
            else:
                origins[names[group["topic"]]].add(group["origin"])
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
        return Share(
            (F.col("origin") == demand.origin) & F.col("topic").isin(uris),
            replace(SourceToken.of(demand.source, entries), parts=tuple(InputPart(file.path) for file in files)),
            demand.epoch,
            [file.name for file in files],
            sum(file.size for file in files),
            len(files) == len(demand.files),
        )

    def locate(self, group: Row) -> str:
        """Name the file."""
        return f"{self._source.directory}/{self._find_name(group['topic'])}"
