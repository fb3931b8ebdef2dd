"""What ``adopt --from`` shows besides its result: the old job's clauses, and in a dry run the transform's result."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

from lakelog.ingest.columns import fold_name
from lakelog.model.config import INSERT_ONLY_COLUMNS, KEPT_COLUMNS
from lakelog.model.results import Adopted
from lakelog.model.results.previews import MergeClause, TransformPreview
from lakelog.publishing.adoption import ExistingTable
from lakelog.publishing.conversion import to_topic_name
from lakelog.setup.preview import preview_transform
from lakelog.setup.topic_setup import SetupRequest
from lakelog.sources.merge_history.review import JobHistory, collect_rules, review_history, warn_of_clauses
from lakelog.sources.protocol import Source
from lakelog.sources.sampled_input import has_tombstone_column

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


class Findings(NamedTuple):
    """See the fields of `Adopted` with the same names."""

    clauses: list[MergeClause]
    preview: TransformPreview | None

    def add_to(self, result: Adopted) -> Adopted:
        """Add the findings to a result, with a note for each clause that will not be applied."""
        notes = list(dict.fromkeys([*warn_of_clauses(self.clauses), *result.notes]))
        return replace(result, clauses=self.clauses, preview=self.preview, notes=notes)


def collect_findings(
    request: SetupRequest,
    existing: ExistingTable,
    sources: Sequence[Source],
    spark: SparkSession,
    *,
    order: Sequence[str],
    listed: Mapping[str, Sequence[str]],
    ignored: Collection[str],
    history: JobHistory,
    flag: str | None,
) -> Findings:
    """Review the table's history, and in a dry run try the transform. Writes nothing.

    Args:
        listed: The columns in each of the topic's `CARRYING_SETTINGS`.
        ignored: The columns that no comparison covers.
        flag: The column that flags deleted rows, if any.
    """
    keys = list(map(to_topic_name, existing.keys))
    fixed = set(map(fold_name, [*listed[INSERT_ONLY_COLUMNS], *listed[KEPT_COLUMNS], *order]))
    only_inserts = bool(listed[INSERT_ONLY_COLUMNS]) and fixed.issuperset(map(fold_name, existing.values))
    rules = collect_rules(
        sources,
        keys=keys,
        order=order,
        only_inserts=only_inserts,
        has_tombstone_column=lambda: has_tombstone_column(spark, request.topic, sources, existing.parse_types()),
        flag=flag,
    )
    preview = None
    if request.dry_run:
        source = next((item for item in sources if request.source.identity in item.identities), sources[-1])
        left_out = [*ignored, *(name for names in listed.values() for name in names)]
        preview = preview_transform(
            source, request.topic, lambda: spark, keys=keys, adopted=existing, order=order, ignored=left_out
        )
    return Findings(review_history(*history, rules), preview)
