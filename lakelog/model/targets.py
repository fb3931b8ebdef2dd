"""The tables that a topic can publish: one with its live rows, and one with its history. No I/O."""

from __future__ import annotations

from typing import Any, NamedTuple

from lakelog.model import topic_properties
from lakelog.model.config import HISTORY_TABLE
from lakelog.model.topic_properties import TopicProperty


class Target(NamedTuple):
    """A kind of published table.

    Attributes:
        setting: The setting that names the table.
        directory: Its name in the topic's directory if that setting is true, and its name in reports.
        suffix: What follows the topic's name in a catalog, if that setting is true.
        noun: What messages call it.
        row_noun: What messages call one of its rows.
        source_noun: What messages call the rows that it should have.
        owned: The property of the log that has the table's Delta id.
        publisher: The property that describes the last publish.
        former_tables: The property that lists the tables that the setting has named before.
    """

    setting: str
    directory: str
    suffix: str
    noun: str
    row_noun: str
    source_noun: str
    owned: TopicProperty[str]
    publisher: TopicProperty[dict[str, Any]]
    former_tables: TopicProperty[list[Any]]


CURRENT = Target(
    setting="publish.table",
    directory="published",
    suffix="published",
    noun="published table",
    row_noun="key",
    source_noun="the latest table",
    owned=topic_properties.OWNED_TABLE,
    publisher=topic_properties.PUBLISHER,
    former_tables=topic_properties.FORMER_TABLES,
)
HISTORY = Target(
    setting=HISTORY_TABLE,
    directory="history",
    # In a catalog, TOPIC_history is the view.
    suffix="periods",
    noun="history table",
    row_noun="period",
    source_noun="the history view",
    owned=topic_properties.OWNED_HISTORY,
    publisher=topic_properties.HISTORY_PUBLISHER,
    former_tables=topic_properties.FORMER_HISTORY_TABLES,
)
TARGETS = (CURRENT, HISTORY)
TABLE_SETTINGS = tuple(target.setting for target in TARGETS)


def follows_name(setting: str) -> bool:
    """Return whether a value of a target's setting gives another table for a topic with another name."""
    return setting == "true" or "{topic}" in setting
