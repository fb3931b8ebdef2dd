"""Mark the derived views of releases up to 0.6.0 as lakelog's. Those releases knew them only by their comments."""

from __future__ import annotations

from lakelog.latest.views import list_derived_view_names
from lakelog.model.names import format_properties, quote_identifier, quote_schema
from lakelog.model.table_comments import DERIVED_MARKER, SIGNATURE
from lakelog.model.topic_log import TopicLog
from lakelog.storage import catalog_views, tables
from lakelog.storage.catalog import skip_if_restricted

# The start of the history view's comment in release 0.6.0. Earlier ones gave both views `DERIVED_MARKER`.
FORMER_HISTORY = "Every value of each key of the topic {topic}, with the period in which it was valid."


def mark_views(log: TopicLog) -> None:
    """Mark each such view, and give it a comment that the next definition of the view replaces."""
    if "/" in log.root:
        return
    for view in list_derived_view_names(log.name):
        name = f"{quote_schema(log.root)}.{quote_identifier(view)}"
        with skip_if_restricted([]), tables.translate_errors(log.name):
            if _has_former_comment(log, name):
                properties = {catalog_views.MARK: catalog_views.build_mark(log.name, view)}
                log.spark.sql(f"ALTER VIEW {name} SET {format_properties(properties)}")
                catalog_views.set_comment(log.spark, name, SIGNATURE)


def _has_former_comment(log: TopicLog, name: str) -> bool:
    if not log.spark.catalog.tableExists(name):
        return False
    view = log.spark.catalog.getTable(name)
    comment = view.description or ""
    is_former = comment.startswith(FORMER_HISTORY.format(topic=log.name)) and comment.endswith(SIGNATURE)
    return view.tableType == "VIEW" and (is_former or comment == DERIVED_MARKER)
