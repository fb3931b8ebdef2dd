"""The comments that tell someone who browses a catalog what each table and view holds, and which one to query."""

from __future__ import annotations

import re
from collections.abc import Sequence

from lakelog.model.names import TableRef
from lakelog.model.targets import CURRENT, Target

# Ends each comment. One without it is the user's, and is never replaced.
SIGNATURE = "Managed by lakelog."
# Identifies a derived view that is temporary.
DERIVED_MARKER = "Computed by lakelog from the log and the latest table"
# A table's comment is written once, so it must hold whether or not the topic is published later.
TABLE_ADVICE = "Query the topic's published table instead, or the view {topic} if it has none."
TABLES = {
    "bronze": "The log of the topic {topic}, with internal control rows. Query the view {topic}_log instead.",
    "silver": "The latest record of each key of the topic {topic}, with deleted keys and internal control rows. "
    + TABLE_ADVICE,
    "snapshot": "An internal copy of a snapshot of the topic {topic}. " + TABLE_ADVICE,
    "quarantine": "The records that the topic {topic} rejected, or that a restore or revert removed. For the current"
    " rows, query the topic's published table, or the view {topic} if it has none.",
}
# By the suffix of the view's name.
VIEWS = {
    "": "The live rows of the topic {topic} after the last merge.",
    "_deleted": "The deleted keys of the topic {topic}.",
    "_log": "The records in the log of the topic {topic}, including superseded and unmerged ones.",
    "_fresh": "The live rows of the topic {topic}, including unmerged records.",
    "_history": "The successive values of each key of the topic {topic}, with the period in which each was valid.",
}
TABLE_NAME = re.compile(r"(?P<topic>\w+)_(?P<kind>bronze|silver|quarantine|snapshot)(?:_[0-9a-f]{12})?")


def describe_table(table: TableRef) -> str | None:
    """Return the comment for one of the lake's own tables in a catalog, or None for any other table."""
    if table.path is not None:
        return None
    name = table.name[-1]
    if match := TABLE_NAME.fullmatch(name):
        return f"{TABLES[match['kind']].format(topic=match['topic'])} {SIGNATURE}"
    if name.startswith("lakelog_"):
        content = name.removeprefix("lakelog_")
        return f"The lake's bookkeeping ({content}). For data, query a topic's published table or view. {SIGNATURE}"
    return None


def is_user_comment(comment: str) -> bool:
    """Return whether someone else wrote a comment."""
    return not comment.endswith(SIGNATURE)


def is_derived_comment(view: str, comment: str) -> bool:
    """Return whether a comment is that of a derived view, and not of a topic with a name like ``orders_history``."""
    topic, _, suffix = view.lower().rpartition("_")
    if suffix not in ("fresh", "history") or is_user_comment(comment):
        return False
    return comment.startswith(VIEWS[f"_{suffix}"].format(topic=topic))


def describe_published(topic: str, target: Target = CURRENT) -> str:
    """Return the comment for a published table."""
    if target != CURRENT:
        return f"The published history of the topic {topic}, with one row for each period of a key. {SIGNATURE}"
    return f"The published rows of the topic {topic}, one for each key. Query this table. {SIGNATURE}"


def describe_history_limits(tracked: Sequence[str], *, is_kept: bool) -> list[str]:
    """Return the sentences that say which values the history view does not have."""
    limits = []
    if tracked:
        limits.append(
            f"Only a change of {', '.join(tracked)} starts a period, and other columns have their last value."
        )
    if not is_kept:
        limits.append("Cleaning the log removes earlier values and deleted keys, because history.keep is not set.")
    return limits


def describe_view(topic: str, view: str, published: TableRef | None, limits: Sequence[str] = ()) -> str:
    """Return the comment for one of a topic's views. ``limits`` are sentences about what it lacks."""
    if published is not None:
        advice = f"It can have rows that failed the audit or are not published yet. For reports, query {published}."
    elif view == topic:
        advice = "Query this view."
    else:
        advice = f"For the current rows, query {topic}."
    return " ".join([VIEWS[view.removeprefix(topic)].format(topic=topic), *limits, advice, SIGNATURE])
