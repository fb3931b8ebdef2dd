"""The settings of a Delta source."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import ClassVar

from lakelog.model.mapping import RowMapping
from lakelog.model.names import TableRef
from lakelog.model.toml_tables import SettingType
from lakelog.model.transform import TRANSFORM_SETTINGS, Transform
from lakelog.sources.protocol import Source, list_identities, normalize_location

# The values of ``removed_rows``.
IGNORE = "ignore"
DELETE = "delete"


@dataclass(frozen=True)
class TableSettings(Source):
    """Where a Delta table is, and how it is read. `TableSource` adds the operations.

    Attributes:
        name: The source's name in the ledger; defaults to its location.
        starting_version: No earlier version is read, even after a restore. By default, the first read takes all rows.
        reload_without_feed: Reload the table when a version changed rows and has no change data feed.
        declared: The ledger keys of all the topic's sources, if this one is from lakelog.toml.
        removed_rows: Whether a key is deleted when its last row leaves the table. With None, the table's signs decide;
            see `removals`. With a transform, only a stated value deletes keys.
        is_assumed: ``removed_rows`` is ``ignore`` only because the source has a transform, and states no value.
        pinned: The last version to read. See `Source.pin`.
    """

    KIND: ClassVar[str] = "table"
    EXPIRY: ClassVar[str] = (
        "Decide soon: a VACUUM of the source can remove the waiting versions, by default after 7 days."
    )
    SETTINGS: ClassVar[Mapping[str, SettingType]] = {
        "starting_version": int,
        "reload_without_feed": bool,
        "removed_rows": str,
        **TRANSFORM_SETTINGS,
    }

    table: str
    name: str | None = None
    starting_version: int | None = None
    reload_without_feed: bool = False
    mapping: RowMapping = RowMapping()
    declared: tuple[str, ...] = field(default=(), compare=False)
    removed_rows: str | None = None
    transform: Transform | None = None
    pinned: int | None = field(default=None, compare=False, repr=False)
    checkout: str | None = field(default=None, compare=False, repr=False)
    is_assumed: bool = field(default=False, compare=False, repr=False)

    def __post_init__(self) -> None:
        self._reject_with_transform({})
        if self.transform is not None and self.removed_rows is None:
            object.__setattr__(self, "removed_rows", IGNORE)
            object.__setattr__(self, "is_assumed", True)

    @property
    def marks_deletes(self) -> bool:
        """Whether a row can say that it deletes its key."""
        return bool(self.mapping.delete_when or self.mapping.preset)

    @property
    def has_events(self) -> bool:
        """Whether the table counts as one of events, as far as the settings tell."""
        return self.removed_rows == IGNORE or (self.removed_rows is None and self.marks_deletes)

    @property
    def assumes_events(self) -> bool:
        """Whether the table counts as one of events, although none of the settings says so."""
        return self.is_assumed and not self.marks_deletes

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

    @property
    def version_prefix(self) -> str:
        """The start of each version's name. A file's name has a slash, so a catalog name gets a scheme."""
        table = f"delta:/{self.table}" if self.ref.path is None else normalize_location(self.table).rstrip("/")
        return f"{table}@v"

    def name_version(self, version: int) -> str:
        """Return the name under which a load lists a version among its files, such as ``/data/bronze@v7``."""
        return f"{self.version_prefix}{version}"

    def __str__(self) -> str:
        return self.table
