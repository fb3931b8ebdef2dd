"""The results that operations return, by feature. Their fields are the fields of the JSON output."""

from lakelog.model.results.backfills import Backfilled, RowDifferences
from lakelog.model.results.cleaning import (
    Cleaned,
    PartitionCleaning,
    RecordsDeleted,
    Rolled,
    SegmentCleaning,
    still_overdue_ms,
)
from lakelog.model.results.consumers import Committed, GroupLag, Lag, Position, Validated
from lakelog.model.results.erasure import Erased, Holder, OpenErasure
from lakelog.model.results.explanations import Explained, ExplainedPartition, ExplainedRecord, WhatIf
from lakelog.model.results.pauses import Pause
from lakelog.model.results.publishing import Adopted, Published, PublishedStatus
from lakelog.model.results.quality import (
    ACCEPTED,
    BROKEN,
    FAILED,
    PASSED,
    QUARANTINED,
    Dropped,
    Finding,
    Initialized,
    Requeued,
    Verdict,
)
from lakelog.model.results.result import Result, ResultList, format_warnings
from lakelog.model.results.runs import (
    DONE,
    INTERRUPTED,
    NOTHING,
    SKIPPED,
    WAITING,
    Run,
    Schedule,
    TableState,
    Taken,
    TakenBatch,
)
from lakelog.model.results.snapshots import Maintained, RemovedInput, Restored, Snapshot, SnapshotDeleted
from lakelog.model.results.status import CleaningStatus, PartitionStatus, TableStorage, TopicStatus
from lakelog.model.results.steps import Step
from lakelog.model.results.topics import Repaired, TopicDeleted, TopicDescription, Upgraded, Verified
from lakelog.model.results.transfer import Exported, Imported, Truncated
from lakelog.model.results.versions import TopicVersion
from lakelog.model.results.writes import Appended, Loaded, Merged, Synced

__all__ = [
    "ACCEPTED",
    "BROKEN",
    "DONE",
    "FAILED",
    "INTERRUPTED",
    "NOTHING",
    "PASSED",
    "QUARANTINED",
    "SKIPPED",
    "WAITING",
    "Adopted",
    "Appended",
    "Backfilled",
    "Cleaned",
    "CleaningStatus",
    "Committed",
    "Dropped",
    "Erased",
    "Explained",
    "ExplainedPartition",
    "ExplainedRecord",
    "Exported",
    "Finding",
    "GroupLag",
    "Holder",
    "Imported",
    "Initialized",
    "Lag",
    "Loaded",
    "Maintained",
    "Merged",
    "OpenErasure",
    "PartitionCleaning",
    "PartitionStatus",
    "Pause",
    "Position",
    "Published",
    "PublishedStatus",
    "RecordsDeleted",
    "RemovedInput",
    "Repaired",
    "Requeued",
    "Restored",
    "Result",
    "ResultList",
    "Rolled",
    "RowDifferences",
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
    "TopicDeleted",
    "TopicDescription",
    "TopicStatus",
    "TopicVersion",
    "Truncated",
    "Upgraded",
    "Validated",
    "Verdict",
    "Verified",
    "WhatIf",
    "format_warnings",
    "still_overdue_ms",
]
