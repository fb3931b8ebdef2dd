"""Find the records of a reverted load that stand for rows of later dumps.

A dump appends nothing for a key that it agrees with. Without the load, it would have appended that row itself. So a
record is *kept* if it was its key's latest when a whole dump was compared, and that dump has no record of the key. It
stays at its offset until those dumps are reverted too. For the history, it takes the time of the first of them.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from lakelog.latest.change_times import records_dump_times
from lakelog.latest.fold import add_ranks
from lakelog.log.tokens import QUARANTINED
from lakelog.metadata.tail import LogEnd
from lakelog.model import derived
from lakelog.model.loads import OffsetRange
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.quality import quarantine
from lakelog.recovery.revert.dumps import date_dumps
from lakelog.recovery.revert.evidence import is_compacted
from lakelog.recovery.revert.target import Target
from lakelog.storage import frames, tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

KEY = ["partition", "key"]
PLACE = ["partition", "offset"]
# The first dump that came while a record was its key's latest, and that had no other row for the key.
FIRST_AGREEING_DUMP = """get(filter(dumps, dump ->
    wins AND dump.start > `offset` AND (replaced_at IS NULL OR dump.start <= replaced_at)
    AND NOT array_contains(differing, dump.id)), 0).id"""


@dataclass(frozen=True)
class Kept:
    """The kept records.

    Attributes:
        ranges: The ranges that have some, each with their number and the dumps that keep them.
        places: Their ``partition``, ``offset`` and ``kept_by``, or None if there are none.
    """

    ranges: Sequence[OffsetRange] = ()
    places: DataFrame | None = None

    def exclude(self, records: DataFrame) -> DataFrame:
        """Leave the kept records out."""
        if self.places is None:
            return records
        return records.join(self.places, PLACE, "left_anti")


def mark_kept(log: TopicLog, target: Target, candidates: DataFrame) -> DataFrame:
    """Add ``kept_by`` to the candidates of the load's keys: the id of the first dump that keeps the record, or NULL."""
    from pyspark.sql import Window

    by_key = Window.partitionBy(*KEY)
    later = by_key.orderBy(F.desc("offset")).rowsBetween(Window.unboundedPreceding, -1)
    wins = F.expr("before IS NULL OR rank > before" if log.rule.versioned else "true")
    rows = add_ranks(log, candidates.filter("NOT stored")).withColumns(
        {
            "wins": wins,
            "replaced_at": F.min(F.when(wins, F.col("offset"))).over(later),
            "differing": F.collect_set("batch").over(by_key),
        }
    )
    rows = _add_quarantined(log, target, rows).join(F.broadcast(_build_dumps(log, target)), "partition", "left")
    marked = rows.select(*candidates.columns, F.when(target.contains(), F.expr(FIRST_AGREEING_DUMP)).alias("kept_by"))
    return marked.unionByName(candidates.filter("stored"), allowMissingColumns=True)


def takes_dump_times(log: TopicLog, end: LogEnd, target: Target) -> bool:
    """Return whether the kept records are dated anew. If the load was compacted, the history has lost it anyway."""
    is_whole = not any(is_compacted(end, part) for part in target.ranges)
    return bool(target.later_dumps) and is_whole and records_dump_times(log)


def redate_kept(log: TopicLog, target: Target, records: DataFrame) -> DataFrame:
    """Give each record the time of the dump in its ``kept_by``, if any. Its timestamp and its rank stay.

    A delete that its row has dated, by a flag or a timestamp, has that time in every dump.
    """
    times = {dump: time.isoformat() for dump, time in date_dumps(target.appends).items()}
    text = F.try_element_at(F.from_json(F.lit(json.dumps(times)), "map<string,string>"), F.col("kept_by"))
    has_own_timestamp = derived.read_header(derived.DUMP_TIME) == derived.format_time(F.unix_micros("timestamp"))
    has_own_time = derived.read_flagged()["micros"].isNotNull() | (F.col("tombstone") & has_own_timestamp)
    is_redated = text.isNotNull() & ~has_own_time.eqNullSafe(True)
    if log.rule.uses_create_time(log.config):
        # Without such a header, the record's own timestamp dates it.
        is_redated &= F.exists("headers", lambda header: header["key"].isin(*derived.TIME_HEADERS))
    others = derived.remove_headers(F.col("headers"), *derived.TIME_HEADERS)
    headers = F.when(is_redated, derived.add_header(others, derived.DUMP_TIME, text)).otherwise(F.col("headers"))
    return records.withColumn("headers", headers)


def _build_dumps(log: TopicLog, target: Target) -> DataFrame:
    """Return the later ``dumps`` of each partition, oldest first."""
    starts = [
        (partition, number, dump.id, dump.starts.get(partition, 0))
        for partition in target.firsts
        for number, dump in enumerate(target.later_dumps)
    ]
    rows = frames.create_local_frame(log.spark, "partition INT, number INT, id STRING, start BIGINT", starts)
    in_order = F.sort_array(F.collect_list(F.struct("number", "id", "start"))).alias("dumps")
    return rows.coalesce(1).groupBy("partition").agg(in_order)


def _add_quarantined(log: TopicLog, target: Target, rows: DataFrame) -> DataFrame:
    """Count a dump as ``differing`` if its row for the key failed a quality rule, and so is not in the log."""
    gated = [
        dump.id
        for dump in target.later_dumps
        if any(row.type == QUARANTINED for row in target.appends.tokens.get(dump.id, ()))
    ]
    if not gated or not quarantine.exists(log):
        return rows
    rejected = tables.read(log.spark, log.quarantine).filter(F.col("batch").isin(gated))
    batches = rejected.groupBy("key").agg(F.collect_set("batch").alias("rejected"))
    differing = F.coalesce(F.concat("differing", "rejected"), "differing")
    return rows.join(batches, "key", "left").withColumn("differing", differing)


def count_kept(log: TopicLog, end: LogEnd, target: Target, marked: DataFrame) -> Kept:
    """Summarize the result of `mark_kept` for each of the load's ranges."""
    bounds = [(number, part.partition, part.first, part.end) for number, part in enumerate(target.ranges)]
    numbered = frames.create_local_frame(log.spark, "number INT, r_partition INT, r_first BIGINT, r_end BIGINT", bounds)
    inside = F.expr("`partition` = r_partition AND `offset` >= r_first AND `offset` < r_end")
    own = marked.filter("NOT stored").join(F.broadcast(numbered), inside)
    groups = own.groupBy("number", "kept_by").count().collect()
    ranges = []
    for number, part in enumerate(target.ranges):
        counts = {group["kept_by"]: group["count"] for group in groups if group["number"] == number}
        unseen = part.records - sum(counts.values())
        following = [dump.id for dump in target.later_dumps if dump.follows(part.partition, part.first)]
        if unseen and following and is_compacted(end, part):
            # A dump may have agreed with these. Counting them makes a later revert notice that they are missing.
            counts[following[0]] = counts.get(following[0], 0) + unseen
        counts.pop(None, 0)
        if counts:
            ranges.append(replace(part, records=sum(counts.values()), kept_by=tuple(sorted(counts))))
    if not ranges:
        return Kept()
    return Kept(ranges, marked.filter("kept_by IS NOT NULL").select(*PLACE, "kept_by"))
