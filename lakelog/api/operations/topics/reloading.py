"""Hold back the publish while input is loaded again, so that readers never see the table without it.

``revert --reload`` starts the hold, and it ends once its files are in the log again. A replacement by release 0.10.0 or
earlier can have left a hold too, which ends once the sources are loaded to their end.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Sequence

from lakelog.api.binding.context import TopicContext
from lakelog.errors import Refused
from lakelog.latest.erasure.erased_inputs import settle_reload
from lakelog.latest.erasure.erased_keys import list_lineage
from lakelog.log.loads import Appends
from lakelog.model.hints import spell_command
from lakelog.model.results import Taken
from lakelog.model.retry import retry_on_conflict
from lakelog.model.topic_properties import RELOADING
from lakelog.publishing import target
from lakelog.publishing.alteration import REJECTED
from lakelog.publishing.ownership import format_overwrite_hint
from lakelog.storage import table_properties


def is_reloading(context: TopicContext) -> bool:
    """Return whether a publish would take rows from readers that are about to be loaded again."""
    return RELOADING in context.properties


def is_replaced(context: TopicContext) -> bool:
    """Return whether the hold is that of a replacement, which waits for all sources."""
    return is_reloading(context) and not _list_files(context)


def hold(context: TopicContext, files: Collection[str]) -> None:
    """Hold back the publish until some files are loaded again."""
    context.refresh()
    held = _list_files(context)
    if target.is_published(context.log) and not is_replaced(context) and not set(files) <= set(held):
        _store(context, json.dumps(sorted({*held, *files})))


def finish_if_loaded(context: TopicContext, results: Sequence[Taken] = ()) -> None:
    """End the hold if nothing is left to wait for. ``results`` are those of an append from all sources."""
    if is_replaced(context):
        is_complete = results and not any(taken.waiting for taken in results)
        if is_complete and (any(taken.files or taken.known for taken in results) or _has_records(context)):
            finish(context)
    elif held := _list_files(context):
        waiting = _select_waiting(context, held)
        if waiting != held:
            _store(context, json.dumps(waiting) if waiting else None)


def finish(context: TopicContext) -> None:
    """Let the topic be published."""
    settle_reload(context.log, list_lineage(context.log, context.properties))
    _store(context, None)


def build_error(context: TopicContext) -> Refused:
    """Build the error for a publish during the hold."""
    tables = [str(table) for _, table in target.list_published(context.log)]
    kept = "keep their" if len(tables) > 1 else "keeps its"
    problem = "was replaced, and has not loaded its sources to their end yet"
    fix = f"To publish what has been merged so far, run {format_overwrite_hint(context.name)}."
    if files := _list_files(context):
        problem = f"has not loaded {', '.join(files)} again yet"
        fix = f"To publish without those rows, run `{spell_command('revert', context.name, *files)}`."
    return Refused(
        f"{context.name} {problem}.",
        effect=f"{' and '.join(tables)} {kept} earlier rows until a run has done that.",
        fix=fix,
        name=REJECTED,
    )


def _list_files(context: TopicContext) -> list[str]:
    return RELOADING.read(context.properties)


def _select_waiting(context: TopicContext, names: Sequence[str]) -> list[str]:
    """Select the files that are still to be loaded again. An attempt that has set a file aside does not count."""
    entries = [entry for entry in Appends(context.log).entries if entry.is_file and entry.name in names]
    tried = [entry for entry in entries if not entry.content.get("settings")]
    waiting = {
        entry.name
        for entry in entries
        if entry.is_reloading
        and not any(later.name == entry.name and later.revision > entry.revision for later in tried)
    }
    return sorted(waiting)


def _has_records(context: TopicContext) -> bool:
    return any(context.read_end().ends().values())


def _store(context: TopicContext, text: str | None) -> None:
    context.prepare_write()
    retry_on_conflict(context.name, lambda: table_properties.change(context.spark, context.bronze, {RELOADING: text}))
    context.refresh()
