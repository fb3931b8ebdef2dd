"""Tell from a table's recent commits, and so without a Spark job, that it has no deletion vectors."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from lakelog.metadata.commit_metadata import preserves_data

VECTOR_METRICS = ("numTargetDeletionVectorsAdded", "numDeletionVectorsAdded")
WHOLE_WRITE_PARAMETERS = {"mode", "partitionBy", "clusterBy", "statsOnLoad", "canMergeSchema", "canOverwriteSchema"}


def may_have_hidden_rows(commits: Iterable[Any], *, is_clustered: bool) -> bool:
    """Return False if no commit since the last purge or the creation has hidden a row. The newest comes first."""
    for commit in commits:
        # A purge misses what was hidden while it ran, and in open-source Delta also the clustered files.
        if commit["operation"] == "REORG" and commit["readVersion"] == commit["version"] - 1 and not is_clustered:
            return (commit["operationParameters"] or {}).get("predicate") not in (None, "[]")
        if _may_hide_rows(commit):
            return True
        if commit["version"] == 0:
            return False
    return True


def _may_hide_rows(commit: Any) -> bool:
    metrics = commit["operationMetrics"] or {}
    counts = [metrics[name] for name in VECTOR_METRICS if name in metrics]
    if counts:
        return any(int(count) for count in counts)
    if commit["operation"] == "WRITE":
        # Any other parameter may say which rows it replaces.
        parameters = {name for name, value in (commit["operationParameters"] or {}).items() if value != "[]"}
        return not parameters <= WHOLE_WRITE_PARAMETERS
    return not (preserves_data(commit) or commit["operation"].startswith("CREATE"))
