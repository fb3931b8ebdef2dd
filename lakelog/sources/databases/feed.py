"""The protocol of a stream that holds many tables: Kafka topics, or a directory of message files."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, ClassVar

if TYPE_CHECKING:
    from pyspark.sql import Column, Row

    from lakelog.api.binding.context import TopicContext
    from lakelog.errors import LakelogError
    from lakelog.log.ledger import SourceToken
    from lakelog.sources.databases.chunks import Chunk
    from lakelog.sources.databases.index import StreamIndex

STRAY_TOMBSTONES = "Skipped tombstones that do not name their table. The deletes have their own events."


def omits_deletes(index: StreamIndex, origin: str) -> bool:
    """Return whether a table has only tombstones for its deletes, so that one without a table may be its own."""
    return bool(index["table"].get(origin, {}).get("omits_deletes"))


@dataclass(frozen=True)
class Share:
    """One topic's part of the current chunk.

    Attributes:
        condition: Selects its messages.
        token: Its ledger entries, which are valid in ``epoch``.
        names: Its files or offset ranges, and ``size_bytes`` the size of the files.
        is_all: The topic needs nothing else that has been scanned.
        has_strays: It may have tombstones that do not name their table, which the append has to judge.
    """

    condition: Column
    token: SourceToken
    epoch: int
    names: Sequence[str]
    size_bytes: int
    is_all: bool
    has_strays: bool = False


class Feed[Demand](ABC):
    """Reads a stream in chunks. Each chunk serves every topic that needs it, and extends the index.

    A ``Demand`` is what a topic still has to load, in the feed's own terms.
    """

    # The unit of `Taken.files`.
    UNIT: ClassVar[str]

    @abstractmethod
    def find_demand(self, topic: TopicContext, source: str, origin: str) -> Demand | None:
        """Find the scanned messages of an origin that a topic's ledger lacks under the name ``source``, if any."""

    @abstractmethod
    def check_losses(self, topic: TopicContext, source: str, origin: str) -> dict[str, int]:
        """Stop if the stream has lost changes of an origin that its topic lacks, and otherwise return the notices.

        The index remembers such a loss until the topic has passed this check.
        """

    @abstractmethod
    def count(self, demand: Demand) -> int:
        """Count a demand's files or offsets, for a backlog."""

    @property
    @abstractmethod
    def has_unscanned(self) -> bool:
        """Whether the index lacks a part of the stream as it was when the feed was opened."""

    @abstractmethod
    def read_chunk(self, demands: Sequence[Demand], known: Collection[str]) -> Chunk | None:
        """Read the earliest messages that are unscanned or in demand. None means that the demands have changed."""

    @abstractmethod
    def add_to_index(self, chunk: Chunk) -> None:
        """Record the chunk that was just read."""

    @abstractmethod
    def find_share(self, demand: Demand) -> Share | None:
        """Return the part of a demand that the current chunk can serve without a gap, if any."""

    def split_share(self, demand: Demand, share: Share, error: LakelogError) -> list[Share]:
        """Return the parts in which to try a share again after an error, or none if the error is final."""
        return []

    @abstractmethod
    def locate(self, group: Row) -> str:
        """Say where the first message of one of a chunk's groups is."""
