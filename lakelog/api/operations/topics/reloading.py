"""Keep a replaced topic's rows in the published table until its successor has loaded the sources to their end."""

from __future__ import annotations

from collections.abc import Sequence

from lakelog.api.binding.context import TopicContext
from lakelog.errors import Refused
from lakelog.latest.erasure.erased_inputs import settle_reload
from lakelog.latest.erasure.erased_keys import list_lineage
from lakelog.model.results import Taken
from lakelog.model.retry import retry_on_conflict
from lakelog.model.topic_properties import RELOADING
from lakelog.publishing import target
from lakelog.publishing.alteration import REJECTED
from lakelog.publishing.ownership import format_overwrite_hint
from lakelog.storage import table_properties


def is_reloading(context: TopicContext) -> bool:
    """Return whether a publish would replace the table's rows with only a part of the sources."""
    return RELOADING in context.properties


def finish_if_loaded(context: TopicContext, results: Sequence[Taken]) -> None:
    """End the reload after an append from all sources, unless they were empty or have an incomplete delivery."""
    if not is_reloading(context) or any(taken.waiting for taken in results):
        return
    if any(taken.files or taken.known for taken in results) or any(context.read_end().ends().values()):
        finish(context)


def finish(context: TopicContext) -> None:
    """Let the topic be published."""
    settle_reload(context.log, list_lineage(context.log, context.properties))
    retry_on_conflict(context.name, lambda: table_properties.change(context.spark, context.bronze, {RELOADING: None}))
    context.refresh()


def build_error(context: TopicContext) -> Refused:
    """Build the error for a publish during the reload."""
    tables = [str(table) for _, table in target.list_published(context.log)]
    kept = "keep their" if len(tables) > 1 else "keeps its"
    return Refused(
        f"{context.name} was replaced, and has not loaded its sources to their end yet.",
        effect=f"{' and '.join(tables)} {kept} earlier rows until a run has done that.",
        fix=f"To publish what has been merged so far, run {format_overwrite_hint(context.name)}.",
        name=REJECTED,
    )
