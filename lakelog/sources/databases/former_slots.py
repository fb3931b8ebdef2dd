"""Warn of a replication slot that lakelog.toml no longer names. Nothing advances it, so it fills the server's disk."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import cached_property

from lakelog.ingest.messages.events import TableName
from lakelog.sources.databases.index import StreamIndex
from lakelog.sources.databases.readers import JdbcReader
from lakelog.sources.jdbc.slot import Slot

# The kind of the index's entries that name the slots which this database has been read through.
USED = "used"


class PostgreSQLReader(JdbcReader):
    """Reads a database that may have been followed through a slot before."""

    @cached_property
    def _index(self) -> StreamIndex:
        return StreamIndex(self.lakes.cheapest, f"slot {self.database.identity}")

    def _warn(self, text: str) -> None:
        self.warnings[text] = None

    def _build_slot(self, name: str) -> Slot:
        assert self.database.connection is not None
        return Slot(self.lakes.start_spark().spark, self.database.connection, name)

    def discover(self, topics: Mapping[TableName, str], *, writes: bool) -> Iterator[None]:
        """Warn of the former slots that still exist, and forget the others."""
        for name in sorted(self._index[USED].keys() - {self.database.section.get("slot")}):
            slot = self._build_slot(name)
            if slot.read_server().has_slot:
                self._warn(
                    f"The slot {name} is no longer read, but keeps the server from removing its log, so the disk will"
                    f" fill. Run {slot.format_removal()}"
                )
            elif writes:
                del self._index[USED][name]
                self._index.save(self.lakes.start_spark())
        yield
