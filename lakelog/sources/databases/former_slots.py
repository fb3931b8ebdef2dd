"""Track the replication slots of a lake. A copy must not read them, and one that is left behind fills the disk."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import cached_property

from lakelog.errors import NOTHING_WRITTEN, InvalidConfig
from lakelog.ingest.messages.events import TableName
from lakelog.sources.databases.index import StreamIndex
from lakelog.sources.databases.readers import JdbcReader
from lakelog.sources.jdbc.slot import Slot
from lakelog.storage.home import Home, Relation

# The kind of the index's entries that name the slots which this database has been read through. Each
# has the `Home` of the lake that read it, unless an earlier release wrote it.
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

    def _relate_to_reader(self, name: str) -> Relation:
        """Return what this lake is to the one that last read a slot."""
        entry = self._index[USED].get(name)
        lake = self.lakes.start_spark()
        return Home(**entry).relate(lake.spark, lake.root) if entry else Relation.SAME

    def _require_own_slot(self, slot: Slot, *, exists: bool) -> None:
        """Raise `InvalidConfig` in a copy of the lake that reads a slot, which would take that lake's changes away."""
        relation = self._relate_to_reader(slot.name)
        if relation is Relation.COPIED or (relation.may_be_copy and exists):
            raise InvalidConfig(
                f"{self.database.name}: the slot {slot.name} is read by the lake at"
                f" {self._index[USED][slot.name]['root']}, but this lake is at {self.lakes.cheapest.root}, so it was"
                " copied or moved.",
                effect=NOTHING_WRITTEN,
                fix=f"Set slot to a new name. If the other lake is no longer in use, also run {slot.format_removal()}",
                setting=f"databases.{self.database.name}.slot",
            )

    def _claim_slot(self, name: str) -> None:
        """Note that this lake reads a slot."""
        root = self.lakes.cheapest.root
        if self._index[USED].get(name, {}).get("root") != root:
            self._index[USED][name] = Home.at(root)._asdict()

    def discover(self, topics: Mapping[TableName, str], *, writes: bool) -> Iterator[None]:
        """Warn of the former slots that still exist, and forget the others."""
        for name in sorted(self._index[USED].keys() - {self.database.section.get("slot")}):
            slot = self._build_slot(name)
            # A copy must not advise dropping its original's slot.
            if not self._relate_to_reader(name).may_be_copy and slot.read_server().has_slot:
                self._warn(
                    f"The slot {name} is no longer read, but keeps the server from removing its log, so the disk will"
                    f" fill. Run {slot.format_removal()}"
                )
            elif writes:
                del self._index[USED][name]
                self._index.save(self.lakes.start_spark())
        yield
