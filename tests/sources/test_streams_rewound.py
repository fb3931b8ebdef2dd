"""A streaming query does not resend batches that a restore removed, so they must not be skipped silently."""

from __future__ import annotations

import pytest

from lakelog import BatchAppender, Lake, Refused
from lakelog.log.stored_rows import LedgerRow
from lakelog.metadata.log_rows import WITHDRAWN_SEGMENT
from lakelog.sources import streaming


def entry(number: int, *, epoch: int = 0) -> LedgerRow:
    content = {
        "name": f"batch {number}",
        "more": {"number": number},
        "offsets": {"0": [number, number + 1]},
        "lives": [[epoch, epoch + 1]],
    }
    return LedgerRow(WITHDRAWN_SEGMENT, number, epoch, str(number), 0, content)


def test_rewound_batches_are_found() -> None:
    aside = [entry(3), entry(2), entry(3, epoch=4), entry(1), entry(7)]
    rewound = streaming.find_rewound_batches(aside, {"batch 1": None}, 7)
    assert {number: len(lives) for number, lives in rewound.items()} == {2: 1, 3: 2}
    assert list(rewound) == [2, 3]
    assert streaming.find_rewound_batches(aside, {}, 1) == {}, "the query sends these again"
    assert list(streaming.find_rewound_batches([entry(4).with_fields(more={})], {}, 5)) == [4], (
        "older entries have no number"
    )


@pytest.mark.long
def test_stream_is_rejected_after_restore(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    # Use the real clock, as the appender does.
    topic = Lake(lake.spark, lake.root).create_topic("orders", key="STRING", value="STRING")
    monkeypatch.setattr(streaming, "read_query_id", lambda spark, checkpoint: "q")
    appender = BatchAppender(lake.root, "orders", "/checkpoint")

    def send(number: int, *keys: str) -> None:
        appender(lake.spark.createDataFrame([(key, "x") for key in keys], "key STRING, value STRING"), number)

    def keys() -> list[str]:
        return sorted(row["key"] for row in topic.read().collect())

    send(0, "a")
    topic.merge()
    topic.snapshot("before")
    send(1, "b", "c")
    send(2, "d")
    topic.merge()
    topic.restore("before")
    with pytest.raises(
        Refused, match=r"removed batch 1, 2 of stream q from the log, but the query resumes at batch 3"
    ) as rejected:
        send(3, "e")
    assert (rejected.value.name, rejected.value.expected, rejected.value.actual) == ("STREAM_REWOUND", [1, 2], 3)
    assert keys() == ["a"]
    # A resent batch is accepted, for example from an older copy of the checkpoint.
    send(1, "b", "c")
    with pytest.raises(Refused, match="removed batch 2 of stream q"):
        send(3, "e")
    topic.requeue(rule="RESTORED", key="d")
    send(3, "e")
    assert keys() == ["a", "b", "c", "d", "e"]
