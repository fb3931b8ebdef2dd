"""The part of a source that the operations may call."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Protocol

from lakelog.log.stored_rows import LedgerRow
from lakelog.model.topic_log import TopicLog

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

    from lakelog.api.binding.context import TopicContext


class Rewindable(Protocol):
    """What a restore and an erasure need of a `Source`, which belongs to a higher layer."""

    @property
    def identity(self) -> str:
        """The source's key in the ledger."""

    def list_waiting(self, log: TopicLog) -> dict[str, int] | None:
        """Return the positions of the input that waits, or None if only a load can tell."""

    def read_waiting(self, topic: TopicContext) -> DataFrame | None:
        """Return the ``key`` and ``value`` of the records that wait, or None if none do."""

    @property
    def identities(self) -> tuple[str, ...]:
        """All keys that the ledger may have for the source."""

    def select_expired(self, log: TopicLog, entries: Sequence[LedgerRow]) -> list[LedgerRow] | None:
        """Select the loads that the source cannot repeat, or return None if that is unknown."""
