"""Find the rows of a topic whose latest record no source can deliver again."""

from __future__ import annotations

import logging
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.latest.soft_deletes import follows_source, is_soft
from lakelog.log import sourced_offsets
from lakelog.log.ledger import LedgerEntry
from lakelog.log.loads import Appends
from lakelog.log.stored_rows import Span
from lakelog.model.equality import build_comparable_sql
from lakelog.model.loads import Load
from lakelog.model.names import quote_identifier
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.recovery.revert.target import is_named
from lakelog.sources.protocol import Source, normalize_location
from lakelog.sources.remainder import Remainder
from lakelog.storage import frames, tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


class Gap(NamedTuple):
    """The log offsets [first, end) of a partition, whose input is gone or has to be looked for in a source."""

    partition: int
    first: int
    end: int


def list_gaps(
    log_ends: dict[int, int],
    appends: Appends,
    remainders: Sequence[tuple[Source, Remainder]],
    lost_files: Sequence[LedgerEntry],
) -> list[Gap]:
    """List the parts of the log that neither a file nor a source of current rows accounts for. No I/O."""
    complete = {name for source, remainder in remainders if remainder.has_all_rows for name in source.identities}
    complete |= {name for source, remainder in remainders if remainder.has_all_input for name in source.identities}
    present = {normalize_location(file.path) for _, remainder in remainders for file in remainder.files or ()}
    lost = {(file.name, file.content) for file in lost_files}
    # A copy and the log's retention erase which input records came from, so they may be those of any that is gone.
    doubts_unknown = bool(lost) or any(item.read_records and not item.has_all_rows for _, item in remainders)
    declared = {name for source, _ in remainders for name in source.identities}
    doubts_unknown |= any(not entry.is_file and entry.source not in declared for entry in appends.entries)
    gaps = []
    if doubts_unknown:
        for partition, end in log_ends.items():
            firsts = [row.first for row in appends.rows if row.partition == partition]
            gaps.append(Gap(partition, 0, min(firsts, default=end)))
    for load in appends.list_loads():
        is_copy = "copy_of" in appends.batches[load.id][0].content
        if not load.reverted and load.source not in complete and (doubts_unknown or not is_copy):
            gaps += _list_gaps_of_load(appends, load, lost, present)
    return join_adjacent([*gaps, *list_copied_appends(appends)])


def list_copied_appends(appends: Appends) -> list[Gap]:
    """List the offsets of the direct appends from before a copy, as far as the copy has recorded them. No I/O."""
    gaps = []
    for row in appends.rows:
        if sourced_offsets.SOURCED in row.content:
            spans = sourced_offsets.subtract(
                Span(row.first, row.end), sourced_offsets.list_sourced(appends, row.partition)
            )
            gaps += [Gap(row.partition, *span) for span in spans]
    return gaps


def list_untraced(log_ends: dict[int, int], appends: Appends) -> list[Gap]:
    """List the offsets of which the log no longer tells whether they had direct appends. No I/O."""
    gaps = []
    for partition, end in log_ends.items():
        rows = [row for row in appends.rows if row.partition == partition]
        unknown = [Span(0, min((row.first for row in rows), default=end))]
        for row in rows:
            if "copy_of" in row.content and sourced_offsets.SOURCED not in row.content:
                unknown.append(Span(row.first, row.end))
        sourced = sourced_offsets.list_sourced(appends, partition)
        for whole in unknown:
            gaps += [Gap(partition, *span) for span in sourced_offsets.subtract(whole, sourced)]
    return gaps


def list_file_spans(appends: Appends, files: Collection[tuple[str, str]]) -> list[Gap]:
    """List the offsets of the records of some files of a source, given by name and digest. No I/O."""
    spans: list[Gap] = []
    for load in appends.list_loads():
        if not load.reverted and any(entry.is_file for entry in appends.get_entries(load.id)):
            spans += _list_gaps_of_load(appends, load, files, ())
    return spans


def map_file_spans(appends: Appends, files: Collection[tuple[str, str]]) -> dict[Gap, str]:
    """Return the spans of `list_file_spans` that have the records of only one file, each with its digest. No I/O."""
    digests = {}
    for batch, rows in appends.batches.items():
        entries = [entry for entry in appends.get_entries(batch) if entry.is_file]
        gone = [entry for entry in entries if (entry.name, entry.checksum) in files]
        for row in rows if gone else ():
            if not row.file_ranges and len(entries) == 1:
                digests[Gap(row.partition, row.first, row.end)] = gone[0].checksum
            for part in row.file_ranges:
                named = [entry for entry in gone if is_named(str(part.file), entry.name)]
                if len(named) == 1:
                    digests[Gap(part.partition, part.first, part.end)] = named[0].checksum
    return digests


def _list_gaps_of_load(
    appends: Appends, load: Load, lost: Collection[tuple[str, str]], present: Collection[str]
) -> Iterator[Gap]:
    """Yield the offsets of a load's files that are gone, or of the whole load if it did not come from files."""
    gone = None
    if files := [entry for entry in appends.get_entries(load.id) if entry.is_file]:
        gone = [file.name for file in files if (file.name, file.checksum) in lost]
    elif load.source is None and load.files:
        gone = [path for path in load.files if normalize_location(path) not in present]
    for row in appends.batches[load.id] if gone != [] else ():
        if gone is None or not row.file_ranges:
            yield Gap(row.partition, row.first, row.end)
            continue
        for part in row.file_ranges:
            if any(is_named(str(part.file), name) for name in gone):
                yield Gap(part.partition, part.first, part.end)


def select_cleaned(gaps: Iterable[Gap], leading: Iterable[Gap], removed: Mapping[int, int]) -> list[Gap]:
    """Select the gaps that follow some of the sources' input, and from which a delete may have been cleaned. No I/O.

    ``removed`` has the offset below which each partition may have lost records.
    """
    starts = {gap.partition: gap.end for gap in leading}
    return [gap for gap in gaps if starts.get(gap.partition, 0) < gap.end and gap.first < removed.get(gap.partition, 0)]


def join_adjacent(gaps: Iterable[Gap]) -> list[Gap]:
    """Sort gaps, leave out the empty ones, and combine those that touch or overlap."""
    joined: list[Gap] = []
    for gap in sorted(gap for gap in gaps if gap.first < gap.end):
        if joined and joined[-1].partition == gap.partition and gap.first <= joined[-1].end:
            joined[-1] = joined[-1]._replace(end=max(gap.end, joined[-1].end))
        else:
            joined.append(gap)
    return joined


def mark_gaps(log: TopicLog, records: DataFrame, gaps: Sequence[Gap], name: str) -> DataFrame:
    """Add a column that is true for the records in ``gaps``."""
    return label_gaps(log, records, dict.fromkeys(join_adjacent(gaps), ""), name).withColumn(
        name, F.col(name).isNotNull()
    )


def label_gaps(log: TopicLog, records: DataFrame, labels: Mapping[Gap, str], name: str) -> DataFrame:
    """Add a column with the label of each record's gap, or NULL. The gaps must not overlap."""
    ddl = "gap_partition INT, gap_first BIGINT, gap_end BIGINT, gap_label STRING"
    spans = frames.create_local_frame(log.spark, ddl, [(*gap, label) for gap, label in labels.items()])
    # An equality would let Spark prune the log's partitions dynamically, which fails inside a lazy checkpoint.
    is_in_partition = "`partition` >= gap_partition AND `partition` <= gap_partition"
    is_in_gap = F.expr(f"{is_in_partition} AND `offset` >= gap_first AND `offset` < gap_end")
    joined = records.join(F.broadcast(spans), is_in_gap, "left")
    return joined.select(*records.columns, F.col("gap_label").alias(name))


def select_lost_rows(
    log: TopicLog,
    rows: DataFrame,
    remainders: Sequence[tuple[Source, Remainder]],
    *,
    gaps: Sequence[Gap],
    certain: Sequence[Gap],
    doubts_flagged: bool,
) -> tuple[DataFrame, bool]:
    """Select the rows that come from ``gaps``, and for which no source has the same record or a newer one.

    Args:
        certain: The gaps whose rows no source has delivered, so that there is no need to ask.
        doubts_flagged: Count each soft delete, unless a source has both the delete and the values that it carries.

    Returns:
        The rows, and False if a source could not be compared and may still have some of them.

    Cost: reads all that the Kafka and Delta sources have, unless all gaps are ``certain``.
    """
    columns = rows.columns
    rows = mark_gaps(log, mark_gaps(log, rows, gaps, "is_in_gap"), certain, "is_certain")
    is_flagged = is_soft() if doubts_flagged else F.lit(False)
    lost = rows.filter(F.expr("is_in_gap AND is_certain") & ~is_flagged)
    doubtful = rows.filter(F.expr("is_in_gap AND NOT is_certain") & ~is_flagged)
    flagged = rows.filter(is_flagged)
    candidates = rows.filter(F.col("is_in_gap") | is_flagged).select(*columns)
    if list(gaps) == list(certain) and not doubts_flagged:
        return candidates, True
    # A partial update says nothing about the columns that expired records had set.
    is_exact = not any(source.mapping.partial and remainder.read_records for source, remainder in remainders)
    try:
        for source, remainder in remainders:
            if remainder.read_records is not None and not source.mapping.partial:
                records = remainder.read_records()
                doubtful = _exclude_delivered(log, doubtful, records)
                flagged = _exclude_replayed(log, flagged, records) if doubts_flagged else flagged
        with tables.translate_errors(log.name):
            found = frames.checkpoint_lazily(frames.union_all([lost, doubtful, flagged]), ordered=False)
            found.count()
        return found.select(*columns), is_exact
    except Exception as error:
        # The new options of a source need not produce the old columns. Counting too many rows is the safe side.
        logging.getLogger("lakelog").debug("%s: cannot compare the sources: %s", log.name, type(error).__name__)
        return candidates, False


def _exclude_delivered(log: TopicLog, rows: DataFrame, records: DataFrame) -> DataFrame:
    """Leave out the rows whose key has a valid record. With ordering columns, a late record does not count."""
    columns = [F.col("key").alias("source_key")]
    condition = "key = source_key"
    if log.rule.columns:
        columns.append(log.rule.version().alias("source_version"))
        is_delete = F.coalesce("tombstone", F.lit(False)) | F.col("value").isNull()
        columns.append((is_delete & log.rule.version().isNull() & F.lit(log.rule.barriers)).alias("is_barrier"))
        condition += " AND (is_barrier OR version IS NULL OR source_version >= version)"
    return rows.join(records.filter("problem IS NULL").select(*columns), F.expr(condition), "left_anti")


def _exclude_replayed(log: TopicLog, flagged: DataFrame, records: DataFrame) -> DataFrame:
    """Leave out the soft deletes whose key has a valid delete, and a record with the values that they carry."""
    value_type: Any = log.types.value
    same = [
        " <=> ".join(
            build_comparable_sql(f"{side}.{quote_identifier(field.name)}", field.dataType)
            for side in ("value", "source_value")
        )
        for field in value_type.fields
        if field.name not in log.rule.columns
    ]
    valid = records.filter("problem IS NULL")
    is_delete = F.coalesce("tombstone", F.lit(False)) | F.col("value").isNull()
    upserts = valid.filter(~is_delete).join(valid.filter(is_delete).select("key"), "key", "left_semi")
    if follows_source(log):
        # A flagged record is both.
        upserts = upserts.unionByName(valid.filter(is_delete & F.col("value").isNotNull()))
    upserts = upserts.selectExpr("key AS source_key", "value AS source_value")
    return flagged.join(
        upserts, F.expr(f"array_min(array({', '.join(['true', *same])})) AND key = source_key"), "left_anti"
    )
