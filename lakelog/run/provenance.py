"""Provenance for run reports: package versions, a configuration digest, and table versions and offsets."""

from __future__ import annotations

import contextlib
import functools
import hashlib
import importlib.metadata
import json
import platform
from collections.abc import Mapping, Sequence
from typing import Any

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.lake_context import LakeContext
from lakelog.api.operations.inspection import describe_topic
from lakelog.metadata.progress import read_progress
from lakelog.metadata.tail import read_log_end
from lakelog.model.results.runs import TableState
from lakelog.sources.configured import Source
from lakelog.storage.reader import open_table


def read_topic_state(topic: TopicContext) -> TableState:
    """Return a topic's table versions, epoch and offsets, or an empty dict if they cannot be read."""
    try:
        latest = read_progress(topic.log)
        end = read_log_end(topic.log)
    except Exception:
        return {}
    return {
        "bronze": end.version,
        "silver": latest.version,
        "epoch": end.epoch,
        "ends": {str(index): offset for index, offset in end.ends().items()},
        "merged": {str(index): offset for index, offset in sorted(latest.next.items())},
    }


def has_versions(topic: TopicContext, state: Mapping[str, Any]) -> bool:
    """Return whether the tables are still at the versions of an earlier `read_topic_state`. Reads no rows."""
    log = topic.log
    try:
        return all(
            open_table(log.spark, table).history(1)[0]["version"] == state[name]
            for name, table in (("silver", log.silver), ("bronze", log.table))
        )
    except Exception:
        return False


def hash_configuration(topic: TopicContext, sources: Sequence[Source]) -> str:
    """Return the SHA-256 of what determines a run's behaviour: the topic's types, effective settings and sources."""
    described = describe_topic(topic)
    settings = {item["name"]: item["value"] for item in described.config}
    content = [
        described.uuid,
        described.key,
        described.value,
        described.partitions,
        settings,
        [item.describe_settings() for item in sources],
    ]
    return hashlib.sha256(json.dumps(content, sort_keys=True, default=str).encode()).hexdigest()


def get_versions(lake: LakeContext | None) -> dict[str, str]:
    """Return the versions of lakelog, Python, Spark and Delta. Spark's comes from the session, if there is one."""
    installed = dict(_read_installed_versions())
    if lake is not None:
        with contextlib.suppress(Exception):
            installed["spark"] = lake.spark.version
    return installed


@functools.lru_cache(maxsize=1)
def _read_installed_versions() -> dict[str, str]:
    from lakelog import __version__

    installed = {"lakelog": __version__, "python": platform.python_version()}
    for name, package in (("spark", "pyspark"), ("delta", "delta-spark")):
        with contextlib.suppress(importlib.metadata.PackageNotFoundError):
            installed[name] = importlib.metadata.version(package)
    return installed
