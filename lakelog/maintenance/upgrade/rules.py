"""The rules that change when a topic of format 1 or 2 is upgraded, and the properties that change with them. No I/O.

To add one, write a function that yields `Change` objects, and list it in `RULES`. ``lake upgrade``, an import and a
repair all apply it. After an interruption, it is called again with the properties that it has already changed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from lakelog.model.config import TopicConfig
from lakelog.model.input_settings import HAZARD_POLICY


@dataclass(frozen=True)
class OldTopic:
    """A topic as an earlier release left it.

    Attributes:
        properties: The properties of its log, by their stored names.
        config: Its settings under the current defaults. `TopicConfig.is_set` tells a default from a stored value.
        now: The time of the upgrade.
    """

    name: str
    properties: Mapping[str, str]
    config: TopicConfig
    now: int


@dataclass(frozen=True)
class Change:
    """One change to a topic.

    Attributes:
        text: What changes and how to keep the old behavior, starting with the rule's name. It must say so if data will
            be deleted. Empty for a conversion that users do not notice.
        properties: The properties of the log to set, by their stored names. None removes one.
    """

    text: str = ""
    properties: Mapping[str, str | None] = field(default_factory=dict)


def change_hazard_policy(topic: OldTopic) -> Iterator[Change]:
    """List the hazards that only warned."""
    if not topic.config.is_set(HAZARD_POLICY):
        yield Change(f"{HAZARD_POLICY}: warn -> fail. Input that would publish wrong rows stops before the write.")


RULES: Sequence[Callable[[OldTopic], Iterable[Change]]] = (change_hazard_policy,)


def list_changes(topic: OldTopic) -> list[Change]:
    """Apply each of the `RULES`."""
    changes: list[Change] = []
    for rule in RULES:
        changes += rule(topic)
    return changes


def combine_properties(changes: Iterable[Change]) -> dict[str, str | None]:
    """Return all properties that some changes set or remove."""
    combined: dict[str, str | None] = {}
    for change in changes:
        combined |= change.properties
    return combined
