"""Backfill a topic that ``init --replace`` of release 0.10.0 or earlier has created, perhaps without finishing."""

from __future__ import annotations

from lakelog.api.binding.context import TopicContext
from lakelog.api.operations.topics import reloading
from lakelog.backfill.successor import DROP, INPUT_LOST, UNCHANGED, Successor
from lakelog.errors import Refused
from lakelog.latest.erasure.erased_inputs import settle_reload
from lakelog.latest.erasure.erased_keys import list_lineage
from lakelog.maintenance.transfer import replaced_rows
from lakelog.model.hints import spell_command
from lakelog.model.text import format_count
from lakelog.model.topic_properties import ANCESTORS, HAS_REPLACED_ROWS
from lakelog.storage.reader import select_if_exists


def require_requeued(successor: Successor) -> None:
    """Stop if the live topic's quarantine has the only copy of some rows. It stays with the earlier topic."""
    live = successor.live
    if live is None or HAS_REPLACED_ROWS not in live.properties or successor.options.lost_rows == DROP:
        return
    query = "SELECT count(*) AS records FROM t WHERE source = :source AND outcome IS NULL"
    counts = select_if_exists(live.spark, live.log.quarantine, query, source=replaced_rows.INHERITED)
    if waiting := sum(row["records"] for row in counts):
        requeue = spell_command("quarantine requeue", live.name, source=replaced_rows.INHERITED)
        raise Refused(
            f"{live.name}: an earlier replacement has left {format_count(waiting, 'row')} in the quarantine that no"
            " source can deliver again.",
            effect=UNCHANGED,
            fix=f"To keep them, run `{requeue}`, and then {successor.spell_repeat()}. To drop them, run"
            f" {successor.spell_repeat(lost_rows=DROP)}.",
            name=INPUT_LOST,
            rows=waiting,
        )


def settle_erasures(live: TopicContext) -> None:
    """After a switch, let new input pass again for the keys that were erased before that replacement had loaded."""
    if ANCESTORS in live.properties and not reloading.is_replaced(live):
        settle_reload(live.log, list_lineage(live.log, live.properties))
