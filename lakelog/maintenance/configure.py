"""Change a topic's settings or widen its value type."""

from __future__ import annotations

import contextlib
import dataclasses
import json
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from lakelog.errors import Damaged, InvalidConfig
from lakelog.latest import derived_views, evolution, views
from lakelog.latest.initial_load import is_large_range
from lakelog.log import state
from lakelog.metadata.progress import read_progress
from lakelog.metadata.tail import LogEnd, read_log_end
from lakelog.model import config, limits
from lakelog.model.config import RULE_SETTINGS
from lakelog.model.log_state import CONFIGURE, Intent
from lakelog.model.ordering import OrderingRule
from lakelog.model.records import Types, list_flat_columns, make_nullable
from lakelog.model.retry import Attempts
from lakelog.model.topic_log import TopicLog
from lakelog.model.tracked_columns import describe_untracked
from lakelog.model.warning import log_warning
from lakelog.model.widening import plan_type_changes
from lakelog.snapshots import retention
from lakelog.storage import table_properties, tables
from lakelog.storage.catalog import DELETION_VECTORS, skip_if_restricted
from lakelog.storage.reader import open_table
from lakelog.storage.table_properties import COMMENTS, PREFIX, TYPES

if TYPE_CHECKING:
    from pyspark.sql.types import DataType


def validate_rule_change(log: TopicLog, rule: OrderingRule) -> None:
    """Reject a new ordering rule if the log lacks records that the rebuild would need.

    Returning to the rule that built the latest table needs no rebuild. Any other change costs one count over the log.

    Raises:
        LogIncomplete: Records are missing from the log.
    """
    if rule == log.rule:
        return
    with contextlib.suppress(Damaged):
        if read_progress(log).rule == rule:
            return
    state.require_complete_log(log, read_log_end(log))


def change_settings(
    log: TopicLog, stored: Mapping[str, str], settings: Mapping[str, Any], lake: Mapping[str, str], *, now: int
) -> None:
    """Change a topic's settings.

    Costs one commit on the log (two with removals), which aborts running appends, and one on the latest table for
    settings that it also stores. After an interruption between the two, the next merge updates the latest table.

    Args:
        stored: Its stored settings.
        lake: The lake's defaults.

    Raises:
        InvalidConfig: A setting is unknown, invalid or fixed, or ``snapshot.retention.ms`` is too short for a
            retained snapshot. Nothing was changed.
    """
    after, changes = config.apply_changes(stored, settings, lake)
    rule = OrderingRule.from_config(after)
    rule.version_type(log.types.value)
    if set(settings) & set(RULE_SETTINGS):
        validate_rule_change(log, rule)
    retention.require_sufficient_retention(log, after, now=now)
    table_properties.change(log.spark, log.table, {PREFIX + name: text for name, text in changes.items()})
    retention.apply_retention(log, after, now=now)
    # The comments of the views name the published table.
    is_redirected = after.text("publish.table") != log.config.text("publish.table")
    if is_redirected:
        views.create(dataclasses.replace(log, config=after))
    if is_redirected or derived_views.SETTINGS.intersection(settings):
        derived_views.create(dataclasses.replace(log, config=after, rule=rule))


def enable_due_vectors(log: TopicLog, end: LogEnd) -> bool:
    """Before a merge, turn on ``deletion.vectors`` if ``deletion.vectors.auto`` calls for it. Return whether it did.

    Before a large first merge, the log's size decides, so that the files get the layout for deletion vectors at once.
    """
    if not log.config.flag(config.AUTO_VECTORS) or log.config.is_set(config.LATEST_VECTORS):
        return False
    merged = read_progress(log)
    if merged.next == end.ends():
        return False
    is_large_load = merged.empty and is_large_range(merged.next, end.ends())
    if open_table(log.spark, log.table if is_large_load else log.silver).size() <= limits.SMALL_TABLE_BYTES:
        return False
    skipped: list[str] = []
    with skip_if_restricted(skipped):
        # The setting comes last, so that the next merge completes an interrupted switch.
        table_properties.change(log.spark, log.silver, {DELETION_VECTORS: "true"})
        table_properties.change(log.spark, log.table, {PREFIX + config.LATEST_VECTORS: "true"})
    return not skipped


def add_comments(log: TopicLog, comments: Mapping[str, str]) -> None:
    """Store column comments for the published table and the views, in at most one commit. Other columns keep theirs."""
    if (combined := {**log.comments, **comments}) != log.comments:
        table_properties.change(log.spark, log.table, {COMMENTS: json.dumps(combined)})
        commented = dataclasses.replace(log, comments=combined)
        views.create(commented)
        derived_views.create(commented)


def widen(log: TopicLog, value: DataType, *, now: int) -> None:
    """Widen a topic's value type.

    Costs opening and closing an intent, and one metadata commit per table and changed field. No data is rewritten.

    Raises:
        InvalidConfig: The type is not wider, or its columns clash with the key's. Nothing was changed.
    """
    plan_type_changes(log.types.value, value)
    list_flat_columns(log.types.key, value)
    log.rule.version_type(value)
    from pyspark.sql.types import StructType

    arguments = {"value": StructType().add("value", value).jsonValue()}
    attempts = Attempts(log.name, "gave up", effect="Nothing was changed.")
    while attempts.start_next():
        end = read_log_end(log)
        state.require_writable(log, end)
        # Recheck after a concurrent type change. Types change only under an intent, so this is valid for ``end``.
        plan_type_changes(_read_value_type(log), value)
        if intent := state.open_intent(log, end, CONFIGURE, arguments, now=now):
            complete_type_change(log, read_log_end(log), intent, now=now)
            if warning := describe_untracked(log, value):
                log_warning("%s: %s", log.name, warning)
            return


def complete_type_change(log: TopicLog, end: LogEnd, intent: Intent, *, now: int) -> None:
    """Complete a type change: the log, the declared types, the latest table, then the views. Idempotent.

    Raises:
        InvalidConfig: The log's values cannot be widened to the type. The intent is closed and nothing was changed.
    """
    from pyspark.sql.types import StructType

    wanted = StructType.fromJson(json.loads(json.dumps(intent.arguments["value"])))["value"].dataType
    try:
        changes = plan_type_changes(_read_value_type(log), wanted)
    except InvalidConfig:
        state.complete_intent(log, intent, now=now)
        raise
    evolution.apply(log.spark, log.table, changes)
    # Delta adds fields at the end, regardless of their position in the requested type.
    value = make_nullable(_read_value_type(log))
    table_properties.change(log.spark, log.table, {TYPES: evolution.serialize_types(log.types.key, value)})
    wider = dataclasses.replace(log, types=Types(log.types.key, value))
    evolution.reconcile(wider, tables.read(log.spark, log.silver).schema)
    views.create(wider)
    derived_views.create(wider)
    state.complete_intent(wider, intent, now=now)


def _read_value_type(log: TopicLog) -> DataType:
    """Read the value type from the log table's schema."""
    return tables.read(log.spark, log.table).schema["value"].dataType
