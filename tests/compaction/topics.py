"""Settings, records and reads for the tests of cleaning and erasure."""

from __future__ import annotations

from typing import Any

from lakelog import Topic

DAY = 86_400_000
AT_ONCE = {"min.cleanable.dirty.ratio": "0", "delete.retention.ms": str(DAY)}
# For records dated 1970 that must stay in the active segment. A clean would otherwise close it as idle.
NEVER_IDLE = dict.fromkeys(("segment.ms", "max.compaction.lag.ms"), 2**63 - 1)


def read_latest(topic: Topic) -> dict[bytes, int]:
    return {bytes(row["key"]): row["_offset"] for row in topic.latest().select("key", "_offset").collect()}


def read_people(topic: Topic, at: Any = None) -> dict[str, str]:
    return {row["key"]: row["mail"] for row in topic.latest(at=at).collect()}


def append(topic: Topic, **mails: str | None) -> None:
    topic.append(
        [{"key": key, "value": None if mail is None else {"mail": mail}, "partition": 0} for key, mail in mails.items()]
    )
