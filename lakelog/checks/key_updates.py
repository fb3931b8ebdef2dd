"""Detect updates of unknown keys. AWS DMS reports a changed primary key that way, and never names the old key."""

from __future__ import annotations

import contextlib
import re
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.checks.cdc_history import read_history
from lakelog.checks.check import Attempt
from lakelog.checks.known_keys import UNREADABLE
from lakelog.ingest.inputs.tabular import IS_UPDATE
from lakelog.ingest.request import Request
from lakelog.ingest.staging.examples import find_affected
from lakelog.latest.fresh import read_topic_state
from lakelog.latest.lookup import collect_keys, look_up_rows
from lakelog.log.loads import Appends
from lakelog.log.origins import read_header_sql
from lakelog.log.unloaded_keys import read_unloaded
from lakelog.model.changes import LOADED_HEADER, SNAPSHOT
from lakelog.model.hazards import Affected, Hazard, allow_hint, is_reported
from lakelog.model.input_settings import UNKNOWN_KEY
from lakelog.model.mapping import DMS_FULL_LOAD
from lakelog.model.spark_functions import F
from lakelog.storage import frames, tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

UNKNOWN_KEYS = (
    "The input updates keys that the topic does not have. DMS sends a changed primary key as an update with only the"
    " new key, so the old row stays."
)
REMEDY = "If the table's keys can change, load this input, and then sync a new full load to delete the old rows."
UNDER_WHERE = "A row that has only now begun to match where looks the same, and is harmless."


def flag_unknown_keys(attempt: Attempt, request: Request) -> Request:
    """Report the keys that a request updates, and that are neither live nor inserted by it.

    That is a hazard if the topic should have every key. Under ``where``, or without a full load, it is a notice.
    Only a request with the column `IS_UPDATE` is checked, with one lookup of the updated keys.
    """
    log = attempt.log
    if IS_UPDATE not in request.rows.columns or not is_reported(log.config, UNKNOWN_KEY):
        return request
    request = replace(request, rows=frames.checkpoint_lazily(request.rows))
    unknown = Affected()
    with contextlib.suppress(*UNREADABLE), tables.translate_errors(log.name), tables.translate_input_errors():
        unknown = _find_unknown_keys(attempt, request.rows)
    if not unknown.count:
        return request
    where = attempt.input.mapping.where
    if where or not _had_full_load(attempt, request):
        notice = f"{UNKNOWN_KEYS} {UNDER_WHERE if where else REMEDY}"
        return replace(request, warnings={**request.warnings, notice: unknown.count})
    fix = f"{REMEDY} If they cannot, run {allow_hint(log, UNKNOWN_KEY)}."
    hazard = Hazard(UNKNOWN_KEYS, kind=UNKNOWN_KEY, fix=fix, examples=unknown.examples)
    return replace(request, hazards=(*request.hazards, hazard))


def _find_unknown_keys(attempt: Attempt, rows: DataFrame) -> Affected:
    log = attempt.stored
    records = rows.filter("problem IS NULL").withColumn("updated", log.rule.version())
    by_key = records.groupBy("key").agg(F.min(IS_UPDATE).alias(IS_UPDATE), F.max("updated").alias("updated"))
    updated = by_key.filter(IS_UPDATE)
    keys = collect_keys(log, updated)
    if not keys.count:
        return Affected()
    stored = look_up_rows(log, read_topic_state(log, known=attempt.end), keys).select("key", "tombstone", "version")
    # A row that delete_when has deleted still exists in the source. An update that precedes its delete changes nothing.
    is_known = F.expr("NOT tombstone OR updated < version") | F.lit(bool(attempt.input.mapping.delete_when))
    known = stored.join(updated, "key").filter(is_known).select("key")
    unknown = updated.join(known, "key", "left_anti")
    if not unknown.count():
        return Affected()
    # The insert of a key may be in the quarantine.
    return find_affected(unknown.join(read_unloaded(log, rows), "key", "left_anti").select("key"))


def _had_full_load(attempt: Attempt, request: Request) -> bool:
    """Return whether this append or an earlier one has a file or a message of a full load."""
    if request.changes is not None:
        with tables.translate_errors(attempt.log.name):
            loaded = read_history(attempt.stored, request.rows).filter(f"{read_header_sql(LOADED_HEADER)} IS NOT NULL")
            if SNAPSHOT in request.events or not loaded.isEmpty():
                return True
    appends = Appends(attempt.stored)
    names = [*attempt.input.paths, *(entry.name for entry in appends.entries)]
    names += [file for load in appends.list_loads() for file in load.files]
    return any(re.search(DMS_FULL_LOAD, name) for name in names)
