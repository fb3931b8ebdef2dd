"""Enter an erasure in the list of erased keys, with the versions and offsets of the records that it deletes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from lakelog.erasure.targets import KeyDigests
from lakelog.latest import fresh
from lakelog.latest.erasure import erased, erased_inputs, waiting
from lakelog.latest.erasure.erased import Erasure, Note
from lakelog.latest.erasure.erased_keys import list_lineage
from lakelog.latest.erasure.erased_versions import format_version
from lakelog.latest.ordering_sql import IS_KEYED_RECORD
from lakelog.metadata.progress import read_progress
from lakelog.metadata.tail import LogEnd
from lakelog.model.log_state import Intent
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.quality import quarantine
from lakelog.storage import history, table_properties, tables

if TYPE_CHECKING:
    from pyspark.sql import Row


def register(log: TopicLog, target: KeyDigests, end: LogEnd, intent: Intent) -> None:
    """Add the keys and their notes in one commit, before any row is deleted. Do nothing if they were added before.

    The open intent blocks appends, so every process sees the same ``end``.
    """
    if any(erasure.id == intent.id for erasure in erased.read_erasures(log.spark, log.root, log.uuid)):
        return
    at = intent.arguments["at"]
    keys = _summarize_keys(log, target, end)
    places = [place for key in keys for place in key["places"]]
    offsets: dict[str, list[tuple[int, int]]] = {}
    for place in places:
        offsets.setdefault(place["batch"], []).append((place["partition"], place["offset"]))
    reference = {name: intent.arguments[name] for name in ("digest", "quoted", "list") if name in intent.arguments}
    contents: dict[str, dict[str, Any]] = {
        erased.REQUEST: {**reference, "key_type": log.types.key.jsonValue()},
        erased.OFFSETS: offsets,
        erased.UNREACHED: waiting.describe_unreached(log, end),
        erased.LIMITS: {
            **_describe_input(log, end, places),
            "is_reloading": intent.arguments.get("is_reloading", False),
            "rule": str(log.rule),
            "versions": {key["digest"]: key["version"] for key in keys if key["version"] is not None},
            "seen": {key["digest"]: key["seen"] for key in keys if key["seen"] != key["version"]},
        },
    }
    erasures = [Erasure(log.uuid, intent.id, digest, end.epoch, end.ends(), at) for digest in sorted(target.digests)]
    notes = [Note(log.uuid, kind, intent.id, content, at) for kind, content in contents.items()]
    erased.add(log.spark, log.root, [*erasures, *notes])


def _summarize_keys(log: TopicLog, target: KeyDigests, end: LogEnd) -> list[Row]:
    """Return each key's ``digest``, its highest ``version``, and the ``places`` that its records have or had.

    ``seen`` is the highest version including the reverted and rejected records, whose version may be what was wrong.
    """
    version = log.rule.version_sql()
    records = history.read_pinned(log.spark, log.table, end.version).filter(IS_KEYED_RECORD)
    rows = records.selectExpr("key", f"{version} AS version", "batch", "`partition`", "`offset`")
    if not read_progress(log).empty:
        stored = fresh.plan_pinned_query(log, fresh.build_stored_sql(log, None))
        rows = rows.unionAll(stored.selectExpr("key", "version", "string(NULL)", "`partition`", "`offset`"))
    rows = rows.selectExpr("*", "version AS seen")
    if quarantine.exists(log):
        # An undo returns the records of a restore or revert to their offsets.
        removed = quarantine.read_rows(log)
        trusted = f"if(reason = '{quarantine.RESTORED}', {version}, NULL)"
        rows = rows.unionAll(removed.selectExpr("key", trusted, "`load`", "`partition`", "`offset`", version))
    digest = F.expr(erased.build_key_digest_sql(log.uuid, log.types.key)).alias("digest")
    place = F.when(F.expr("batch IS NOT NULL AND `offset` IS NOT NULL"), F.struct("batch", "partition", "offset"))
    keys = rows.filter(target.build_match_sql(log)).groupBy(digest)
    with tables.translate_errors(log.name):
        return keys.agg(
            format_version(log, F.max("version")).alias("version"),
            format_version(log, F.max("seen")).alias("seen"),
            F.collect_set(place).alias("places"),
        ).collect()


def _describe_input(log: TopicLog, end: LogEnd, places: list[Row]) -> dict[str, Any]:
    """Number the erasure, and list the positions of the sources that have advanced since the previous erasure."""
    lineage = list_lineage(log, table_properties.read(log.spark, log.table) or {})
    earlier = erased.read_notes(log, erased.LIMITS, lineage)
    known = erased_inputs.combine_positions(note.content["positions"] for note in earlier)
    # After a restore, a mirror ends before the messages that it has had.
    mirror = end.tails[0].state.mirror
    restored = [erased_inputs.list_offsets(mirror, {place["partition"]: place["offset"] + 1}) for place in places]
    current = erased_inputs.combine_positions([erased_inputs.read_positions(log, end), *restored])
    advanced = {name: position for name, position in current.items() if position > known.get(name, 0)}
    return {"number": len(earlier), "positions": advanced}
