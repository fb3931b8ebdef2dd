"""The order of topics that read each other's tables, and when one has to wait for another.

A topic depends on another in two ways. It names a lookup in ``after``, or it is *chained*: its source is the other's
published table. Both put the other topic first. Only a lookup makes it wait, because a row that was joined too early
stays wrong, whereas a chained topic just reads the missing versions later.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from lakelog.model.hints import command_hint

AFTER = "after"
# The topics that come before each topic.
Dependencies = Mapping[str, Sequence[str]]

# Why a topic cannot be relied on. Each follows its name in a sentence, and is stored in run reports.
HAS_FAILED = "has failed"
IS_PAUSED = "is paused"
IS_RUNNING = "is running elsewhere"
IS_WAITING = "is waiting too"
IS_MISSING = "does not exist yet"


def find_path(dependencies: Dependencies, start: str, end: str) -> list[str] | None:
    """Return the shortest chain of topics through which ``start`` depends on ``end``, both included, or None."""
    paths = [[start]]
    seen = {start}
    for path in paths:
        for name in dependencies.get(path[-1], ()):
            if name == end:
                return [*path, end]
            if name not in seen:
                seen.add(name)
                paths.append([*path, name])
    return None


def find_cycle(dependencies: Dependencies) -> list[str] | None:
    """Return a chain that starts and ends with the same topic, if there is one."""
    return next(filter(None, (find_path(dependencies, name, name) for name in dependencies)), None)


def add_chains(names: Sequence[str], after: Dependencies, chains: Dependencies) -> dict[str, list[str]]:
    """Combine both kinds of dependency. Topics may feed each other, so a link that would close a cycle is left out.

    The links that agree with the order of ``names`` are added first.
    """
    places = {name: index for index, name in enumerate(names)}
    combined = {name: list(after.get(name, ())) for name in names}
    links = [(name, other) for name in names for other in chains.get(name, ()) if other != name]
    for name, other in sorted(links, key=lambda link: places[link[1]] > places[link[0]]):
        if other not in combined[name] and find_path(combined, other, name) is None:
            combined[name].append(other)
    return combined


def split_into_stages(names: Sequence[str], dependencies: Dependencies) -> list[list[str]]:
    """Sort topics so that each follows its dependencies, and group those that can run at the same time.

    A topic moves only as far back as it has to, so that the order of ``names`` holds otherwise.
    """
    stages: list[list[str]] = []
    remaining = dict.fromkeys(names)
    while remaining:
        ready = next(name for name in remaining if remaining.keys().isdisjoint(dependencies.get(name, ())))
        del remaining[ready]
        if not stages or not set(stages[-1]).isdisjoint(dependencies.get(ready, ())):
            stages.append([])
        stages[-1].append(ready)
    return stages


def list_lookups(after: Sequence[str], dependencies: Dependencies) -> list[str]:
    """List the topics in ``after``, and those that these depend on. A chained lookup is as old as its source."""
    found = list(dict.fromkeys(after))
    for name in found:
        found += [other for other in dependencies.get(name, ()) if other not in found]
    return found


def select_causes(reasons: Mapping[str, str | None]) -> dict[str, str]:
    """Keep the topics that have a reason. Those that only wait themselves are left out if their cause is known."""
    blocking = {name: reason for name, reason in reasons.items() if reason is not None}
    return {name: reason for name, reason in blocking.items() if reason != IS_WAITING} or blocking


def describe_wait(waiting_for: Mapping[str, str]) -> str:
    """Say what a topic's sources wait for, as in ``waiting for people, which is paused``."""
    return "waiting for " + ", and for ".join(f"{name}, which {reason}" for name, reason in waiting_for.items())


def advise_on_wait(topic: str, lookups: Collection[str]) -> str:
    """Say how to load a waiting topic anyway."""
    alone = command_hint(f"lake.run(config, topic={topic!r})", "run", topic)
    return f"To load it with the present rows of {', '.join(lookups)}, run {alone}."
