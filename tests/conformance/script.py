"""Split a case into phases at its topic-wide events, so that cases with the same events can share a topic.

Within a phase, a case only appends to and reads its own partitions. The runner merges after every append, which covers
the case's own merges. With ``"merges": "exact"``, merges are topic-wide events instead.
"""

from __future__ import annotations

import functools
import json
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from tests.conformance.cases import START, Case, Step

NumberedStep = tuple[int, Step]


@dataclass
class Round:
    """An append and the checks that follow it. The first round of a phase has no append."""

    append: NumberedStep | None = None
    merge_again: bool = False
    checks: list[NumberedStep] = field(default_factory=list)


@dataclass
class Phase:
    """A topic-wide event (None at the start of a case) and the rounds that follow it."""

    event: tuple[str, Any] | None = None
    step: NumberedStep | None = None
    rounds: list[Round] = field(default_factory=lambda: [Round()])


@dataclass(frozen=True)
class Script:
    """A case split into phases. Scripts with the same signature can share a topic."""

    case: Case
    signature: str
    phases: list[Phase] = field(hash=False)


@functools.cache
def build_script(case: Case) -> Script:
    """Split a case into phases. Setting the clock is a topic-wide event."""
    phases, clock = [Phase()], START
    alone = case.warns is not None
    for number, step in enumerate(case.steps, 1):
        if step.get("now", clock) != clock:
            clock = step["now"]
            phases.append(Phase(("now", clock)))
        rounds, do = phases[-1].rounds, step["do"]
        if do == "append":
            rounds.append(Round((number, step)))
            alone = alone or "token" in step
        elif do in ("expect", "read", "fetch"):
            rounds[-1].checks.append((number, step))
        elif do == "merge" and not case.exact and "as" not in step and not _checks_restored_state(phases[-1]):
            rounds[-1].merge_again = (
                rounds[-1].merge_again or rounds[-1].append is None or _is_repeated_merge(case.steps, number)
            )
        else:
            arguments = {name: value for name, value in step.items() if name not in ("do", "now", "expect")}
            phases.append(Phase((do, arguments), (number, step)))
            alone = alone or do not in ("merge", "roll", "clean")
    counts = [
        [(phase_index, round_index, sorted(step["counts"])) for _, step in rounds.checks if "counts" in step]
        for phase_index, phase in enumerate(phases)
        for round_index, rounds in enumerate(phase.rounds)
    ]
    events = [phase.event for phase in phases]
    count_checks = [checks for checks in counts if checks]
    rounds = [len(phase.rounds) for phase in phases] if count_checks else None
    signature = json.dumps(
        [case.topic, case.exact, events, count_checks, rounds, case.id if alone else None], sort_keys=True
    )
    return Script(case, signature, phases)


def _checks_restored_state(phase: Phase) -> bool:
    """Return whether a phase checks the state right after a restore, which an earlier merge would change."""
    return (
        phase.event is not None
        and phase.event[0] == "restore"
        and phase.rounds[-1].append is None
        and bool(phase.rounds[-1].checks)
    )


def _is_repeated_merge(steps: list[Step], number: int) -> bool:
    """Return whether nothing was appended between the previous merge and this step."""
    for step in reversed(steps[: number - 1]):
        if step["do"] == "append":
            return False
        if step["do"] == "merge":
            return True
    return True


def estimate_cost(cases: Sequence[Case]) -> float:
    """Estimate the number of operations needed to run cases together. Steps that expect an error are not shared."""
    topics: dict[str, list[Script]] = {}
    for case in cases:
        item = build_script(case)
        topics.setdefault(item.signature, []).append(item)
    total = 0.0
    for scripts in topics.values():
        total += 3  # creating and reading the topic
        for phases in zip(*[item.phases for item in scripts], strict=True):
            appends = max(len(phase.rounds) for phase in phases) - 1
            checked_rounds = {index for phase in phases for index, item in enumerate(phase.rounds) if item.checks}
            total += (
                2 * appends + 0.5 * len(checked_rounds) + (phases[0].event is not None and phases[0].event[0] != "now")
            )
    return total + sum("error" in step.get("expect", {}) for case in cases for step in case.steps)
