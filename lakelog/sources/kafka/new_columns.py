"""Copy the comments that the schemas of messages have for the columns that an append has added to the topic."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.ingest.messages.kafka import KafkaRecords
from lakelog.maintenance.configure import add_comments
from lakelog.model.comments import walk_fields
from lakelog.model.records import Types

if TYPE_CHECKING:
    from lakelog.api.binding.context import TopicContext


def comment_new_columns(topic: TopicContext, records: KafkaRecords, earlier: Types) -> None:
    """Store the comments of the fields that the ``earlier`` types lacked.

    Cost: nothing unless the types have changed, and then at most one commit of properties.
    """
    if topic.types == earlier:
        return
    stated = records.describe_values(topic.types)
    known = dict(walk_fields(earlier.value))
    added = [path for path, _ in walk_fields(topic.types.value) if path not in known]
    if comments := {".".join(path): stated.comments[path] for path in added if path in stated.comments}:
        add_comments(topic.log, comments)
        topic.refresh()
