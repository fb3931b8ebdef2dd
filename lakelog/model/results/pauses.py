"""Whether runs skip a topic."""

from __future__ import annotations

import datetime
from dataclasses import dataclass, field, replace

from lakelog.model.hints import command_hint
from lakelog.model.results.result import Result


@dataclass(frozen=True)
class Pause(Result):
    """A topic's pause.

    Attributes:
        paused: Whether runs skip the topic. False after `Topic.resume`, which describes the pause that it ended.
        reason: Why the topic was paused.
        since: When it was paused.
        repeated: The topic was in this state already.
        accepted: The ids of the hazards that `Topic.resume` was asked to accept.
    """

    topic: str
    paused: bool
    reason: str = ""
    since: datetime.datetime | None = None
    repeated: bool = False
    accepted: list[str] = field(default_factory=list)

    def describe(self) -> str:
        """Describe the state, to follow the topic's name."""
        if self.accepted:
            pause = f" The topic is still {replace(self, accepted=[]).describe()}" if self.paused else ""
            return f"accepted {', '.join(self.accepted)}. That input no longer stops a load.{pause}"
        if not self.paused:
            return "not paused." if self.repeated else "resumed. The next run loads what its sources have."
        reason = f" ({self.reason})" if self.reason else ""
        resume = command_hint(f"lake.topic({self.topic!r}).resume()", "resume", self.topic)
        return f"paused since {self.since:%Y-%m-%d %H:%M:%S} UTC{reason}. Runs skip it until you run {resume}."
