"""Appends and merges never read old files, so their cost does not grow with the log."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from lakelog.errors import ExpectedOffsetMismatch
from tests.log.long_logs import write_long_log

if TYPE_CHECKING:
    from lakelog import Lake

COMMITS = 150


@pytest.mark.long
def test_append_and_merge_read_only_the_log_tail(lake: Lake) -> None:
    lake.create_topic("long", key="STRING", value="STRING")
    table = Path(lake.root) / "long" / "bronze"
    write_long_log(table, COMMITS, lake.clock() - COMMITS)
    topic = lake.topic("long")
    assert topic.merge().inserted == COMMITS
    # From here on, reading any record or token file older than the last commit fails. The state file is kept.
    old = sorted(table.glob("partition=0/segment=0/*.parquet"))[:-1]
    tokens = list(table.glob("partition=-1/*/*.parquet"))
    assert (len(old), len(tokens)) == (COMMITS - 1, COMMITS // 10)
    for file in (*old, *tokens):
        file.unlink()

    record = {"key": "new", "value": "v"}
    unconditional = topic.append([record])
    conditional = topic.append([record], expected_offset={0: COMMITS + 1})
    once = topic.append([record], token="once")
    again = topic.append([record], token="once")
    with pytest.raises(ExpectedOffsetMismatch) as mismatch:
        topic.append([record], expected_offset={0: COMMITS})
    merged = topic.merge()

    assert [call.offsets for call in (unconditional, conditional, once, again)] == [
        {0: (COMMITS, COMMITS + 1)},
        {0: (COMMITS + 1, COMMITS + 2)},
        {0: (COMMITS + 2, COMMITS + 3)},
        {0: (COMMITS + 2, COMMITS + 3)},
    ]
    assert again.repeated
    assert mismatch.value.actual == COMMITS + 3
    assert (merged.inserted, merged.to_offsets) == (1, {0: COMMITS + 3})
