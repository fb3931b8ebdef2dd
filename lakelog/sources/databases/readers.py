"""What a database's source tells about its tables, and the readers for JDBC and for the folders of AWS DMS."""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cached_property
from typing import Any, ClassVar, Protocol, TypeVar

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.lake_context import LakeContext
from lakelog.errors import InvalidConfig, InvalidRequest
from lakelog.ingest.columns import clean_name, fold_name
from lakelog.ingest.files.detection import DMS_OPERATION
from lakelog.ingest.inputs.inference import infer_topic
from lakelog.ingest.inputs.opening import detect_format
from lakelog.ingest.messages.events import TableName
from lakelog.ingest.messages.kafka import DerivedTopic
from lakelog.model.mapping import DMS, RowMapping
from lakelog.model.names import quote_identifier
from lakelog.model.records import UNUSED_FIELD, format_ddl
from lakelog.model.text import format_count
from lakelog.model.topic_defaults import REPLICATE_OVER_JDBC
from lakelog.model.topic_log import TopicLog
from lakelog.model.widening import build_struct
from lakelog.sources.databases.config import FILE_TYPES, Database, matches
from lakelog.sources.files.directory import DirectorySource, sort_names
from lakelog.sources.jdbc import access, catalog, following
from lakelog.sources.jdbc.reading import JdbcTableReader
from lakelog.sources.jdbc.source import JdbcSource
from lakelog.sources.jdbc.survey import Survey, SurveyedSource
from lakelog.sources.protocol import Source
from lakelog.storage import frames

DEFAULT_SCHEMAS = (None, "public", "dbo")
T = TypeVar("T")


class Lakes(Protocol):
    """A lake whose Spark session starts on demand. ``started`` is the lake on Spark, once something has needed it."""

    started: LakeContext | None

    @property
    def cheapest(self) -> LakeContext:
        """The lake without a session if possible."""

    def start_spark(self) -> LakeContext:
        """Return the lake on Spark."""

    def for_each(self, items: Sequence[T], work: Callable[[Lakes, T], object]) -> None:
        """Call ``work`` for each item, possibly in threads that each have a lake with a session of its own."""

    def list_running_elsewhere(self, topics: Collection[str]) -> list[str]:
        """List those of the topics that another process is running."""


class DatabaseSource(Source):
    """A source that only a database's reader makes."""

    KIND: ClassVar[str] = "database"
    SETTINGS: ClassVar[Mapping[str, Any]] = {}

    @classmethod
    def parse(cls, settings: Mapping[str, Any], where: str, folder: Any) -> Source:
        """Raise `InvalidConfig`."""
        raise InvalidConfig(f"{where} must be a section under [databases].")

    def list_waiting(self, log: TopicLog) -> None:
        """Return None, because a stream or a slot has the changes of all tables."""

    def check(self, topic: TopicContext) -> None:
        """Do nothing, because the reader has already read the stream or the slot."""


class DatabaseReader(ABC):
    """Finds and describes the tables of one database, during one command.

    Attributes:
        SETTINGS: Topic settings that this kind of source needs, unless the user chooses others.
        warnings: What the user should know about the database as a whole.
    """

    SETTINGS: ClassVar[Mapping[str, str]] = {}

    def __init__(self, database: Database, lakes: Lakes) -> None:
        self.database = database
        self.lakes = lakes
        self.warnings: dict[str, None] = {}

    @abstractmethod
    def list_tables(self) -> list[TableName]:
        """List the tables that are known so far, including excluded ones."""

    def is_default(self, table: TableName) -> bool:
        """Return whether a table is in the default schema."""
        return table.schema in DEFAULT_SCHEMAS

    @abstractmethod
    def describe(self, table: TableName) -> DerivedTopic:
        """Derive the topic for a table, or raise an `Invalid` error that says how to fix the table's settings."""

    @abstractmethod
    def open_source(self, table: TableName, topic: str) -> Source:
        """Return the source that loads a table into its topic."""

    def require_access(self, table: TableName) -> None:
        """Raise an `Invalid` error if the source would hide some of a table."""
        return

    def has_columns(self, table: TableName, names: Sequence[str]) -> bool:
        """Return False if a table is known to lack one of these columns of its topic."""
        return True

    def list_comments(self, table: TableName) -> dict[str, str]:
        """Return the comments of a table's columns, by their names in the topic."""
        return {}

    def explain_absence(self, name: str) -> str | None:
        """Return why the source has something of this name that is not among its tables, or None."""
        return None

    def discover(self, topics: Mapping[TableName, str], *, writes: bool) -> Iterator[None]:
        """Yield each time that more tables may be known.

        ``topics`` are those to load, and may grow in between. Without ``writes``, nothing is loaded or stored.
        """
        yield

    def choose_key(self, table: TableName, primary_key: Sequence[str] = ()) -> list[str]:
        """Return the configured key columns, or else the source's, or else those that JDBC reports."""
        key = self.database.resolve(table).get("key_columns") or primary_key
        if not key and self.database.stream is not None and self.database.connection is not None:
            spark = self.lakes.start_spark().spark
            source = self.database.build_jdbc_source(table)
            key = catalog.find_table(spark, source.connection, source.table).key
        if not key:
            lacking = "key in its source" if self.database.stream else "primary key or unique index on NOT NULL columns"
            raise InvalidRequest(
                f"It has no {lacking}.",
                fix=f"Name unique columns with key_columns = [...] under {self.database.format_section(table)}, or list"
                " the table in exclude.",
            )
        return [clean_name(name) for name in key]


class JdbcReader(DatabaseReader):
    """Reads the catalog once. For a database with an unknown catalog, the tables are those named in ``include``."""

    SETTINGS: ClassVar[Mapping[str, str]] = REPLICATE_OVER_JDBC

    @cached_property
    def _tables(self) -> dict[TableName, catalog.SourceTable]:
        spark = self.lakes.start_spark().spark
        connection = self.database.connection
        assert connection is not None
        found = catalog.list_tables(spark, connection)
        if found is None:
            names = self.database.section.get("include", ["*"])
            if any(re.search(r"[*?]", name) for name in names):
                raise InvalidRequest(
                    f"{connection}: tables are discovered only in PostgreSQL, MySQL and MariaDB.",
                    fix="List each table in include, without patterns, and set its key_columns.",
                )
            found = [catalog.find_table(spark, connection, name) for name in names]
        return {item.table: item for item in found}

    @cached_property
    def _survey(self) -> Survey:
        return Survey(self.lakes.start_spark())

    def list_tables(self) -> list[TableName]:
        """List the tables in the catalog."""
        return list(self._tables)

    def is_default(self, table: TableName) -> bool:
        """Return whether a table is in PostgreSQL's public schema, or in the database of a MySQL URL."""
        return self._tables[table].is_default

    def require_access(self, table: TableName) -> None:
        """Check the user's privileges and row-level security."""
        access.require_access(self.open_table(table), self._tables[table])

    def has_columns(self, table: TableName, names: Sequence[str]) -> bool:
        """Look the columns up in the catalog."""
        renamed = self.open_table(table).rename_columns
        present = {fold_name(renamed.get(column.name, column.name)) for column in self._tables[table].columns}
        return present.issuperset(map(fold_name, names))

    def list_comments(self, table: TableName) -> dict[str, str]:
        """Return the comments in the catalog."""
        columns = JdbcTableReader(self.lakes.start_spark().spark, self.open_table(table)).columns
        return {column.name: column.described.comment for column in columns if column.described.comment}

    def explain_absence(self, name: str) -> str | None:
        """Recognize views and partitions."""
        assert self.database.connection is not None
        found = catalog.list_tables(self.lakes.start_spark().spark, self.database.connection, name) or []
        if not any(matches(name, item.table) for item in found):
            return None
        return (
            f"{name} is a view, a partition or another relation that is not replicated as a table. Give it a topic"
            " with a JDBC source of its own (see docs/guides/databases.md#one-table-or-view)."
        )

    def describe(self, table: TableName) -> DerivedTopic:
        """Derive the topic from the catalog."""
        reader = JdbcTableReader(self.lakes.start_spark().spark, self.open_table(table))
        following.require_exclusions(reader, None)
        names = {clean_name(column.source): column.name for column in reader.columns}
        read = {column.source for column in reader.columns}
        unique = next((key for key in reader.table.keys if read.issuperset(key)), reader.table.key)
        key = [names.get(name, name) for name in self.choose_key(table, unique)]
        types = {column.name: column.type.ddl for column in reader.columns}
        if unknown := [name for name in key if name not in types]:
            raise InvalidRequest(
                f"Its key column {unknown[0]} does not exist or is excluded. Columns: {', '.join(types)}.",
                fix=f"Set key_columns under {self.database.format_section(table)}.",
            )
        if count := reader.count_repeated_keys(key):
            raise InvalidRequest(
                f"Its key_columns ({', '.join(key)}) are not unique: {format_count(count, 'key')} would have several"
                " rows.",
                fix=f"Name more columns under {self.database.format_section(table)}, or list the table in exclude.",
            )
        misfits = reader.find_misfits()
        types |= dict.fromkeys(misfits, "string")
        warning = f"These columns have values that DECIMAL(38,18) cannot hold, and are STRING: {', '.join(misfits)}."
        value = {name: ddl for name, ddl in types.items() if name not in key} or {UNUSED_FIELD: "boolean"}
        key_ddl, value_ddl = (
            ", ".join(f"{quote_identifier(name)} {ddl}" for name, ddl in side.items())
            for side in ({name: types[name] for name in key}, value)
        )
        return DerivedTopic(key_ddl, value_ddl, {}, (warning,) if misfits else ())

    def open_source(self, table: TableName, topic: str) -> Source:
        """Return the source that queries the table."""
        source = SurveyedSource(**vars(self.open_table(table)), survey=self._survey)
        self._survey.add(source)
        return source

    def open_table(self, table: TableName) -> JdbcSource:
        """Return a JDBC source. A table without the database's cursor column is read whole."""
        source = self.database.build_jdbc_source(table)
        described = self._tables[table]
        is_shared = not any("cursor" in section for section in self.database.find_overrides(table))
        if is_shared and all(column.name != source.cursor for column in described.columns):
            source = replace(source, cursor=None)
        return replace(source, described=described)


class DmsReader(DatabaseReader):
    """Finds the folders ``SCHEMA/TABLE`` that AWS DMS writes. Each is an ordinary directory source."""

    @cached_property
    def _folders(self) -> dict[TableName, tuple[str, list[str]]]:
        """The folder and the file names of each table."""
        root = self._root
        folders = dict[TableName, tuple[str, list[str]]]()
        for file in replace(root, recursive=True).list_finished():
            parts = file.name.split("/")[:-1]
            # DMS may partition the change files by date.
            while len(parts) > 1 and re.fullmatch(r"[\d_-]+", parts[-1]):
                parts.pop()
            if not parts:
                self.warnings[f"Files directly in {root.directory} belong to no table, and were not loaded."] = None
            elif not parts[-1].startswith("awsdms_"):
                table = TableName(None, parts[-2] if len(parts) > 1 else None, parts[-1])
                folders.setdefault(table, ("/".join([root.directory, *parts]), []))[1].append(file.path)
        return folders

    @property
    def _root(self) -> DirectorySource:
        assert isinstance(self.database.stream, DirectorySource)
        return self.database.stream

    def list_tables(self) -> list[TableName]:
        """List the tables that have files."""
        return list(self._folders)

    def describe(self, table: TableName) -> DerivedTopic:
        """Derive the topic from the files of the full load, or else from the first change file."""
        key = self.choose_key(table)
        source = self.open_source(table, "")
        spark = self.lakes.start_spark().spark
        paths = sort_names(self._folders[table][1], source)
        paths = list(filter(source.mapping.is_full_load, paths)) or paths[:1]
        options: dict[str, Any] = dict(source.files)
        if detect_format(paths, options.get("format")) == "csv":
            options.setdefault("null", "NULL")
        derived = infer_topic(spark, paths, key, None, **options)
        fields: Any = frames.parse_type(spark, derived.value, what="value")
        value = {field.name: field.dataType for field in fields if field.name != DMS_OPERATION}
        return replace(derived, value=format_ddl(build_struct(value)) if value else f"{UNUSED_FIELD} BOOLEAN")

    def open_source(self, table: TableName, topic: str) -> DirectorySource:
        """Return the source for the table's folder."""
        options = self.database.resolve(table)
        source = replace(
            self._root,
            directory=self._folders[table][0],
            name=f"{self.database.identity}/{table}",
            recursive=True,
            mapping=RowMapping.of(where=options.get("where"), preset=DMS),
        )
        return source.override({name: value for name, value in options.items() if name in FILE_TYPES})
