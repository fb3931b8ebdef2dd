"""Publish a topic's live rows and its history to plain Delta tables."""

from __future__ import annotations

import functools
import logging
from collections.abc import Collection, Mapping
from dataclasses import replace

from lakelog.api.binding.context import TopicContext
from lakelog.api.operations.quality import audit_topic
from lakelog.api.operations.recovery import integrity
from lakelog.api.operations.topics import reloading
from lakelog.errors import InvalidConfig, LakelogError, extend_message
from lakelog.latest.views import find_reader_view
from lakelog.model import history_settings
from lakelog.model.hints import command_hint
from lakelog.model.results import Published, TopicStatus
from lakelog.model.targets import HISTORY, TARGETS
from lakelog.publishing import expiry, ownership, publish, state, target
from lakelog.publishing.attempt import Previewed
from lakelog.publishing.ownership import Predecessor
from lakelog.publishing.target import SETTING
from lakelog.publishing.verify import verify_published
from lakelog.quality import findings, suite_loader
from lakelog.storage import table_properties, tables
from lakelog.storage.table_properties import PREFIX

LOGGER = logging.getLogger("lakelog")


def publish_topic(
    context: TopicContext,
    *,
    version: int | None = None,
    overwrite: bool = False,
    predecessor: Predecessor | None = None,
    previewed: Previewed | None = None,
) -> Published:
    """Publish a version of the latest table, such as one that passed an audit. The default is the newest."""
    context.prepare_write()
    log = context.log
    published = target.list_published(log)
    if not published:
        hint = command_hint(f'configure({{"{SETTING}": True}})', "topic configure", log.name, f"{SETTING}=true")
        raise InvalidConfig(
            f"{log.name} has no published table. Run {hint} for one beside the topic, or give a path or a catalog name"
            " in place of true.",
            setting=SETTING,
        )
    reloading.finish_if_loaded(context)
    if reloading.is_reloading(context):
        if not overwrite:
            raise reloading.build_error(context)
        reloading.finish(context)
    results: list[Published] = []
    require_verified = functools.cache(lambda: integrity.require_latest_from_log(context))
    for aimed, table in published:
        try:
            result = publish.publish(
                aimed,
                table,
                version=version,
                overwrite=overwrite,
                predecessor=predecessor,
                previewed=previewed,
                on_foreign=require_verified,
            )
        except LakelogError as error:
            if results:
                extend_message(error, after=f"This concerns only {table}; {results[0].table} is up to date.")
            raise
        if result.version is not None:
            LOGGER.info(
                "%s: published version %s to %s, version %s", log.name, result.source_version, table, result.version
            )
        results.append(result)
    combined = Published.combine(results)
    assert combined is not None
    return combined


def repair_published(context: TopicContext, *, version: int | None) -> Published | None:
    """Publish a version again to each published table that has rows which its commits do not explain."""
    wrong = [(aimed, table) for aimed, table in target.list_published(context.log) if verify_published(aimed)[0]]
    return Published.combine([publish.publish(aimed, table, version=version, compare=True) for aimed, table in wrong])


def publish_audited(context: TopicContext) -> Published | None:
    """Publish the newest version if it passes the topic's table suite. Return None if the topic is not published.

    Raises:
        GateFailed: It does not pass.
    """
    if not target.is_published(context.log):
        return None
    return publish_newest(context)


def publish_newest(context: TopicContext, *, overwrite: bool = False, audit: bool = True) -> Published:
    """Publish the newest version. With ``audit``, it must first pass the topic's table suite."""
    # An interrupted restore or revert must end first, because it changes the rows.
    context.prepare_write()
    version = None
    if audit and suite_loader.load_gate_suite(context.log, "table"):
        # Even with nothing to audit, name the version, so that a concurrent merge is not published unchecked.
        version = tables.read_latest_version(context.spark, context.log.silver)
        if overwrite or state.is_due(context.log):
            version = require_audit(context)
    return publish_topic(context, version=version, overwrite=overwrite)


def require_audit(context: TopicContext) -> int | None:
    """Audit the latest table, and return the version that passed. Return None if the topic has no table suite."""
    if suite_loader.load_gate_suite(context.log, "table") is None:
        return None
    verdict = audit_topic(context)
    if (error := findings.build_audit_error(verdict)) is not None:
        raise error
    return verdict.version


def add_status(context: TopicContext, status: TopicStatus) -> TopicStatus:
    """Add the lag of the published tables, and the view that readers query, to a topic's status."""
    published, history = (
        expiry.resolve_status(aimed, state.read_status(aimed, now=context.clock()))
        for aimed in map(context.log.aim_at, TARGETS)
    )
    return replace(status, published=published, history=history, view=find_reader_view(context.log))


def take_over(
    new: TopicContext, old: TopicContext, renames: Mapping[str, str], *, version: int | None = None
) -> Published | None:
    """Move the published tables of one topic to another, which gives them its own columns. Can be repeated.

    ``renames`` maps old columns to new ones. ``version`` is the new topic's version to publish, by default the newest.

    Returns:
        The new topic's first publish, or None if the old topic is not published, or no longer.
    """
    old.refresh()
    published = target.list_published(old.log)
    if not published:
        return None
    if reloading.is_reloading(new):
        raise reloading.build_error(new)
    taken: dict[str, str] = {}
    recorded: dict[str, str] = {}
    for aimed, table in published:
        ownership.require_own_lake(aimed, table, state.read_state(aimed, table), overwrite=False)
        taken[aimed.target.setting] = str(table)
        # These show whose table it is if its history has expired.
        names = (aimed.target.owned, aimed.target.publisher)
        recorded |= {name: old.properties[name] for name in names if name in old.properties}
    _store_settings(new, taken, recorded)
    result = publish_topic(new, version=version, predecessor=Predecessor.of(old.log, renames))
    # A blank value would fall back to the lake's default.
    _store_settings(old, detach(taken), {})
    return result


def detach(settings: Collection[str]) -> dict[str, str]:
    """Return the values that turn off the tables of these settings. A topic that had a history table keeps its log."""
    return dict.fromkeys(settings, "false") | ({history_settings.KEEP: "true"} if HISTORY.setting in settings else {})


def _store_settings(context: TopicContext, settings: Mapping[str, str], properties: Mapping[str, str]) -> None:
    context.prepare_write()
    if not settings.items() <= context.settings.items():
        stored = {PREFIX + name: value for name, value in settings.items()}
        table_properties.change(context.spark, context.bronze, {**stored, **properties})
        context.refresh()
