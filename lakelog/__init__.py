"""Kafka-style compacted topics on Delta Lake, run by scheduled Spark jobs.

Records are appended to a log (bronze), where each gets a permanent partition and offset. A merge applies the topic's
ordering rule to keep one row per key in the latest table (silver). Start with `Lake`; docs/architecture.md describes
the packages.

Importing this package imports neither Spark nor Delta. The ``lakelog`` logger reports operations at INFO and retries at
WARNING.
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING, Any

from lakelog import errors

if TYPE_CHECKING:
    from lakelog.api.commit_log import CommitLog
    from lakelog.api.topic import Topic
    from lakelog.errors import (
        Conflict,
        Damaged,
        ExpectedOffsetMismatch,
        FencedEpoch,
        GateFailed,
        Invalid,
        InvalidConfig,
        InvalidRecords,
        InvalidRequest,
        LakelogError,
        LakelogWarning,
        LogIncomplete,
        NotFound,
        NotReady,
        OffsetOutOfRange,
        Refused,
        TopicNotFound,
        VersionMismatch,
    )
    from lakelog.ingest.inputs.inference import types_like
    from lakelog.lake.lake import Lake
    from lakelog.latest.bootstrap import Bootstrap
    from lakelog.log.read import Fetched
    from lakelog.model.declarations import Applied, TopicChange
    from lakelog.model.loads import Load, Reverted
    from lakelog.model.ordering import OrderingRule
    from lakelog.model.results import (
        Adopted,
        Appended,
        Backfilled,
        Cleaned,
        CleaningStatus,
        Committed,
        Dropped,
        Erased,
        Explained,
        ExplainedPartition,
        ExplainedRecord,
        Exported,
        Finding,
        GroupLag,
        Holder,
        Imported,
        Initialized,
        Lag,
        Loaded,
        Maintained,
        Merged,
        OpenErasure,
        PartitionCleaning,
        PartitionStatus,
        Pause,
        Position,
        Published,
        PublishedStatus,
        RecordsDeleted,
        RemovedInput,
        Repaired,
        Requeued,
        Restored,
        Result,
        ResultList,
        Rolled,
        RowDifferences,
        Run,
        Schedule,
        SegmentCleaning,
        Snapshot,
        SnapshotDeleted,
        Step,
        Synced,
        TableState,
        TableStorage,
        Taken,
        TakenBatch,
        TopicDeleted,
        TopicDescription,
        TopicStatus,
        TopicVersion,
        Truncated,
        Upgraded,
        Validated,
        Verdict,
        Verified,
        WhatIf,
    )
    from lakelog.model.results.databases import Compared, ComparedWithTable, DatabaseReport
    from lakelog.model.transform import Delivery
    from lakelog.sources.streaming import BatchAppender
    from lakelog.storage.deltars.rows import Rows
    from lakelog.storage.session import local_session

# The module of each exported name, except for those in `errors` and `model.results`.
_HOMES = {
    "Applied": "model.declarations",
    "BatchAppender": "sources.streaming",
    "Bootstrap": "latest.bootstrap",
    "CommitLog": "api.commit_log",
    "Compared": "model.results.databases",
    "ComparedWithTable": "model.results.databases",
    "DatabaseReport": "model.results.databases",
    "Delivery": "model.transform",
    "Fetched": "log.read",
    "Lake": "lake.lake",
    "Load": "model.loads",
    "OrderingRule": "model.ordering",
    "Reverted": "model.loads",
    "Rows": "storage.deltars.rows",
    "Topic": "api.topic",
    "TopicChange": "model.declarations",
    "local_session": "storage.session",
    "types_like": "ingest.inputs.inference",
}
__version__ = "0.11.0"
__all__ = [
    "Adopted",
    "Appended",
    "Applied",
    "Backfilled",
    "BatchAppender",
    "Bootstrap",
    "Cleaned",
    "CleaningStatus",
    "CommitLog",
    "Committed",
    "Compared",
    "ComparedWithTable",
    "Conflict",
    "Damaged",
    "DatabaseReport",
    "Delivery",
    "Dropped",
    "Erased",
    "ExpectedOffsetMismatch",
    "Explained",
    "ExplainedPartition",
    "ExplainedRecord",
    "Exported",
    "FencedEpoch",
    "Fetched",
    "Finding",
    "GateFailed",
    "GroupLag",
    "Holder",
    "Imported",
    "Initialized",
    "Invalid",
    "InvalidConfig",
    "InvalidRecords",
    "InvalidRequest",
    "Lag",
    "Lake",
    "LakelogError",
    "LakelogWarning",
    "Load",
    "Loaded",
    "LogIncomplete",
    "Maintained",
    "Merged",
    "NotFound",
    "NotReady",
    "OffsetOutOfRange",
    "OpenErasure",
    "OrderingRule",
    "PartitionCleaning",
    "PartitionStatus",
    "Pause",
    "Position",
    "Published",
    "PublishedStatus",
    "RecordsDeleted",
    "Refused",
    "RemovedInput",
    "Repaired",
    "Requeued",
    "Restored",
    "Result",
    "ResultList",
    "Reverted",
    "Rolled",
    "RowDifferences",
    "Rows",
    "Run",
    "Schedule",
    "SegmentCleaning",
    "Snapshot",
    "SnapshotDeleted",
    "Step",
    "Synced",
    "TableState",
    "TableStorage",
    "Taken",
    "TakenBatch",
    "Topic",
    "TopicChange",
    "TopicDeleted",
    "TopicDescription",
    "TopicNotFound",
    "TopicStatus",
    "TopicVersion",
    "Truncated",
    "Upgraded",
    "Validated",
    "Verdict",
    "Verified",
    "VersionMismatch",
    "WhatIf",
    "local_session",
    "types_like",
]


def __getattr__(name: str) -> Any:
    if name not in __all__:
        raise AttributeError(f"module 'lakelog' has no attribute {name!r}")
    home = _HOMES.get(name, "errors" if hasattr(errors, name) else "model.results")
    return getattr(importlib.import_module(f"lakelog.{home}"), name)


def __dir__() -> list[str]:
    return [*__all__, "__version__"]
