"""Detect rows that stop matching an append's ``where``, which skips them and so leaves their earlier versions live."""

from __future__ import annotations

import logging
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.errors import Invalid
from lakelog.ingest.inputs.mapping import apply_mapping
from lakelog.ingest.inputs.opening import ORDER
from lakelog.ingest.inputs.origin_columns import ORIGIN_COLUMNS
from lakelog.ingest.inputs.tabular import EXTRA, TabularInput
from lakelog.ingest.request import RecordSource, Request
from lakelog.ingest.staging.examples import find_affected
from lakelog.ingest.staging.row_hazards import is_from_future
from lakelog.ingest.staging.spark import validate_records
from lakelog.latest.fresh import read_topic_state
from lakelog.latest.lookup import collect_keys, look_up_rows
from lakelog.metadata.tail import LogEnd
from lakelog.model.hazards import Affected, Hazard, allow_hint, is_reported
from lakelog.model.input_settings import SKIPPED_UPDATE
from lakelog.model.mapping import RowMapping, find_references, parse_lift, split_conjuncts
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames, tables
from lakelog.storage.errors import is_fault_of_query

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


def flag_skipped_rows(
    stored: TopicLog,
    log: TopicLog,
    source: TabularInput | RecordSource,
    mapping: RowMapping,
    request: Request,
    end: LogEnd,
    now: int,
) -> Request:
    """Add a hazard to the request of a source if ``where`` skips the newest row of a live key.

    The input is parsed into the types of ``log``, which may be wider than the ``stored`` ones.

    Cost: With ``where``, the input is parsed once more, and the keys of the skipped rows are looked up.
    """
    marking = _mark_instead_of_skipping(mapping)
    if marking is None or not is_reported(log.config, SKIPPED_UPDATE):
        return request
    # This is the first read of the input, and so the first to miss a file.
    with tables.translate_errors(log.name), tables.translate_input_errors():
        try:
            mapped = apply_mapping(source, marking, log.types, raw=False, ignore_unknown=True)
            stale = _find_stale_keys(stored, log, mapped.request(log.types, ignore_unknown=True).rows, end, now)
        except Exception as error:
            if not (isinstance(error, Invalid) or is_fault_of_query(error)):
                raise
            # The skipped rows need not fit the mapping or the topic.
            logging.getLogger("lakelog").debug("%s: cannot check the rows that where skips: %s", log.name, error)
            return request
    if not stale.count:
        return request
    # Deleting the keys would be unsafe, because ``where`` may select one of several shops that share ids.
    hazard = Hazard(
        f"where skips the newest row of {format_count(stale.count, 'key')} that the topic has, so the old row stays.",
        kind=SKIPPED_UPDATE,
        fix="To delete a row when it stops matching, replace where by delete_when with the opposite condition. If the"
        f" skipped rows are about something else, run {allow_hint(log, SKIPPED_UPDATE)}.",
        examples=stale.examples,
    )
    return replace(request, hazards=(*request.hazards, hazard))


def _mark_instead_of_skipping(mapping: RowMapping) -> RowMapping | None:
    """Return a mapping that keeps the skipped rows with the flag ``skipped``, or None if ``where`` only picks a table.

    A term picks a table if it reads the origin of a change event, or only fields beside a row that is nested.
    """
    nested = {lift[0][0].lower() for item in mapping.select if (lift := parse_lift(item))}
    choices: list[str] = []
    conditions: list[str] = []
    if mapping.where:
        for term in split_conjuncts(mapping.where):
            names = {path[0].lower() for path in find_references(term)}
            # On its own, source is an ordinary column.
            reads_origin = any(
                path[0].lower() in ORIGIN_COLUMNS and path != ("source",) for path in find_references(term)
            )
            is_choice = reads_origin or (bool(nested) and nested.isdisjoint(names))
            # A term may end in a comment.
            (choices if is_choice else conditions).append(f"({term}\n)")
    if not conditions:
        return None
    matches = " AND ".join(f"try_cast({term} AS BOOLEAN)" for term in conditions)
    select = (*(mapping.select or ("*",)), f"NOT coalesce({matches}, false) AS {EXTRA}skipped")
    return replace(mapping, select=select, where=" AND ".join(choices) or None)


def _find_stale_keys(stored: TopicLog, log: TopicLog, rows: DataFrame, end: LogEnd, now: int) -> Affected:
    """Find the keys whose newest row is skipped, and that are live without it."""
    records = validate_records(log, rows, now, keep=("skipped",)).filter("problem IS NULL")
    # The advice for a row from the future is to skip it.
    records = records.filter(~(F.col("skipped") & is_from_future(log, now)))
    # A delete is not skipped for the columns that it lacks.
    skipped = F.col("skipped") & ~F.col("tombstone")
    batch = records.select("key", "tombstone", skipped.alias("skipped"), log.rule.version().alias("version"), *ORDER)
    batch = frames.checkpoint_lazily(batch, ordered=False)
    wanted = collect_keys(log, batch.filter("skipped"))
    if not wanted.count:
        return Affected()
    current = look_up_rows(stored, read_topic_state(stored, known=end), wanted)
    known = current.select("key", "tombstone", F.lit(False).alias("skipped"), "version")
    rank = "struct(version, src, block, row_order)" if log.rule.versioned else "struct(src, block, row_order)"
    is_stale = f"max_by(skipped, {rank}) AND NOT max_by(tombstone, if(skipped, NULL, {rank})) AS is_stale"
    keys = wanted.match(batch).unionByName(known, allowMissingColumns=True).groupBy("key").agg(F.expr(is_stale))
    return find_affected(keys.filter("is_stale").select("key"))
