"""Compute the `causes.Facts` of the keys in which a topic and a table differ. Nothing is decided here."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from lakelog.comparison.applied import Applied, is_passed
from lakelog.comparison.causes import KEY_FACTS
from lakelog.comparison.merge_history.commits import JobHistory
from lakelog.comparison.merge_history.review import Review
from lakelog.comparison.pairing import Pairing, join_by_key
from lakelog.ingest.columns import build_names_sql
from lakelog.latest.erasure import erased_keys
from lakelog.latest.history import find_removed_ranges
from lakelog.log.loads import Appends
from lakelog.model.column_settings import select_columns
from lakelog.model.config import INSERT_ONLY_COLUMNS
from lakelog.model.records import build_lookup
from lakelog.model.spark_functions import F
from lakelog.publishing.conversion import fold_name
from lakelog.storage import frames, tables

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame
    from pyspark.sql.types import StructField

# What the rows keep of `Pairing.pair`, for the report and the switch.
DETAILS = ("key", "difference", "change", "copies", "columns", "unmatched", "ours", "theirs", "their_version", "shown")


@dataclass(frozen=True)
class FactFinder:
    """What is known of the two sides as a whole.

    Attributes:
        review: The job's clauses. They only count in a trial, so for any other topic this is None.
        is_loaded: The topic's sources were loaded after the table's version was committed, so it cannot be behind.
        has_agreed: Both jobs have inserted or updated some key alike.
        skips_records: See `Scope`.
    """

    pairing: Pairing
    appends: Appends
    applied: Applied
    history: JobHistory
    review: Review | None
    is_loaded: bool
    has_agreed: bool
    skips_records: bool

    def add_facts(self, differing: DataFrame) -> DataFrame:
        """Return the `DETAILS` of the differing pairs, and their ``facts`` as `Facts.parse` takes them."""
        columns = self.pairing.columns
        review = self.review or Review()
        is_trial = F.lit(self.review is not None)
        rows = self._add_delivery(differing).withColumns(
            {
                "is_read": is_passed("ours", self.applied) | F.expr("(sighting.offset >= ours.offset) IS TRUE"),
                "is_explained": self._select_explained(),
                "has_foreign_value": _overlaps("unmatched", [*columns.kept, *columns.settled]),
            }
        )
        rows = rows.withColumn("has_other_filling", self._select_other_filling())
        rows = self._add_skipped(rows) if self.review else rows.withColumn("has_skipped", F.lit(False))
        is_resent = F.expr("resent.offset = ours.offset") & ~_overlaps("columns", columns.kept)
        facts = {
            "has_row": F.col("theirs").isNotNull(),
            "has_copies": F.col("copies") > 1,
            "is_erased": self._select_erased() & F.expr("difference = 'missing'"),
            "shows_record": F.col("shown").isNotNull(),
            "is_older": F.expr("their_version < ours.version"),
            "is_not_older": F.expr("their_version >= ours.version"),
            "may_be_ahead": F.lit(not self.is_loaded) & F.expr("(their_version > ours.version) IS NOT FALSE"),
            "has_rewritten_value": self._select_rewritten(),
            "has_kept_stamp": _overlaps("columns", columns.stamps),
            "is_tie": self._select_tie() & ~F.col("has_other_filling"),
            "is_resent": is_resent,
            # A job that stores a delete as a row has skipped it too.
            "has_skipped": F.col("has_skipped") | (is_trial & F.expr("is_read AND copies > 0 AND NOT shown.is_live")),
            "is_preferred": self._select_preferred(review),
            "has_open_clause": F.lit(bool(review.open_clauses)),
        }
        digits = [F.when(facts.get(name, F.col(name)), "1").otherwise("0") for name in KEY_FACTS]
        return rows.select(*DETAILS, F.concat(*digits).alias("facts"))

    def _add_delivery(self, rows: DataFrame) -> DataFrame:
        """Add ``reached``, the last record that the row agrees with, and ``high``, the end of its file or commit."""
        ranges = self.appends.list_deliveries()
        deliveries = frames.create_local_frame(self.pairing.log.spark, "home INT, low BIGINT, high BIGINT", ranges)
        has_reached = F.expr("reached.partition = home AND reached.offset >= low AND reached.offset < high")
        rows = rows.withColumn("reached", F.greatest("shown", "resent"))
        return rows.join(F.broadcast(deliveries), has_reached, "left")

    def _select_explained(self) -> Column:
        applied = self.applied
        is_absent = F.col("theirs").isNull()
        is_explained = F.expr("shown IS NOT NULL AND ours IS NOT NULL") | (is_absent & ~is_passed("oldest", applied))
        if applied.started_ms is not None and not self.history.may_have_manual_deletes(applied.started_ms):
            # Nobody has removed the key, so the job has skipped its insert.
            start = build_lookup(applied.starts, F.coalesce("oldest.partition", F.lit(0)))
            is_explained |= is_absent & (F.col("oldest.offset") >= start)
        # If the jobs agree on no new row, the topic's ordering values may be wrong, as after a shift of the time zone.
        if self.has_agreed:
            shows_lost_record = F.expr("their_version < ours.version AND has_their_version IS NOT TRUE")
            if find_removed_ranges(self.pairing.state):
                is_explained |= shows_lost_record
            elif self.skips_records:
                # The source has left that record out for a change that is pending.
                is_explained |= shows_lost_record & ~is_passed("ours", applied)
        return is_explained

    def _select_other_filling(self) -> Column:
        columns = self.pairing.columns
        # A kept column can come from the source too. An earlier record with all of the row's values then explains it.
        is_outdated = _overlaps("columns", columns.kept) & F.expr("(shown.offset != ours.offset) IS TRUE")
        is_only_filled = F.expr("difference = 'different' AND copies = 1") & ~_overlaps("columns", columns.stated)
        return is_only_filled & (F.col("has_foreign_value") | ~is_outdated)

    def _select_rewritten(self) -> Column:
        """Select the rows in which the job has updated an insert-only column, or nothing but change-only ones."""
        insert_only = build_names_sql(select_columns(self.pairing.log, INSERT_ONLY_COLUMNS))
        rewritten = "array_intersect(columns, rewritten)"
        is_alone = f"has_other_filling AND change IS NULL AND size({rewritten}) > 0"
        return F.expr(f"arrays_overlap({rewritten}, {insert_only}) OR ({is_alone})")

    def _select_tie(self) -> Column:
        """Records tie if they have the same version, or without versions, came in one file or commit.

        A delete or a partial update that repeats the version of its row is meant to replace that row, so it is no tie.
        """
        is_rival = "NOT ours.tombstone AND NOT ours.is_derived AND (shown.is_live OR theirs IS NULL)"
        if self.pairing.log.rule.versioned:
            return F.expr(f"{is_rival} AND shown.version = ours.version")
        return F.expr(f"{is_rival} AND ours.partition = home AND ours.offset < high")

    def _select_erased(self) -> Column:
        log = self.pairing.log
        properties = dict(tables.read_detail(log.spark, log.table)["properties"])
        is_erased = erased_keys.select_is_erased(log, self.pairing.state.end, properties)
        return F.lit(False) if is_erased is None else is_erased

    def _select_preferred(self, review: Review) -> Column:
        """Select the rows that the winner is not known to beat in the job's own order."""
        order = review.other_order
        if order is None:
            return F.lit(False)
        compared = {fold_name(field.name): field.name for field in self.pairing.columns.stated}
        names = [compared.get(fold_name(pair.target)) for pair in order.pairs]
        has_row = F.col("theirs").isNotNull()
        if None in names:
            return has_row
        ours, theirs = (F.struct(*[F.col(side)[name] for name in names]) for side in ("ours.compared", "theirs"))
        return has_row & ((ours >= theirs) if order.is_reversed else (ours <= theirs))

    def _add_skipped(self, rows: DataFrame) -> DataFrame:
        """Add ``has_skipped``. Cost: a join with the log."""
        rows = frames.checkpoint_lazily(rows, ordered=False)
        # If compaction has removed the record of the table's row, nothing tells whether it came late.
        explained = rows.filter("is_explained AND (shown IS NOT NULL OR theirs IS NULL)").selectExpr(
            "key", "reached", "high", "theirs IS NULL AS is_absent", "if(is_read, ours.offset, NULL) AS missed"
        )
        # An earlier attempt to switch may have copied rows from the table. The job has never seen those records.
        records = self.pairing.read_records().filter("is_input")
        records = records.selectExpr("key", "struct(`partition`, `offset`, `timestamp`, version, tombstone) AS record")
        # Of two records with one version, a job may prefer the first, unless the second is a delete.
        outranks = (
            "reached.version IS NULL OR record.version > reached.version"
            " OR (record.tombstone AND coalesce(record.version = reached.version, true))"
        )
        skipped = (
            join_by_key(explained, records, "inner")
            .filter("record.offset >= coalesce(high, reached.offset + 1, 0) AND NOT (record.tombstone AND is_absent)")
            .filter(F.expr("record.offset <=> missed") | (is_passed("record", self.applied) & F.expr(outranks)))
        )
        return join_by_key(rows, skipped.selectExpr("key", "true AS has_skipped").distinct(), "left")


def _overlaps(names: str, fields: Sequence[StructField]) -> Column:
    """Test whether an array of column names has one of some fields."""
    return F.expr(f"arrays_overlap({names}, {build_names_sql(field.name for field in fields)})")
