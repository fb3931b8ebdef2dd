"""Give a corrected file the place of the reverted file, so that the correction does not undo later loads.

The corrected records get new offsets, and could therefore beat newer data. To prevent that, a record is left out if a
later load would have replaced it. If only partial updates followed, the record sets just the columns that the updates
did not set. A source's late file takes its place in the same way.
"""

from __future__ import annotations

import copy
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING
from urllib.parse import unquote

from lakelog.checks.known_keys import CurrentRows
from lakelog.checks.partial import complete_again
from lakelog.errors import NOTHING_WRITTEN, Refused
from lakelog.ingest.files.file_order import format_file_path
from lakelog.ingest.identity import expand_glob, normalize_path
from lakelog.ingest.request import Request
from lakelog.ingest.staging.examples import find_affected
from lakelog.ingest.staging.spark import validate_records
from lakelog.latest.history import describe_skipped_changes
from lakelog.latest.lookup import KeySet, collect_keys
from lakelog.latest.ordering_sql import build_from_offsets_sql
from lakelog.log import ledger
from lakelog.log.ledger import Placement, SourceToken
from lakelog.log.loads import Appends
from lakelog.log.stored_rows import LedgerRow
from lakelog.metadata.log_rows import any_of
from lakelog.metadata.tail import LogEnd
from lakelog.model import derived
from lakelog.model.derived import records_times
from lakelog.model.equality import build_comparable_sql
from lakelog.model.hazards import Hazard
from lakelog.model.input_settings import LATE_FILE, LATE_PARTIAL_UPDATE
from lakelog.model.loads import OffsetRange
from lakelog.model.ordering import is_higher_version
from lakelog.model.spark_functions import F
from lakelog.model.text import choose_hint, format_count
from lakelog.model.topic_log import TopicLog
from lakelog.recovery.revert.evidence import Evidence, is_compacted, recover
from lakelog.recovery.revert.places import LoadOrder, Part, Place
from lakelog.recovery.revert.target import is_named
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame

KEY = ["partition", "key"]
# What happens to a record: it is left out, sets only some columns, or is appended. `BLENDED` is left out although a
# later partial update still has the reverted values. `UNCERTAIN` is appended, but its key may have been deleted.
SUPERSEDED = "superseded"
NARROWED = "narrowed"
BLENDED = "blended"
UNCERTAIN = "uncertain"
WARNINGS = {
    SUPERSEDED: "The corrected file took the place of the reverted one, so records of keys that later loads changed"
    " were skipped. To load a file as the newest, append it under another name.",
    BLENDED: "Records of the corrected file were skipped for later partial updates, which may carry values of the"
    " reverted file. Load those rows again.",
}
PLACED_EARLIER = "is older than files that were loaded before it, so records of keys that those changed were skipped."


@dataclass(frozen=True)
class FileCorrection:
    """Corrected files, and the loads that followed the reverted files.

    Attributes:
        paths: The unquoted paths of the corrected files.
        later: The records that rank after them.
        earlier: The other records.
        has_later_dump: A dump followed. It stands for every key, also those for which it appended nothing.
        is_known: The log still has every load since the reverted file. Otherwise ``later`` has all that may be later.
        is_from_source: A source loads the file, and so it is the entire input.
        reused: A path that was loaded again before the revert, so that the file may also be new data.
        placement: Set for a late file, which corrects no reverted file.
        gaps: The offsets below each log start that may have held later loads.
    """

    paths: Sequence[str]
    later: Sequence[OffsetRange]
    earlier: Sequence[OffsetRange]
    has_later_dump: bool = False
    is_known: bool = True
    is_from_source: bool = False
    reused: str | None = None
    placement: Placement | None = None
    gaps: Sequence[OffsetRange] = ()

    @property
    def starts(self) -> dict[int, int]:
        """The offset of the first later record, for each partition that has later records."""
        return {part.partition: part.first for part in sorted(self.later, key=lambda part: -part.first)}

    def has_gap(self) -> Column:
        """Test whether a row's ``partition`` has one of the gaps."""
        return F.col("partition").isin([gap.partition for gap in self.gaps])

    def assume_gaps_are_later(self) -> FileCorrection:
        """Return a correction that treats every record in the ``gaps`` as newer than the corrected files."""
        return replace(self, later=[*self.later, *self.gaps], is_known=False)

    def is_later(self) -> Column:
        """Test, by its ``partition`` and ``offset``, whether a row ranks after the corrected files."""
        starts = self.starts
        # These are corrections of files before the reverted one.
        between = [
            (F.col("partition") == part.partition) & F.col("offset").between(part.first, part.end - 1)
            for part in self.earlier
            if part.first > starts.get(part.partition, part.first)
        ]
        is_after_start = F.expr(build_from_offsets_sql(starts)) if starts else F.lit(False)
        return is_after_start & ~any_of(between) if between else is_after_start


def find_correction(
    log: TopicLog, end: LogEnd, paths: Sequence[str], token: SourceToken | None, *, is_new: bool = False
) -> FileCorrection | None:
    """Find the reverted files among these files or below these directories. Return None if nothing followed them.

    ``paths`` may be patterns. A source passes its ``token`` if it knows that its single file is a correction.
    With ``is_new``, a file whose path was loaded again before the revert is new data.

    Raises:
        Refused: Other loads came between the reverted files (WOULD_OVERWRITE).
    """
    # Every revert starts an epoch.
    if not end.epoch and token is None:
        return None
    order = LoadOrder(Appends(log, end.version))
    named = [unquote(normalize_path(path)) for pattern in paths for path in expand_glob(pattern)]
    if token is not None and token.placement is not None:
        return _place_late_file(order, end, named, token.source, token.placement)
    overtaken = {} if is_new else order.list_overtaken()
    reverted = {
        path: part
        for path, part in (order.list_uncorrected() | overtaken).items()
        if any(f"{path}/".startswith(f"{name}/") for name in named) or _is_entry_of(order, part, token)
    }
    if not reverted:
        return None if token is None else _guess_place(order, end, named, token)
    first = min(reverted.values(), key=lambda part: part.place)
    original = next(part for part in order.parts if part.place == first.place)
    later = [part for part in order.parts if part.place > first.place]
    last = max(reverted.values(), key=lambda part: part.place)
    if any(part.ranges for part in later if part.place < last.place):
        raise Refused(
            f"{log.name}: {first.path} and {last.path} correct files that had other loads between them, so they cannot"
            " take one place in the order.",
            effect=NOTHING_WRITTEN,
            fix="Append them one at a time.",
            name="WOULD_OVERWRITE",
        )
    has_later_dump = any(order.appends.is_dump(part.load.id) for part in later)
    correction = FileCorrection(
        list(reverted) if token is None else named,
        [span for part in later for span in part.ranges],
        [span for part in order.parts if part.place < first.place for span in part.ranges],
        has_later_dump or ledger.DUMP in order.list_empty_comparisons(after=original),
        is_from_source=token is not None,
        reused=min(reverted.keys() & overtaken.keys(), default=None) if token is None else None,
    )
    if correction.has_later_dump:
        return correction
    gaps = _list_gaps(order, end, first.place)
    return replace(correction, gaps=gaps) if correction.later or gaps else None


def _list_gaps(order: LoadOrder, end: LogEnd, since: Place) -> list[OffsetRange]:
    """List the removed start of each partition that does not reach back to a place. Partitions expire separately."""
    reaching = {index for part in order.parts if part.appended.load <= since.load for index in part.load.offsets}
    return [
        OffsetRange("", index, 0, start, 0) for index, start in end.starts().items() if start and index not in reaching
    ]


def _place_late_file(
    order: LoadOrder, end: LogEnd, paths: Sequence[str], source: str, placement: Placement
) -> FileCorrection | None:
    """Treat a late file as a correction that ranks before the source's newer files, and before all appends since."""
    keys = set(placement.later)
    appends = order.appends
    entries = [entry for entry in appends.entries if entry.source == source and entry.key in keys]
    if any(entry.is_kept or (entry.records and _has_lost_rows(appends, entry)) for entry in entries):
        everything = [OffsetRange("", index, 0, stop, 0) for index, stop in end.ends().items() if stop]
        doubtful = placement._replace(is_certain=False)
        return FileCorrection(paths, everything, [], is_known=False, is_from_source=True, placement=doubtful)
    newer = order.find_parts([source], keys)
    if not newer:
        return None
    places = {part.place for part in newer}
    first = min(places)
    later = [
        part for part in order.parts if part.place in places or (part.place > first and part.load.source != source)
    ]
    places = {part.place for part in later}
    return FileCorrection(
        paths,
        [span for part in later for span in part.ranges],
        [span for part in order.parts if part.place not in places for span in part.ranges],
        has_later_dump=any(appends.is_dump(part.load.id) for part in later),
        is_from_source=True,
        placement=placement,
        gaps=_list_gaps(order, end, first),
    )


def _has_lost_rows(appends: Appends, entry: LedgerRow) -> bool:
    """Return whether a load was removed from any of the partitions that its ledger entry names."""
    remaining = {row.partition for row in appends.batches.get(entry.batch, ())}
    return not remaining or not remaining.issuperset(entry.offsets)


def _is_entry_of(order: LoadOrder, part: Part, token: SourceToken | None) -> bool:
    """Return whether a reverted file is the token's, whose directory may have moved since."""
    if token is None or not is_named(part.path or "", token.entries[0].name):
        return False
    entries = order.appends.get_entries(part.load.id)
    return any(entry.source == token.source and entry.name == token.entries[0].name for entry in entries)


def _guess_place(order: LoadOrder, end: LogEnd, paths: Sequence[str], token: SourceToken) -> FileCorrection | None:
    """Describe the correction of a load that a restore, retention or a copy has taken out of the log."""
    name = token.entries[0].name
    epochs = [entry.epoch for entry in order.appends.entries if entry.is_reverted and entry.name == name]
    rows = order.appends.rows
    if any(end.starts().values()) or any("copy_of" in row.content for row in rows):
        later = [OffsetRange("", index, 0, stop, 0) for index, stop in end.ends().items() if stop]
    else:
        later = [span for row in rows if row.epoch > min(epochs, default=-1) for span in row.select(None)]
    return FileCorrection(paths, later, [], is_known=False, is_from_source=True) if later else None


def take_place(
    log: TopicLog, request: Request, correction: FileCorrection, current: CurrentRows, end: LogEnd, now: int
) -> Request:
    """Return the records of a request that leave the table as it would be had they been in the reverted load's place.

    Raises:
        Refused: That place is in doubt and some keys have rows, or a direct append would be empty (WOULD_OVERWRITE).

    Cost: reads the log from the reverted load on, and looks up the request's keys.
    """
    rows = frames.checkpoint_lazily(request.rows)
    records = validate_records(log, _select_corrected(rows, correction), now).filter("problem IS NULL")
    if not correction.placement and correction.gaps and not records.filter(correction.has_gap()).isEmpty():
        correction = correction.assume_gaps_are_later()
    fates = frames.checkpoint_lazily(_decide_fates(log, records, correction, current, end))
    counts = {row["fate"]: row["count"] for row in fates.groupBy("fate").count().collect()}
    if placement := correction.placement:
        replaces_known = bool(counts) and not placement.is_certain
        if replaces_known or _may_replace_removed_loads(log, records, fates, correction, current, end):
            hazard = copy.copy(placement.hazard)
            if replaces_known:
                hazard.examples = find_affected(records.join(fates, "row_order", "left_semi").select("key")).examples
            request = replace(request, hazards=(*request.hazards, hazard))
        if not placement.is_certain:
            return replace(request, rows=rows, repeatable=False)
    _require_unambiguous(log, correction, counts, end.epoch)
    _require_place(log, correction, counts, rows)
    warnings = {sentence: counts[fate] for fate, sentence in WARNINGS.items() if fate in counts}
    if correction.placement and warnings:
        warnings = {f"{correction.paths[0]} {PLACED_EARLIER}": sum(warnings.values())}
    if warnings and correction.is_from_source and records_times(log.config):
        warnings[describe_skipped_changes(correction.paths[0])] = 0
    hazards = list(_describe_uncertain(counts[UNCERTAIN])) if UNCERTAIN in counts else []
    if warnings.pop(WARNINGS[BLENDED], 0):
        hazards.append(Hazard(WARNINGS[BLENDED], kind=LATE_PARTIAL_UPDATE))
    kept = rows.join(fates, "row_order", "left").filter(~F.col("fate").isin(SUPERSEDED, BLENDED).eqNullSafe(True))
    if NARROWED in counts:
        kept = kept.withColumn("headers", _narrow_headers(log))
    placed = replace(
        request,
        rows=_renumber(kept.drop("fate", "overridden")),
        repeatable=False,
        is_whole_dump=False,
        warnings={**request.warnings, **warnings},
        hazards=(*request.hazards, *hazards),
    )
    return complete_again(log, placed, current, now) if NARROWED in counts else placed


def _may_replace_removed_loads(
    log: TopicLog, records: DataFrame, fates: DataFrame, correction: FileCorrection, current: CurrentRows, end: LogEnd
) -> bool:
    """Return whether a record that would be appended may replace a later change that the log no longer has."""
    if not correction.gaps:
        return False
    skipped = fates.filter(F.col("fate").isin(SUPERSEDED, BLENDED))
    exposed = records.filter(correction.has_gap()).join(skipped, "row_order", "left_anti")
    return not _decide_fates(log, exposed, correction.assume_gaps_are_later(), current, end).isEmpty()


def _select_corrected(rows: DataFrame, correction: FileCorrection) -> DataFrame:
    if correction.is_from_source:
        return rows
    sources = [source for (source,) in rows.select("src").distinct().collect() if source]
    return rows.filter(F.col("src").isin([s for s in sources if unquote(format_file_path(s)) in correction.paths]))


def _decide_fates(
    log: TopicLog, records: DataFrame, correction: FileCorrection, current: CurrentRows, end: LogEnd
) -> DataFrame:
    """Decide the ``fate`` of each corrected record that cannot be appended as it is, by its ``row_order``.

    ``overridden`` lists the columns that later partial updates have set.
    """
    own = records.select(
        *KEY,
        "row_order",
        F.col("tombstone").alias("deletes"),
        log.rule.version().alias("own_version"),
        _wins_by_arrival(log).alias("by_arrival"),
        _select_row(log).alias("own_row"),
    )
    candidates, is_complete = _read_candidates(log, correction, collect_keys(log, records), current, end)
    version = F.col("version")
    own_version = F.col("own_version")
    is_later = F.col("is_later")
    ties = F.col("by_arrival") | version.eqNullSafe(own_version)
    is_higher = is_higher_version(version, own_version)
    is_partial = F.col("columns").isNotNull()
    hides = log.rule.is_barrier(version)
    # A late file keeps the records that lose by their versions, because the history and reverts need them.
    outdates = is_higher & F.lit(correction.placement is None)
    summary = (
        own.join(candidates, KEY, "left")
        .groupBy("row_order", "deletes")
        .agg(
            F.count_if(is_later & ~is_partial & (ties | hides | (F.col("tombstone") & outdates))).alias("replacing"),
            F.count_if(is_later & F.col("tombstone") & is_higher).alias("higher_deletes"),
            F.count_if("is_current").alias("stored"),
            F.count_if(F.col("is_current") & F.col("row").eqNullSafe(F.col("own_row"))).alias("equal"),
            F.count_if(is_later & is_partial & (ties | outdates)).alias("updates"),
            F.array_distinct(F.flatten(F.collect_list(F.when(is_later, F.col("columns"))))).alias("overridden"),
            F.count_if(
                F.col("is_current")
                & ~F.col("tombstone")
                & ~F.col("by_arrival")
                & is_higher_version(own_version, version)
            ).alias("outranked"),
            F.count("tombstone").alias("known"),
        )
    )
    may_lack_deletes = not is_complete and any(
        end.tails[index].state.deletes_from > start for index, start in correction.starts.items()
    )
    can_narrow = ~F.col("deletes") & F.lit(is_complete and not log.rule.versioned)
    # A delete with a higher version wins anyway, unless the latest table has forgotten it.
    is_replaced = F.expr("replacing > 0 OR (higher_deletes > 0 AND stored = 0)")
    fate = (
        F.when(is_replaced | (F.expr("outranked = 0") & F.lit(correction.has_later_dump)), SUPERSEDED)
        .when(F.expr("updates > 0"), F.when(can_narrow, NARROWED).otherwise(BLENDED))
        .when(F.expr("known = 0 AND NOT deletes") & F.lit(may_lack_deletes), UNCERTAIN)
    )
    if correction.placement and not (correction.placement.is_certain and correction.is_known):
        # Wherever it belongs, a record that equals its key's row changes nothing.
        summary = summary.filter("equal = 0")
    return summary.select("row_order", fate.alias("fate"), "overridden").filter("fate IS NOT NULL")


def _select_row(log: TopicLog) -> Column:
    """Select what a record publishes, in a form that can be compared. That is NULL for a delete."""
    return F.when(~F.col("tombstone"), F.struct(F.expr(build_comparable_sql("value", log.types.value)).alias("value")))


def _wins_by_arrival(log: TopicLog) -> Column:
    """Test whether a validated record would beat a key's rows for no other reason than that it is appended now."""
    rule = log.rule
    if rule.follows_arrival(log.config):
        return F.lit(True)
    is_undated = ~F.col("stamped") & F.lit(rule.strategy == "timestamp")
    return is_undated | rule.is_barrier() | F.expr(derived.HAS_DERIVED_VERSION)


def _read_candidates(
    log: TopicLog, correction: FileCorrection, keys: KeySet, current: CurrentRows, end: LogEnd
) -> tuple[DataFrame, bool]:
    """Read the keys' current rows and later records. Also return whether none of those records is missing."""

    def project(rows: DataFrame, version: Column, *, is_current: bool) -> DataFrame:
        return rows.select(
            *KEY,
            "tombstone",
            version.alias("version"),
            derived.read_partial()["columns"].alias("columns"),
            correction.is_later().alias("is_later"),
            F.lit(is_current).alias("is_current"),
            *([_select_row(log).alias("row")] if is_current else []),
        )

    stored = project(current.look_up(keys), F.col("version"), is_current=True)
    if not correction.later or not correction.is_known:
        return stored, correction.is_known
    compacted = [part for part in correction.later if is_compacted(end, part)]
    evidence, missing = recover(log, end, Evidence(None, correction.starts, compacted=compacted), compacted)
    records = project(keys.scan(evidence.read_records(log, end)), log.rule.version(), is_current=False)
    return stored.unionByName(records.filter("is_later"), allowMissingColumns=True), not missing


def _require_unambiguous(log: TopicLog, correction: FileCorrection, counts: Mapping[str, int], epoch: int) -> None:
    """Refuse a file that may be a correction or new data, if the two would give different rows."""
    affected = sum(counts.get(fate, 0) for fate in (SUPERSEDED, BLENDED, NARROWED))
    if correction.reused and affected:
        raise Refused(
            f"{log.name}: an earlier load of {correction.reused} was reverted, and a later one was not. This file may"
            f" correct the earlier one, but {format_count(affected, 'record')} would replace later changes.",
            effect=NOTHING_WRITTEN,
            fix=f"If it is new data, append it once with {choose_hint(f'epoch={epoch}', f'--epoch {epoch}')}. If it is"
            " the correction, remove the rows that have changed since.",
            name="WOULD_OVERWRITE",
        )


def _require_place(log: TopicLog, correction: FileCorrection, counts: Mapping[str, int], rows: DataFrame) -> None:
    skipped = counts.get(SUPERSEDED, 0) + counts.get(BLENDED, 0)
    if not correction.is_known and skipped:
        problem = (
            "the log no longer has all loads from that one on, so it is unknown whether"
            f" {format_count(skipped, 'record')} would replace later changes."
        )
        fix = "Remove the rows that have changed since, and give the file another name."
    elif not correction.is_from_source and skipped and skipped == rows.count():
        # Without a ledger, nothing would record that the file has been loaded again.
        problem = "later loads have changed all of its keys."
        fix = "To replace those rows, give the file another name."
    else:
        return
    raise Refused(
        f"{log.name}: {correction.paths[0]} corrects a reverted file, but {problem}",
        effect=NOTHING_WRITTEN,
        fix=fix,
        name="WOULD_OVERWRITE",
    )


def _describe_uncertain(count: int) -> tuple[Hazard]:
    return (
        Hazard(
            f"The corrected file inserts {format_count(count, 'record')} whose keys a later load may have deleted."
            " The log no longer has those deletes.",
            kind=LATE_FILE,
        ),
    )


def _narrow_headers(log: TopicLog) -> Column:
    """Mark each `NARROWED` record as a partial update of the columns that no later update has set."""
    is_narrowed = F.col("fate") == NARROWED
    columns = F.coalesce(derived.read_partial()["columns"], F.lit(getattr(log.types.value, "names", [])))
    marked = derived.mark_partial(
        F.col("headers"),
        is_narrowed,
        columns=F.array_except(columns, "overridden"),
        ignore_nulls=F.lit(False),
        routed=F.lit(False),
    )
    return F.when(is_narrowed, marked).otherwise(F.col("headers"))


def _renumber(rows: DataFrame) -> DataFrame:
    """Make ``row_order`` consecutive again. Its bits from 33 on are the task that read the row."""
    from pyspark.sql import Window

    task = F.shiftright("row_order", 33)
    number = F.row_number().over(Window.partitionBy(task).orderBy("row_order"))
    return rows.withColumn("row_order", F.shiftleft(task, 33) + number - 1)
