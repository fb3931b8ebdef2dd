"""Read Spark's own metrics of the tasks that an operation ran."""

import contextlib
import uuid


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
