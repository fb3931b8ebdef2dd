"""What a repair has found and done so far, and whether it may go on."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from lakelog.errors import NOTHING_WRITTEN, Damaged, InvalidRequest
from lakelog.model.hints import describe_repair_choice, lake_repair_hint
from lakelog.model.results import Repaired


class PreviewEnded(Exception):
    """A dry run has reached its first write. What follows depends on the result of that."""


@dataclass
class RepairPlan:
    """The options and the findings of one topic's repair. See `Topic.repair` and `Repaired`."""

    topic: str
    dry_run: bool = False
    confirm: bool = False
    rewind: bool = False
    problems: list[str] = field(default_factory=list)
    done: list[str] = field(default_factory=list)
    losses: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        for name, value in (("confirm", self.confirm), ("rewind", self.rewind)):
            if not isinstance(value, bool):
                raise InvalidRequest(f"{name} is {value!r}.", effect=NOTHING_WRITTEN, fix="Give True or False.")

    def approve(
        self, problems: Sequence[str], step: str, losses: Sequence[str] = (), *, is_choice: bool = False
    ) -> None:
        """Note some problems, and return if the step that solves them may be taken.

        A confirmation covers the first step that has losses, because that is where the same repair without it has
        stopped. A later step with other losses stops again, and is the first of the next repair.

        Args:
            step: What the repair would do, in the imperative.
            losses: What no table can give back.
            is_choice: The user may want to rewind instead.

        Raises:
            Damaged: There are losses that no confirmation covers.
            PreviewEnded: This is a dry run.
        """
        self.problems += problems
        unseen = [loss for loss in losses if loss not in self.losses]
        is_confirmed = self.confirm and not self.losses
        self.losses += unseen
        if self.dry_run:
            self.done += [step, "check the topic again, and repair any remaining problems"]
            raise PreviewEnded
        if unseen and not is_confirmed:
            flags = {"rewind": True} if self.rewind else {}
            accept = (
                f"To accept that, run {lake_repair_hint(self.topic, confirm=True, **flags)}. Otherwise use a backup."
            )
            raise Damaged(
                f"{self.topic}: {'; '.join(problems)}. A repair would {step}, but {'; '.join(losses)}.",
                effect=f"So far, {'; '.join(self.done)}." if self.done else "Nothing was changed.",
                fix=describe_repair_choice(self.topic) if is_choice else accept,
                losses=list(losses),
            )

    def add_to(self, result: Repaired) -> Repaired:
        """Return a result with the findings of all stages."""
        return replace(result, problems=self.problems, done=self.done, losses=self.losses, warnings=self.warnings)
