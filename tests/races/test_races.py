"""Concurrent writers with real commits, checked against the contents of the tables.

Most tests use processes, which queue on the table lock. Two use threads, without the lock or alongside OPTIMIZE, and
rely on Delta's own conflict detection.
"""

from __future__ import annotations

import contextlib
import itertools
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from lakelog import Conflict, Damaged, Lake
from lakelog.log import append as append_module
from lakelog.log import guard
from lakelog.storage import lock, statement
from tests.races.logs import assert_contiguous_and_unique, read_log
from tests.races.processes import race
from tests.sessions import create_session
from tests.tables import read_append_metadata, read_commits

Lines = dict[str, list[dict[str, Any]]]


def assert_acknowledged(lines: Lines, keys: dict[int, list[str]]) -> int:
    """Assert that every append is at its acknowledged offsets and in its writer's order. Return their number."""
    appends = [(name, line) for name, reported in lines.items() for line in reported if "append" in line]
    for name, line in appends:
        low, high = line["offsets"]
        wanted = [f"{name}-{line['append']}-{index}" for index in range(3)]
        assert keys[line.get("partition", 0)][low:high] == wanted, f"{name} was given the wrong offsets"
    for _, own in itertools.groupby(appends, lambda append: append[0]):
        offsets = [line["offsets"][0] for _, line in own]
        assert offsets == sorted(offsets)
    return len(appends)


def count_overlaps(lines: Lines) -> int:
    """Count the overlapping pairs of attempts by different writers, including rejected ones."""
    spans = [(name, *line["span"]) for name, reported in lines.items() for line in reported if "span" in line]
    return sum(
        span[0] != other[0] and span[1] < other[2] and other[1] < span[2]
        for span, other in itertools.combinations(spans, 2)
    )


def check_conditional_appends(lake: Lake, writers: int, appends: int) -> None:
    # Small segments, so that about every third append rolls.
    topic = lake.create_topic("t", key="STRING", value="STRING", settings={"segment.bytes": 150})
    plans = [
        {"root": lake.root, "topic": "t", "name": f"w{index}", "mode": "conditional", "count": appends}
        for index in range(writers)
    ]
    lines = race(plans)
    wins = [line for reported in lines.values() for line in reported if "append" in line]
    starts = sorted(line["offsets"][0] for line in wins)
    assert len(set(starts)) == len(starts), "two writers won the same expected offset"
    assert all(line["offsets"][0] == line["expected"] for line in wins)
    keys = assert_contiguous_and_unique(topic, {0: writers * appends * 3})
    assert assert_acknowledged(lines, keys) == writers * appends
    assert count_overlaps(lines) > 0, "the writers did not overlap"
    refusals = [line for reported in lines.values() for line in reported if "refused" in line]
    assert refusals, "no append was rejected, so there was no race"
    for line in refusals:
        assert line["actual"] > line["expected"], "the error reports a wrong log end"
        assert line["actual"] in {*starts, len(keys[0])}
    assert topic.status().partitions[0].active_segment > 0, "no append rolled to a new segment"
    assert topic.verify().problems == []


@pytest.mark.parametrize(
    "appends",
    [pytest.param(3, marks=[pytest.mark.integration, pytest.mark.long]), pytest.param(8, marks=pytest.mark.soak)],
)
def test_one_conditional_append_wins_each_offset(lake: Lake, appends: int) -> None:
    check_conditional_appends(lake, writers=6, appends=appends)


def run_concurrently(works: dict[str, Callable[[], list[dict[str, Any]]]]) -> Lines:
    """Run each function in its own thread and return the results. Exceptions propagate."""
    with ThreadPoolExecutor(len(works)) as pool:
        running = {name: pool.submit(work) for name, work in works.items()}
        return {name: future.result(600) for name, future in running.items()}


def append_batches(lake: Lake, name: str, count: int) -> list[dict[str, Any]]:
    """Append ``count`` batches in a new session, and return output like a worker's."""
    topic = Lake(create_session(lake.spark), lake.root, clock=lake.clock).topic("t")
    batches = [[{"key": f"{name}-{number}-{index}", "value": "x"} for index in range(3)] for number in range(count)]
    return [{"append": number, "offsets": topic.append(batch).offsets[0]} for number, batch in enumerate(batches)]


def test_delta_conflicts_serialize_writers_without_lock(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    """Catalogs and object stores have no lock, and rely on the append guard and Delta's conflict detection.

    This test uses threads, because Delta's local check-then-rename is atomic only within one JVM. Between two
    processes, about 4 of 1,000 forced collisions lost a commit, which is why the lock exists.
    """
    writers, appends = 3, 3
    topic = lake.create_topic("t", key="STRING", value="STRING")
    for module in (statement, append_module):
        monkeypatch.setattr(module, "table_lock", lambda *_, **__: contextlib.nullcontext())
    start, met, conflicts = threading.Barrier(writers), threading.local(), []
    write, insert = guard._write_rows, guard.insert

    def at_once(*args: Any) -> None:
        """Start every writer's first statement together, from the same log end."""
        if not hasattr(met, "others"):
            met.others = start.wait(300)
        return write(*args)

    def counted(*args: Any, **kwargs: Any) -> int | None:
        try:
            return insert(*args, **kwargs)
        except Conflict as conflict:
            conflicts.append(conflict)
            raise

    monkeypatch.setattr(guard, "_write_rows", at_once)
    monkeypatch.setattr(guard, "insert", counted)
    lines = run_concurrently(
        {
            name: lambda name=name: append_batches(lake, name, appends)
            for name in [f"w{index}" for index in range(writers)]
        }
    )
    keys = assert_contiguous_and_unique(topic, {0: writers * appends * 3})
    assert assert_acknowledged(lines, keys) == writers * appends
    assert conflicts, "no commit conflicted"
    attempts = [note["attempts"] for note in read_append_metadata(Path(lake.root, "t", "bronze"))]
    assert len(attempts) == writers * appends
    assert max(attempts) > 1, "no append was retried"
    assert topic.verify().problems == []


@pytest.mark.integration
@pytest.mark.long
def test_different_partitions_do_not_conflict(lake: Lake) -> None:
    topic = lake.create_topic("t", key="STRING", value="STRING", partitions=4)
    plans = [
        {"root": lake.root, "topic": "t", "name": f"w{index}", "mode": "conditional", "count": 6, "partition": index}
        for index in range(4)
    ]
    lines = race(plans)
    assert [line for reported in lines.values() for line in reported if "refused" in line] == []
    assert [note["attempts"] for note in read_append_metadata(Path(lake.root, "t", "bronze"))] == [1] * 24, (
        "a conflict between partitions"
    )
    keys = assert_contiguous_and_unique(topic, dict.fromkeys(range(4), 18))
    assert assert_acknowledged(lines, keys) == 24
    assert count_overlaps(lines) > 0, "the writers did not overlap"
    assert topic.ends() == dict.fromkeys(range(4), 18)


@pytest.mark.parametrize(
    "appends",
    [pytest.param(5, marks=[pytest.mark.integration, pytest.mark.long]), pytest.param(12, marks=pytest.mark.soak)],
)
def test_unconditional_appends_all_succeed_in_order(lake: Lake, appends: int) -> None:
    topic = lake.create_topic("t", key="STRING", value="STRING")
    lines = race(
        [
            {"root": lake.root, "topic": "t", "name": f"w{index}", "mode": "plain", "count": appends}
            for index in range(6)
        ]
    )
    assert all(len([line for line in reported if "append" in line]) == appends for reported in lines.values())
    keys = assert_contiguous_and_unique(topic, {0: 6 * appends * 3})
    assert assert_acknowledged(lines, keys) == 6 * appends
    assert count_overlaps(lines) > 0, "the writers did not overlap"
    for name in lines:
        own = [key for key in keys[0] if key.startswith(f"{name}-")]
        assert own == [f"{name}-{number}-{index}" for number in range(appends) for index in range(3)]


@pytest.mark.long
def test_appends_succeed_during_optimize_merge_and_configure(lake: Lake) -> None:
    """OPTIMIZE repeatedly rewrites the active segment, in the writer's JVM and without lakelog's lock."""
    topic = lake.create_topic("t", key="STRING", value="STRING")
    finished = threading.Event()

    def write() -> list[dict[str, Any]]:
        try:
            return append_batches(lake, "writer", 10)
        finally:
            finished.set()

    def optimize() -> list[dict[str, Any]]:
        session = create_session(lake.spark)
        while not finished.is_set():
            with contextlib.suppress(Exception):  # Conflicts with a configuration change.
                session.sql(f"OPTIMIZE {topic.bronze.sql()}").collect()
        return []

    def merge() -> list[dict[str, Any]]:
        own_topic = Lake(create_session(lake.spark), lake.root, clock=lake.clock).topic("t")
        return [{"merged": own_topic.merge().records} for _ in range(6)]

    def configure() -> list[dict[str, Any]]:
        own_topic = Lake(create_session(lake.spark), lake.root, clock=lake.clock).topic("t")
        for number in range(6):
            with contextlib.suppress(Conflict):
                own_topic.configure({"segment.bytes": 100_000 + number})
        return []

    lines = run_concurrently({"writer": write, "optimizer": optimize, "merger": merge, "admin": configure})
    keys = assert_contiguous_and_unique(topic, {0: 30})
    assert assert_acknowledged(lines, keys) == 10, "every append succeeds"
    bronze = Path(lake.root, "t", "bronze")
    versions = [commit["operation"] for commit in read_commits(bronze)]
    first, last = versions.index("WRITE"), len(versions) - 1 - versions[::-1].index("WRITE")
    assert "OPTIMIZE" in versions[first:last], "OPTIMIZE did not overlap with the appends"
    merged = sum(line["merged"] for line in lines["merger"]) + topic.merge().records
    assert merged == 30, "each record is merged once"
    assert topic.verify().problems == []


@pytest.mark.integration
@pytest.mark.long
def test_concurrent_merges_apply_records_once(lake: Lake) -> None:
    topic = lake.create_topic("t", key="STRING", value="STRING")
    topic.append([{"key": f"k{index % 5}", "value": str(index)} for index in range(50)])
    lines = race(
        [{"root": lake.root, "topic": "t", "name": f"m{index}", "mode": "merge", "count": 2} for index in range(2)]
    )
    merged = [line["merged"] for reported in lines.values() for line in reported if "merged" in line]
    assert sorted(answer["records"] for answer in merged) == [0, 0, 0, 50], (
        "one of them merged all, the others found nothing to do"
    )
    assert topic.status().counts["records"] == 50
    assert topic.verify().problems == []


@pytest.mark.integration
@pytest.mark.long
def test_merges_progress_during_appends(lake: Lake) -> None:
    """One merger takes five records at a time and one takes all. Writers append until both have merged twice."""
    topic = lake.create_topic("t", key="STRING", value="STRING", partitions=3)
    common, merges = {"root": lake.root, "topic": "t"}, ("few", "all")
    plans: list[dict[str, Any]] = [
        {**common, "name": f"w{index}", "mode": "plain", "count": 8, "partition": index, "pause": 1, "beside": merges}
        for index in range(3)
    ]
    plans += [
        {**common, "name": "few", "mode": "merge", "count": 2, "moving": True, "max_records": 5},
        {**common, "name": "all", "mode": "merge", "count": 2, "moving": True},
    ]
    lines = race(plans)
    assert [line for reported in lines.values() for line in reported if "error" in line] == []
    merged = {name: [line["merged"] for line in lines[name] if "merged" in line] for name in merges}
    assert {name: sum(result["records"] > 0 for result in reported) for name, reported in merged.items()} == {
        "few": 2,
        "all": 2,
    }
    ends = {index: 3 * sum("append" in line for line in lines[f"w{index}"]) for index in range(3)}
    assert min(ends.values()) >= 24
    rest = topic.merge()
    once = sum(result["records"] for reported in merged.values() for result in reported)
    assert once + rest.records == sum(ends.values()), "each record is merged once"
    assert (rest.to_offsets, topic.merge().records) == (ends, 0)
    assert_contiguous_and_unique(topic, ends)
    assert topic.status().counts["records"] == sum(ends.values())
    assert topic.verify().problems == []


@pytest.mark.integration
@pytest.mark.long
def test_manual_restore_during_writes_requires_repair(lake: Lake) -> None:
    """Every write after the RESTORE fails, and after a repair silver matches the log.

    The RESTORE takes the table lock, because it would otherwise conflict with an append on every attempt.
    """
    topic = lake.create_topic("t", key="STRING", value="STRING")
    topic.append([{"key": "first", "value": "x"}])
    bronze, common = Path(lake.root, "t", "bronze"), {"root": lake.root, "topic": "t"}
    plans = [{**common, "name": f"w{index}", "mode": "plain", "count": 12} for index in range(2)]
    plans.append({**common, "name": "merger", "mode": "merge", "count": 12})

    def restore() -> Lines:
        until = time.monotonic() + 600
        while len(read_append_metadata(bronze)) < 6 and time.monotonic() < until:
            time.sleep(0.05)
        with lock.table_lock(lake.spark, topic.bronze):
            create_session(lake.spark).sql(f"RESTORE TABLE {topic.bronze.sql()} TO VERSION AS OF 2")
        return {}

    with ThreadPoolExecutor(1) as pool:
        restoring = pool.submit(restore)
        lines = race(plans)
        restoring.result(60)
    errors = {name: line["error"] for name, reported in lines.items() for line in reported if "error" in line}
    assert set(errors.values()) == {"DAMAGED"} and {"w0", "w1"} <= set(errors), (
        "the RESTORE went unnoticed, or ran after the writers finished"
    )
    with pytest.raises(Damaged, match="restored manually"):
        topic.append([{"key": "late", "value": "x"}])
    repaired = topic.repair()
    assert repaired.epoch == 1
    keys = [key for _, key in read_log(topic)[0]]
    assert_contiguous_and_unique(topic, {0: len(keys)})
    topic.append([{"key": "after", "value": "x"}])
    topic.merge()
    assert {row["key"] for row in topic.latest().collect()} == {*keys, "after"}
    assert topic.verify().problems == []
