"""The conditions that the log and the topic settings must meet for an append to commit."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field

from lakelog.errors import NOTHING_WRITTEN, Conflict
from lakelog.log.tokens import Token
from lakelog.metadata.tail import LogEnd
from lakelog.model.config import SETTINGS
from lakelog.model.expected_offsets import ExpectedEnd
from lakelog.model.mirroring import MirroredRanges
from lakelog.model.topic_log import TopicLog
from lakelog.storage import table_properties

# The settings that determine whether a record is accepted.
VALIDATION_SETTINGS = (
    "check.expected.offsets",
    "check.expected.offsets.scope",
    "cleanup.policy",
    "compaction.header.invalid",
    "compaction.header.encoding",
    "compaction.strategy",
    "compaction.strategy.header",
    "max.message.bytes",
    "message.timestamp.type",
    "message.timestamp.before.max.ms",
    "message.timestamp.after.max.ms",
    "tombstone.strict",
    "quality.suites",
    "quality.on.failure",
    "quality.deletes",
)
# Error name: the log changed after the read that the append was based on.
LOG_MOVED = "LOG_MOVED"
# The field that marks the control rows of a whole dump.
WHOLE = "whole"


@dataclass(frozen=True)
class AppendConditions:
    """The conditions of an append.

    Attributes:
        expectations: The expected log end of each partition.
        per_key: Whether the records' expected offsets are checked per key.
        token: The idempotency token.
        mirrored: Set if the records keep their source offsets.
        as_of: If set, every partition must still have this end offset and state.
        whole_dump: Set if the records are all the differences between a dump and ``as_of``, to the dump's paths.
        require_current: Raises LOG_MOVED if the records must be chosen again before they are appended at a log end.
    """

    expectations: Mapping[int, ExpectedEnd] = field(default_factory=dict)
    per_key: bool = False
    token: Token | None = None
    mirrored: MirroredRanges | None = None
    as_of: LogEnd | None = None
    whole_dump: tuple[str, ...] | None = None
    require_current: Callable[[LogEnd], None] | None = None

    def list_guarded_partitions(self, partitions: Collection[int]) -> list[int]:
        """List the partitions the guard must check. An append with only a token checks partition 0."""
        known = () if self.as_of is None else self.as_of.tails
        return sorted({*partitions, *self.expectations, *(self.mirrored.spans if self.mirrored else ()), *known}) or [0]

    def require_unmoved(self, current: LogEnd) -> None:
        """Check that the log has not changed since ``as_of``.

        Raises:
            Conflict: It has changed (LOG_MOVED). Nothing was written.
        """
        if self.require_current is not None:
            self.require_current(current)
        if self.as_of is None or all(
            (tail.end, tail.state) == (current.tails[index].end, current.tails[index].state)
            for index, tail in self.as_of.tails.items()
        ):
            return
        raise Conflict(
            "Another writer appended to the log or changed its state after it was read.",
            effect=NOTHING_WRITTEN,
            fix="Try again.",
            name=LOG_MOVED,
            expected=self.as_of.ends(),
            actual=current.ends(),
        )


def require_same_settings(log: TopicLog) -> None:
    """Check that the settings used to validate the records are still in effect.

    Raises:
        Conflict: Some of the settings have changed. Nothing was written.
    """
    stored = table_properties.read(log.spark, log.table)
    if stored is None:
        return
    current = table_properties.extract_settings(
        log.table, stored, {name: SETTINGS[name] for name in VALIDATION_SETTINGS}
    )
    before = {
        setting.name: setting.value
        for setting in log.config.effective()
        if setting.name in VALIDATION_SETTINGS and setting.origin == "topic"
    }
    changed = [
        name
        for name in VALIDATION_SETTINGS
        if (SETTINGS[name].parse(current[name]) if name in current else None) != before.get(name)
    ]
    if changed:
        raise Conflict(
            f"{log.name}: record validation settings changed during the append: {', '.join(changed)}.",
            effect=NOTHING_WRITTEN,
            fix="Try again.",
        )
