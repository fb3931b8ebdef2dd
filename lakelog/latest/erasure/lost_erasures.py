"""Notice that the list of erased keys has lost entries, and restore them from the log.

The log's state counts the topic's erasures, and its earlier state rows keep the intent of each. Of the erasures that
it has inherited through a copy, an import or a replacement, the log has only the number.
"""

from __future__ import annotations

import uuid
from collections.abc import Iterable, Mapping, Sequence

from lakelog.errors import NOTHING_WRITTEN, Damaged
from lakelog.latest.erasure import erased
from lakelog.latest.erasure.erased import Erasure, Note
from lakelog.metadata.log_rows import STATE_SEGMENT, open_log
from lakelog.metadata.tail import LogEnd
from lakelog.model.hints import repair_hint
from lakelog.model.log_state import ERASE, Intent, PartitionState
from lakelog.model.names import TableRef
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.model.topic_properties import INHERITED_ERASURES as INHERITED
from lakelog.storage.table_properties import ANCESTORS


def require_listed(
    log: TopicLog, end: LogEnd, properties: Mapping[str, str], erasures: Sequence[Erasure] | None = None
) -> None:
    """Raise `Damaged` if the list lacks an erasure of the topic or of an ancestor.

    Given the ``erasures`` of them all, this runs no Spark job.
    """
    if inherited := count_lost_inherited(log, properties, erasures):
        raise build_error(log, inherited)
    count = max(state.erasures for state in end.states().values())
    if not count:
        return
    erasures = erased.read_erasures(log.spark, log.root, log.uuid) if erasures is None else erasures
    if (lost := count - len({erasure.id for erasure in erasures if erasure.uuid == log.uuid})) > 0:
        raise build_error(log, lost)


def count_with_keys(erasures: Iterable[Erasure]) -> int:
    """Count the erasures among these entries, except those that `relist` has entered without their keys."""
    return len({erasure.id for erasure in erasures if erasure.digest != erasure.id})


def count_lost_inherited(
    log: TopicLog, properties: Mapping[str, str], erasures: Sequence[Erasure] | None = None
) -> int:
    """Count the ancestors' erasures that the list lacks. It is read unless its ``erasures`` are given."""
    expected = INHERITED.read(properties)
    if not expected:
        return 0
    if erasures is None:
        erasures = erased.read_erasures(log.spark, log.root, *properties[ANCESTORS].split())
    return max(0, expected - count_with_keys(erasure for erasure in erasures if erasure.uuid != log.uuid))


def build_error(log: TopicLog, count: int) -> Damaged:
    """Build the error for a list that lacks this many erasures."""
    return Damaged(
        f"{TableRef.of(log.root, '_lakelog', 'erased')} lacks {format_count(count, 'erasure')} of {log.name}, so erased"
        " keys could return.",
        effect=NOTHING_WRITTEN,
        fix=f"Run {repair_hint(log.name)}.",
    )


def _read_intents(log: TopicLog, end: LogEnd) -> list[Intent]:
    """Read the intents of the finished erasures, with the log's ``epoch`` among their arguments."""
    rows = open_log(log, end.version).select(
        f"SELECT epoch, control FROM t WHERE `partition` = 0 AND segment = {STATE_SEGMENT}"  # noqa: S608
        f" AND control LIKE '%\"{ERASE}\"%'"
    )
    intents = {}
    for row in rows:
        intent = PartitionState.from_row(0, row["epoch"], None, row["control"]).intent
        if intent is not None and intent.operation == ERASE and intent != end.intent:
            intents[intent.id] = Intent(ERASE, intent.id, {**intent.arguments, "epoch": row["epoch"]})
    return list(intents.values())


def find_lost(log: TopicLog, end: LogEnd) -> list[Intent]:
    """Return the intents of the erasures that the list lacks. Only that of a single key has its ``digest``."""
    listed = {erasure.id for erasure in erased.read_erasures(log.spark, log.root, log.uuid)}
    lost = [intent for intent in _read_intents(log, end) if intent.id not in listed]
    # The log may have lost state rows too.
    unknown = max(state.erasures for state in end.states().values()) - len(listed) - len(lost)
    return [*lost, *(Intent(ERASE, uuid.uuid4().hex, {"at": 0, "epoch": 0}) for _ in range(unknown))]


def relist(log: TopicLog, end: LogEnd, lost: Sequence[Intent]) -> None:
    """Enter erasures in the list again. One whose keys are unknown gets an entry that matches no key."""
    entries: list[Erasure | Note] = []
    for intent in lost:
        arguments = intent.arguments
        at = int(arguments["at"])
        # Whatever was appended later may have brought the key back on purpose.
        later = open_log(log, end.version).select(
            "SELECT `partition`, min(`offset`) AS low FROM t"  # noqa: S608
            f" WHERE control IS NULL AND epoch = {int(arguments['epoch'])} AND unix_millis(appended_at) > {at}"
            " GROUP BY `partition`"
        )
        ends = end.ends() | {row["partition"]: row["low"] for row in later}
        entries.append(Erasure(log.uuid, intent.id, arguments.get("digest", intent.id), arguments["epoch"], ends, at))
        if "digest" in arguments:
            request = {name: arguments[name] for name in ("digest", "quoted")} | {"key_type": log.types.key.jsonValue()}
            entries.append(Note(log.uuid, erased.REQUEST, intent.id, request, at))
    erased.add(log.spark, log.root, entries)
