"""Give the published table the topic's columns, and keep the rest of its definition.

A rewrite changes any columns in one commit, but Delta drops NOT NULL, clustering, identities and generation expressions
with it. A table that has those, or columns of its own, is altered in place. `plan` refuses what neither way can do.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from lakelog.errors import InvalidConfig, Refused
from lakelog.latest import evolution
from lakelog.model.comments import walk_fields
from lakelog.model.names import quote_identifier, quote_literal
from lakelog.model.records import format_ddl
from lakelog.model.topic_log import TopicLog
from lakelog.model.warning import log_warning
from lakelog.model.widening import Change, plan_type_changes
from lakelog.publishing import columns
from lakelog.publishing.conversion import (
    Conversion,
    fold_name,
    has_char,
    has_required_parts,
    index_fields,
    to_topic_type,
)
from lakelog.publishing.definition import DECLARED_TYPE, DEFAULT, Definition
from lakelog.publishing.ownership import Predecessor, list_time_columns
from lakelog.publishing.state import Cursor
from lakelog.publishing.target import TIME_SETTING, get_time_column
from lakelog.storage import own_session, table_properties, tables
from lakelog.storage.catalog import skip_if_restricted
from lakelog.storage.commits import build_tag_conf, create_commit_tag
from lakelog.storage.statement import lock_for_commit, override_conf, small_statement
from lakelog.storage.table_properties import PREFIX

if TYPE_CHECKING:
    from pyspark.sql.types import StructType

REJECTED = "PUBLISH_REJECTED"
WHOLE_HISTORY = 1_000_000
TYPE_WIDENING = "delta.enableTypeWidening"
# Set while a table has the type widening feature only for a change by lakelog. Many readers lack that feature.
BORROWED_WIDENING = f"{PREFIX}widening"
# Delta refuses to widen a column that a CHECK constraint reads, although the values stay the same.
KEEP_CONSTRAINTS_CONF = {"spark.databricks.delta.alterTable.changeColumn.checkExpressions": "false"}


@dataclass(frozen=True)
class Alteration:
    """What a table needs, in its own spelling of the names.

    Attributes:
        changes: The columns and fields to add or widen.
        dropped: The columns to drop.
        retyped: The columns that get a type that is not wider.
        renamed: The new names of columns. The other attributes use those.
        rewrite: Whether to rewrite the table. Otherwise it is altered in place.
    """

    changes: list[Change]
    dropped: list[str]
    retyped: list[str]
    renamed: Mapping[str, str]
    rewrite: bool = False

    @property
    def widened(self) -> list[Change]:
        """The changes of existing columns and fields."""
        return [change for change in self.changes if not change.added]


def require_writable(log: TopicLog, definition: Definition, predecessor: Predecessor | None) -> None:
    """Raise `Refused` if a rule of the table would reject the topic's changes whatever their values."""
    if definition.is_enabled("delta.appendOnly"):
        raise _refuse(log, definition, "it has delta.appendOnly=true, so no row could be updated", "Unset it")
    keys = {fold_name(field.name) for field in Conversion(columns.select_types(log), definition.schema).keys}
    written = index_fields(columns.build_table_schema(log))
    for name, identity in definition.identities.items():
        if fold_name(name) in written and not (identity.accepts_values and fold_name(name) in keys):
            problem = f"{name} is an identity column, which the topic could not write"
            raise _refuse(log, definition, problem, "Use a topic without that column")
    # The columns of a predecessor are renamed or dropped.
    known = {*written, *_fold_former(predecessor)}
    for name, field in index_fields(definition.schema).items():
        is_required = name not in known and not field.nullable and DEFAULT not in field.metadata
        if is_required and field.name not in definition.computed:
            problem = f"its column {field.name} is NOT NULL, but is not in the topic"
            raise _refuse(log, definition, problem, "Add it to the topic, or give it a default")


def require_unused(log: TopicLog, definition: Definition, known: Collection[str]) -> None:
    """Raise `Refused` if a column of the topic that is not among the ``known`` ones would overwrite one of the user's.

    Cost: a scan of the table's column, if it has one of that name.
    """
    stored = index_fields(definition.schema)
    new = index_fields(columns.build_schema(columns.select_types(log))).keys() - set(map(fold_name, known))
    for name in sorted(stored[folded].name for folded in new & stored.keys()):
        if not _was_flag(log, definition, name) and _is_used(definition, name):
            problem = f"the topic's new column {name} would overwrite the table's own column of that name"
            raise _refuse(log, definition, problem, "Give one of them another name, leave one out")


def _was_flag(log: TopicLog, definition: Definition, name: str) -> bool:
    """Return whether a column is to flag deleted rows, as it did before soft deletes were turned off."""
    flag = columns.find_flag(log)
    if flag is None or fold_name(flag.name) != fold_name(name):
        return False
    return any(cursor.flag == str(flag) for cursor in _list_cursors(log, definition))


def _list_cursors(log: TopicLog, definition: Definition) -> list[Cursor]:
    commits = tables.read_history(log.spark, definition.table, WHOLE_HISTORY)
    return [cursor for cursor in map(Cursor.parse, commits) if cursor]


def require_own_time_column(log: TopicLog, definition: Definition) -> None:
    """Raise `Refused` if the time of a publish would overwrite values that lakelog has not written."""
    name = get_time_column(log)
    if (field := index_fields(definition.schema).get(fold_name(name))) is None:
        return
    if name in list_time_columns(log, definition.detail["id"]):
        return
    was_time_column = any(cursor.time_column == name for cursor in _list_cursors(log, definition))
    if not was_time_column and _is_used(definition, field.name):
        problem = f"{TIME_SETTING} would overwrite the table's own column {field.name}"
        raise _refuse(log, definition, problem, f"Give {TIME_SETTING} a new name, such as _published_at")


def _is_used(definition: Definition, name: str) -> bool:
    with tables.translate_errors(definition.table), small_statement(definition.spark):
        is_empty = definition.rows.filter(f"{quote_identifier(name)} IS NOT NULL").isEmpty()
    return not is_empty or name in definition.computed


def _fold_former(predecessor: Predecessor | None) -> set[str]:
    return set(map(fold_name, predecessor.columns)) if predecessor else set()


def plan(log: TopicLog, definition: Definition, predecessor: Predecessor | None, *, force: bool = False) -> Alteration:
    """Decide how the table gets the topic's columns. If it has them, or only lacks some, this reads nothing.

    Args:
        predecessor: The previous topic. Its columns may get any type, and are dropped if this topic lacks them.
        force: Whether any of the topic's columns may get another type.

    Raises:
        Refused: The table would lose a part of its definition (PUBLISH_REJECTED).
    """
    renames = predecessor.renames if predecessor else {}
    renamed = _match_renames(log, definition, renames)
    definition = replace(definition, renamed=renamed) if renamed else definition
    stored = index_fields(definition.schema)
    former = _fold_former(predecessor)
    changes = list[Change]()
    retyped = list[str]()
    for field in columns.build_table_schema(log).fields:
        if (existing := stored.pop(fold_name(field.name), None)) is None:
            changes.append(Change((field.name,), format_ddl(field.dataType), True))
            continue
        try:
            found = plan_type_changes(to_topic_type(existing.dataType), field.dataType, (field.name,))
        except InvalidConfig:
            if not force and fold_name(field.name) not in {*former, *map(fold_name, renames.values())}:
                types = f"{existing.dataType.simpleString()}, but the topic has {field.dataType.simpleString()}"
                problem = f"its column {existing.name} is {types}"
                raise _refuse(log, definition, problem, "Give both the same type") from None
            retyped.append(existing.name)
        else:
            # Spark pads a column by its declared type, which Delta does not update, so readers would not see the field.
            if has_char(existing.dataType) and (added := [change.path for change in found if change.added]):
                problem = f"Delta cannot add {'.'.join(added[0])} to the column {existing.name}, which has a CHAR field"
                raise _refuse(log, definition, problem, "Add it as a column of its own")
            changes += [replace(change, path=_respell(definition.schema, change.path)) for change in found]
    alteration = Alteration(changes, [field.name for name, field in stored.items() if name in former], retyped, renamed)
    # The stored rows have no value for a new key column, so each would be deleted and inserted again.
    keys = {fold_name(field.name) for field in Conversion(columns.select_types(log), definition.schema).keys}
    has_new_key = bool(former) and not keys <= index_fields(definition.schema).keys()
    if not (alteration.widened or alteration.dropped or retyped or renamed or has_new_key):
        return alteration
    _require_independent(log, definition, alteration)
    return replace(alteration, rewrite=_choose_rewrite(log, definition, alteration))


def _match_renames(log: TopicLog, definition: Definition, renames: Mapping[str, str]) -> dict[str, str]:
    """Return the renames that the table still needs. A name that both the table and the topic have keeps its column."""
    stored = index_fields(definition.schema)
    written = index_fields(columns.build_schema(columns.select_types(log)))
    gone = stored.keys() - written.keys()
    added = written.keys() - stored.keys()
    origins = {fold_name(new): fold_name(old) for old, new in renames.items() if fold_name(old) in gone}
    return {stored[old].name: written[new].name for new, old in origins.items() if new in added}


def _respell(schema: StructType, path: tuple[str, ...]) -> tuple[str, ...]:
    """Translate the topic's path of a field to the table's."""
    spellings = {tuple(map(fold_name, known)): known[-1] for known, _ in walk_fields(schema)}
    folded = tuple(map(fold_name, path))
    return tuple(spellings.get(folded[: depth + 1], name) for depth, name in enumerate(path))


def _require_independent(log: TopicLog, definition: Definition, alteration: Alteration) -> None:
    """Refuse to change a column that another part of the definition is built on."""
    changed = [change.path for change in alteration.widened]
    for path in changed + [(name,) for name in (*alteration.dropped, *alteration.retyped, *alteration.renamed)]:
        if generated := definition.list_generated_from(*path):
            problem = f"{'.'.join(path)} would change, but the column {generated[0]} is generated from it"
            raise _refuse(log, definition, problem, f"Drop {generated[0]}, which needs column mapping")
    for name in (*alteration.dropped, *alteration.renamed):
        if constraints := definition.list_constraints_on(name):
            fate = "renamed" if name in alteration.renamed else "dropped"
            problem = f"{name} would be {fate}, but the constraint {constraints[0]} checks it"
            raise _refuse(log, definition, problem, "Drop the constraint")
    for name in alteration.dropped:
        if name in definition.partitioned_by:
            raise _refuse(log, definition, f"{name} would be dropped, but it partitions the table", "Keep the column")
        if any(f"{column}.".startswith(f"{name}.") for column in definition.clustered_by):
            problem = f"{name} would be dropped, but it clusters the table"
            raise _refuse(log, definition, problem, "Change the clustering with ALTER TABLE … CLUSTER BY")


def _choose_rewrite(log: TopicLog, definition: Definition, alteration: Alteration) -> bool:
    conversion = Conversion(columns.select_types(log), definition.schema)
    new_keys = [field.name for field in conversion.keys if conversion.find(field) is None]
    removed = [*alteration.dropped, *alteration.renamed]
    if alteration.retyped or new_keys:
        need = f"{(alteration.retyped or new_keys)[0]} can only be replaced by rewriting the table"
        remedy = "Remove that from the table"
    elif removed and not definition.has_column_mapping:
        need = f"{removed[0]} can only be {'dropped' if alteration.dropped else 'renamed'} by rewriting the table"
        remedy = "Set its property delta.columnMapping.mode to 'name', so that it needs no rewrite"
    elif removed or definition.is_enabled(TYPE_WIDENING):
        return False
    else:
        return not _list_rewrite_losses(log, definition, alteration)
    if losses := _list_rewrite_losses(log, definition, alteration):
        raise _refuse(log, definition, f"{need}, which would lose {', '.join(losses)}", remedy)
    return True


def can_rewrite(log: TopicLog, definition: Definition, alteration: Alteration) -> bool:
    """Return whether a rewrite would keep all of the table's definition."""
    return not _list_rewrite_losses(log, definition, alteration)


def _list_rewrite_losses(log: TopicLog, definition: Definition, alteration: Alteration) -> list[str]:
    written = index_fields(columns.build_table_schema(log))
    changed = {change.path[0] for change in alteration.changes}
    losses = ["its clustering"] if definition.clustered_by else []
    # With column mapping, Delta treats a rewrite to another type as a column drop, which a change data feed forbids.
    has_new_type = alteration.retyped or changed.intersection(definition.schema.names)
    if has_new_type and definition.has_column_mapping and definition.is_enabled("delta.enableChangeDataFeed"):
        losses.append("its change data feed (delta.enableChangeDataFeed)")
    for name, field in index_fields(definition.schema).items():
        if field.name in alteration.dropped:
            continue
        if name not in written:
            losses.append(f"the column {field.name}")
        elif not field.nullable or has_required_parts(field.dataType):
            losses.append(f"NOT NULL in {field.name}")
        elif DECLARED_TYPE in field.metadata and field.name in changed:
            losses.append(f"the length limits in {field.name}")
        elif DEFAULT in field.metadata and field.name in alteration.retyped:
            losses.append(f"the default of {field.name}")
        elif field.name in definition.computed:
            losses.append(f"the generation of {field.name}")
    return losses


def _refuse(log: TopicLog, definition: Definition, problem: str, remedy: str) -> Refused:
    return Refused(
        f"{log.name} cannot be published to {definition.table}: {problem}. The table was not changed. {remedy}, or set"
        f" {log.target.setting} to another table.",
        name=REJECTED,
        table=str(definition.table),
    )


def alter(definition: Definition, alteration: Alteration) -> None:
    """Change the columns in place, with a commit for each. Repeating the plan completes an interrupted change."""
    spark = definition.spark
    table = definition.table
    drop_columns(definition, alteration.dropped)
    if not alteration.widened:
        evolution.apply(spark, table, alteration.changes)
        return
    has_constraints = any(definition.list_constraints_on(*change.path) for change in alteration.changes)
    borrows = not any(feature.startswith("typeWidening") for feature in definition.features)
    if borrows:
        table_properties.change(spark, table, {TYPE_WIDENING: "true", BORROWED_WIDENING: "true"})
    try:
        with (
            own_session.isolate(spark) if has_constraints else contextlib.nullcontext(spark) as session,
            lock_for_commit(session, table),
            override_conf(session, KEEP_CONSTRAINTS_CONF),
        ):
            evolution.apply(session, table, alteration.changes)
    except Exception:
        return_widening(Definition.read(spark, table))
        raise


def return_widening(definition: Definition) -> None:
    """Drop the type widening feature if `alter` added it. Delta rewrites the files that have the narrower types."""
    spark = definition.spark
    table = definition.table
    skipped = list[str]()
    if BORROWED_WIDENING not in definition.properties:
        return
    if any(feature.startswith("typeWidening") for feature in definition.features):
        with skip_if_restricted(skipped):
            _run_alter_table(definition, "DROP FEATURE typeWidening")
    for reason in skipped:
        log_warning("%s Its readers must now support Delta's type widening.", reason)
    table_properties.change(spark, table, {BORROWED_WIDENING: None})


def drop_columns(definition: Definition, names: list[str]) -> None:
    """Drop columns from a table with column mapping."""
    if names:
        _run_tagged(definition, f"DROP COLUMNS ({', '.join(map(quote_identifier, names))})")


def rename_columns(definition: Definition, names: Mapping[str, str]) -> None:
    """Rename columns of a table with column mapping, with a commit for each."""
    for old, new in names.items():
        _run_tagged(definition, f"RENAME COLUMN {quote_identifier(old)} TO {quote_identifier(new)}")


def _run_tagged(definition: Definition, clause: str) -> None:
    # Without the tag, this would count as a change by another writer.
    tag = create_commit_tag(json.dumps({"lakelog": "alter"}))
    spark = definition.spark
    with lock_for_commit(spark, definition.table), override_conf(spark, build_tag_conf(tag)):
        _run_alter_table(definition, clause)


def _run_alter_table(definition: Definition, clause: str) -> None:
    with lock_for_commit(definition.spark, definition.table), tables.translate_errors(definition.table):
        definition.spark.sql(f"ALTER TABLE {definition.table.sql()} {clause}")


def set_comments(log: TopicLog, definition: Definition) -> None:
    """Write the topic's comments that the table lacks, in one commit. Other columns keep theirs."""
    comments = index_comments(log)
    clauses = [
        f"{'.'.join(map(quote_identifier, path))} COMMENT {quote_literal(comment)}"
        for path, field in walk_fields(definition.schema)
        if (comment := comments.get(fold_name(".".join(path)))) is not None
        and comment != field.metadata.get("comment", "")
    ]
    if clauses:
        _run_alter_table(definition, f"ALTER COLUMN {', '.join(clauses)}")


def index_comments(log: TopicLog) -> dict[str, str]:
    """Return the topic's comments by `fold_name`."""
    return {fold_name(name): comment for name, comment in log.comments.items()}
