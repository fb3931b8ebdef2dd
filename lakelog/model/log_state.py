"""The state of a log partition: epochs, log start offset, cleaning progress and pending operation. No I/O.

Each state row holds the complete state, so readers need only the latest one. ``sequence`` numbers the rows from 1.
Sequence 0 stands for a format 1 log, which stores only the epoch and uses defaults for the rest.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, replace
from typing import Any

CONFIGURE = "configure"
REPAIR = "repair"
DELETE = "delete"
RESTORE = "restore"
TRUNCATE = "truncate"
ERASE = "erase"
REVERT = "revert"
SWITCH = "switch"


@dataclass(frozen=True)
class Intent:
    """A pending multi-table operation: its name, a unique ID, and the arguments needed to resume it."""

    operation: str
    id: str
    arguments: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True)
class PartitionState:
    """The state of one partition's log.

    Attributes:
        partition: The partition number.
        sequence: The sequence number of the state row.
        batch: The ID of the write that added the row. It distinguishes rows that share a sequence number after a
            manual RESTORE.
        epoch: The current log epoch.
        epochs: The (epoch, start offset) history, oldest first.
        origin: The log's original start offset. It can be above 0 in a mirrored log.
        start: The log start offset: the first readable offset.
        cleaned: Records below this offset may have been removed.
        deletes_from: From this offset on, the log still has every delete that cannot be inferred from its other
            records: barriers, and tombstones that were the latest record of their key.
        records_from: From this offset on, the log still has every record that was not superseded. It is above
            ``origin`` if a repair found that records contained in a snapshot are missing from the log.
        intent: The pending operation, if any.
        rolled: Segments that start below this offset are closed, even if no append has opened a new one yet.
        forgotten: Up to this offset, epochs missing from ``epochs`` may have had different records. 0 if none did.
        mirror: The source whose offsets the log preserves, or None if the log assigns its own.
        erasures: The number of the topic's erasures that the list of erased keys must have. 0 if unknown.
        last_loss: The ID of the last write that gave up records which are still in effect: a compaction, a truncation
            or a repair. An erasure, a revert or a restore takes their effect back too. Empty if none is known.
    """

    partition: int
    sequence: int
    batch: str
    epoch: int
    epochs: tuple[tuple[int, int], ...]
    origin: int = 0
    start: int = 0
    cleaned: int = 0
    deletes_from: int = 0
    intent: Intent | None = None
    rolled: int = 0
    forgotten: int = 0
    mirror: str | None = None
    records_from: int = 0
    erasures: int = 0
    last_loss: str = ""

    @classmethod
    def first(cls, partition: int, batch: str, *, origin: int = 0) -> PartitionState:
        """Create the state of a new, empty log."""
        return cls(partition, 1, batch, 0, ((0, origin),), origin, origin, origin, origin)

    @property
    def complete_from(self) -> int:
        """The offset from which the log is complete, except for expired tombstones (see ``deletes_from``)."""
        return max(self.start, self.records_from)

    @property
    def needs_snapshot(self) -> bool:
        """Whether rebuilding the latest table requires a snapshot, because early records are missing."""
        return self.complete_from > self.origin

    @property
    def missing_description(self) -> str:
        """A clause for error messages that describes the missing records."""
        if self.start > self.origin and self.start >= self.records_from:
            return (
                f"the log of partition {self.partition} starts at offset {self.start}"
                f" (earlier records, from offset {self.origin}, were deleted)"
            )
        return f"the log of partition {self.partition} lacks records below offset {self.records_from} (found by repair)"

    @property
    def is_complete(self) -> bool:
        """Whether nothing was ever removed from the log."""
        return self.start == self.origin and self.cleaned <= self.origin

    def epoch_at(self, offset: int) -> int:
        """Return the epoch that contains an offset."""
        return max((number for number, first in self.epochs if first <= offset), default=self.epochs[0][0])

    def next(self, batch: str, **changes: Any) -> PartitionState:
        """Return the next state, with ``changes`` applied."""
        return replace(self, sequence=self.sequence + 1, batch=batch, **changes)

    def truncate_below(self, start: int, intent: Intent) -> PartitionState:
        """Return the next state, with ``intent`` pending and the log start offset raised to at least ``start``."""
        if start <= self.start:
            return self.next(intent.id, intent=intent)
        return self.next(
            intent.id,
            intent=intent,
            start=start,
            cleaned=max(self.cleaned, start),
            deletes_from=max(self.deletes_from, start),
            last_loss=intent.id,
        )

    def start_mirroring(self, batch: str, source: str, first: int) -> PartitionState:
        """Return the next state of an empty log that starts mirroring ``source`` at offset ``first``."""
        return self.next(
            batch,
            mirror=source,
            epochs=((self.epoch, first),),
            origin=first,
            start=first,
            cleaned=first,
            deletes_from=first,
        )

    def next_epoch(self, batch: str, first: int, *, number: int, **changes: Any) -> PartitionState:
        """Return the next state, with a new epoch at offset ``first``. Drop epochs that start at or after it."""
        changes.setdefault("rolled", min(self.rolled, first))
        before = tuple(pair for pair in self.epochs if pair[1] < first)
        return self.next(batch, epoch=number, epochs=(*before, (number, first)), **changes)

    def restart_at_snapshot(
        self, batch: str, first: int, *, number: int, last: int, taken: int, **changes: Any
    ) -> PartitionState:
        """Return the next state of a log that restarts at a snapshot's end and adopts the snapshot's history.

        Args:
            batch: The ID of the write.
            first: The snapshot's end offset.
            number: The new epoch.
            last: The epoch of the snapshot's last record.
            taken: The epoch in which the snapshot was taken.
            changes: Other attributes to change.
        """
        before = [pair for pair in self.epochs if pair[0] <= last and pair[1] < first]
        if first > self.origin and (not before or before[-1][0] != last):
            before.append((last, first - 1))
        if taken > last:
            before.append((taken, first))
        changes.setdefault("rolled", min(self.rolled, first))
        epochs = (*before, (number, first))
        return self.next(batch, epoch=number, epochs=epochs, start=first, forgotten=first, last_loss=batch, **changes)

    def resume(self, batch: str, earlier: PartitionState, first: int, *, number: int) -> PartitionState:
        """Return the next state of a log that has the records of an ``earlier`` state again, up to offset ``first``.

        The epochs since that state are forgotten, because they had other records at those offsets.
        """
        offsets: dict[str, Any] = {
            name: min(getattr(earlier, name), first)
            for name in ("origin", "cleaned", "deletes_from", "records_from", "rolled")
        }
        return self.next(
            batch,
            epoch=number,
            epochs=(*(pair for pair in earlier.epochs if pair[1] <= first), (number, first)),
            start=earlier.start,
            forgotten=max(earlier.forgotten, first),
            **offsets,
        )

    @property
    def row_offset(self) -> int:
        """The state row's ``offset`` value. It is negative, and lowest for the latest row."""
        return -1 - self.sequence

    def to_json(self, topic: str) -> str:
        """Serialize the state for the ``control`` column. ``topic`` is the topic's UUID."""
        content: dict[str, Any] = {
            "type": "state",
            "topic": topic,
            "sequence": self.sequence,
            "epochs": [list(pair) for pair in self.epochs],
            "origin": self.origin,
            "start": self.start,
            "cleaned": self.cleaned,
            "deletes_from": self.deletes_from,
            "rolled": self.rolled,
            "forgotten": self.forgotten,
            "records_from": self.records_from,
        }
        if self.mirror is not None:
            content["mirror"] = self.mirror
        if self.erasures:
            content["erasures"] = self.erasures
        if self.last_loss:
            content["last_loss"] = self.last_loss
        if self.intent is not None:
            content["intent"] = asdict(self.intent)
        return json.dumps(content, sort_keys=True)

    @classmethod
    def from_row(cls, partition: int, epoch: int, batch: str | None, control: str) -> PartitionState:
        """Parse a state row (a control row in segment -1). A format 1 row provides only the epoch."""
        content = json.loads(control)
        if content["type"] != "state":
            return cls(partition, 0, batch or "", epoch, ((epoch, content.get("start", 0)),))
        intent = content.get("intent")
        return cls(
            partition,
            content["sequence"],
            batch or "",
            epoch,
            tuple((number, first) for number, first in content["epochs"]),
            content["origin"],
            content["start"],
            content["cleaned"],
            content["deletes_from"],
            Intent(intent["operation"], intent["id"], intent["arguments"]) if intent else None,
            content.get("rolled", 0),
            content.get("forgotten", 0),
            content.get("mirror"),
            content.get("records_from", 0),
            content.get("erasures", 0),
            content.get("last_loss", ""),
        )
