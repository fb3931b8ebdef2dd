"""Whether an adopted topic has taken its sources over from the old job. See `sources.adoption`."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, fields, replace

from lakelog.model.retry import retry_on_conflict
from lakelog.model.topic_log import TopicLog
from lakelog.model.topic_properties import TAKEOVER
from lakelog.storage import table_properties

# The start of the token of the load with an adopted table's rows, and of those with the rows that a switch has kept.
ADOPTION_LOAD_PREFIX = "adopt-"
SWITCH_LOAD_PREFIX = "lakelog-switch-"


@dataclass(frozen=True)
class Takeover:
    """The property `TAKEOVER` of the log.

    Attributes:
        table_version: The version of the table whose rows were adopted.
        required: The value columns that were NOT NULL in that table, and had no default.
        epoch: The log's epoch in which the sources last got their positions.
        sources: The ledger keys of the topic's first sources. Sources that are added later load like any other.
        unsampled: The keys of the sources that were empty, so that their columns are still unknown.
        is_reloaded: A replacement has dropped the adopted rows, so the old job's position no longer applies.
        differences: The findings that the input from before the adoption gives other rows than the table has.
    """

    table_version: int
    required: list[str]
    epoch: int | None = None
    sources: list[str] = field(default_factory=list)
    unsampled: list[str] = field(default_factory=list)
    is_reloaded: bool = False
    differences: list[str] = field(default_factory=list)

    @classmethod
    def parse(cls, properties: Mapping[str, str]) -> Takeover | None:
        """Return the state in a log's properties, or None if the topic has not adopted a table."""
        if TAKEOVER not in properties:
            return None
        stored = TAKEOVER.read(properties)
        return cls(**{item.name: stored[item.name] for item in fields(cls) if item.name in stored})

    def has_positions(self, epoch: int) -> bool:
        """Return whether the sources know where to start in this epoch of the log."""
        return self.is_reloaded or self.epoch == epoch

    def restart(self) -> Takeover:
        """Return the state for a replacement, which reads its sources from their start, perhaps with other code."""
        return replace(self, epoch=0, unsampled=[], is_reloaded=True)

    def renumber(self, epoch: int) -> Takeover:
        """Return the state for the copy of a log in this epoch. The copy starts in epoch 0."""
        return replace(self, epoch=0 if self.epoch == epoch else None)

    def to_property(self) -> dict[str, str]:
        """Return the stored form."""
        return {TAKEOVER: json.dumps(asdict(self))}

    def store(self, log: TopicLog) -> None:
        """Commit the state."""
        changes = self.to_property()
        retry_on_conflict(log.table, lambda: table_properties.change(log.spark, log.table, changes))
