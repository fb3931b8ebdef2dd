"""Scale lakelog's and Spark's size limits down, so that thousands of rows get the plans of billions."""

from __future__ import annotations

import sys

import pytest

from lakelog.model import limits

TASKS = 8
LIMITS = {
    "SMALL_TABLE_BYTES": 0,
    "SMALL_MERGE_RECORDS": 0,
    "REWRITTEN_TABLE_BYTES": 0,
    "SINGLE_TASK_MAX_BYTES": 0,
    "SINGLE_TASK_MAX_RECORDS": 100,
    "BROADCAST_MAX_KEYS": 0,
    "BROADCAST_MAX_ROWS": 0,
    "BROADCAST_MAX_BYTES": 0,
}
CLUSTER_CONF = {
    "spark.sql.shuffle.partitions": str(TASKS),
    "spark.sql.files.minPartitionNum": str(TASKS),
    "spark.sql.autoBroadcastJoinThreshold": "-1",
    "spark.sql.adaptive.coalescePartitions.enabled": "false",
}


def lower_limits(patch: pytest.MonkeyPatch, **others: int) -> None:
    """Apply `LIMITS`, also in the modules that have imported them by name."""
    modules = [module for name, module in sys.modules.items() if name.startswith("lakelog.")]
    for name, value in (LIMITS | others).items():
        original = getattr(limits, name)
        for module in modules:
            if vars(module).get(name) == original:
                patch.setattr(module, name, value)
