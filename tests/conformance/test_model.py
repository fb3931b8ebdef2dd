"""Check the reference model of the property tests against the conformance cases."""

from __future__ import annotations

from typing import Any

from tests.conformance.cases import (
    CASES_DIRECTORY,
    START,
    Case,
    load_cases,
    needs_cleaning,
    to_model_record,
    to_model_rule,
)
from tests.oracle import Model

NOT_MODELLED = ("rebuild", "configure", "restore", "delete_records")


def _find_mismatches(case: Case) -> list[Any]:
    model, clock, mismatches = Model(to_model_rule(case.topic)), START, []
    for number, step in enumerate(case.steps, 1):
        clock = step.get("now", clock)
        if step["do"] == "append" and "error" not in step.get("expect", {}):
            for raw in step["records"]:
                stamped = (
                    {**raw, "timestamp": clock} if case.topic.get("message.timestamp.type") == "LogAppendTime" else raw
                )
                model.append({raw.get("partition", 0): [to_model_record(stamped, clock)]})
        if step["do"] == "expect":
            winners = model.latest()
            for name, deletes in (("latest", False), ("tombstones", True)):
                rows = sorted(
                    (partition, key, offset)
                    for (partition, key), (offset, record) in winners.items()
                    if record.deletes == deletes
                )
                if name in step and rows != sorted(
                    (row.get("partition", 0), row["key"], row["offset"]) for row in step[name]
                ):
                    mismatches.append((case.id, number, name, rows))
            # The model never cleans, so its tombstones never expire.
            counts = {"late_after_delete": 0, **model.counts()}
            if any(counts[name] != count for name, count in step.get("counts", {}).items()):
                mismatches.append((case.id, number, counts))
    return mismatches


def test_model_agrees_with_cases() -> None:
    """The cases are independent of both, so they can reveal a mistake that the model shares with lakelog."""
    cases = [
        case
        for case in load_cases(CASES_DIRECTORY)
        if not needs_cleaning(case) and not case.exact and not any(step["do"] in NOT_MODELLED for step in case.steps)
    ]
    assert len(cases) > 60
    assert [difference for case in cases for difference in _find_mismatches(case)] == []
