"""A JDBC source and its settings. `lakelog.sources.jdbc.loading` reads it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, replace
from typing import TYPE_CHECKING, Any, ClassVar

from lakelog.errors import InvalidConfig, InvalidRequest
from lakelog.model.mapping import RowMapping
from lakelog.model.results import Taken
from lakelog.model.snapshot_id import parse_duration_ms
from lakelog.model.toml_tables import NonEmpty, SettingType
from lakelog.sources.jdbc.connection import CONNECTION_SETTINGS, JdbcConnection
from lakelog.sources.protocol import ProgressCallback, Source, ignore_progress

if TYPE_CHECKING:
    from lakelog.api.topic import Topic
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
# A replica's topic takes rows of any size that a database sends.
REPLICA_SETTINGS = {"max.message.bytes": str(1 << 30)}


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
class JdbcSource(Source):
    """A database table. Each load appends the rows that differ from the topic's.

    Attributes:
        table: ``TABLE`` or ``SCHEMA.TABLE``, without quotes.
        name: The source's name in the ledger. Defaults to the URL and the table.
        cursor: A time or integer column that rises with each change. Without one, each load reads the whole table.
        overlap: How far before the highest cursor value to reread: a duration, or a number for an integer column.
        compare_every: With a cursor, how often to read the whole table.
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
                " ignore_nulls. Remove that setting."
            )

    @classmethod
    def parse(cls, settings: Mapping[str, Any], where: str, folder: Any) -> JdbcSource:
        """Build a source from its table in lakelog.toml."""
        connection = JdbcConnection.parse(settings, where)
        if "table" not in settings:
            raise InvalidConfig(f'{where} needs a table, such as table = "public.orders".', setting=where)
        return cls(connection, settings["table"], settings.get("name"), **parse_read_settings(settings, where))

    @property
    def identity(self) -> str:
        """The source's key in the ledger. A new key only causes a full comparison."""
        return f"{self.KIND} {self.name or self}"

    def __str__(self) -> str:
        return f"{self.connection} {self.table}"

    def describe_settings(self) -> dict[str, Any]:
        """Return the settings, without the table's description."""
        return asdict(replace(self, described=None))

    def check(self, topic: Topic) -> None:
        """Check that the table exists and that its columns can be read."""
        from lakelog.sources.jdbc.reading import JdbcTableReader

        JdbcTableReader(topic.spark, self)

    def append(self, topic: Topic, on_progress: ProgressCallback = ignore_progress) -> Taken:
        """Append the rows that differ."""
        from lakelog.sources.jdbc.loading import load_table

        return load_table(topic, self)


def parse_read_settings(settings: Mapping[str, Any], where: str) -> dict[str, Any]:
    """Check the `READ_SETTINGS` in a table whose types are valid, and return them as fields of `JdbcSource`."""
    fields = {name: settings[name] for name in READ_SETTINGS if name in settings}

    def require(name: str, is_valid: bool, expected: str) -> None:
        if not is_valid:
            raise InvalidConfig(f"{where}.{name} must be {expected}, got {fields[name]!r}.", setting=f"{where}.{name}")

    require("cursor", fields.get("cursor") is not True, "the name of a column, or false")
    require("connections", 1 <= fields.get("connections", 1) <= 256, "from 1 to 256")
    require("exclude_columns", all(type(name) is str for name in fields.get("exclude_columns", ())), "a list of names")
    renamed = fields.get("rename_columns", {}).values()
    require("rename_columns", all(type(name) is str and name for name in renamed), 'a table such as {old = "new"}')
    for name in ("overlap", "compare_every"):
        try:
            parse_duration_ms(fields.get(name), what=f"{where}.{name}")
        except InvalidRequest as error:
            raise InvalidConfig(str(error), setting=f"{where}.{name}") from None
    return {
        **fields,
        "cursor": fields.get("cursor") or None,
        "exclude_columns": tuple(fields.get("exclude_columns", ())),
    }
