"""The cleaner checkpoint: where the last clean of each partition ended, and the segment sizes it left.

It is a control row at (partition, segment -2, offset -1 - sequence), so the lowest offset is the newest. Appends do
not read it. It only measures the remaining work; correctness does not depend on it.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from lakelog.metadata.log_rows import CLEANER_SEGMENT, build_control_row
from lakelog.storage.reader import TableReader


@dataclass(frozen=True)
class Checkpoint:
    """The cleaner checkpoint of one partition.

    ``dirty`` is the first dirty offset and ``at`` the time of the clean. ``segments`` maps each cleaned segment to its
    remaining (records, bytes). ``before`` and ``after`` are the log's size in bytes around that clean, if known.
    """

    sequence: int
    dirty: int
    at: int
    segments: Mapping[int, tuple[int, int]]
    before: int | None = None
    after: int | None = None

    @classmethod
    def initial(cls, start: int) -> Checkpoint:
        """Return the checkpoint of a log that was never cleaned."""
        return cls(0, start, 0, {})

    def next(
        self, dirty: int, now: int, segments: Mapping[int, tuple[int, int]], *, before: int, after: int
    ) -> Checkpoint:
        """Return a checkpoint with the next sequence number."""
        return Checkpoint(self.sequence + 1, dirty, now, segments, before, after)

    def to_row(self, partition: int, epoch: int, topic: str, batch: str) -> tuple[Any, ...]:
        """Serialize the checkpoint as a control row."""
        content = {"type": "checkpoint", "topic": topic, **json.loads(self.to_json())}
        return build_control_row(partition, CLEANER_SEGMENT, -1 - self.sequence, epoch, content, batch)

    def to_json(self) -> str:
        """Serialize the checkpoint for `parse_checkpoint`."""
        sizes = [[base, *sizes] for base, sizes in sorted(self.segments.items())]
        return json.dumps({**vars(self), "segments": sizes})


def read_checkpoints(bronze: TableReader) -> dict[int, tuple[int, Checkpoint]]:
    """Return the epoch and content of the newest checkpoint of each partition that has one."""
    rows = bronze.select(f"""
        SELECT `partition`, min_by(epoch, `offset`) AS epoch, min_by(control, `offset`) AS control
        FROM t WHERE segment = {CLEANER_SEGMENT} AND `partition` >= 0 AND `offset` < 0 GROUP BY `partition`
    """)
    return {row["partition"]: (row["epoch"], parse_checkpoint(row["control"])) for row in rows}


def parse_checkpoint(control: str) -> Checkpoint:
    """Parse a checkpoint from the JSON of a control row."""
    content = json.loads(control)
    segment_sizes = {base: (records, size) for base, records, size in content["segments"]}
    return Checkpoint(
        content["sequence"], content["dirty"], content["at"], segment_sizes, content.get("before"), content.get("after")
    )
