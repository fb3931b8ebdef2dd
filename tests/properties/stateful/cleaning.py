"""Runs that may postpone their clean, rebuilds of the latest table, and what must hold for a rebuild to be right."""

from __future__ import annotations

from lakelog.api.binding.access import get_context
from lakelog.latest import rebuild
from lakelog.metadata import segments
from lakelog.metadata.progress import open_silver
from lakelog.metadata.tail import read_log_end
from tests.properties.stateful import history_table
from tests.properties.stateful.checks import check
from tests.properties.stateful.episode import STEP_MS, collect
from tests.properties.stateful.operations import _follow_partial_clean, _within_run, operation


def read_checkpoints(episode) -> dict[int, int]:
    log = get_context(episode.reader).log
    layout = segments.read(log, read_log_end(log, pin=True))
    return {index: partition.first_dirty for index, partition in layout.logs.items()}


@operation(3, when=lambda episode: episode.model.timeline and not history_table.is_attached(episode))
def run_with_a_lag(episode, steps=None):
    """Run under a lag of some steps. A checkpoint that moves must leave no removable record behind it."""
    model, topic = episode.model, episode.topic
    steps = steps or episode.random.choice([1, 1000])
    before = read_checkpoints(episode)
    topic.roll()
    topic.configure({"max.compaction.lag.ms": steps * STEP_MS})
    (report,) = episode.lake.run({"topics": {topic.name: {}}})
    topic.configure({"max.compaction.lag.ms": None})
    model.merge()
    cleaned = report.step("clean")
    reasons = [partition["reason"] for partition in cleaned.report["partitions"]]
    episode.note(f"lag {steps}: {reasons}")
    if cleaned.outcome == "done":
        _follow_partial_clean(episode)

    after = read_checkpoints(episode)
    winners = set(model.find_winners(model.timeline).values())
    passed = [record for record in model.log if before[record.partition] < after[record.partition] > record.offset]
    assert winners.issuperset(passed), f"the checkpoints {after} have passed {set(passed) - winners}"
    assert all(after[index] == before[index] for index, reason in enumerate(reasons) if reason == "postponed")
    return reasons


def has_whole_log(episode) -> bool:
    return bool(episode.model.timeline) and not any(
        part.log_start_offset for part in episode.reader.status().partitions
    )


@operation(1.5, when=has_whole_log)
def rebuild_latest(episode):
    """Compute the latest table from the compacted log, as a repair does. No clean may have changed the result."""
    log = get_context(episode.topic).log
    with _within_run(episode):
        known = rebuild.read_rebuild_baseline(log)
        end = read_log_end(log, pin=True)
        assert rebuild.prepare_rebuild(log, end, known, now=episode.clock(), remember=True).commit() is not None
    episode.model.merge()


@check(every=1)
def expired_deletes(episode):
    """A delete outlasts the records that it hides.

    Its tombstone stays in the log while an earlier record of the key does. Its version stays in the latest table while
    any record of the key does, which includes a late one that arrived after the tombstone.
    """
    model = episode.model
    logged = {(row["key"]["id"], row["offset"]) for row in collect(episode.reader.read())}
    for key, winner in model.find_winners(model.merged).items():
        if winner.tombstone and (key, winner.offset) not in logged:
            earlier = [offset for other, offset in logged if other == key and offset < winner.offset]
            assert not earlier, f"{winner} has left the log before the offsets {earlier}"
    rows = open_silver(get_context(episode.reader).log).select("SELECT `key` FROM t WHERE bucket >= 0")
    merged = {record.key for record in model.merged if (record.key, record.offset) in logged}
    lost = merged - {row["key"]["id"] for row in rows}
    assert not lost, f"the latest table has forgotten the keys {lost}, which the log still has"
