"""Find the rows that restores and reverts changed, from two versions of the latest table.

lakelog never changes a stored row in place, so its offset identifies its content. Each version's live offsets are
reduced to bitmaps during the scan, and only the rows whose bits differ are joined.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from lakelog.latest.erasure import erased
from lakelog.latest.erasure.erased import Erasure
from lakelog.metadata import progress
from lakelog.metadata.commit_metadata import get_metadata, is_restore
from lakelog.model import limits
from lakelog.model.log_state import REVERT
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.publishing import columns
from lakelog.publishing.rows import DELETED, read_stored
from lakelog.publishing.state import HISTORY_PAGES, Pending, keeps_live_rows
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

# A block is 64 consecutive offsets. The epoch and the time tell apart the rows that reuse an offset.
BLOCK = ["partition", "epoch", "merged_at", "block"]


def is_traceable(log: TopicLog, pending: Pending) -> bool:
    """Return whether only merges, reverts and restores lie between the published version and the pending one.

    Another writer, or a rebuild after one, can change a value and keep its offset. A restore can undo such a change, so
    the search goes back to the version that it restored.
    """
    if pending.base is None:
        return False
    for limit in HISTORY_PAGES[1:]:
        oldest = pending.base["version"]
        for commit in progress.open_silver(log).history(limit):
            merged = progress.parse_commit_progress(commit)
            if merged is not None and merged.generation != pending.merged.generation:
                return False
            if commit["version"] <= oldest:
                return True
            if is_restore(commit) and (target := commit["operationParameters"].get("version") or "").isdigit():
                oldest = min(oldest, int(target))
            elif not (merged or keeps_live_rows(commit) or get_metadata(commit).get("lakelog") == REVERT):
                return False
    return False


def read_changes(log: TopicLog, pending: Pending, erasures: Sequence[Erasure]) -> DataFrame | None:
    """Read the changes since the published version, or return None if there are too many for this method.

    Cost: two scans of each version. Only the last reads values.
    """
    old = _read_blocks(log, pending.base["version"])
    new = _read_blocks(log, pending.cursor.version)
    bits = old.selectExpr(*BLOCK, "bit AS old", "0L AS new").unionAll(new.selectExpr(*BLOCK, "0L", "bit"))
    blocks = bits.groupBy(*BLOCK).agg(
        F.expr("bit_or(old) & ~bit_or(new) AS removed"),
        F.expr("bit_or(new) & ~bit_or(old) AS added"),
    )
    blocks = frames.checkpoint_lazily(blocks.filter("removed != 0 OR added != 0"))
    firsts = [f"64 * min(if({side} != 0, block, NULL)) AS {side}" for side in ("removed", "added")]
    totals = blocks.selectExpr("count(*) AS blocks", *firsts).collect()[0]
    if totals["blocks"] > limits.BROADCAST_MAX_ROWS:
        return None

    def select(rows: DataFrame, side: str) -> DataFrame:
        # File statistics skip the lower offsets.
        rows = rows.filter("FALSE" if totals[side] is None else f"offset >= {totals[side]}L")
        bitmaps = blocks.toDF(*[f"b_{name}" for name in BLOCK], "removed", "added")
        same_block = " AND ".join(f"{name} <=> b_{name}" for name in BLOCK)
        return rows.join(F.broadcast(bitmaps), F.expr(f"{same_block} AND bit & {side} != 0"), "left_semi")

    added = erased.exclude_erased(select(new, "added"), log.uuid, erasures).selectExpr("key", "value", "true AS live")
    pairs = added.join(select(old, "removed").select("key"), "key", "full")
    return pairs.selectExpr(*columns.build_select_list(columns.select_types(log)), f"live IS NULL AS {DELETED}")


def _read_blocks(log: TopicLog, version: int) -> DataFrame:
    """Read the live rows of a version, each with its ``block`` and its ``bit`` in that block."""
    live = read_stored(log, version).filter("NOT tombstone")
    return live.selectExpr("*", "shiftright(offset, 6) AS block", "shiftleft(1L, int(offset & 63)) AS bit")
