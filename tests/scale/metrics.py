"""Read Spark's own metrics of the tasks that an operation ran."""

import contextlib
import json
import tempfile
import uuid
from collections import Counter
from pathlib import Path


@contextlib.contextmanager
def record_stages(context):
    """Yield a dictionary that, after the block, has the metrics of each task by stage."""
    group = uuid.uuid4().hex
    recorded = {}
    context.setLocalProperty("spark.jobGroup.id", group)
    try:
        yield recorded
    finally:
        context.setLocalProperty("spark.jobGroup.id", None)
    context._jsc.sc().listenerBus().waitUntilEmpty()
    tracker = context.statusTracker()
    store = context._jsc.sc().statusStore()
    stages = {stage for job in tracker.getJobIdsForGroup(group) for stage in tracker.getJobInfo(job).stageIds}
    for stage in sorted(stages):
        # When its history is full, Spark first forgets the stages that it skipped.
        if (info := tracker.getStageInfo(stage)) is None:
            continue
        tasks = store.taskList(stage, 0, 1000)
        recorded[f"{stage} {info.name}"] = [tasks.apply(index).taskMetrics().get() for index in range(tasks.size())]


@contextlib.contextmanager
def count_rows(context):
    """Yield a counter that, after the block, has the rows that Spark has read, shuffled, broadcast and written.

    The counts come from an event log, because the status store keeps only the last few statements. They cover all
    threads and sessions, and the rows of cached blocks count as read.
    """
    counts = Counter()
    java = context._jvm
    scala_context = context._jsc.sc()
    conf = (
        scala_context.getConf().set("spark.eventLog.compress", "false").set("spark.eventLog.rolling.enabled", "false")
    )
    with tempfile.TemporaryDirectory() as folder:
        listener = java.org.apache.spark.scheduler.EventLoggingListener(
            "events", java.scala.Option.empty(), java.java.net.URI(Path(folder).as_uri()), conf
        )
        scala_context.listenerBus().waitUntilEmpty()
        listener.start()
        scala_context.addSparkListener(listener)
        try:
            yield counts
        finally:
            scala_context.listenerBus().waitUntilEmpty()
            scala_context.removeSparkListener(listener)
            listener.stop()
        with Path(folder, "events").open() as lines:
            counts.update(_sum_events(map(json.loads, lines)))


def _sum_events(events):
    counts = Counter()
    broadcasts = set()
    driver_metrics = {}
    for event in events:
        if task := event.get("Task Metrics"):
            counts["read"] += task["Input Metrics"]["Records Read"]
            counts["shuffled"] += task["Shuffle Write Metrics"]["Shuffle Records Written"]
            counts["written"] += task["Output Metrics"]["Records Written"]
        elif plan := event.get("sparkPlanInfo"):
            broadcasts.update(_list_broadcast_metrics(plan))
        elif event["Event"].endswith("DriverAccumUpdates"):
            driver_metrics.update(event["accumUpdates"])
    counts["broadcast"] = sum(driver_metrics.get(metric, 0) for metric in broadcasts)
    return counts


def _list_broadcast_metrics(plan):
    if plan["nodeName"] == "BroadcastExchange":
        yield from (metric["accumulatorId"] for metric in plan["metrics"] if metric["name"] == "number of output rows")
    for child in plan["children"]:
        yield from _list_broadcast_metrics(child)
