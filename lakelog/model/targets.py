"""The tables that a topic can publish: one with its live rows, and one with its history. No I/O."""

from __future__ import annotations

from typing import NamedTuple

from lakelog.model.config import HISTORY_TABLE


class Target(NamedTuple):
    """A kind of published table.

    Attributes:
        setting: The setting that names the table.
        directory: Its name in the topic's directory, if that setting is true.
        suffix: What follows the topic's name in a catalog, if that setting is true.
        noun: What messages call it.
        row_noun: What messages call one of its rows.
    """

    setting: str
    directory: str
    suffix: str
    noun: str
    row_noun: str


CURRENT = Target("publish.table", directory="published", suffix="published", noun="published table", row_noun="key")
# In a catalog, TOPIC_history is the view.
HISTORY = Target(HISTORY_TABLE, directory="history", suffix="periods", noun="history table", row_noun="period")
TARGETS = (CURRENT, HISTORY)
