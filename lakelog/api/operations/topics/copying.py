"""Copy a topic to a new name, with other columns, types or partitions."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.lake_context import LakeContext
from lakelog.api.binding.read_state import read_fresh_state
from lakelog.api.operations import merge, publishing
from lakelog.api.operations.merge import merge_topic
from lakelog.api.operations.topics import reloading
from lakelog.api.operations.topics.lifecycle import validate_partitions
from lakelog.errors import NOTHING_WRITTEN, GateFailed, InvalidConfig, InvalidRequest, Refused, extend_message
from lakelog.latest.erasure import lost_erasures
from lakelog.latest.erasure.erased_keys import count_erased
from lakelog.log import reverted_input
from lakelog.log.loads import Appends
from lakelog.maintenance import create
from lakelog.maintenance.transfer import copy, reshape
from lakelog.maintenance.transfer.reshape import Reshaping
from lakelog.metadata.adoption import Takeover
from lakelog.metadata.progress import read_progress
from lakelog.metadata.tail import LogEnd
from lakelog.model.arguments import validate_settings
from lakelog.model.column_settings import rename_listed_columns
from lakelog.model.config import TopicConfig, parse
from lakelog.model.hazards import Hazard, apply_policy
from lakelog.model.hints import command_hint, spell_command
from lakelog.model.input_settings import RESTORED_INPUT
from lakelog.model.mapping import RowMapping
from lakelog.model.names import TableRef, check_topic_name
from lakelog.model.ordering import OrderingRule
from lakelog.model.targets import CURRENT, TARGETS
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.model.topic_properties import Operation, select_kept
from lakelog.model.warning import warn
from lakelog.publishing import surviving_periods, target
from lakelog.publishing.ownership import Predecessor
from lakelog.publishing.publish import require_publishable
from lakelog.quality import quarantine, suite_loader
from lakelog.recovery.restore.hold import list_names, read_hold
from lakelog.storage import frames, table_properties
from lakelog.storage.lock import table_lock
from lakelog.storage.table_properties import COMMENTS, COPIED, IDENTITY, PREFIX


def copy_topic(
    context: LakeContext,
    old_name: str,
    name: str,
    *,
    select: str | Sequence[str] | None = None,
    key: str | None = None,
    value: str | None = None,
    partitions: int | None = None,
    config: Mapping[str, Any] | None = None,
    take_published: bool = False,
    reserved: TableRef | None = None,
    is_replica: bool = False,
) -> TopicContext:
    """Create the new log, merge it, register the topic, and move the published table. A repeat completes the steps.

    ``reserved`` is a table that the caller will make the copy's published one. It may have the copy's name.
    ``is_replica`` means that a database feeds the topic, so that no restore holds its input.
    """
    check_topic_name(name)
    context.table.require_name_unreserved(name)
    if partitions is not None:
        validate_partitions(partitions)
    reshaping = Reshaping(RowMapping.of(select), key, value)
    changes = parse(validate_settings(config or {}))
    old = context.open_registered(old_name)
    old.prepare_write()
    if take_published and reloading.is_reloading(old) and target.is_published(old.log):
        raise reloading.build_error(old)
    if take_published:
        surviving_periods.require_none(old_name, surviving_periods.find_for_topic(old.log))
    request = _compute_digest([old.uuid, reshaping.mapping.select, key, value, partitions, changes])
    table = TableRef.of(context.root, name, "bronze")
    audited = None
    # If locks are available, a concurrent copy waits here, and then finds the log.
    with table_lock(context.spark, table, creating=True):
        stored = table_properties.read(context.spark, table) or {}
        if IDENTITY not in stored:
            if name in context.table.topics():
                create.require_no_orphaned_data(context.spark, context.root, name)
            create.require_names_available(context.spark, context.root, name, reserved)
            if not is_replica:
                _require_unheld(old)
            audited = _audit_original(old) if take_published and _is_audited_table(old) else None
            _create_log(
                old, name, reshaping, partitions or old.partitions, changes, request, take_published=take_published
            )
        elif COPIED.read(stored).get("request") != request:
            raise InvalidRequest(
                f"The topic {name} already exists in {context.root}.",
                effect=NOTHING_WRITTEN,
                fix="Copy to another name, or delete it with"
                f" {command_hint(f'delete_topic({name!r})', 'topic delete', name)}.",
                name="TOPIC_ALREADY_EXISTS",
            )
    topic = context.open_topic(name)
    if context.get_registered_uuid(name) != topic.uuid:
        create.complete(topic.log, now=context.clock(), unmerged=True)
        merge_topic(topic)
        context.table.register_topic(name, topic.uuid)
    for warning in _list_warnings(old, topic, reshaping):
        warn(warning, subject=old_name)
    if take_published:
        version = _require_audited_rows(old, topic, audited)
        publishing.take_over(topic, old, reshaping.trace_renames(old.log), version=version)
    return topic


def _require_unheld(old: TopicContext) -> None:
    """Stop if a restore holds input. The copy would not know of that, and its first run would load it."""
    hold = read_hold(old.log, old.read_end(), old.properties)
    if hold is not None and hold.is_in_force(old.log):
        first = list_names(hold.entries[0])[0]
        hazard = Hazard(
            f"A restore of {old.name} holds input that the copy would load again, starting with {first}.",
            kind=RESTORED_INPUT,
            fix=f"First revert the bad one, as in `{spell_command('revert', old.name, first)}`, or correct it and run.",
            binding=hold.binding,
            always_stops=True,
        )
        apply_policy(old.log, {hazard: 0})


def _is_audited_table(context: TopicContext) -> bool:
    """Return whether a topic has a published table, and a suite that decides what reaches it."""
    return target.is_published(context.log) and suite_loader.load_gate_suite(context.log, "table") is not None


def _audit_original(old: TopicContext) -> str:
    """Merge and audit the old topic, and describe the log end up to which its rows have passed."""
    end = old.read_end()
    merge.merge_all(old)
    try:
        publishing.require_audit(old)
    except GateFailed as error:
        extend_message(
            error, after="A copy cannot take over the published table with these rows, so that is unchanged."
        )
        raise
    return _describe_end(end)


def _require_audited_rows(old: TopicContext, new: TopicContext, audited: str | None) -> int | None:
    """Return the version of the copy that may be published. ``audited`` is the result of any `_audit_original`.

    Raises:
        GateFailed: The rows fail the copy's table suite or, if it has none, the old topic's.
        Refused: Only the old topic has a suite, and the two topics differ by now (NOT_VALIDATED).
    """
    old.refresh()
    if not target.is_published(old.log):
        return None
    if suite_loader.load_gate_suite(new.log, "table") is not None or not _is_audited_table(old):
        return publishing.require_audit(new)
    version = read_progress(new.log).version
    is_untouched = all("copy_of" in row.content for row in Appends(new.log).rows)
    if not is_untouched or COPIED.read(new.properties)["end"] != (audited or _audit_original(old)):
        folder = old.config.text("quality.suites").rstrip("/")
        raise Refused(
            f"{new.name} has rows that the table suite of {old.name} has not audited, because one of them was written"
            f" to after the copy. The published table is unchanged. Copy table.json to {folder}/{new.name}, adapt it"
            " to the new columns, and repeat the copy.",
            name="NOT_VALIDATED",
        )
    return version


def _create_log(
    old: TopicContext,
    name: str,
    reshaping: Reshaping,
    partitions: int,
    changes: Mapping[str, str],
    request: str,
    *,
    take_published: bool,
) -> None:
    state = read_fresh_state(old)
    lost_erasures.require_listed(old.log, state.end, old.properties)
    if partitions != old.partitions and any(tail.state.mirror for tail in state.end.tails.values()):
        raise InvalidRequest(
            f"{old.name} mirrors a Kafka topic, so its copy must keep the {format_count(old.partitions, 'partition')}.",
            effect=NOTHING_WRITTEN,
            name="MIRROR_PARTITIONS",
        )
    stored = {**old.settings, **reshape.rename_ordering_columns(old.log, reshaping)}
    stored |= rename_listed_columns(old.log, reshaping.trace_renames(old.log))
    published = {aimed.target: table for aimed, table in target.list_published(old.log)}
    # Two topics cannot publish to one table.
    shared = [
        kind.setting
        for kind, table in published.items()
        if table == target.resolve(old.spark, old.root, name, old.config.text(kind.setting), kind)
    ]
    stored |= publishing.detach(shared)
    stored |= changes
    settings = TopicConfig(stored, old.lake_defaults())
    settings.check()
    target.require_all_separate(old.spark, old.root, name, settings)
    rule = OrderingRule.from_config(settings)
    if replace(rule, columns=old.rule.columns) != old.rule:
        raise InvalidConfig(
            f"A copy keeps the ordering rule {old.rule} of {old.name}, but the settings change it.",
            effect=NOTHING_WRITTEN,
            fix="Copy the topic first, and then configure the new rule.",
        )
    marker = {"request": request, "end": _describe_end(state.end)}
    properties = {PREFIX + setting: text for setting, text in stored.items()} | {COPIED: json.dumps(marker)}
    properties |= select_kept(Operation.COPY, old.properties)
    properties |= reverted_input.build_skipped_property(old.log, state.end, old.properties)
    if takeover := Takeover.parse(old.properties):
        properties |= takeover.renumber(state.end.epoch).to_property()
    if comments := _carry_comments(old, reshaping):
        properties[COMMENTS] = json.dumps(comments)

    def validate(new: TopicLog) -> None:
        for aimed in map(new.aim_at, TARGETS):
            if take_published and aimed.target in published:
                predecessor = Predecessor.of(old.log, reshaping.trace_renames(old.log))
                require_publishable(aimed, published[aimed.target], predecessor)
            elif aimed.target == CURRENT or target.locate(aimed) is not None:
                require_publishable(aimed, target.locate(aimed))

    copy.copy_log(
        old.log,
        state,
        name,
        reshaping,
        partitions=partitions,
        settings=settings,
        properties=properties,
        validate=validate,
        now=old.clock(),
    )


def _carry_comments(old: TopicContext, reshaping: Reshaping) -> dict[str, str]:
    """Return the old topic's comments under their new names, and those that the copy declares."""
    renames = reshaping.trace_renames(old.log)
    comments = {}
    for path, comment in old.comments.items():
        column, dot, inner = path.partition(".")
        comments[renames.get(column, column) + dot + inner] = comment
    return comments | frames.parse_comments(old.spark, key=reshaping.key, value=reshaping.value)


def _list_warnings(old: TopicContext, new: TopicContext, reshaping: Reshaping) -> list[str]:
    """Describe what the old topic has and its copy lacks."""
    found = []
    if COPIED.read(new.properties)["end"] != _describe_end(old.read_end()):
        found.append(
            f"its log has changed since it was copied, and {new.name} lacks those changes. Sources load theirs again."
            f" For other writers, stop them, delete {new.name} and copy again."
        )
    if quarantine.exists(old.log) and (count := quarantine.read_rows(old.log).count()):
        found.append(f"{format_count(count, 'quarantined record')} did not go to {new.name}. Only {old.name} has them.")
    if lacking := [
        f"{stage}.json"
        for stage in ("append", "merge", "table")
        if suite_loader.load_gate_suite(old.log, stage) and not suite_loader.load_gate_suite(new.log, stage)
    ]:
        folder = old.config.text("quality.suites").rstrip("/")
        found.append(
            f"its quality suites do not apply to {new.name}. Copy {', '.join(lacking)} to {folder}/{new.name}."
        )
    if not reshaping.keeps_key(old.log, new.log) and (count := count_erased(old.log, old.properties)):
        found.append(
            f"it has {format_count(count, 'erased key')}, which {new.name} may not recognize under its new key. Erase"
            " them there too, before its sources load old input."
        )
    return found


def _describe_end(end: LogEnd) -> str:
    return _compute_digest([end.epoch, sorted(end.ends().items())])


def _compute_digest(content: Any) -> str:
    return hashlib.sha256(json.dumps(content, sort_keys=True).encode()).hexdigest()[:32]
