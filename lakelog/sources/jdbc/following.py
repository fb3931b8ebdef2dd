"""Keep a topic's columns in step with its table's.

New columns and wider types are added in place. For a renamed column, a wider key or any other type, a database's
replica is rebuilt. A topic that the user declared is not, and its load names the change.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from lakelog.api.binding.context import TopicContext
from lakelog.api.operations.topics.configuration import configure_topic
from lakelog.errors import InvalidConfig
from lakelog.ingest.columns import fold_name, list_names
from lakelog.ingest.inputs.tabular import flatten_type, flatten_types
from lakelog.maintenance import configure
from lakelog.model.records import format_ddl
from lakelog.model.spark_functions import F
from lakelog.model.widening import advise_on_views, build_struct, find_common_type, plan_type_changes
from lakelog.sources.jdbc import rebuild
from lakelog.sources.jdbc.reading import JdbcColumn, JdbcTableReader
from lakelog.sources.jdbc.state import ReadState, hash_layout
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql import DataFrame
    from pyspark.sql.types import DataType

# A column is read in these types on request, whatever its own is.
ADAPTED_TYPES = ("string", "variant", "boolean")


@dataclass
class ColumnChanges:
    """How a topic's columns must change.

    Attributes:
        widened: The new type of each value column that can be added or widened in place.
        renamed: The new name of each renamed column.
        retyped: The new type of each other column that needs one, by its present name.
    """

    widened: dict[str, DataType] = field(default_factory=dict)
    renamed: dict[str, str] = field(default_factory=dict)
    retyped: dict[str, DataType] = field(default_factory=dict)

    def describe_rebuild(self, topic: TopicContext) -> str:
        """Describe the changes that cannot be made in place, or return nothing."""
        types = flatten_types(topic.types)
        renames = [f"{old} is now named {new}" for old, new in self.renamed.items()]
        retypes = [
            f"{name} changed from {types[name].simpleString().upper()} to {new.simpleString().upper()}"
            for name, new in self.retyped.items()
        ]
        return ", ".join([*renames, *retypes])


def is_following(topic: TopicContext, reader: JdbcTableReader) -> bool:
    """Return whether a topic takes the table's columns as they are."""
    is_flat = not reader.source.mapping.select and topic.types.value.typeName() == "struct"
    return is_flat and topic.config.text("unknown.columns") == "add"


def can_rebuild(topic: TopicContext, reader: JdbcTableReader) -> bool:
    """Return whether lakelog manages a topic's types."""
    return reader.source.replica is not None and is_following(topic, reader) and topic.types.key.typeName() == "struct"


def require_exclusions(reader: JdbcTableReader, last: ReadState | None) -> None:
    """Raise `InvalidConfig` if the table lacks an excluded column, unless that has been dropped since a load.

    With a mistyped or renamed one, a column that was meant to stay behind would be copied.
    """
    excluded = {} if last is None else last.excluded or {}
    known = () if last is None else last.columns or ()
    added = [column.described.position for column in reader.columns if column.name not in known]
    for name in reader.missing_exclusions:
        # Only PostgreSQL keeps the position of a renamed column.
        may_be_renamed = excluded.get(name) in added if reader.table.identity else excluded.get(name) and added
        if last is None or name not in excluded or may_be_renamed or (added and last.identity != reader.table.identity):
            reader.find_column(name, "exclude_columns")


def follow_columns(
    topic: TopicContext, reader: JdbcTableReader, last: ReadState | None, misfits: Collection[str] = ()
) -> dict[str, int]:
    """Give a topic the table's columns, if it follows them, and return the warnings.

    ``misfits`` are columns that must become text, because their usual type cannot hold a value.
    """
    if not is_following(topic, reader):
        return {}
    warnings = {}
    changes = plan_changes(topic, reader, last, misfits)
    if can_rebuild(topic, reader) and (description := changes.describe_rebuild(topic)):
        assert reader.source.replica is not None
        reason = f"In {reader.table.table}, {description}"
        rebuild.rebuild_topic(topic, changes.renamed, changes.retyped, reason, reader.source.replica.section)
        warnings[f"{reason}. {rebuild.NOTICE}"] = 0
        changes = plan_changes(topic, reader, last)
    if changes.widened:
        value = build_struct(flatten_type("value", topic.types.value) | changes.widened)
        warnings |= dict.fromkeys(advise_on_views(topic.types.value, value), 0)
        configure_topic(topic, value=format_ddl(value))
    _follow_comments(topic, reader)
    return warnings


def _follow_comments(topic: TopicContext, reader: JdbcTableReader) -> None:
    """Store the columns' comments. In a topic that the user declared, those that it has stay."""
    names = {fold_name(name): name for name in flatten_types(topic.types)}
    stored = topic.log.comments
    comments = {
        name: column.described.comment
        for column in reader.columns
        if column.described.comment and (name := names.get(fold_name(column.name)))
        if stored.get(name) != column.described.comment and (reader.source.replica is not None or name not in stored)
    }
    if comments:
        configure.add_comments(topic.log, comments)
        topic.refresh()


def plan_changes(
    topic: TopicContext, reader: JdbcTableReader, last: ReadState | None, misfits: Collection[str] = ()
) -> ColumnChanges:
    """Compare the table's columns with the topic's and with those of the last load.

    A type that the user chose stays for as long as the table's stays. Scans the table if a column has just got a type
    that may not hold its values.
    """
    types = flatten_types(topic.types)
    key = list_names("key", topic.types.key)
    changes = ColumnChanges(renamed=_find_renames(reader, last, types, key) if can_rebuild(topic, reader) else {})
    names = {fold_name(changes.renamed.get(name, name)): name for name in types}
    chosen = {} if reader.source.replica is None else reader.source.replica.types
    string = frames.parse_type(topic.spark, "STRING", what="value")
    doubtful = {}
    for column in reader.columns:
        name = names.get(fold_name(column.name))
        if column.name in misfits or (name is not None and chosen.get(column.name, "").upper() == "STRING"):
            if name is not None and types[name] != string and column.type.ddl != "binary":
                changes.retyped[name] = string
            continue
        if name is not None and format_ddl(types[name]) == column.type.ddl:
            continue
        wanted = frames.parse_type(topic.spark, column.type.ddl, what="value")
        if name is None:
            changes.widened[column.name] = wanted
        elif name not in key and not column.type.misfit and _widens(types[name], wanted):
            changes.widened[name] = wanted
        elif column.name in chosen or not _follows_new_type(reader, last, column, name, types[name], name in key):
            continue
        elif (common := find_common_type(types[name], wanted)) == types[name]:
            continue
        elif common is not None and name not in key:
            changes.widened[name] = common
        else:
            changes.retyped[name] = common or wanted
        if column.type.misfit:
            doubtful[column.name] = name
    if doubtful:
        for found in doubtful.keys() & reader.find_misfits():
            if (name := doubtful[found]) is None:
                changes.widened[found] = string
            else:
                changes.widened.pop(name, None)
                changes.retyped.pop(name, None)
                if types[name] != string:
                    changes.retyped[name] = string
    return changes


def _widens(old: DataType, new: DataType) -> bool:
    with contextlib.suppress(InvalidConfig):
        plan_type_changes(old, new)
        return True
    return False


def _follows_new_type(
    reader: JdbcTableReader, last: ReadState | None, column: JdbcColumn, name: str, stored: DataType, is_key: bool
) -> bool:
    """Return whether a column's type has changed since the last load, and the topic's was not chosen on purpose."""
    if last is None or (last.columns is None and last.layout == hash_layout(reader)):
        return False
    earlier = {fold_name(other): entry["type"] for other, entry in (last.columns or {}).items()}.get(fold_name(name))
    if earlier == column.type.ddl:
        return False
    # A new column has the name of one that was dropped, and the topic still has that one's type.
    if earlier is None and last.columns is not None and reader.source.replica is not None and not is_key:
        return True
    ddl = format_ddl(stored)
    # Text holds every key, and another type might not hold those that were deleted.
    if ddl == "string" and is_key:
        return column.type.ddl == "binary"
    return ddl not in ADAPTED_TYPES or ddl == earlier


def _find_renames(
    reader: JdbcTableReader, last: ReadState | None, types: Mapping[str, DataType], key: Collection[str]
) -> dict[str, str]:
    """Find the new columns that have the position of a column which the last load read and the table now lacks."""
    if last is None or last.columns is None or last.identity != reader.table.identity:
        return {}
    stored = {fold_name(name): name for name in types}
    present = {fold_name(column.name) for column in reader.columns}
    gone = {
        entry["position"]: (stored[fold_name(name)], entry["type"])
        for name, entry in last.columns.items()
        if fold_name(name) in stored and fold_name(name) not in present
    }
    renames = {}
    for index, column in enumerate(reader.columns):
        if fold_name(column.name) in stored or not column.described.position or column.described.position not in gone:
            continue
        name, ddl = gone[column.described.position]
        # MySQL renumbers its columns, so dropping the last one and adding another looks like a rename.
        is_followed = any(fold_name(later.name) in stored for later in reader.columns[index + 1 :])
        if reader.table.identity is not None or name in key or (ddl == column.type.ddl and is_followed):
            renames[name] = column.name
    return renames


def list_dropped_columns(topic: TopicContext, reader: JdbcTableReader) -> list[str]:
    """List the topic's value columns that the table lacks."""
    if reader.source.mapping.select or topic.types.value.typeName() != "struct":
        return []
    present = {fold_name(column.name) for column in reader.columns}
    return [name for name in list_names("value", topic.types.value) if fold_name(name) not in present]


def add_nulls(topic: TopicContext, rows: DataFrame, names: list[str]) -> DataFrame:
    """Add value columns of the topic as NULL."""
    types = flatten_types(topic.types)
    return rows.select("*", *(F.lit(None).cast(types[name]).alias(name) for name in names))
