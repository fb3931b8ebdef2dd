"""The settings with which ``init``, ``adopt`` and ``replicate`` limit the storage of deleted and dropped values."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from lakelog.model.config import QUARANTINE_RAW, TopicConfig, parse

MAX_LAG = "max.compaction.lag.ms"
MIN_LAG = "min.compaction.lag.ms"
SNAPSHOT_RETENTION = "snapshot.retention.ms"
NAMES = (MAX_LAG, QUARANTINE_RAW)


def choose_limits(given: Mapping[str, Any]) -> dict[str, Any]:
    """Return the limits of a new topic, apart from those in the ``given`` settings and defaults.

    Without a maximum lag, a quiet topic is never compacted, and keeps its deleted rows. The lag is at least as long as
    the two settings that give the time for reverts.
    """
    config = TopicConfig(parse({name: given[name] for name in (MIN_LAG, SNAPSHOT_RETENTION) if name in given}))
    lag = max(config.number(MIN_LAG), config.number(SNAPSHOT_RETENTION), TopicConfig({}).number(SNAPSHOT_RETENTION))
    return {name: value for name, value in {MAX_LAG: lag, QUARANTINE_RAW: "mapped"}.items() if name not in given}
