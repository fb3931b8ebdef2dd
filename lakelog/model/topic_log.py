"""The description of a topic that is passed to internal functions."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from lakelog.model.config import TopicConfig
from lakelog.model.names import TableRef
from lakelog.model.ordering import OrderingRule
from lakelog.model.records import Types
from lakelog.model.targets import CURRENT, Target

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


@dataclass(frozen=True)
class TopicLog:
    """A topic's identity, session, tables, types and configuration. ``table`` is the log (bronze).

    Internal functions take it as ``log``, often with ``now``, the time of the operation in epoch milliseconds.
    ``target`` says which of the topic's published tables the functions in `lakelog.publishing` work on.
    ``accepted`` has the ids of the hazards that the user has accepted. ``owner`` is set for a topic that a backfill
    keeps beside a live one, and names that one.
    """

    name: str
    root: str
    uuid: str
    spark: SparkSession
    table: TableRef
    silver: TableRef
    types: Types
    partitions: int
    config: TopicConfig
    rule: OrderingRule
    comments: Mapping[str, str] = field(default_factory=dict, compare=False)
    target: Target = CURRENT
    accepted: Sequence[str] = field(default=(), compare=False)
    owner: str | None = field(default=None, compare=False)

    def aim_at(self, target: Target) -> TopicLog:
        """Return the same topic with another target."""
        return self if target == self.target else replace(self, target=target)

    @property
    def live_name(self) -> str:
        """The name that the topic's suites and transforms know it by, also during a backfill."""
        return self.owner or self.name

    @property
    def quarantine(self) -> TableRef:
        """The topic's quarantine table."""
        return TableRef.of(self.root, self.name, "quarantine")
