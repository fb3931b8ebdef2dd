"""Answer ``DESCRIBE HISTORY`` for a topic's view with the topic's versions."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

from lakelog.api.lake_context import LakeContext
from lakelog.api.sql_time_travel import VIEW, NameResolver
from lakelog.model.queries import TRAILING_SEMICOLONS, strip_leading_comments
from lakelog.model.results.versions import TopicVersion
from lakelog.model.table_references import split_name

if TYPE_CHECKING:
    import pyarrow

DESCRIBE_HISTORY = re.compile(r"DESC(?:RIBE)?\s+HISTORY\s+([\w.`\"]+)(?:\s+LIMIT\s+(\d{1,9}))?\s*", re.IGNORECASE)


class HistoryRequest(NamedTuple):
    """The topic and the LIMIT of a statement."""

    topic: str
    limit: int | None


def parse_history_request(context: LakeContext, query: str, engine: str) -> HistoryRequest | None:
    """Return the request if the statement describes the history of a topic's view. Delta describes that of a table."""
    match = DESCRIBE_HISTORY.fullmatch(TRAILING_SEMICOLONS.sub("", strip_leading_comments(query)))
    if match is None or not (parts := split_name(match[1], engine)):
        return None
    name = NameResolver(context, engine).resolve(parts)
    if name is None or name.kind != VIEW:
        return None
    return HistoryRequest(name.topic, int(match[2]) if match[2] else None)


def tabulate_versions(versions: Sequence[TopicVersion]) -> pyarrow.Table:
    """Convert versions to rows. ``version``, ``timestamp`` and ``operation`` are named as in Delta's history."""
    import pyarrow

    number = pyarrow.int64()
    texts = pyarrow.list_(pyarrow.string())
    columns = {
        "version": number,
        "timestamp": pyarrow.timestamp("us", "UTC"),
        "published_version": number,
        "operation": pyarrow.string(),
        "inserted": number,
        "updated": number,
        "deleted": number,
        "restorable": pyarrow.bool_(),
        "snapshots": texts,
        "files": texts,
    }
    rows = [{**vars(version), "timestamp": version.time} for version in versions]
    return pyarrow.Table.from_pylist(rows, pyarrow.schema(columns))
