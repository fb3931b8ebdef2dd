"""Create, import and delete topics."""

from __future__ import annotations

import contextlib
import functools
import os
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from typing import Any

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.decorator import operation
from lakelog.api.binding.lake_context import LakeContext
from lakelog.api.operations.snapshots import take_snapshot
from lakelog.api.operations.topics import inheritance, side_topics, upgrading
from lakelog.errors import Conflict, Damaged, InvalidConfig, InvalidRequest, NotFound, TopicNotFound
from lakelog.ingest.inputs.inference import combine_settings, infer_topic
from lakelog.maintenance import create, delete
from lakelog.maintenance.transfer import load, manifest, replaced_rows
from lakelog.metadata import snapshot_registry
from lakelog.metadata.tail import scan_log_end
from lakelog.model import soft_deletes, topic_defaults
from lakelog.model.arguments import is_int, validate_settings
from lakelog.model.column_settings import validate_column_settings, validate_flag, validate_history
from lakelog.model.config import SETTINGS, UNPUBLISHED_COLUMNS, TopicConfig, parse
from lakelog.model.log_state import DELETE
from lakelog.model.names import TableRef, check_topic_name, resolve_root
from lakelog.model.ordering import OrderingRule
from lakelog.model.records import Types, list_flat_columns
from lakelog.model.results import TopicDeleted
from lakelog.model.targets import CURRENT, HISTORY, TARGETS, Target
from lakelog.model.text import choose_hint
from lakelog.model.topic_properties import HAS_REPLACED_ROWS, LOADED_WITH, NOTHING_LOADED
from lakelog.model.warning import omit_warnings, warn
from lakelog.publishing import columns, ownership, target
from lakelog.recovery import intents
from lakelog.storage import frames, table_properties
from lakelog.storage.table_properties import IDENTITY


def create_topic(
    context: LakeContext,
    name: str,
    *,
    key: str | None,
    value: str | None,
    partitions: int,
    config: Mapping[str, Any] | None,
    like: Any = None,
    key_columns: Sequence[str] = (),
    decode: str | Mapping[str, Any] | None = None,
    unregistered: dict[str, str] | None = None,
    adopted: TableRef | None = None,
    properties: Mapping[str, str] | None = None,
) -> TopicContext:
    """Create a topic with its log, latest table and views.

    With ``unregistered``, the topic's id is added there, for a caller that registers several topics in one commit. A
    topic that was left in that state with the same definition is completed without an error. For ``adopted``, see
    `create.create_log`. The log starts with ``properties``, unless it inherits others of those names.
    """
    check_topic_name(name)
    context.table.require_name_unreserved(name)
    context.table.require_no_switch(name)
    validate_partitions(partitions)
    pending = inheritance.find_interrupted(context, name)
    inherited = pending or inheritance.Inheritance()
    stored = {**inherited.settings, **parse(validate_settings(config or {}))}
    is_lake = context.is_lake()
    settings = TopicConfig(stored, context.table.defaults())
    settings.check()
    if like is not None:
        inferred = infer_topic(context.spark, like, key_columns, decode)
        if value is None and not settings.is_set(topic_defaults.UNKNOWN_COLUMNS):
            stored |= parse(topic_defaults.INFERRED_TYPES)
        key = key or inferred.key
        value = value or inferred.value
        stored = combine_settings(inferred, stored)
        settings = TopicConfig(stored, context.table.defaults())
        for warning in inferred.warnings:
            warn(warning)
    elif decode:
        raise InvalidRequest("decode requires like=. Pass a file of sample messages.")
    elif key_columns:
        raise InvalidRequest(
            "key_columns requires like=. Pass sample data as like=, or declare the key: key='order_id BIGINT'."
        )
    key = key or "BINARY"
    value = value or "BINARY"
    types = Types(
        frames.parse_type(context.spark, key, what="key"), frames.parse_type(context.spark, value, what="value")
    )
    comments = frames.parse_comments(context.spark, key=key, value=value)
    list_flat_columns(types.key, types.value)
    OrderingRule.from_config(settings).version_type(types.value)
    validate_column_settings(settings, types.value, config or {})
    validate_history(settings, types, config or {})
    if soft_deletes.SETTING in stored:
        validate_flag(settings, types)
    target.require_all_separate(context.spark, context.root, name, settings)
    _require_mergeable_names(context, name, settings, types)
    if not is_lake:
        context.table.create()
    else:
        context.table.require_writable()
        if name in context.table.topics():
            create.require_no_orphaned_data(context.spark, context.root, name)
    create_log = functools.partial(
        create.create_log,
        context.spark,
        context.root,
        name,
        types,
        partitions=partitions,
        settings=stored,
        comments={**inherited.comments, **comments},
        inherited={LOADED_WITH: NOTHING_LOADED, **(properties or {}), **inherited.properties},
        adopted=adopted,
    )
    created = create_log(now=context.clock())
    topic = context.open_topic(name)
    if not created and _finish_deletion(context, topic):
        created = create_log(now=context.clock())
        topic = context.open_topic(name)
    if HAS_REPLACED_ROWS in inherited.properties:
        replaced_rows.take_over(topic.log)
    is_same = (topic.types, topic.partitions, topic.settings) == (types, partitions, stored)
    if unregistered is not None and (created or (is_same and context.get_registered_uuid(name) is None)):
        create.complete(topic.log, now=context.clock())
        unregistered[name] = topic.uuid
        return topic
    # If another process created the log, give it time to complete the topic.
    if created or not context.table.wait_for_topic(name, topic.uuid):
        _complete_topic(context, topic)
    if pending is not None:
        inheritance.store(context, name, None)
    if not created:
        hint = choose_hint(f"Open it with topic({name!r}), or choose another name.", "Choose another name.")
        raise InvalidRequest(f"The topic {name} already exists in {context.root}. {hint}", name="TOPIC_ALREADY_EXISTS")
    for setting, warning in settings.warnings().items():
        warn(warning, subject=setting)
    return topic


def omit_setting_warnings() -> AbstractContextManager[None]:
    """Drop the warnings of `create_topic` about settings, for a caller that shows the topic's description or plan."""
    return omit_warnings(about=SETTINGS)


def validate_partitions(partitions: int) -> None:
    """Raise `InvalidConfig` if a partition count is out of range."""
    if not is_int(partitions) or not 1 <= partitions <= 10_000:
        option = choose_hint("partitions=", "--partitions ")
        raise InvalidConfig(f"{option}{partitions!r}: must be an integer from 1 to 10000.")


def _require_mergeable_names(context: LakeContext, topic: str, settings: TopicConfig, types: Types) -> None:
    excluded = {name.lower() for name in settings.names(UNPUBLISHED_COLUMNS)}
    names = [name for name, _, _ in columns.list_columns(types) if name.lower() not in excluded]
    for kind in TARGETS:
        if table := target.resolve(context.spark, context.root, topic, settings.text(kind.setting), kind):
            columns.require_mergeable_names(context.spark, topic, table, names)


def _finish_deletion(context: LakeContext, topic: TopicContext) -> bool:
    """Complete an interrupted deletion of the topic, and return whether there was one."""
    end = scan_log_end(topic.log)
    if end.intent is None or end.intent.operation != DELETE:
        return False
    with contextlib.suppress(TopicNotFound):
        intents.finish(topic.log, end, now=context.clock())
    return True


def import_topic(context: LakeContext, directory: str | os.PathLike[str], *, name: str | None) -> TopicContext:
    """Create a topic from a directory written by `Topic.export`."""
    path = resolve_root(os.fspath(directory))
    if "/" not in path:
        path = os.path.abspath(path)
    export = manifest.read(path)
    topic_name = export.topic if name is None else name
    check_topic_name(topic_name)
    context.table.require_name_unreserved(topic_name)
    context.table.require_writable()
    if not context.is_lake():
        context.table.create()
    if topic_name in context.table.topics():
        raise InvalidRequest(
            f"The topic {topic_name} already exists in {context.root}. Import under another name.",
            name="TOPIC_ALREADY_EXISTS",
        )
    if not _is_interrupted_import(context, topic_name, export.identity):
        try:
            load.load(
                context.spark, context.root, topic_name, path, export, context.table.defaults(), now=context.clock()
            )
        except Conflict:
            _undo_lost_import(context, topic_name)
            raise
    topic = context.open_topic(topic_name)
    _complete_topic(context, topic)
    return topic


def _is_interrupted_import(context: LakeContext, name: str, export_id: str) -> bool:
    """Return whether an interrupted import of the same export left an unregistered log with this name."""
    stored = table_properties.read(context.spark, TableRef.of(context.root, name, "bronze")) or {}
    import_info = create.parse_import_marker(stored)
    return (
        import_info is not None
        and import_info[1] == export_id
        and not context.table.wait_for_topic(name, stored[IDENTITY])
    )


def _undo_lost_import(context: LakeContext, name: str) -> None:
    """After losing a race to create the topic, restore the winner's latest table if this import replaced it."""
    if table_properties.poll_for_property(context.spark, TableRef.of(context.root, name, "bronze"), IDENTITY):
        create.recover_latest_table(context.open_topic(name).log, now=context.clock())


def _complete_topic(context: LakeContext, topic: TopicContext) -> None:
    """Create the latest table and views, then register the topic. Idempotent.

    For an imported topic, also register the snapshot at which its log starts.
    """
    import_info = create.parse_import_marker(table_properties.read(context.spark, topic.bronze) or {})
    try:
        create.complete(topic.log, now=context.clock())
    except Damaged:
        if import_info is None:
            # The log is not new. Register the topic anyway, so that it can be opened and repaired.
            context.table.register_topic(topic.name, topic.uuid)
        raise
    if import_info is not None:
        upgrading.upgrade_imported(topic)
        take_snapshot(topic, at=import_info[0])
    context.table.register_topic(topic.name, topic.uuid)


def remove_remains(context: LakeContext, name: str) -> None:
    """Remove the half-deleted or half-created topic of an interrupted replacement, if there is one."""
    if inheritance.find_interrupted(context, name) is not None:
        with contextlib.suppress(TopicNotFound):
            delete_topic(context, name, dry_run=False, is_replaced=True)


@operation
def delete_topic(
    context: LakeContext, name: str, *, dry_run: bool, is_replaced: bool = False, keeps_views: bool = False
) -> TopicDeleted:
    """Permanently delete a topic's tables, files and catalog views.

    If it ``is_replaced``, its inheritance and its views stay. With ``keeps_views``, only the views do.
    """
    registered_uuid = context.get_registered_uuid(name)
    tables = delete.list_tables(context.spark, context.root, name)
    if registered_uuid is None and not tables:
        raise context.build_not_found_error(name)
    deleted = TopicDeleted(
        name,
        [str(table) for table in tables],
        dry_run,
        published=_find_published(context, name, CURRENT),
        history=_find_published(context, name, HISTORY),
    )
    if dry_run or side_topics.discard_by_name(context.table, name):
        return deleted
    if not is_replaced and inheritance.read(context, name) and not inheritance.find_interrupted(context, name):
        # It is left from a replacement that never began, or that had nothing else left to do.
        inheritance.store(context, name, None)
    passed_on = inheritance.read(context, name) if is_replaced else None
    keeps_quarantine = passed_on is not None and HAS_REPLACED_ROWS in passed_on.properties
    side_topics.discard_all(context.table, name)
    # Another process may delete and recreate the topic from here on, so delete only tables with this UUID.
    log_uuid = delete.read_topic_uuid(context.spark, context.root, name)
    delete.require_droppable(context.spark, context.root, tables)
    with contextlib.suppress(NotFound, Damaged):
        topic = context.open_topic(name)
        if topic.uuid == log_uuid:
            delete.begin(topic.log, now=context.clock(), keeps_quarantine=keeps_quarantine)
    delete.drop(
        context.spark,
        context.root,
        name,
        log_uuid,
        keeps_quarantine=keeps_quarantine,
        keeps_views=is_replaced or keeps_views,
    )
    remaining_uuid = context.get_registered_uuid(name)
    if remaining_uuid is not None and remaining_uuid in (registered_uuid, log_uuid):
        context.table.register_topic(name, None)
        snapshot_registry.remove_topic(context.spark, context.root, remaining_uuid)
    return deleted


def _find_published(context: LakeContext, name: str, kind: Target) -> str | None:
    """Return the topic's published table of a kind, if it has one. Failing to read either must not stop a deletion."""
    with contextlib.suppress(Exception):
        if table := ownership.find_owned(context.open_topic(name).log.aim_at(kind)):
            return str(table)
    return None
