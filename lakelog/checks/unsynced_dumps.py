"""Stop at a file that is a full dump by all signs, if loading it as changes would leave deleted keys live."""

from __future__ import annotations

from dataclasses import replace
from typing import NamedTuple

from lakelog.checks.known_keys import CurrentRows
from lakelog.ingest.request import Request
from lakelog.ingest.staging.examples import find_affected
from lakelog.log.ledger import SourceToken
from lakelog.model.equality import build_comparable_sql
from lakelog.model.hazards import Hazard
from lakelog.model.hints import locate_source_option, spell_source_option
from lakelog.model.input_settings import UNSYNCED_DUMP
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames, tables

# A dump repeats at least this share of the live keys.
MIN_SHARE = 0.8
# Changes can touch nearly all keys of a smaller table. There, a dump must also repeat rows that have not changed.
MIN_KEYS = 10


class Overlap(NamedTuple):
    """How a file's keys relate to the live keys.

    Attributes:
        kept: The live keys that the file has.
        unchanged: Those among them whose rows are the same.
        missing: The live keys that it lacks.
        new: Its other keys.
        changes: The keys that it repeats or deletes, which no dump does.
    """

    kept: int
    unchanged: int
    missing: int
    new: int
    changes: int = 0


def is_dump_with_deletes(overlap: Overlap, *, is_overwritten: bool) -> bool:
    """Return whether a file has nearly all live keys but lacks some.

    A file that overwrites the last one is often a dump, so it needs only most of them, and as many rows as the table.
    """
    if overlap.changes or not overlap.missing:
        return False
    if is_overwritten and overlap.missing < overlap.kept and overlap.missing <= overlap.new:
        return True
    has_nearly_all = overlap.kept >= MIN_SHARE * (overlap.kept + overlap.missing)
    return has_nearly_all and (overlap.kept >= MIN_KEYS or overlap.unchanged > overlap.kept / 2)


def flag_unsynced_dump(log: TopicLog, request: Request, current: CurrentRows, token: SourceToken) -> Request:
    """Add a hazard if the records of one file are a dump that lacks live keys.

    Cost: a join of the file with all current rows.
    """
    request = replace(request, rows=frames.checkpoint_lazily(request.rows))
    value = build_comparable_sql("value", log.types.value)
    with tables.translate_errors(log.name), tables.translate_input_errors():
        given = request.rows.filter("key IS NOT NULL").groupBy("key")
        keys = given.agg(F.expr(f"first({value}) AS new"), F.expr("count(*) > 1 OR bool_or(tombstone) AS is_change"))
        live = current.read_all().filter("NOT tombstone").selectExpr("key", f"{value} AS old", "true AS is_live")
        pairs = keys.withColumn("is_given", F.lit(True)).join(live, "key", "full")
        (counts,) = pairs.selectExpr(
            "count_if(is_given AND is_live) AS kept",
            "count_if(is_given AND is_live AND new <=> old) AS unchanged",
            "count_if(is_given IS NULL) AS missing",
            "count_if(is_live IS NULL) AS new",
            "count_if(is_change) AS changes",
        ).collect()
        overlap = Overlap(*counts)
        (entry,) = token.entries
        if not is_dump_with_deletes(overlap, is_overwritten=entry.revision == 1):
            return request
        missing = find_affected(pairs.filter("is_given IS NULL").select("key"))
    hazard = Hazard(
        f"{entry.name} looks like a full dump: it has {overlap.kept:,} of {overlap.kept + overlap.missing:,} live keys."
        f" Loaded as changes, it leaves the {format_count(overlap.missing, 'key')} that it lacks live.",
        kind=UNSYNCED_DUMP,
        fix=f"If each file holds the whole table, set {locate_source_option('sync', True)}, which deletes"
        f" {format_count(overlap.missing, 'row')}. If the files hold changes or a rolling window, set"
        f" {spell_source_option('sync', False)}.",
        examples=missing.examples,
    )
    return replace(request, hazards=(*request.hazards, hazard))
