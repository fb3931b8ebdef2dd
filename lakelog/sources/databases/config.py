"""A ``[databases.NAME]`` section of lakelog.toml: its source, its tables and the names of their topics. No I/O."""

from __future__ import annotations

import fnmatch
import re
import unicodedata
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any

from lakelog.errors import InvalidConfig, InvalidRequest
from lakelog.ingest.messages.decoding import Decoding
from lakelog.ingest.messages.events import TableName
from lakelog.ingest.options import FILE_OPTIONS
from lakelog.model.mapping import DMS, RowMapping
from lakelog.model.names import RESERVED_SUFFIXES, check_topic_name
from lakelog.model.toml_tables import NonEmpty, SettingType, flatten_table, validate_table
from lakelog.sources.files.directory import DirectorySource
from lakelog.sources.jdbc.connection import CONNECTION_SETTINGS, JdbcConnection
from lakelog.sources.jdbc.settings import READ_SETTINGS, Replica
from lakelog.sources.jdbc.source import JdbcSource, parse_read_settings
from lakelog.sources.kafka.source import KafkaSource

# The topic setting that ties a topic to its table.
REPLICA_OF = "replica.of"

# The settings that a database gives all its tables, and that a table's own section can replace.
SHARED_TYPES: Mapping[str, SettingType] = {
    "key_columns": list,
    "partitions": int,
    "settings": dict,
    "allow_row_security": bool,
}
TABLE_TYPES: Mapping[str, SettingType] = {"topic": NonEmpty, "types": dict, "where": NonEmpty}
DATABASE_TYPES: Mapping[str, SettingType] = {
    **CONNECTION_SETTINGS,
    **{"include": list, "exclude": list, "prefix": str, "tables": dict, "name": NonEmpty},
}
FILE_TYPES = {name: option.setting_type for name, option in FILE_OPTIONS.items()}
STREAM_TYPES: dict[str, SettingType] = {"decode": (str, dict), "skip_unreadable": bool}
# For each kind of source, the further settings of the database, and those that it shares with its tables.
KIND_TYPES: Mapping[str, tuple[Mapping[str, SettingType], Mapping[str, SettingType]]] = {
    "jdbc": ({"slot": NonEmpty}, READ_SETTINGS),
    "kafka": (
        {"kafka": NonEmpty, "bootstrap_servers": NonEmpty, "max_offsets": int, "fail_on_data_loss": bool}
        | STREAM_TYPES,
        {},
    ),
    "directory": ({"directory": NonEmpty, "pattern": NonEmpty, "recursive": bool} | STREAM_TYPES, {}),
    DMS: ({"directory": NonEmpty, "pattern": NonEmpty, "preset": str}, FILE_TYPES),
}


@dataclass(frozen=True)
class Database:
    """One source of many tables.

    Attributes:
        kind: ``jdbc``, ``kafka``, ``directory`` for files of messages, or ``dms`` for a folder per table.
        connection: How to reach the database. Beside a stream, it serves comparisons and tells missing keys.
        stream: The Kafka topics or the directory, unless the kind is ``jdbc``.
        section: The validated section, with its ``settings`` by their dotted names.
    """

    name: str
    kind: str
    connection: JdbcConnection | None
    stream: KafkaSource | DirectorySource | None
    section: Mapping[str, Any]

    @property
    def identity(self) -> str:
        """The name under which the stream's position is stored. A new one reads the stream again."""
        return str(self.section.get("name", self.name))

    def includes(self, table: TableName) -> bool:
        """Return whether ``include`` and ``exclude`` choose a table."""
        is_included = any(matches(pattern, table) for pattern in self.section.get("include", ["*"]))
        return is_included and not any(matches(pattern, table) for pattern in self.section.get("exclude", ()))

    def list_patterns(self) -> list[str]:
        """List the names and patterns that are meant to match a table."""
        return [*self.section.get("include", ()), *self.section.get("tables", ())]

    def find_overrides(self, table: TableName) -> list[Mapping[str, Any]]:
        """List the sections under ``tables`` that match a table: patterns in file order, then its exact names."""
        found = [item for item in self.section.get("tables", {}).items() if matches(item[0], table)]
        return [section for _, section in sorted(found, key=lambda item: item[0] in _list_names(table))]

    def resolve(self, table: TableName) -> dict[str, Any]:
        """Return a table's settings: the database's, replaced by its own."""
        shared = {**SHARED_TYPES, **KIND_TYPES[self.kind][1]}
        options = {name: value for name, value in self.section.items() if name in shared}
        for section in self.find_overrides(table):
            options |= {**section, "settings": {**options["settings"], **section["settings"]}}
        return options

    def name_topic(self, table: TableName, *, is_default: bool) -> str:
        """Return the name of a table's topic. A table outside the default schema has that schema in its name."""
        if chosen := self.resolve(table).get("topic"):
            return str(chosen)
        parts = [table.name] if is_default else [table.schema or "", table.name]
        letters = unicodedata.normalize("NFKD", "_".join(parts)).lower()
        name = re.sub("[^a-z0-9_]+", "_", "".join(c for c in letters if not unicodedata.combining(c))).strip("_")
        name = self.section.get("prefix", "") + name if name else ""
        if name and (not name[0].isalpha() or name.startswith("lakelog_")):
            name = f"t_{name}"
        return f"{name}_table" if name.endswith(RESERVED_SUFFIXES) else name

    def label(self, table: TableName) -> str:
        """Return the value of ``replica.of`` for a table."""
        return f"{self.name}/{table}"

    def format_section(self, table: TableName) -> str:
        """Return the header of a table's section in lakelog.toml."""
        name = str(table).replace("\\", "\\\\").replace('"', '\\"')
        return f'[databases.{self.name}.tables."{name}"]'

    def watch(self) -> Database:
        """Return the database as a continuous run reads it. The feed of a Kafka stream asks the broker itself."""
        if isinstance(self.stream, DirectorySource):
            return replace(self, stream=self.stream.watch(is_continuous=True))
        return self

    def build_jdbc_source(self, table: TableName) -> JdbcSource:
        """Return the source that reads a table through `connection`."""
        assert self.connection is not None
        options = self.resolve(table)
        name = ".".join(filter(None, (table.schema or table.database, table.name)))
        fields = parse_read_settings(options, f"databases.{self.name}")
        mapping = RowMapping.of(where=options.get("where"))
        replica = Replica(self.format_section(table), options.get("types", {}))
        return JdbcSource(self.connection, name, f"{self.identity}/{name}", mapping=mapping, replica=replica, **fields)


def matches(pattern: str, table: TableName) -> bool:
    """Return whether a name or a shell pattern fits a table, with or without its schema. Case matters."""
    return any(name == pattern or fnmatch.fnmatchcase(name, pattern) for name in _list_names(table))


def _list_names(table: TableName) -> list[str]:
    parts = [part for part in table if part]
    return [".".join(parts[start:]) for start in range(len(parts))]


def parse_database(
    name: str,
    section: Any,
    file: object,
    folder: Any,
    parse_settings: Callable[[Mapping[str, Any], str], dict[str, Any]],
) -> Database:
    """Parse a section.

    Args:
        file: The file to name in errors.
        folder: The base of relative paths.
        parse_settings: Returns the topic settings in a section, given the section and its dotted name.
    """
    path = f"databases.{name}"
    where = f"{file}: {path}"
    if not re.fullmatch(r"[\w-]+", name):
        raise InvalidConfig(f"{where}: use only letters, digits, _ and - in the name of a database.", setting=path)
    kind = _choose_kind(section, where)
    own, per_table = KIND_TYPES[kind]
    _validate(section, {**DATABASE_TYPES, **own, **SHARED_TYPES, **per_table}, kind, where)
    for setting in ("exclude_columns", "rename_columns"):
        if setting in section:
            raise InvalidConfig(f"{where}.{setting} belongs in a table's section, such as [{path}.tables.orders].")
    if not re.fullmatch(r"([a-z][a-z0-9_]*)?", section.get("prefix", "")):
        raise InvalidConfig(
            f"{where}.prefix: {section['prefix']!r} cannot start a topic name.",
            fix="Use lower-case letters, digits and _.",
            setting=f"{path}.prefix",
        )
    if "slot" in section and not section["jdbc"].startswith("jdbc:postgresql:"):
        raise InvalidConfig(f"{where}.slot applies only to PostgreSQL.", fix="Remove it.", setting=f"{path}.slot")
    if not re.fullmatch(r"[a-z0-9_]{1,63}", section.get("slot", "slot")):
        raise InvalidConfig(
            f"{where}.slot: {section['slot']!r} cannot name a slot.",
            fix="Use up to 63 lower-case letters, digits and _.",
            setting=f"{path}.slot",
        )
    tables = {}
    for pattern, table in section.get("tables", {}).items():
        _validate(table, {**TABLE_TYPES, **SHARED_TYPES, **per_table}, kind, f"{where}.tables.{pattern}")
        tables[pattern] = {**table, "settings": parse_settings(table, f"{path}.tables.{pattern}")}
    parsed = {**section, "tables": tables, "settings": parse_settings(section, path)}
    options = dict(flatten_table(section.get("options", {})))
    connection = None
    if "jdbc" in section:
        own_options = {option: value for option, value in options.items() if not option.startswith("kafka.")}
        connection = JdbcConnection.parse({**section, "options": own_options}, where)
        options = {option: value for option, value in options.items() if option not in own_options}
    return Database(name, kind, connection, _parse_stream(kind, {**section, "options": options}, where, folder), parsed)


def _choose_kind(section: Any, where: str) -> str:
    if not isinstance(section, Mapping):
        raise InvalidConfig(f"{where} must be a table.", setting=where)
    kinds = [kind for kind in ("kafka", "directory") if kind in section] or (["jdbc"] if "jdbc" in section else [])
    if len(kinds) != 1:
        raise InvalidConfig(f"{where} needs exactly one of jdbc, kafka and directory as its source.", setting=where)
    if kinds == ["directory"] and "preset" in section:
        RowMapping.of(preset=section["preset"], prefix=f"{where}.")
        return DMS
    if kinds != ["jdbc"] and "decode" not in section:
        alternative = ', or preset = "dms" for a folder per table' if kinds == ["directory"] else ""
        raise InvalidConfig(
            f'{where} needs the format of its messages, such as decode = "debezium"{alternative}.', setting=where
        )
    return kinds[0]


def _validate(section: Any, types: Mapping[str, SettingType], kind: str, where: str) -> None:
    others = {name for pair in KIND_TYPES.values() for names in pair for name in names}
    if isinstance(section, Mapping):
        for name in section:
            if name in others and name not in types:
                raise InvalidConfig(
                    f"{where}.{name} does not apply here to a {kind} source.", setting=f"{where}.{name}"
                )
    validate_table(section, types, where)
    for name in ("include", "exclude", "key_columns"):
        if not all(type(item) is str and item for item in section.get(name, ())):
            raise InvalidConfig(f"{where}.{name} must be a list of names, got {section[name]!r}.", setting=where)
    if not all(type(ddl) is str for ddl in section.get("types", {}).values()):
        raise InvalidConfig(f'{where}.types must be a table such as {{amount = "STRING"}}.', setting=where)
    if not 1 <= section.get("partitions", 1) <= 10_000:
        raise InvalidConfig(f"{where}.partitions={section['partitions']} must be from 1 to 10000.", setting=where)
    parse_read_settings(section, where)
    RowMapping.of(where=section.get("where"), prefix=f"{where}.")
    try:
        check_topic_name(section.get("topic", "t"))
    except InvalidRequest as error:
        raise InvalidConfig(f"{where}.topic: {error}", setting=f"{where}.topic") from None


def _parse_stream(
    kind: str, section: Mapping[str, Any], where: str, folder: Any
) -> KafkaSource | DirectorySource | None:
    if kind == "jdbc":
        return None
    stream: KafkaSource | DirectorySource
    if kind == "kafka":
        settings = {name: section[name] for name in KafkaSource.SETTINGS if name in section}
        stream = KafkaSource.parse({**settings, "kafka": re.sub("[*?]", "_", section["kafka"])}, where, folder)
        stream = replace(stream, topic=section["kafka"])
    else:
        names = ("directory", "pattern", "recursive", "decode")
        stream = DirectorySource.parse({name: section[name] for name in names if name in section}, where, folder)
    if kind != DMS:
        assert isinstance(stream.decode, Mapping)
        if not Decoding(stream.decode).value_format.has_changes or "table" in stream.decode:
            raise InvalidConfig(
                f"{where}.decode must be a format of change events, such as debezium, without the option table.",
                fix="Choose tables with include and exclude.",
                setting=f"{where}.decode",
            )
    return stream
