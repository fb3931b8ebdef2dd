"""No stage that reads most of the data runs in a few tasks, according to Spark's own metrics."""

from __future__ import annotations

import contextlib

import pytest

from lakelog import Lake
from lakelog.latest import fold, layout
from lakelog.log import bronze
from lakelog.model import limits
from lakelog.publishing import changes
from tests.scale.metrics import record_stages
from tests.scale.sizes import CLUSTER_CONF, TASKS, lower_limits
from tests.serverless import simulate_serverless

pytestmark = pytest.mark.classic("Spark Connect has no stage metrics")
ROWS = 8000
# Hashing is uneven, but a plan with one task for each of two topic partitions gives them all rows.
MAX_SHARE_OF_TWO_TASKS = 0.8


def count_records(task):
    """Count the records that a task read or wrote."""
    read = task.inputMetrics().recordsRead() + task.shuffleReadMetrics().recordsRead()
    return max(read, task.outputMetrics().recordsWritten())


class Stages:
    """The records of each task in the stages that handled much of the data, by operation and stage."""

    def __init__(self, context):
        self.context = context
        self.large = {}

    def measure(self, operation, *arguments, **options):
        with record_stages(self.context) as stages:
            result = operation(*arguments, **options)
        for stage, tasks in stages.items():
            records = list(map(count_records, tasks))
            if sum(records) >= ROWS // 2:
                self.large[operation.__name__, stage] = sorted(records, reverse=True)
        return result

    def require_spread(self, *operations):
        assert {name for name, _ in self.large} == set(operations)
        narrow = [
            f"{stage}: {tasks}"
            for stage, tasks in self.large.items()
            if sum(tasks[:2]) > MAX_SHARE_OF_TWO_TASKS * sum(tasks)
        ]
        assert not narrow, "\n".join(narrow)


@pytest.fixture
def topic(spark, tmp_path, clock, monkeypatch, partitions):
    session = spark.newSession()
    for name, value in CLUSTER_CONF.items():
        session.conf.set(name, value)
    lower_limits(monkeypatch)
    # Delta builds deletion vectors by the hash of a random file name, which spreads only many files evenly.
    monkeypatch.setattr(layout, "compute_file_rows", lambda *_, **__: ROWS // (4 * TASKS))
    monkeypatch.setattr(changes, "MAX_FILTERED_CHANGES", 0)
    return Lake(session, str(tmp_path / "lake"), clock=clock).create_topic(
        "t", key="id BIGINT", value="batch INT", partitions=partitions, settings={"publish.table": True}
    )


def build_batch(topic, batch, first=0):
    return topic.spark.range(first, first + ROWS, 1, TASKS).selectExpr("id", f"{batch} AS batch")


@pytest.mark.long
@pytest.mark.parametrize("partitions", [2])
def test_log_is_written_and_truncated_by_many_tasks(topic):
    stages = Stages(topic.spark.sparkContext)
    empty = topic.snapshot("empty")
    with simulate_serverless(topic.spark):
        stages.measure(topic.append, build_batch(topic, 1))
    stages.measure(topic.restore, empty.name)
    assert topic.read().count() == 0
    stages.require_spread("append", "restore")


@pytest.mark.long
@pytest.mark.parametrize("partitions", [1, 2])
@pytest.mark.parametrize("serverless", [False, True])
def test_every_operation_uses_many_tasks(topic, serverless):
    stages = Stages(topic.spark.sparkContext)

    def load(rows):
        stages.measure(topic.append, rows)
        merged = stages.measure(topic.merge)
        stages.measure(topic.publish)
        return merged.version

    with simulate_serverless(topic.spark) if serverless else contextlib.nullcontext():
        load(build_batch(topic, 1))
        version = load(build_batch(topic, 2, first=ROWS // 2))
        topic.append(build_batch(topic, 3))
        stages.measure(topic.restore, version)
        stages.measure(topic.publish)
        assert stages.measure(topic.clean, force=True).records == ROWS // 2

    assert dict(topic.latest().groupBy("batch").count().collect()) == {1: ROWS // 2, 2: ROWS}
    assert topic.read().count() == ROWS + ROWS // 2
    stages.require_spread("append", "merge", "publish", "restore", "clean")


@pytest.mark.long
@pytest.mark.parametrize("partitions", [1])
def test_few_wide_records_are_appended_and_merged_by_many_tasks(topic, monkeypatch):
    topic.append(build_batch(topic, 1))
    topic.merge()
    monkeypatch.setattr(limits, "RECORD_BYTES", 1)
    for module in (bronze, fold, limits):
        monkeypatch.setattr(module, "SINGLE_TASK_MAX_RECORDS", 2 * ROWS)
    stages = Stages(topic.spark.sparkContext)
    stages.measure(topic.append, build_batch(topic, 2))
    assert stages.measure(topic.merge).updated == ROWS
    stages.require_spread("append", "merge")
