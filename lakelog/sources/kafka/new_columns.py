"""Apply what the schemas of messages say about the columns that an append has added to the topic."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.ingest.messages.kafka import KafkaRecords
from lakelog.maintenance.configure import add_comments
from lakelog.model.comments import walk_fields
from lakelog.model.hints import spell_option
from lakelog.model.records import Types

if TYPE_CHECKING:
    from lakelog.api.binding.context import TopicContext


def describe_new_columns(
    topic: TopicContext, records: KafkaRecords, earlier: Types, *, had_rows: bool
) -> dict[str, int]:
    """Store the comments of the fields that the ``earlier`` types lacked, and warn of the defaults that old rows lack.

    Cost: nothing unless the types have changed, and then at most one commit of properties.
    """
    if topic.types == earlier:
        return {}
    stated = records.describe_values(topic.types)
    known = dict(walk_fields(earlier.value))
    added = [path for path, _ in walk_fields(topic.types.value) if path not in known]
    if comments := {".".join(path): stated.comments[path] for path in added if path in stated.comments}:
        add_comments(topic.log, comments)
        topic.refresh()
    return {
        f"The schema has added {'.'.join(path)} with a default, but the rows that"
        " were loaded before have NULL until their next message. If Kafka still has their messages, repeat the topic's"
        f" init with {spell_option('replace')} to read them again.": 0
        for path in added
        if had_rows and path in stated.defaults
    }
