"""What ``adopt --from`` shows besides its result: the old job's clauses, and in a dry run the transform's result."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.adoption.draft import Draft
from lakelog.comparison.merge_history.judging import TopicRules
from lakelog.comparison.merge_history.review import Review, review_history
from lakelog.ingest.columns import fold_name
from lakelog.model.column_settings import CARRYING_SETTINGS
from lakelog.model.config import INSERT_ONLY_COLUMNS, KEPT_COLUMNS
from lakelog.model.results import Adopted
from lakelog.publishing.conversion import to_topic_name
from lakelog.setup.preview import preview_transform
from lakelog.sources.protocol import Source
from lakelog.sources.sampled_input import has_tombstone_column
from lakelog.sources.topic_rules import add_sources

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


def review_job(draft: Draft, sources: Sequence[Source], spark: SparkSession) -> Review:
    """Judge the clauses in the table's history against the options of an adoption."""
    request = draft.request
    existing = draft.existing
    keys = list(map(to_topic_name, existing.keys))
    order = _get_order(draft)
    listed = draft.plan_column_lists()
    ignored = draft.left_out.columns.reasons
    fixed = set(map(fold_name, [*listed[INSERT_ONLY_COLUMNS], *listed[KEPT_COLUMNS], *order]))
    rules = TopicRules(
        keys,
        order,
        has_positions=draft.has_positions and not order,
        ignored=ignored,
        only_inserts=bool(listed[INSERT_ONLY_COLUMNS]) and fixed.issuperset(map(fold_name, existing.values)),
        flag=draft.flag.name if draft.flag else None,
    )
    rules = add_sources(
        rules, sources, lambda: has_tombstone_column(spark, request.topic, sources, existing.parse_types())
    )
    return review_history(draft.history, rules)


def add_findings(result: Adopted, draft: Draft, sources: Sequence[Source], spark: SparkSession) -> Adopted:
    """Review the table's history, and in a dry run try the transform. Writes nothing.

    The result gets the ``clauses``, the ``preview``, and a note for each clause that will not be applied.
    """
    request = draft.request
    existing = draft.existing
    preview = None
    if request.dry_run:
        source = next((item for item in sources if request.source.identity in item.identities), sources[-1])
        listed = draft.plan_column_lists()
        left_out = [
            *draft.left_out.columns.reasons,
            *(name for setting in CARRYING_SETTINGS for name in listed[setting]),
        ]
        keys = list(map(to_topic_name, existing.keys))
        preview = preview_transform(
            source, request.topic, lambda: spark, keys=keys, adopted=existing, order=_get_order(draft), ignored=left_out
        )
    review = review_job(draft, sources, spark)
    notes = list(dict.fromkeys([*review.list_warnings(), *result.notes]))
    return replace(result, clauses=list(review.clauses), preview=preview, notes=notes)


def _get_order(draft: Draft) -> Sequence[str]:
    return draft.kept_topic.rule.columns if draft.kept_topic else draft.existing.order_by
