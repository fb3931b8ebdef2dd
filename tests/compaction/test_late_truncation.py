"""A slow truncation resumes after another writer has finished it and changed the log."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from lakelog.compaction import truncate
from tests.interleaving import run_before_first_call
from tests.log.topics import append_records, collect_records, create_orders

if TYPE_CHECKING:
    from lakelog import Lake, Topic


# As long as the minimum segment size.
LONG = "12345678901234"


@pytest.mark.long
@pytest.mark.parametrize("segment_bytes", [14, 1_000_000], ids=["whole segments", "a part of the active segment"])
def test_slow_truncation_spares_records_of_new_epoch(
    lake: Lake, monkeypatch: pytest.MonkeyPatch, segment_bytes: int
) -> None:
    """A restore restarts the log at offsets, and in a segment, that the truncation is about to remove."""
    topic = create_orders(lake, 1, **{"segment.bytes": segment_bytes})
    append_records(topic, (0, "a", LONG))
    early = topic.merge().version
    for key in ("b", "c"):
        append_records(topic, (0, key, LONG))
    topic.snapshot("s")
    append_records(topic, (0, "d", "1"))
    other: list[Topic] = []

    def goes_on() -> None:
        other.append(lake.topic("orders"))
        other[0].restore(early)
        append_records(other[0], (0, "x", "1"), (0, "y", "1"))

    run_before_first_call(
        monkeypatch, truncate.truncation, "drop_segments" if segment_bytes == 14 else "delete_rows", goes_on
    )
    topic.truncate("s")
    assert other, "the concurrent writer ran"
    assert (topic.ends(), topic.start().offsets) == ({0: 3}, {0: 1})
    assert collect_records(topic.read()) == [(0, 1, "x", "1"), (0, 2, "y", "1")]
    topic.merge()
    assert {row["key"] for row in topic.latest().collect()} == {"a", "x", "y"}
