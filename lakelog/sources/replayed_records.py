"""Parse what a source's `Replay` yields into a topic's records, without loading them."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.api.operations.appending.append import open_source
from lakelog.api.operations.appending.parsing import parse_input
from lakelog.model.mapping import RowMapping
from lakelog.model.records import Types
from lakelog.sources.replay import Part, Replay
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

    from lakelog.api.binding.context import TopicContext


def parse_parts(topic: TopicContext, parts: Iterable[Part], mapping: RowMapping, types: Types) -> list[DataFrame]:
    """Return the rows of each part, as an append to a topic with these types would parse them."""
    log = replace(topic.log, types=types)
    parsed = []
    for records, options, _ in parts:
        opened = open_source(topic, records, options, mapping, types)
        parsed.append(parse_input(log, opened, mapping, "ignore")[1].rows)
    return parsed


def read_records(topic: TopicContext, replay: Replay, mapping: RowMapping) -> DataFrame | None:
    """Return the ``key`` and ``value`` of a replay's events, or None if it has none.

    They are read at once, so that a damaged input fails here, and not in the caller's query.
    """
    parts = [rows.select("key", "value") for rows in parse_parts(topic, replay.read(replay.end), mapping, topic.types)]
    if not parts:
        return None
    records = frames.checkpoint_lazily(frames.union_all(parts), ordered=False)
    return records if records.count() else None
