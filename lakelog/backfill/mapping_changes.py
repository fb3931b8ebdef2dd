"""Decide whether rows that were loaded earlier may stand beside those that the sources give now."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

from lakelog.ingest.inputs.tabular import flatten_types
from lakelog.maintenance.transfer import reshape
from lakelog.model.mapping import RowMapping, find_references, parse_output_name, parse_rename
from lakelog.sources import loaded_with
from lakelog.storage import tables

if TYPE_CHECKING:
    from lakelog.api.binding.context import TopicContext
    from lakelog.sources.protocol import Source

UNRECORDED = "the topic has no record of the options and the transform that they were loaded with"


class MappingChanges(NamedTuple):
    """How the sources differ from those that a topic was loaded with.

    Attributes:
        reasons: The changes that earlier rows would bypass, each as a clause.
        where: A new condition that can be applied to earlier rows instead.
        columns: The columns whose item in ``select`` has changed, in lower case.
    """

    reasons: list[str]
    where: str | None = None
    columns: frozenset[str] = frozenset()


def find_changes(live: TopicContext, sources: Sequence[Source]) -> MappingChanges:
    """Compare the sources with the live topic's record of its loads."""
    changes = loaded_with.list_changes(live, sources) + loaded_with.list_changes_of_removed(live, sources)
    is_recorded = loaded_with.is_recorded(live.properties)
    where = None
    if not is_recorded or any(change.option == "where" for change in changes):
        where = _find_stored_condition(live, sources)
    # Without its condition, a source only gains rows.
    reasons = [item.describe() for item in changes if item.option != "where" or (item.after and where is None)]
    if not is_recorded and not reasons and any(loaded_with.describe_options(source) for source in sources):
        reasons = [UNRECORDED]
    items = set()
    for change in (change for change in changes if change.option == "select"):
        items |= set(change.before or ()) ^ set(change.after or ())
    columns = {parse_output_name(item).lower() for item in items if not _keeps_column(item)}
    return MappingChanges(reasons, where, frozenset(columns))


def _keeps_column(item: str) -> bool:
    """Return whether an item of ``select`` only passes a column on under its own name."""
    names = parse_rename(item)
    return names is not None and names[0].lower() == names[1].lower()


def _find_stored_condition(live: TopicContext, sources: Sequence[Source]) -> str | None:
    """Return the ``where`` of all sources, if the topic stores each column that it reads as the input had it."""
    from pyspark.errors import AnalysisException

    conditions = {source.mapping.where for source in sources}
    where = conditions.pop()
    if conditions or not where:
        return None
    read = {path[0].lower() for path in find_references(where)}
    items = [item for source in sources for item in source.mapping.select if not _keeps_column(item)]
    computed = {parse_output_name(item).lower() for item in items}
    if read & computed or read.isdisjoint(map(str.lower, flatten_types(live.types))):
        return None
    flat = reshape.select_columns(live.log, tables.read(live.spark, live.silver), RowMapping())
    try:
        # Force analysis, which is lazy over Spark Connect.
        flat.filter(where).schema  # noqa: B018
    except AnalysisException:
        return None
    return where
