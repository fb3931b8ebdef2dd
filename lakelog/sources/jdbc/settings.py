"""The settings of a JDBC source, which are all that the code that reads it needs."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, replace
from typing import TYPE_CHECKING, Any, ClassVar

from lakelog.errors import InvalidConfig
from lakelog.model.durations import parse_duration_ms
from lakelog.model.mapping import RowMapping
from lakelog.model.toml_tables import NonEmpty, SettingType
from lakelog.sources.jdbc.connection import CONNECTION_SETTINGS, JdbcConnection
from lakelog.sources.protocol import Source

if TYPE_CHECKING:
    from lakelog.sources.jdbc.catalog import SourceTable

# The settings that say how to read one table.
READ_SETTINGS: Mapping[str, SettingType] = {
    "cursor": (str, bool),
    "overlap": (str, int),
    "compare_every": NonEmpty,
    "connections": int,
    "exclude_columns": list,
    "rename_columns": dict,
    "allow_row_security": bool,
}


@dataclass(frozen=True)
class Replica:
    """What a table's source knows of its database's section in lakelog.toml.

    Attributes:
        section: The header of the table's own section, for advice.
        types: The types that the user chose for some columns.
    """

    section: str
    types: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True)
class JdbcSettings(Source):
    """Which database table to read, and how. `JdbcSource` adds the operations.

    Attributes:
        table: ``TABLE`` or ``SCHEMA.TABLE``, without quotes.
        name: The source's name in the ledger. Defaults to the URL and the table.
        cursor: A time or integer column that rises with each change. Without one, each load reads the whole table.
        overlap: How far before the highest cursor value to reread: a duration, or a number for an integer column.
        compare_every: With a cursor or a slot, how often to compare the whole table.
        connections: The most parallel connections for a large table.
        exclude_columns: The columns not to read.
        rename_columns: The names that some columns have in the topic.
        allow_row_security: Copy the rows that row-level security shows, instead of failing.
        replica: Set if the source is one of the tables of a database, whose topics lakelog manages.
        described: The table's columns, if they have just been read.
    """

    KIND: ClassVar[str] = "jdbc"
    SETTINGS: ClassVar[Mapping[str, SettingType]] = {
        "table": NonEmpty,
        **{name: expected for name, expected in CONNECTION_SETTINGS.items() if name != "jdbc"},
        **READ_SETTINGS,
    }

    connection: JdbcConnection
    table: str
    name: str | None = None
    cursor: str | None = None
    overlap: str | int | None = None
    compare_every: str = "1 day"
    connections: int = 4
    exclude_columns: tuple[str, ...] = ()
    rename_columns: Mapping[str, str] = field(default_factory=dict)
    mapping: RowMapping = RowMapping()
    described: SourceTable | None = field(default=None, compare=False, repr=False)
    allow_row_security: bool = False
    replica: Replica | None = None

    def __post_init__(self) -> None:
        if self.mapping.partial or self.mapping.preset:
            raise InvalidConfig(
                f"{self}: a JDBC source reads whole rows, so it cannot be combined with preset, partial or"
                " ignore_nulls.",
                fix="Remove that setting.",
            )

    @property
    def identity(self) -> str:
        """The source's key in the ledger. A new key only causes a full comparison."""
        return f"{self.KIND} {self.name or self}"

    def __str__(self) -> str:
        return f"{self.connection} {self.table}"

    @property
    def period_ms(self) -> int:
        """The value of ``compare_every``."""
        return parse_duration_ms(self.compare_every) or 0

    def find_next_turn(self, after: int) -> int:
        """Return the table's next time for a comparison. Each table has its own in each period."""
        phase = int(hashlib.sha256(self.identity.encode()).hexdigest(), 16)
        return after + 1 + (phase - after - 1) % (self.period_ms or 1)

    def find_due_time(self, compared: int) -> int:
        """Return the table's turn, or the end of a whole period if the turn comes too soon."""
        turn = self.find_next_turn(compared)
        return turn if self.period_ms // 24 < turn - compared <= self.period_ms else compared + self.period_ms

    def describe_settings(self) -> dict[str, Any]:
        """Return the settings, without the table's description."""
        return asdict(replace(self, described=None))
