"""Parse and check ``after`` in lakelog.toml, which names the topics that must be loaded before another."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Any

from lakelog.errors import NOTHING_WRITTEN, InvalidConfig
from lakelog.model.config import did_you_mean
from lakelog.model.dependencies import AFTER, find_cycle


def parse_after(topics: Mapping[str, Mapping[str, Any]], file: object) -> dict[str, tuple[str, ...]]:
    """Return the lookups of each topic that has some. Raises `InvalidConfig` for a malformed list or a cycle."""
    after = {}
    for topic, section in topics.items():
        given = section.get(AFTER, [])
        names = [given] if isinstance(given, str) else given
        setting = f"topics.{topic}.{AFTER}"
        if not all(isinstance(name, str) and name for name in names):
            raise InvalidConfig(
                f"{file}: {setting} must list the names of topics, got {given!r}.",
                fix=f'Write it as {AFTER} = ["people"].',
                setting=setting,
                file=str(file),
            )
        if names:
            after[topic] = tuple(dict.fromkeys(names))
    if cycle := find_cycle(after):
        setting = f"topics.{cycle[-2]}.{AFTER}"
        raise InvalidConfig(
            f"{file}: {AFTER} forms a cycle, so no topic could go first: {' after '.join(cycle)}.",
            fix=f"Remove {cycle[-1]} from {setting}.",
            setting=setting,
            file=str(file),
        )
    return after


def require_known(topic: str, lookups: Sequence[str], known: Collection[str]) -> None:
    """Raise `InvalidConfig` if a topic's ``after`` has a name that is neither declared nor in the lake."""
    for name in lookups:
        if name not in known:
            others = [other for other in known if other != topic]
            raise InvalidConfig(
                f"{topic} is to run {AFTER} {name}, but there is no such topic.{did_you_mean(name, others)}",
                effect=NOTHING_WRITTEN,
                fix=f"Correct the name, or set up {name} first.",
                setting=f"topics.{topic}.{AFTER}",
            )
