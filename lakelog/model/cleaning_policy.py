"""Decide which segments to compact or delete, from their sizes and timestamps. No I/O.

The rules are those of Kafka's log cleaner. The cleanable range runs from the first dirty offset to the active segment,
or to the first dirty segment within ``min.compaction.lag.ms``. A partition is selected if its dirty ratio is high
enough, a segment has exceeded ``max.compaction.lag.ms``, or the clean is forced.

The dirty ratio says what was never cleaned, not what a clean would remove: a first load is all dirty, and has nothing
to remove. A run therefore postpones a partition that only its dirty ratio selects; see `_can_wait`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from lakelog.model.config import LONG_MAX, TopicConfig

# Why a partition is cleaned, or not.
FORCED = "forced"
RATIO = "dirty-ratio"
OVERDUE = "max-compaction-lag"
NOT_DIRTY = "nothing-dirty"
BELOW_RATIO = "below-ratio"
POSTPONED = "postponed"
OVER_BYTE_LIMIT = "max-bytes"
NO_COMPACTION = "policy"
ERROR = "error"
# Why a segment is not cleaned.
ACTIVE = "active"
LAG = "min-compaction-lag"
NOT_SELECTED = "not-selected"
# For the two lags, a record that is dated further than this after its append counts from the append.
MAX_CLOCK_LEAD_MS = 86_400_000


@dataclass(frozen=True)
class Segment:
    """A segment's offset range, record count, size in bytes, and first and largest timestamps in milliseconds.

    ``first_ms`` is None if the first record has no timestamp. Such a segment is never overdue. ``opened_ms`` and
    ``appended_ms`` are the times of its first and last append, if they are known.
    """

    base: int
    end: int
    records: int
    octets: int
    first_ms: int | None
    largest_ms: int
    opened_ms: int | None = None
    appended_ms: int | None = None

    @property
    def lag_start_ms(self) -> int | None:
        """The time from which ``max.compaction.lag.ms`` runs, if it does."""
        if self.first_ms is None or self.first_ms <= 0:
            return None
        return _distrust_future(self.first_ms, self.opened_ms)

    @property
    def newest_ms(self) -> int:
        """The time from which ``min.compaction.lag.ms`` runs."""
        return _distrust_future(self.largest_ms, self.appended_ms)

    @property
    def weight(self) -> int:
        """The size used in the dirty ratio. Each record counts at least one byte, even a delete of an empty key."""
        return max(self.octets, self.records)


def _distrust_future(record_ms: int, append_ms: int | None) -> int:
    return append_ms if append_ms is not None and record_ms > append_ms + MAX_CLOCK_LEAD_MS else record_ms


@dataclass(frozen=True)
class PartitionLog:
    """A partition's start and end offsets, active segment base, checkpointed dirty offset and sorted segments."""

    partition: int
    start: int
    end: int
    active: int
    checkpoint: int
    segments: tuple[Segment, ...]

    @property
    def first_dirty(self) -> int:
        """The checkpoint, or the log start offset if the checkpoint is outside the log."""
        return self.checkpoint if self.start <= self.checkpoint <= self.end else self.start

    @property
    def closed(self) -> tuple[Segment, ...]:
        """The segments before the active one that end after the log start offset."""
        return tuple(segment for segment in self.segments if segment.base < self.active and segment.end > self.start)


@dataclass(frozen=True)
class Decision:
    """Whether and why a partition is cleaned, with its cleanable range [``first_dirty``, ``to``) and sizes in bytes.

    ``delay_ms`` is the time by which ``max.compaction.lag.ms`` is exceeded, or 0. ``held_back`` is the base offset of
    the first dirty segment within ``min.compaction.lag.ms``.
    """

    partition: int
    selected: bool
    reason: str
    first_dirty: int
    to: int
    clean_octets: int
    cleanable_octets: int
    delay_ms: int
    held_back: int | None

    @property
    def dirty_ratio(self) -> float:
        """The cleanable fraction of the bytes, or 0 for an empty log."""
        total = self.clean_octets + self.cleanable_octets
        return self.cleanable_octets / total if total else 0.0

    def get_skip_reason(self, segment: Segment, active: int) -> str | None:
        """Return the reason for skipping a segment, or None if it is cleaned."""
        if segment.base >= active:
            return ACTIVE
        if self.held_back is not None and segment.base >= self.held_back:
            return LAG
        return None if self.selected else NOT_SELECTED


def decide(
    log: PartitionLog, config: TopicConfig, *, now: int, force: bool = False, live_keys: int | None = None
) -> Decision:
    """Decide whether to clean a partition at ``now`` (milliseconds), and how far.

    Args:
        force: Ignore the dirty ratio.
        live_keys: The partition's number of live keys, if the clean may be postponed. None keeps Kafka's rules.
    """
    first = log.first_dirty
    min_lag = config.number("min.compaction.lag.ms")
    dirty = [segment for segment in log.closed if segment.end > first]
    first_recent = next((segment.base for segment in dirty if min_lag > 0 and segment.newest_ms > now - min_lag), None)
    to = max(first, min(log.active, log.active if first_recent is None else first_recent))
    cleanable = sum(segment.weight for segment in dirty if segment.base < to)
    clean = sum(segment.weight for segment in log.closed if segment.end <= first)
    delay = _compute_delay(dirty, config.number("max.compaction.lag.ms"), now) if config.cleans_by("compact") else 0
    ratio = cleanable / (clean + cleanable) if clean + cleanable else 0.0
    is_above_ratio = ratio > config.share("min.cleanable.dirty.ratio")
    if not config.cleans_by("compact"):
        selected = False
        reason = NO_COMPACTION
    elif force:
        selected = True
        reason = FORCED
    elif is_above_ratio and (live_keys is None or not _can_wait(log, config, live_keys=live_keys, now=now)):
        selected = True
        reason = RATIO
    elif delay > 0 and cleanable > 0:
        selected = True
        reason = OVERDUE
    elif is_above_ratio:
        selected = False
        reason = POSTPONED
    else:
        selected = False
        reason = BELOW_RATIO if cleanable else NOT_DIRTY
    return Decision(log.partition, selected, reason, first, to, clean, cleanable, delay, first_recent)


def _can_wait(log: PartitionLog, config: TopicConfig, *, live_keys: int, now: int) -> bool:
    """Return whether a clean would remove so little that it can wait for ``max.compaction.lag.ms``.

    That lag must be finite and must be running for the first dirty segment, or the wait would have no end. A dirty
    ratio that the user has set keeps its meaning. The default one is applied to the removable records instead.
    """
    if config.number("max.compaction.lag.ms") == LONG_MAX or config.is_set("min.cleanable.dirty.ratio"):
        return False
    start_ms = next(segment.lag_start_ms for segment in log.closed if segment.end > log.first_dirty)
    if start_ms is None or start_ms > now:
        return False
    records = sum(segment.records for segment in log.segments if segment.end > log.start)
    # Each live key keeps one record, unless that is among those below the log start.
    kept = max(0, live_keys - log.start)
    return records - kept <= records * config.share("min.cleanable.dirty.ratio")


def apply_byte_limit(
    decisions: Mapping[int, Decision], logs: Mapping[int, PartitionLog], max_bytes: int
) -> dict[int, Decision]:
    """Limit the decisions to ``max_bytes`` of dirty segments, dirtiest partition first, but to at least one segment.

    Segments below the first dirty offset are not counted, or a clean might never get past them. Most are unchanged,
    and the others must be rewritten before a later tombstone can expire.
    """
    limited = dict(decisions)
    budget = max_bytes
    first = True
    for index, decision in sorted(decisions.items(), key=lambda item: -item[1].dirty_ratio):
        dirty = [
            segment
            for segment in logs[index].closed
            if segment.base < decision.to and decision.first_dirty < min(segment.end, decision.to)
        ]
        if not (decision.selected and dirty):
            continue
        to = decision.first_dirty
        for segment in dirty:
            if segment.octets > budget and not first:
                break
            first = False
            budget = budget - segment.octets
            to = min(segment.end, decision.to)
        limited[index] = (
            replace(decision, to=to)
            if to > decision.first_dirty
            else replace(decision, selected=False, reason=OVER_BYTE_LIMIT)
        )
    return limited


def _compute_delay(dirty: Sequence[Segment], lag: int, now: int) -> int:
    """Return how long the oldest dirty segment is overdue. As in Kafka, timestamps of 0 or less are ignored."""
    start_times = [segment.lag_start_ms for segment in dirty if segment.lag_start_ms is not None]
    return max(0, now - lag - min(start_times)) if start_times and lag < LONG_MAX else 0


def compute_retention_start(log: PartitionLog, config: TopicConfig, *, now: int) -> int:
    """Return the log start offset that ``cleanup.policy=delete`` requires.

    As in Kafka, the oldest closed segment is deleted while it is strictly older than ``retention.ms``, or while the
    log exceeds ``retention.bytes`` by at least that segment's size.
    """
    if not config.cleans_by("delete"):
        return log.start
    keep_ms = config.number("retention.ms")
    keep_bytes = config.number("retention.bytes")
    start = log.start
    size = sum(segment.octets for segment in log.segments if segment.end > log.start)
    closed = list(log.closed)
    for index, segment in enumerate(closed):
        too_old = keep_ms >= 0 and now - segment.largest_ms > keep_ms
        too_large = keep_bytes >= 0 and size - keep_bytes >= segment.octets
        if not (too_old or too_large):
            break
        size -= segment.octets
        start = closed[index + 1].base if index + 1 < len(closed) else log.active
    return max(start, log.start)


def group_segments(
    segments: Sequence[tuple[int, Segment]], max_bytes: int, max_segments: int
) -> list[list[tuple[int, Segment]]]:
    """Group (partition, segment) pairs into commits of bounded size and count. An oversized segment gets its own."""
    grouped: list[list[tuple[int, Segment]]] = []
    size = 0
    for index, segment in segments:
        if not grouped or size + segment.octets > max_bytes or len(grouped[-1]) == max_segments:
            grouped.append([])
            size = 0
        grouped[-1].append((index, segment))
        size += segment.octets
    return grouped
