"""Tell from its options and the topic's state what a call of ``adopt --from`` is to do."""

from __future__ import annotations

import enum
from typing import TYPE_CHECKING

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.metadata.adoption import Takeover
from lakelog.model.hints import name_option
from lakelog.model.names import TableRef
from lakelog.publishing import target
from lakelog.publishing.adoption import locate_adopted

if TYPE_CHECKING:
    from lakelog.api.binding.context import TopicContext


class Mode(enum.Enum):
    """What the call does. A dry run has the mode of the call that it stands for."""

    START_TRIAL = "creates a topic that publishes to a table of its own"
    CONTINUE_TRIAL = "only changes the trial's options"
    SWITCH = "ends the trial"
    SWITCHED = "completes a switch that was interrupted, or only changes options"
    ADOPT = "creates a topic that takes the table over at once"
    START_AGAIN = "deletes the topic, and then starts a trial or adopts the table at once"

    @property
    def is_repeated(self) -> bool:
        """Whether the topic has the table's rows already, and stays."""
        return self in (Mode.CONTINUE_TRIAL, Mode.SWITCH, Mode.SWITCHED)


def resolve_mode(
    topic: TopicContext | None, table: TableRef, *, is_trial: bool, start_over: bool, way_back: str
) -> Mode:
    """Return the mode. ``topic`` is None if it does not exist, and ``way_back`` says how a switch is undone.

    Raises:
        InvalidRequest: A trial would write to the table, or the topic to replace has adopted no table.
    """
    new = Mode.START_TRIAL if is_trial else Mode.ADOPT
    if topic is None:
        return new
    properties = topic.properties
    is_switched = target.is_same(table, target.locate(topic.log))
    has_adopted = target.is_same(table, locate_adopted(topic.log, properties))
    if start_over:
        if not (has_adopted or is_switched or Takeover.parse(properties)):
            raise InvalidRequest(
                f"The topic {topic.name} already exists, and is not an adoption.",
                effect=NOTHING_WRITTEN,
                fix="Choose another name.",
                name="TOPIC_ALREADY_EXISTS",
            )
        return Mode.START_AGAIN
    if is_trial and is_switched:
        raise InvalidRequest(
            f"{topic.name} publishes to {table} already.",
            effect=NOTHING_WRITTEN,
            fix=f"Leave out {name_option('trial')}. {way_back}",
            name="TOPIC_ALREADY_EXISTS",
        )
    if not has_adopted:
        # An earlier call was interrupted, and this one resumes it.
        return new
    if is_trial:
        return Mode.CONTINUE_TRIAL
    return Mode.SWITCHED if is_switched else Mode.SWITCH
