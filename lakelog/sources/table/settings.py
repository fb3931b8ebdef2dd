"""The settings of a Delta source."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, ClassVar

from lakelog.model.mapping import RowMapping
from lakelog.model.names import TableRef
from lakelog.model.toml_tables import SettingType
from lakelog.sources.protocol import (
    Source,
    list_identities,
)

if TYPE_CHECKING:
    pass


@dataclass(frozen=True)
class TableSettings(Source):
    """Where a Delta table is, and how it is read. `TableSettings` adds the operations.

    Attributes:
        name: The source's name in the ledger; defaults to its location.
        starting_version: No earlier version is read, even after a restore. By default, the first read takes all rows.
        reload_without_feed: Reload the table when a version changed rows and has no change data feed.
        declared: The ledger keys of all the topic's sources, if this one is from lakelog.toml.
    """

    KIND: ClassVar[str] = "table"
    SETTINGS: ClassVar[Mapping[str, SettingType]] = {"starting_version": int, "reload_without_feed": bool}

    table: str
    name: str | None = None
    starting_version: int | None = None
    reload_without_feed: bool = False
    mapping: RowMapping = RowMapping()
    declared: tuple[str, ...] = field(default=(), compare=False)

    @property
    def identity(self) -> str:
        """The source's key in the ledger."""
        return self.identities[0]

    @property
    def identities(self) -> tuple[str, ...]:
        """All keys that the ledger may have for it."""
        return list_identities(self.KIND, self.name, self.table)

    @property
    def ref(self) -> TableRef:
        """The table's path or catalog name."""
        return TableRef(path=self.table) if "/" in self.table else TableRef(name=tuple(self.table.split(".")))

    def __str__(self) -> str:
        return self.table
