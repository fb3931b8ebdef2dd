"""Answer ``DESCRIBE HISTORY`` for a topic's view with the topic's versions."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

from lakelog.api.binding.lake_context import LakeContext
from lakelog.api.queries.sql_time_travel import VIEW, NameResolver
from lakelog.model.queries import strip_leading_comments, strip_trailing_semicolons
from lakelog.model.results.versions import TopicVersion
from lakelog.model.sql_tokens import blank_comments

if TYPE_CHECKING:
    import pyarrow

DESCRIBE_HISTORY = re.compile(r"DESC(?:RIBE)?\s+HISTORY\s+([\w.`\"]+)(?:\s+LIMIT\s+(\d{1,9}))?\s*", re.IGNORECASE)


class HistoryRequest(NamedTuple):
    """The topic and the LIMIT of a statement."""

    topic: str
    limit: int | None


def parse_history_request(context: LakeContext, query: str, engine: str) -> HistoryRequest | None:
    """Return the request if the statement describes the history of a topic's view. Delta describes that of a table."""
    statement = strip_trailing_semicolons(strip_leading_comments(query), engine)
    match = DESCRIBE_HISTORY.fullmatch(blank_comments(statement, engine))
    if match is None or not (parts := tuple(re.findall(r"\w+", match[1]))):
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
