"""Apply one operation to every topic of a lake, as ``--all`` does. A topic that fails does not stop the others."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from lakelog.errors import Conflict, Damaged, LakelogError
from lakelog.model.results import Repaired, Result, Verdict, Verified
from lakelog.model.text import format_count, hints_for_topic

if TYPE_CHECKING:
    from lakelog.api.base_lake import BaseLake
    from lakelog.api.topic import Topic


@dataclass
class TopicOutcomes:
    """The results of an operation on several topics, and the error of each topic that failed."""

    results: list[Result] = field(default_factory=list)
    errors: dict[str, LakelogError] = field(default_factory=dict)

    @property
    def worst(self) -> LakelogError | None:
        """The error that decides the exit code. Schedulers often ignore a conflict, so it must not hide another."""
        return min(self.errors.values(), key=lambda error: isinstance(error, Conflict), default=None)

    def to_dict(self, key: str) -> dict[str, Any]:
        """Return the JSON report, with the results under ``key``."""
        failed = [{"topic": name, **error.to_dict()} for name, error in self.errors.items()]
        return {key: [result.to_dict() for result in self.results], "failed": failed}

    def describe_failures(self) -> str:
        """Name the topics that failed."""
        return f"{format_count(len(self.errors), 'topic')} failed: {', '.join(self.errors)}."


def find_failure(result: Result) -> LakelogError | None:
    """Return the error for a result that reports a failure instead of raising it."""
    if isinstance(result, Verdict):
        from lakelog.quality.findings import build_audit_error

        return build_audit_error(result)
    if (isinstance(result, Verified) and not result.ok) or (
        isinstance(result, Repaired) and result.dry_run and result.problems
    ):
        return Damaged(f"{result.topic}: verification found {format_count(len(result.problems), 'problem')}.")
    # A clean has the error of the partitions that failed.
    return getattr(result, "failure", None)


def list_topics(lake: BaseLake, select: Callable[[Topic], bool] | None) -> list[str]:
    """Return all topics, or those that ``select`` accepts. One that cannot be opened stays, to report its error."""
    if select is None:
        return lake.topics()

    def is_selected(name: str) -> bool:
        try:
            return select(lake.topic(name))
        except LakelogError:
            return True

    return list(filter(is_selected, lake.topics()))


def apply_to_topics(
    names: Sequence[str],
    operate: Callable[[str], Result],
    *,
    on_result: Callable[[Any], None] = lambda result: None,
    on_error: Callable[[LakelogError, TopicOutcomes], None] = lambda error, outcomes: None,
) -> TopicOutcomes:
    """Call ``operate`` on each topic name. ``on_error`` gets the errors that it raises, and may raise to stop."""
    outcomes = TopicOutcomes()
    for name in names:
        try:
            with hints_for_topic(name):
                result = operate(name)
        except LakelogError as error:
            outcomes.errors[name] = error
            on_error(outcomes.errors[name], outcomes)
            continue
        outcomes.results.append(result)
        on_result(result)
        if (failure := find_failure(result)) is not None:
            outcomes.errors[name] = failure
    return outcomes
