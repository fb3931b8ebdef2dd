"""A run reads each table's state once, and no run misses what another process has committed."""

from __future__ import annotations

import math

import pytest

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.log import guard, ledger
from lakelog.metadata import segments
from lakelog.metadata.tail import read_log_end
from lakelog.run import steps
from lakelog.sources.configured import DirectorySource
from lakelog.storage import commit_cache
from lakelog.storage.local_tables import READER_VARIABLE
from lakelog.storage.statement import override_conf
from tests.api.test_job_counts import USER_SETTINGS
from tests.interleaving import run_before_first_call
from tests.job.catalogs import Orders, act_as_another_process, count_started_jobs, create_schema

pytestmark = pytest.mark.long
ALL_WORK = ["append", "merge", "publish"]
# With a ratio of its own, a topic does not postpone a clean that removes little.
EAGER_CLEANING = {"min.cleanable.dirty.ratio": 0.5}
# The Spark jobs of a run in a warm session: with a file of changes, and with nothing new.
BUDGETS = {"catalog": (25, 5), "path": (16, 0)}


@pytest.fixture(autouse=True)
def endless_trust(monkeypatch):
    """Keep the results independent of the machine's speed."""
    monkeypatch.setattr(commit_cache, "TRUST_SECONDS", math.inf)


@pytest.fixture
def catalog(spark, clock):
    with create_schema(spark) as schema:
        yield Lake(spark, schema, clock=clock)


@pytest.fixture
def orders(catalog, tmp_path):
    """A topic in a catalog, after its first run."""
    created = Orders.create(catalog, tmp_path / "in")
    created.deliver("1.csv", {1: "new", 2: "new"})
    assert created.run() == ALL_WORK
    return created


@pytest.mark.classic("counts jobs in the JVM")
@pytest.mark.parametrize("place", BUDGETS)
def test_runs_stay_within_their_job_budgets(place, request, spark, tmp_path, monkeypatch):
    monkeypatch.delenv(READER_VARIABLE, raising=False)
    orders = Orders.create(request.getfixturevalue("catalog" if place == "catalog" else "lake"), tmp_path / "in")
    first = dict.fromkeys(range(1000), "new")
    changes = dict.fromkeys(range(900, 1100, 2), "paid")
    # The first publish changes the log's properties, so only the second run leaves everything cached.
    for name, status in (("1.csv", "draft"), ("2.csv", "new")):
        orders.deliver(name, dict.fromkeys(first, status))
        orders.run()
    orders.deliver("3.csv", changes)

    jobs = []
    with override_conf(spark, USER_SETTINGS):
        for expected in (ALL_WORK, []):
            before = count_started_jobs(spark)
            assert orders.run() == expected
            jobs.append(count_started_jobs(spark) - before)

    print(f"Spark jobs in a {place}: {jobs}")
    assert orders.read_published() == first | changes
    assert jobs[0] <= BUDGETS[place][0]
    assert jobs[1] <= BUDGETS[place][1]


def test_values_that_are_handed_on_equal_those_in_the_tables(catalog, clock, tmp_path, monkeypatch):
    catalog.create_topic("orders", key="id BIGINT", value="status STRING", partitions=2, settings={"segment.ms": 5000})
    orders = Orders(catalog, tmp_path)
    source = DirectorySource(str(tmp_path))
    log = get_context(orders.topic).log

    def read_state():
        end = read_log_end(log, pin=True)
        return end.version, end.tails, segments.read_available(log, end), ledger.read_entries(log, *source.identities)

    with commit_cache.open_run():
        commit_cache.watch(log.spark, log.table)
        read_state()
        # The second append extends a segment, and the third starts another.
        for number, (elapsed_ms, keys) in enumerate([(0, range(8)), (1000, [1]), (6000, range(4))]):
            clock.tick(elapsed_ms)
            orders.deliver(f"{number}.csv", dict.fromkeys(keys, "new"))
            source.append(get_context(orders.topic))
        with monkeypatch.context() as patch:
            patch.setattr("lakelog.storage.reader.SparkReader.select", lambda *args: pytest.fail("read the log"))
            handed_on = read_state()

    assert handed_on == read_state()
    assert [len(partition.segments) for partition in handed_on[2][0].logs.values()] == [2, 2]


def test_later_runs_see_the_restore_and_revert_of_another_process(orders):
    orders.topic.configure(EAGER_CLEANING)
    orders.topic.snapshot("first")
    orders.deliver("2.csv", {2: "paid"})
    assert orders.run() == ALL_WORK

    with act_as_another_process():
        orders.topic.resume(accept=orders.topic.restore("first", publish=False).accept)
    # The restore has withdrawn the file from the ledger, and closed the segment.
    assert orders.run() == ["append", "merge", "publish", "clean"]
    assert orders.read_published() == {1: "new", 2: "paid"}

    with act_as_another_process():
        orders.topic.revert("2.csv", publish=False)
    assert "append" not in orders.run()
    assert orders.read_published() == {1: "new", 2: "new"}


def test_a_file_that_another_process_loads_meanwhile_is_loaded_once(orders, monkeypatch):
    def load():
        with act_as_another_process():
            DirectorySource(str(orders.inbox)).append(get_context(orders.topic))

    orders.deliver("2.csv", {2: "paid"})
    run_before_first_call(monkeypatch, guard, "insert", load)

    assert orders.run() == ["merge", "publish"]
    assert orders.topic.ends() == {0: 3}
    assert orders.read_published() == {1: "new", 2: "paid"}


def test_a_run_never_publishes_over_a_newer_publish(orders, monkeypatch):
    def publish_after_another_process(work, on_progress):
        with act_as_another_process():
            topic = orders.topic
            topic.append([{"key": {"id": 2}, "value": {"status": "shipped"}}])
            topic.merge()
            topic.publish()
        return steps.publish(work, on_progress)

    orders.deliver("2.csv", {2: "paid"})
    monkeypatch.setitem(steps.STEPS, "publish", publish_after_another_process)

    assert orders.run() == ["append", "merge"]
    assert orders.read_published() == {1: "new", 2: "shipped"}
    assert orders.report.after["merged"] == orders.report.after["ends"] == {"0": 4}


def test_the_next_process_gets_the_cleaners_findings_from_the_report(catalog, clock, tmp_path, monkeypatch):
    monkeypatch.setenv(READER_VARIABLE, "spark")
    orders = Orders.create(catalog, tmp_path / "in", **{"publish.table": False, "segment.ms": 5000, **EAGER_CLEANING})

    def run_in_new_process():
        with act_as_another_process():
            return orders.run()

    orders.deliver("1.csv", {1: "new"})
    run_in_new_process()
    orders.deliver("2.csv", {1: "paid"})
    with monkeypatch.context() as patch:
        patch.setattr(segments, "_read_appended_segments", lambda *args: pytest.fail("read the segments"))
        assert run_in_new_process() == ["append", "merge"]
    (carried,) = [step.report for step in orders.report.steps if step.step == "clean"]
    assert carried == orders.topic.clean(dry_run=True).to_dict()

    clock.tick(6000)
    assert run_in_new_process() == ["clean"]
