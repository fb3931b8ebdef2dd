"""Load conformance cases, convert them for the reference model, and select subsets."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from tests.conformance import support
from tests.oracle import Model, Record, Rule

START = 1_700_000_000_000
CASES_DIRECTORY = Path(__file__).parent / "cases"
Step = dict[str, Any]


@dataclass(frozen=True)
class Case:
    """A test case, as defined in cases/FORMAT.md."""

    id: str
    says: str
    rules: tuple[int, ...]
    steps: list[Step] = field(hash=False)
    topic: dict[str, Any] = field(default_factory=dict, hash=False)
    partitions: int = 1
    warns: tuple[str, ...] | None = None
    merges: str = ""

    @property
    def exact(self) -> bool:
        """Whether the runner must not add merges."""
        return self.merges == "exact"


def load_cases(folder: Path) -> list[Case]:
    """Load all cases in a directory. Raise ValueError for a duplicate ID, or an unknown step or expectation."""
    cases: dict[str, Case] = {}
    for path in sorted(folder.glob("*.json")):
        content = json.loads(path.read_text(encoding="utf-8"))
        if content["format"] != 1:
            raise ValueError(f"{path}: unsupported format {content['format']}; expected 1")
        for raw in content["cases"]:
            case = Case(
                **{
                    **raw,
                    "rules": tuple(raw["rules"]),
                    "warns": tuple(raw["warns"]) if raw.get("warns") is not None else None,
                }
            )
            if case.id in cases:
                raise ValueError(f"{path}: duplicate case ID {case.id}")
            if unknown := list(_find_unknown_names(case)):
                raise ValueError(f"{path}: case {case.id} has an unknown {unknown[0]}")
            cases[case.id] = case
    if not cases:
        raise ValueError(f"{folder} contains no cases")
    return list(cases.values())


def _find_unknown_names(case: Case) -> Iterator[str]:
    for step in case.steps:
        if step["do"] not in support.STEPS:
            yield f"step {step['do']!r}"
        if step["do"] == "expect":
            yield from (
                f"field {name!r}" for name in step if name not in support.EXPECT_FIELDS | {"do", "now", "expect"}
            )


def to_model_rule(config: dict[str, Any]) -> Rule:
    """Convert a case's configuration to the model's ordering rule."""
    strategy = str(config.get("compaction.strategy", "")).strip().lower() or "offset"
    header = config.get("compaction.strategy.header", "")
    if strategy == "header" and not header.strip():
        strategy = "offset"
    return Rule(
        strategy,
        header=header,
        barriers=strategy == "header" and config.get("tombstone.unversioned") == "win_by_offset",
    )


def to_model_record(record: dict[str, Any], clock: int) -> Record:
    """Convert a case's record to a model record."""
    headers = tuple(
        (name, None if value is None else bytes.fromhex(value)) for name, value in record.get("headers", ())
    )
    return Record(
        record["key"], record["value"], record.get("timestamp", clock), headers, record.get("tombstone", False)
    )


def needs_cleaning(case: Case) -> bool:
    """Return whether a case depends on the effects of a clean, which the model does not simulate."""
    if case.id in support.CLEANER_CASES:
        return True
    clock, cleaned, expired = START, False, False
    retention = case.topic.get("delete.retention.ms", support.DELETE_RETENTION_MS)
    model = Model(to_model_rule(case.topic))
    kept_since: dict[Any, int] = {}
    for step in case.steps:
        clock = step.get("now", clock)
        expect = step.get("expect", {})
        if step["do"] == "append" and "error" not in expect:
            for record in step["records"]:
                model.append({record.get("partition", 0): [to_model_record(record, clock)]})
        elif step["do"] == "clean":
            cleaned = True
            deletes = {(key, offset) for key, (offset, record) in model.latest().items() if record.deletes}
            kept_since = {delete: kept_since.get(delete, clock) for delete in deletes}
            expired = expired or any(clock >= since + retention for since in kept_since.values())
        reads_state = step["do"] == "expect" and {"latest", "tombstones", "counts"} & set(step)
        if expired and (reads_state or step["do"] == "fetch"):
            return True
        if cleaned and step["do"] in ("rebuild", "read"):
            return True
        if (
            cleaned
            and step["do"] == "append"
            and "duplicate_of" in expect
            and expect["duplicate_of"] is None
            and _is_in_log(model, step)
        ):
            return True
    return False


def _is_in_log(model: Model, step: Step) -> bool:
    """Return whether the uncleaned log contains a request's first record at its expected offset."""
    first = step["records"][0]
    log, at = model.log.get(first.get("partition", 0), []), first.get("expected", -1)
    return 0 <= at < len(log) and (log[at].key, log[at].value, log[at].deletes) == (
        first["key"],
        first["value"],
        to_model_record(first, 0).deletes,
    )


def collect_rules(cases: Iterable[Case]) -> set[int]:
    """Return the rule numbers that the cases cover."""
    return {rule for case in cases for rule in case.rules}


def select_covering_cases(
    cases: Sequence[Case], cost: Callable[[Sequence[Case]], float], *, beside: Sequence[Case] = ()
) -> list[Case]:
    """Select a subset that covers the same rules, greedily adding the case with the most new rules per added cost.

    Args:
        cases: The candidates.
        cost: The cost of running cases together. Cases that add no cost are always included.
        beside: The cases of another suite, whose rules count as covered.
    """
    wanted = collect_rules(cases) - collect_rules(beside)
    missing, chosen, remaining = wanted, list[Case](), list(cases)
    while missing:
        before = cost(chosen)
        best = max(
            remaining,
            key=lambda case: (len(missing & set(case.rules)) / (0.1 + cost([*chosen, case]) - before), case.id),
        )
        chosen.append(best)
        remaining.remove(best)
        missing = missing - set(best.rules)
    for case in sorted(chosen, key=lambda case: cost([other for other in chosen if other is not case])):
        others = [other for other in chosen if other is not case]
        if wanted <= collect_rules(others):  # later choices made this case redundant
            chosen = others
    return add_free_cases(chosen, cases, cost)


def add_free_cases(
    chosen: Sequence[Case], cases: Sequence[Case], cost: Callable[[Sequence[Case]], float]
) -> list[Case]:
    """Return the chosen cases, and those of ``cases`` that add no cost to them."""
    before = cost(chosen)
    return [*chosen, *[case for case in cases if case not in chosen and cost([*chosen, case]) == before]]
