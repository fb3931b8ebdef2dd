"""A repair handles a log problem according to its kind, regardless of its wording."""

from dataclasses import replace
from unittest.mock import Mock

import pytest

from lakelog import Damaged
from lakelog.metadata import inspection
from lakelog.recovery.repair import missing_records, repair

HEALTHY = {
    "partition": 0,
    "records": 1,
    "first": 5,
    "state": {"epoch": 0, "control": ""},
    **dict.fromkeys(
        ("repeated_offsets", "foreign_records", "records_without_batch", "missing", "between", "outside"), 0
    ),
}


@pytest.mark.parametrize(
    ("stats", "expected"),
    [
        ({"partition": 1}, "reject"),
        ({"partition": None}, "reject"),
        ({"repeated_offsets": 1}, "reject"),
        ({"foreign_records": 1}, "reject"),
        ({"missing": 1}, "locate gaps"),
        ({"between": 1}, "locate gaps"),
        ({"state": None}, "rebuild"),
        ({"records_without_batch": 1}, "rebuild"),
        ({"outside": 1}, "rebuild"),
        ({"first": 4}, "rebuild"),
    ],
)
def test_repair_ignores_wording(monkeypatch, stats, expected):
    monkeypatch.setattr(inspection.PartitionState, "from_row", lambda *row: Mock(start=5))
    monkeypatch.setattr(inspection, "find_missing_ranges", lambda log: {0: (5, 6)})
    [problem] = inspection.describe_problems([HEALTHY | stats], 1)
    problems = [replace(problem, message="missing, or added by another writer")]
    try:
        repair._reject_external_records(Mock(), problems)
    except Damaged:
        action = "reject"
    else:
        action = (
            "locate gaps"
            if missing_records.find_missing_ranges(Mock(), Mock(tails={}), problems).counted
            else "rebuild"
        )
    assert action == expected
