"""The positions, commits and lag of consumers."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from lakelog.errors import InvalidRequest
from lakelog.model.results.result import Result
from lakelog.model.results.status import CleaningStatus


@dataclass(frozen=True)
class Position(Result):
    """A consumer's position: the next offset by partition, the epoch it was read in, and optionally the topic's id."""

    offsets: dict[int, int]
    epoch: int
    uuid: str | None = None

    @classmethod
    def from_dict(cls, stored: Mapping[str, Any]) -> Position:
        """Parse the output of `to_dict`. Raise `InvalidRequest` if it is not a position."""
        try:
            uuid = stored.get("uuid")
            return cls(
                {int(index): int(offset) for index, offset in stored["offsets"].items()},
                int(stored["epoch"]),
                uuid and str(uuid),
            )
        except (AttributeError, KeyError, TypeError, ValueError) as error:
            raise InvalidRequest(
                f'{stored!r} is not a position. Expected the form {{"offsets": {{"0": 120}}, "epoch": 0}}.'
            ) from error

    @classmethod
    def from_json(cls, text: str) -> Position:
        """Parse the output of `to_json`. Raise `InvalidRequest` if it is not a position."""
        try:
            stored = json.loads(text)
        except ValueError as error:
            raise InvalidRequest(
                f'{text!r} is not a position. Expected the form {{"offsets": {{"0": 120}}, "epoch": 0}}.'
            ) from error
        return cls.from_dict(stored)


@dataclass(frozen=True)
class Validated(Result):
    """Whether a consumer can continue from its position. ``answer`` has one of three values.

    - VALID: continue.
    - DIVERGING: a restore removed the records from ``position`` on (for one partition, ``offset`` and ``epoch``). Undo
      their effects and continue from there.
    - SNAPSHOT: the log no longer contains all unread changes. Load ``snapshot`` (if None, call `Topic.bootstrap`),
      which is ``version`` of the latest table, and continue from ``ends`` and ``epoch``.
    """

    topic: str
    answer: str
    offset: int | None = None
    epoch: int | None = None
    position: Position | None = None
    snapshot: str | None = None
    ends: dict[int, int] | None = None
    version: int | None = None


@dataclass(frozen=True)
class Committed(Result):
    """A committed position. It blocks truncation until ``expires_ms`` (Unix time) or the group's next commit."""

    topic: str
    group: str
    position: Position
    committed_ms: int
    expires_ms: int


@dataclass(frozen=True)
class GroupLag(Result):
    """How far a consumer group is behind the log end.

    Attributes:
        offsets: The lag in offsets by partition.
        records: The number of unread records.
        age_ms: The age of the oldest unread record, or None if there is none.
        expired: The position is older than ``offsets.retention.ms`` and no longer blocks truncation.
        answer: Whether the group can continue; see `Validated`.
    """

    group: str
    position: Position
    offsets: dict[int, int]
    records: int
    age_ms: int | None
    committed_ms: int
    expires_ms: int
    expired: bool
    answer: str


@dataclass(frozen=True)
class Lag(Result):
    """A topic's consumer groups, largest lag first, and the cleaner's backlog if it was requested."""

    topic: str
    ends: dict[int, int]
    epoch: int
    groups: list[GroupLag]
    cleaning: CleaningStatus | None = None
