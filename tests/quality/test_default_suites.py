"""Every rule in the default suites can both pass and fail."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from lakelog.api.binding.access import get_context
from lakelog.quality import conditions, engine
from lakelog.quality.suite_loader import read_builtin_suite
from lakelog.quality.suites import STAGES, parse_suite

if TYPE_CHECKING:
    from lakelog import Lake

DDL = (
    "partition INT, offset BIGINT, version BIGINT, key STRING, value STRING, timestamp TIMESTAMP, tombstone BOOLEAN,"
    " headers ARRAY<STRUCT<key: STRING, value: BINARY>>"
)


@pytest.mark.long
def test_default_rules_pass_good_rows_and_fail_bad_rows(lake: Lake) -> None:
    import datetime

    log = get_context(lake.create_topic("orders", key="STRING", value="STRING")).log
    noon = datetime.datetime(2026, 5, 6, 12)
    good = [(0, 0, None, "a", "1", noon, False, []), (0, 1, None, "b", None, noon, True, [("h", b"")])]
    bad = [
        (0, 1, None, "b", None, noon, False, [(None, b"")]),
        (0, -1, None, "a", "1", datetime.datetime(1970, 1, 1), False, None),
    ]
    for rows, outcome in ((good, "passed"), (good + bad, "failed")):
        frame = conditions.flatten_rows(log, lake.spark.createDataFrame(rows, DDL), 0)
        for door in STAGES:
            findings = engine.run(parse_suite("orders", door, [read_builtin_suite(door)]).checks, frame, parameters={})
            assert {(finding.rule, finding.outcome) for finding in findings if finding.outcome != outcome} == set(), (
                door
            )
