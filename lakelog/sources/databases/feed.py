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

# What a topic still has to load, in the feed's own terms.


@dataclass(frozen=True)
class Share:
    """One topic's part of the current chunk.

    Attributes:
        condition: Selects its messages.
        token: Its ledger entries, which are valid in ``epoch``.
        names: Its files or offset ranges, and ``size_bytes`` the size of the files.
        is_all: The topic needs nothing else that has been scanned.
    """

    condition: Column
    token: SourceToken
    epoch: int
    names: Sequence[str]
    size_bytes: int
    is_all: bool


class Feed[Demand](ABC):
    """Reads a stream in chunks. Each chunk serves every topic that needs it, and extends the index."""

    # The unit of `Taken.files`.
    UNIT: ClassVar[str]

    @abstractmethod
    def find_demand(self, topic: TopicContext, source: str, origin: str) -> Demand | None:
        """Find the scanned messages of an origin that a topic's ledger lacks under the name ``source``, if any."""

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
