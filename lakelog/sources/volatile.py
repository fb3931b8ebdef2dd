"""Examine a topic's sources for the columns that no comparison with another job's table can use.

The user's function or ``select`` is evaluated twice on a sample, and the function's query plan is searched for today's
date. A key is never proposed, nor is a column that repeats the values of an input column. An ordering column is
proposed only if it really changes from one evaluation to the next, or is the clock itself.
"""

from __future__ import annotations

import functools
import itertools
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.api.operations.appending.append import open_source
from lakelog.checks.column_defaults import read_defaults
from lakelog.comparison.scope import Scope
from lakelog.ingest.columns import list_names
from lakelog.ingest.inputs.tabular import TabularInput
from lakelog.ingest.request import RecordSource
from lakelog.ingest.transforms.volatile import SAMPLE_ROWS, find_volatile_columns, reads_clock
from lakelog.metadata.ignored_columns import CLOCK_DEFAULT, VOLATILE, IgnoredColumns
from lakelog.model.column_settings import select_columns
from lakelog.model.config import KEPT_COLUMNS
from lakelog.model.records import Types
from lakelog.model.spark_functions import F
from lakelog.model.transform import Deliveries
from lakelog.sources.protocol import Source
from lakelog.sources.replay import Replay
from lakelog.sources.replayed_records import parse_parts
from lakelog.sources.sampled_input import open_sample, skip_unreadable
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

    from lakelog.api.binding.context import TopicContext

# How many inputs are opened to find one with a row that `select` applies to.
MAX_INPUTS = 3


def find_scope(topic: TopicContext, sources: Sequence[Source], ignored: IgnoredColumns | None = None) -> Scope:
    """Return what a comparison leaves out under a list, by default the stored one. Writes nothing.

    The sources are examined unless the list has their proposals, because their input may be gone by now.
    """
    ignored = ignored or IgnoredColumns.parse(topic.properties)
    # The table can get a default at any time, and reading that costs no Spark job.
    ignored = propose_columns(topic, () if ignored.is_proposed else sources, ignored)

    def widen(types: Types) -> Scope:
        found = preview_columns(topic.spark, topic.name, sources, types, topic.rule.columns)
        return Scope(ignored.add_proposals(found).reasons, functools.partial(_read_input, topic, sources, types))

    return Scope(
        ignored.reasons,
        # A switch changes the topic's types after it has got its scope.
        read_input=lambda names: _read_input(topic, sources, topic.types, names),
        widen=widen,
        skips_records=any(map(_may_skip_records, sources)),
    )


def _may_skip_records(source: Source) -> bool:
    """Return whether a source gives only the newest state of a key, at other moments than it did for another job.

    A query of a database does, and so does a function that deduplicates a batch of messages. Files and table versions
    are the same units for every reader.
    """
    return source.KIND == "jdbc" or (source.KIND == "kafka" and source.transform is not None)


def store_columns(topic: TopicContext, ignored: IgnoredColumns) -> None:
    """Make a list the topic's own, unless it is that already."""
    if ignored != IgnoredColumns.parse(topic.properties):
        ignored.store(topic.log)
        topic.refresh()


def propose_columns(
    topic: TopicContext, sources: Sequence[Source], ignored: IgnoredColumns, replays: Mapping[str, Replay] | None = None
) -> IgnoredColumns:
    """Add the sources' volatile columns to a list, and the kept columns whose defaults read the clock.

    Args:
        replays: The events to try in place of a source's sample, by its identity.
    """
    if ignored.is_declined:
        return ignored
    defaults = read_defaults(topic.log, select_columns(topic.log, KEPT_COLUMNS))
    proposals = {name: CLOCK_DEFAULT for name, default in defaults.items() if reads_clock(default)}
    examined = []
    for source in filter(_computes_columns, sources):
        replay = (replays or {}).get(source.identity)
        inputs = open_sample(topic.spark, topic.name, source, topic.types)
        if replay is not None:
            inputs = itertools.chain(_open_events(topic, source, replay), inputs)
        found = _examine(source, inputs, topic.types, topic.rule.columns)
        examined.append(found is not None)
        if found is None and not ignored.is_proposed:
            found = _guess_without_rows(source, topic.types)
        proposals |= found or {}
    return ignored.add_proposals(proposals, is_complete=bool(examined) and all(examined))


def preview_columns(
    spark: SparkSession, name: str, sources: Sequence[Source], types: Types, ordering: Collection[str]
) -> dict[str, str]:
    """Find the volatile columns of the sources of a topic that does not exist yet."""
    proposals: dict[str, str] = {}
    for source in filter(_computes_columns, sources):
        found = _examine(source, open_sample(spark, name, source, types), types, ordering)
        proposals |= _guess_without_rows(source, types) if found is None else found
    return proposals


def _computes_columns(source: Source) -> bool:
    return source.transform is not None or bool(source.mapping.computed)


def _examine(
    source: Source, inputs: Iterable[TabularInput | RecordSource], types: Types, ordering: Collection[str]
) -> dict[str, str] | None:
    with skip_unreadable(source):
        for opened in itertools.islice(inputs, MAX_INPUTS):
            if (found := find_volatile_columns(opened, source.mapping, types, ordering)) is not None:
                return found
    return None


def _guess_without_rows(source: Source, types: Types) -> dict[str, str]:
    """Go by the functions that ``select`` calls."""
    traced = set(map(str.lower, source.mapping.trace_volatile(())))
    return {name: VOLATILE for name in list_names("value", types.value) if name.lower() in traced}


def _open_events(topic: TopicContext, source: Source, replay: Replay) -> Iterator[TabularInput | RecordSource]:
    for records, options, _ in replay.read(replay.end):
        sample = replace(records, max_rows=SAMPLE_ROWS) if isinstance(records, Deliveries) else records
        yield open_source(topic, sample, options, source.mapping)


def _read_input(topic: TopicContext, sources: Sequence[Source], types: Types, names: Sequence[str]) -> DataFrame | None:
    """See `Scope.read_input`. Cost: reads and transforms everything that the sources still have."""
    value = F.struct(*[F.col("value")[name].alias(name) for name in names]).alias("value")
    found = []
    for source in sources:
        with skip_unreadable(source):
            replay = source.open_replay(topic)
            parts = [
                rows.filter("problem IS NULL AND value IS NOT NULL AND NOT tombstone").select("key", value)
                for rows in parse_parts(topic, replay.read_all() if replay else (), source.mapping, types)
            ]
            if parts and (upserts := frames.checkpoint_lazily(frames.union_all(parts), ordered=False)).count():
                found.append(upserts)
    return frames.union_all(found) if found else None
