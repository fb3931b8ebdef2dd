"""Create a topic from an existing Delta table, and make that table the topic's published table.

The steps are: create the topic, append the rows in one commit, merge, and claim the table with a commit that changes no
row. Each is skipped if it is done, so repeating the call resumes it. Until the last, a publish refuses the table.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.lake_context import LakeContext
from lakelog.api.operations import merge
from lakelog.api.operations.appending.append import append_input
from lakelog.api.operations.topics import lifecycle
from lakelog.api.operations.topics.starting_over import delete_for_adoption
from lakelog.checks import adopted_keys
from lakelog.checks.column_defaults import DEFAULT
from lakelog.comparison.merge_history.commits import read_job_history
from lakelog.comparison.merge_history.review import require_applied, review_key
from lakelog.errors import NOTHING_WRITTEN, InvalidConfig, InvalidRequest, Refused
from lakelog.log.loads import Appends
from lakelog.metadata.adoption import ADOPTION_LOAD_PREFIX, Takeover
from lakelog.metadata.tail import read_log_end
from lakelog.model import config as settings
from lakelog.model import history_settings, soft_deletes, topic_defaults
from lakelog.model.arguments import validate_settings
from lakelog.model.column_settings import validate_column_settings, validate_flag, validate_history
from lakelog.model.config import TopicConfig
from lakelog.model.names import TableRef, check_topic_name
from lakelog.model.ordering import OrderingRule
from lakelog.model.records import Types, list_flat_columns
from lakelog.model.results import Adopted
from lakelog.model.soft_deletes import Flag
from lakelog.model.text import choose_hint
from lakelog.model.topic_properties import NEWEST_ADOPTED
from lakelog.publishing import adoption, ownership, publish, state, target
from lakelog.publishing.adoption import ExistingTable
from lakelog.publishing.conversion import to_topic_name
from lakelog.publishing.target import SETTING
from lakelog.storage import frames

HISTORY_START = (
    "The history starts with the table's current rows, so the events that the old job has applied leave no periods. To"
    " get those, load the events into a new topic that keeps its history."
)


def adopt(
    context: LakeContext,
    name: str,
    table: str | os.PathLike[str],
    *,
    key_columns: str | Sequence[str],
    order_by: str | Sequence[str] | None,
    partitions: int,
    config: Mapping[str, Any] | None,
    dry_run: bool,
    insert_only: str | Sequence[str] | None = None,
    change_only: str | Sequence[str] | None = None,
    source_types: Mapping[str, str] | None = None,
    publish_to: str | None = None,
    prepare: Callable[[TopicContext], None] | None = None,
    checks_key: bool = False,
) -> Adopted:
    """Adopt a table. See `Lake.adopt`.

    Args:
        source_types: The SQL types of the source's columns, for an ordering column that the table lacks.
        publish_to: Another value for ``publish.table``. The topic then starts from the table's rows, and never writes
            to that table.
        prepare: Called once the topic has the rows, and before any table is claimed or published.
        checks_key: Stop if the table's history shows that the old job matches rows on other columns.
    """
    check_topic_name(name)
    lifecycle.validate_partitions(partitions)
    keys = _split_names(key_columns, "key_columns")
    given = settings.parse(validate_settings(config or {}))
    if not keys:
        raise InvalidRequest(f"Name the columns that identify a row in {choose_hint('key_columns=', '--key-columns')}.")
    if SETTING in given:
        raise InvalidConfig(f"The adopted table becomes the published table. Leave out {SETTING}.", setting=SETTING)
    location = _qualify(context, table)
    ref = locate_table(context, name, location)
    effective = TopicConfig(given, context.table.defaults())
    time_column = effective.text(target.TIME_SETTING)
    flag = Flag.parse(effective.text(soft_deletes.SETTING))
    ordering = _split_names(order_by or (), "order_by")
    existing = adoption.examine(context.spark, ref, keys, ordering, time_column, source_types, flag=flag)
    if flag is not None:
        given[soft_deletes.SETTING] = existing.format_flag(flag)
    stored = _choose_settings(existing, given, resolve_column_options(existing, insert_only, change_only))
    stored |= settings.parse({SETTING: publish_to or location})
    destination = target.resolve(context.spark, context.root, name, stored[SETTING])
    assert destination is not None
    types, rule = _validate_topic(context, existing, stored)
    topic = _open_resumable(context, name, destination, types, rule)
    notes = [*adoption.list_notes(existing), *_note_new_flag(existing, flag)]
    if effective.flag(history_settings.KEEP):
        notes.append(HISTORY_START)
    result = Adopted(
        name,
        str(ref),
        existing.version,
        adoption.count_rows(existing),
        types.key.simpleString(),
        types.value.simpleString(),
        str(rule),
        existing.computed,
        resumed=topic is not None,
        dry_run=dry_run,
        notes=notes,
    )
    if checks_key and topic is None:
        history = read_job_history(existing.definition, existing.version, after=existing.version)
        require_applied(review_key(history, list(map(to_topic_name, existing.keys))), name, effect=NOTHING_WRITTEN)
    if dry_run:
        return result
    topic = topic or _create(context, name, existing, destination, partitions, stored)
    published = state.read_state(topic.log, destination)
    is_done = (
        published
        and (published.cursor or not published.foreign)
        and ownership.is_owned(topic.log, destination, published)
    )
    if not is_done:
        if prepare is not None and _is_outdated(topic, existing, stored):
            delete_for_adoption(context, name)
            topic = _create(context, name, existing, destination, partitions, stored)
        _load_rows(topic, existing, is_empty=not result.rows)
    if prepare is not None:
        prepare(topic)
    if is_done:
        return result
    merge.merge_all(topic)
    if publish_to is not None:
        publish.publish(topic.log, destination)
        return result
    log = topic.log
    if flag is not None and existing.flag is None:
        # The next publish adds the column.
        without = {**topic.settings, soft_deletes.SETTING: ""}
        log = replace(log, config=TopicConfig(without, topic.lake_defaults()))
    return replace(result, version=publish.claim(log, ref))


def _note_new_flag(existing: ExistingTable, flag: Flag | None) -> list[str]:
    if flag is None or existing.flag is not None:
        return []
    similar = settings.did_you_mean(flag.name, existing.values)
    return [f"The table has no column {flag.name}, so all its rows are live, and a publish adds the column.{similar}"]


def resolve_column_options(
    existing: ExistingTable, insert_only: str | Sequence[str] | None, change_only: str | Sequence[str] | None
) -> dict[str, list[str]]:
    """Return the columns that these options add to each setting, under the topic's names."""
    inserted = _split_names(insert_only or (), "insert_only")
    return {
        settings.INSERT_ONLY_COLUMNS: list(map(to_topic_name, existing.values if inserted == ["*"] else inserted)),
        settings.CHANGE_ONLY_COLUMNS: list(map(to_topic_name, _split_names(change_only or (), "change_only"))),
    }


def _choose_settings(
    existing: ExistingTable, given: Mapping[str, str], columns: Mapping[str, Sequence[str]]
) -> dict[str, str]:
    chosen = settings.parse(topic_defaults.ADOPT)
    if existing.order_by:
        chosen |= {"compaction.strategy": "column", "compaction.strategy.column": ",".join(existing.order_by)}
    chosen |= given
    listed = {**columns, settings.UNPUBLISHED_COLUMNS: list(existing.source_only)}
    for setting, names in listed.items():
        if names:
            chosen[setting] = ",".join(dict.fromkeys([*TopicConfig(given).names(setting), *map(to_topic_name, names)]))
    return chosen


def _is_outdated(topic: TopicContext, existing: ExistingTable, stored: Mapping[str, str]) -> bool:
    """Return whether an earlier attempt has only loaded the rows, and the table or the settings have changed since.

    A source's position is that of the table as it is now. Together with older rows, it would skip events.
    """
    earlier = Takeover.parse(topic.properties)
    if earlier is None:
        return False
    # A takeover adds to the kept columns.
    has_settings = all(
        set(text.split(",")) <= set(topic.settings.get(name, "").split(",")) for name, text in stored.items()
    )
    if earlier.table_version == existing.version and has_settings:
        return False
    return all(load.token == _name_token(topic) for load in Appends(topic.log).list_loads())


def _name_token(topic: TopicContext) -> str:
    """Return the token that keeps two adoptions at the same time from loading the rows twice."""
    return ADOPTION_LOAD_PREFIX + topic.uuid


def _load_rows(topic: TopicContext, existing: ExistingTable, *, is_empty: bool) -> None:
    """Mark the topic as adopted, and append and merge the table's rows."""
    takeover = Takeover.parse(topic.properties)
    if takeover is None:
        fields = [existing.definition.schema[name] for name in existing.values]
        required = [to_topic_name(field.name) for field in fields if not (field.nullable or DEFAULT in field.metadata)]
        takeover = Takeover(existing.version, required)
        takeover.store(topic.log)
    if not is_empty and not any(read_log_end(topic.log).ends().values()):
        append_input(topic, existing.select_records(), token=_name_token(topic))
    merge.merge_all(topic)
    if not takeover.sources and NEWEST_ADOPTED not in topic.properties:
        adopted_keys.record_newest_version(topic.log)
    topic.refresh()


def _split_names(names: str | Sequence[str], argument: str) -> list[str]:
    # A comma in parentheses belongs to a type, as in DECIMAL(20,0).
    listed = re.split(r",(?![\d ]*\))", names) if isinstance(names, str) else names
    if not isinstance(listed, Sequence) or not all(isinstance(name, str) for name in listed):
        raise InvalidRequest(f"{argument}={names!r}: pass a list of column names.")
    return [name.strip() for name in listed if name.strip()]


def locate_table(context: LakeContext, name: str, table: str | os.PathLike[str]) -> TableRef:
    """Resolve the table to adopt, and check that it is not one of the lake's own."""
    location = _qualify(context, table)
    target.require_separate(context.spark, context.root, name, location)
    ref = target.resolve(context.spark, context.root, name, location)
    assert ref is not None
    return ref


def _qualify(context: LakeContext, table: str | os.PathLike[str]) -> str:
    """Return the table as a value of ``publish.table``, which must mean the same in every session."""
    if not isinstance(table, (str, os.PathLike)) or not os.fspath(table):
        raise InvalidRequest(f"table={table!r}: pass the path or the catalog name of a Delta table.")
    text = os.fspath(table)
    catalog = context.spark.catalog
    if not isinstance(table, str):
        text = os.path.abspath(text)
    if "/" not in text:
        if "." not in text:
            if not catalog.tableExists(f"`{text.replace('`', '``')}`") and os.path.isdir(text):
                raise InvalidRequest(f"There is no table {text} in the catalog. For the directory, write ./{text}.")
            text = f"{catalog.currentDatabase()}.{text}"
        if text.count(".") == 1 and catalog.currentCatalog() != "spark_catalog":
            text = f"{catalog.currentCatalog()}.{text}"
    return settings.parse({SETTING: text})[SETTING]


def _validate_topic(
    context: LakeContext, existing: ExistingTable, stored: Mapping[str, str]
) -> tuple[Types, OrderingRule]:
    """Make the checks of a topic's creation, so that a dry run finds the same problems."""
    try:
        types = Types(
            frames.parse_type(context.spark, existing.format_type(existing.keys), what="key"),
            frames.parse_type(context.spark, existing.format_value_type(), what="value"),
        )
        list_flat_columns(types.key, types.value)
        effective = TopicConfig(stored, context.table.defaults())
        effective.check()
        rule = OrderingRule.from_config(effective)
        rule.version_type(types.value)
        validate_column_settings(effective, types.value, stored)
        validate_flag(effective, types)
        validate_history(effective, types, stored)
    except InvalidConfig as error:
        raise InvalidConfig(
            f"{existing.table} cannot be adopted. {error.problem}",
            effect=NOTHING_WRITTEN,
            fix=error.fix,
            **error.details,
        ) from error
    return types, rule


def require_unpublished(context: LakeContext, name: str, table: TableRef) -> list[TopicContext]:
    """Raise `Refused` if a topic other than ``name`` publishes to the table. Return the lake's topics."""
    topics = context.open_all(context.open_topic) if context.is_lake() else []
    for other in topics:
        for aimed, published in target.list_published(other.log):
            if other.name != name and target.is_same(table, published):
                raise Refused(
                    f"{table} is the {aimed.target.noun} of the topic {other.name}.",
                    effect=NOTHING_WRITTEN,
                    fix=f"Set that topic's {aimed.target.setting} to false first.",
                    name=ownership.NOT_MANAGED,
                )
    return topics


def _open_resumable(
    context: LakeContext, name: str, table: TableRef, types: Types, rule: OrderingRule
) -> TopicContext | None:
    """Return the topic if an earlier call with the same arguments created it, or None if it does not exist."""
    topics = require_unpublished(context, name, table)
    topic = next((topic for topic in topics if topic.name == name), None)
    if topic is None:
        return None
    is_alike = (topic.types.key, topic.types.value, topic.rule) == (types.key, types.value, rule)
    if not is_alike or not target.is_same(table, target.locate(topic.log)):
        raise InvalidRequest(
            f"The topic {name} already exists in {context.root}, and is not an adoption of {table} with these columns.",
            effect=NOTHING_WRITTEN,
            fix="Choose another name.",
            name="TOPIC_ALREADY_EXISTS",
        )
    return topic


def _create(
    context: LakeContext,
    name: str,
    existing: ExistingTable,
    destination: TableRef,
    partitions: int,
    stored: Mapping[str, str],
) -> TopicContext:
    key = existing.format_type(existing.keys)
    value = existing.format_value_type()
    try:
        return lifecycle.create_topic(
            context, name, key=key, value=value, partitions=partitions, config=stored, adopted=existing.table
        )
    except InvalidRequest as error:
        # This also completes a topic whose creation was interrupted.
        if error.name != "TOPIC_ALREADY_EXISTS" or not context.is_lake():
            raise
        topic = _open_resumable(context, name, destination, *_validate_topic(context, existing, stored))
        if topic is None:
            raise
        return topic
