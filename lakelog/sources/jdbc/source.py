"""A JDBC source: parse its settings, and pass them to `lakelog.sources.jdbc.loading`, which reads it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from lakelog.errors import InvalidConfig, InvalidRequest
from lakelog.model.durations import parse_duration_ms
from lakelog.model.results import Taken
from lakelog.sources.jdbc.connection import JdbcConnection
from lakelog.sources.jdbc.settings import READ_SETTINGS, JdbcSettings
from lakelog.sources.protocol import ProgressCallback, ignore_progress

if TYPE_CHECKING:
    from lakelog.api.binding.context import TopicContext


@dataclass(frozen=True)
class JdbcSource(JdbcSettings):
    """A database table. Each load appends the rows that differ from the topic's."""

    @classmethod
    def parse(cls, settings: Mapping[str, Any], where: str, folder: Any) -> JdbcSource:
        """Build a source from its table in lakelog.toml."""
        connection = JdbcConnection.parse(settings, where)
        if "table" not in settings:
            raise InvalidConfig(f'{where} needs a table, such as table = "public.orders".', setting=where)
        return cls(connection, settings["table"], settings.get("name"), **parse_read_settings(settings, where))

    def check(self, topic: TopicContext) -> None:
        """Check that the table exists and that its columns can be read."""
        from lakelog.sources.jdbc.following import require_exclusions
        from lakelog.sources.jdbc.reading import JdbcTableReader
        from lakelog.sources.jdbc.state import read_last_state

        require_exclusions(JdbcTableReader(topic.spark, self), read_last_state(topic.log, self.identity))

    def append(self, topic: TopicContext, on_progress: ProgressCallback = ignore_progress) -> Taken:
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
