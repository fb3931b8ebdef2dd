"""Join another job's table with a topic's rows and records by key, to find which record each of its rows shows."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from lakelog.comparison.gained_columns import Gained
from lakelog.comparison.scope import Columns
from lakelog.ingest.columns import build_names_sql, is_struct
from lakelog.latest.fresh import TopicState, build_records_sql, plan_pinned_query, read_fresh_rows
from lakelog.latest.soft_deletes import is_soft
from lakelog.model.derived import HAS_DERIVED_VERSION
from lakelog.model.equality import build_comparable_sql
from lakelog.model.names import quote_identifier, quote_literal
from lakelog.model.records import UNUSED_FIELD, build_lookup, format_ddl
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.publishing.conversion import Conversion
from lakelog.storage.joins import hint_shuffle

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame
    from pyspark.sql.types import StructField

# The header of records that were copied from the other table, and so say nothing about its job's progress.
SWITCH_HEADER = "lakelog.switch"
# How a row of the other table has changed since the trial started.
INSERT = "insert"
UPDATE = "update"
DELETE = "delete"
CHANGES = (INSERT, UPDATE, DELETE)


def join_by_key(left: DataFrame, right: DataFrame, how: str) -> DataFrame:
    """Join on ``key`` with a shuffle. Any side of a comparison can be as large as the table, even the differences."""
    return left.join(hint_shuffle(right), "key", how)


@dataclass(frozen=True)
class Pairing:
    """Pairs the rows of a table with those of a topic.

    Attributes:
        starts: For each partition, the end of the records that the topic had when the trial started.
        skips_unchanged: The other job leaves a row alone whose record changes nothing.
    """

    log: TopicLog
    state: TopicState
    conversion: Conversion
    columns: Columns
    starts: Sequence[int]
    gained: Gained
    skips_unchanged: bool

    def pair(self, table: DataFrame) -> DataFrame:
        """Return a row for each key of either side. Only one with a ``difference`` or ``renewal`` keeps its values.

        - ``difference``: ``missing`` in the topic, ``extra`` in the topic, ``different``, or NULL.
        - ``change``: the table's ``insert``, ``update`` or ``delete`` since the trial started, or NULL. Only a key with
          input in the trial has one.
        - ``copies``: the number of rows that the table has for the key.
        - ``ours``: the winning record, or NULL. Its ``compared`` has the same fields as ``theirs``.
        - ``theirs``, ``their_version``: the compared values and the ordering value of the table's row, or NULL.
        - ``columns``: the columns that differ, if both sides have a row.
        - ``unmatched``: the columns in which the table's row has a value that no record of the key has.
        - ``rewritten``: the settled columns and stamps that have changed in a row since the trial started.
        - ``renewal``: the winner's place, if the topic has renewed stamps that the table has kept, and those stamps.
        - ``shown``: the newest record whose effect the table shows, or NULL.
        - ``resent``: if the job skips unchanged rows, the newest record that only raises the row's ordering value.
        - ``sighting``: the first input record that the table shows, which the job must have read.
        - ``oldest``, ``records``: the key's first record in the log, and the number of its records.
        - ``has_their_version``: whether any of them has the row's ordering value.
        """
        theirs = self._clear_explained_gains(self._read_table(table))
        ours = self._add_compared(read_fresh_rows(self.log, self.state)).selectExpr(
            "key",
            "struct(`partition`, `offset`, `timestamp`, version, tombstone, value, compared, stamps,"
            f" {HAS_DERIVED_VERSION} AS is_derived) AS ours",
        )
        pairs = join_by_key(join_by_key(ours, theirs, "full"), self._search_log(theirs), "left")
        pairs = pairs.withColumn("columns", F.expr(build_unequal_sql(self.columns.compared, "ours.compared", "theirs")))
        difference = """CASE
            WHEN coalesce(ours.tombstone, true) THEN if(theirs IS NULL, NULL, 'missing')
            WHEN theirs IS NULL THEN 'extra'
            WHEN size(columns) > 0 OR copies > 1 THEN 'different' END"""
        change = f"""CASE
            WHEN has_input IS NOT TRUE THEN NULL
            WHEN theirs IS NULL THEN if(start.is_live, '{DELETE}', NULL)
            WHEN start.is_live IS NOT TRUE THEN '{INSERT}'
            WHEN NOT start.is_shown THEN '{UPDATE}' END"""
        renewed = build_unequal_sql(self.columns.stamps, "ours.stamps", "their_stamps")
        kept = f"filter(kept_stamps, stamp -> array_contains({renewed}, stamp.name))"
        renewal = f"struct(ours.partition, ours.offset, ours.timestamp, {kept} AS kept_stamps)"
        details = "key ours theirs their_version shown resent oldest has_their_version records".split()
        pairs = pairs.withColumn("difference", F.expr(difference))
        pairs = pairs.withColumn("renewal", F.expr(f"if(difference IS NULL AND size({kept}) > 0, {renewal}, NULL)"))
        return pairs.selectExpr(
            "difference",
            "sighting",
            f"{change} AS change",
            "renewal",
            "if(start.is_live AND NOT was_deleted AND theirs IS NOT NULL, start.unequal, array()) AS rewritten",
            "coalesce(copies, 0) AS copies",
            "if(difference = 'different', columns, array()) AS columns",
            "if(difference IS NULL OR theirs IS NULL OR unmatched IS NULL, array(), unmatched) AS unmatched",
            *[f"if(difference IS NULL AND renewal IS NULL, NULL, {name}) AS {name}" for name in details],
        )

    def pair_flagged(self, live: DataFrame, flagged: DataFrame) -> DataFrame:
        """Return the ``difference`` and its ``columns`` for each key that both sides have deleted, if it has any.

        Args:
            live: The table's live rows.
            flagged: Its other rows. A job may or may not give them the ordering values of their deletes.
        """
        fields = [field for field in self.columns.stated if field.name not in self.log.rule.columns]
        latest = self._add_compared(read_fresh_rows(self.log, self.state))
        ours = latest.select("key", "tombstone", F.when(is_soft(), F.col("compared")).alias("ours"))
        pairs = join_by_key(ours, self._read_table(flagged), "full").filter("tombstone IS NOT FALSE")
        pairs = join_by_key(pairs, self._read_table(live), "left_anti")
        pairs = pairs.withColumn("columns", F.expr(build_unequal_sql(fields, "ours", "theirs")))
        difference = """CASE
            WHEN ours IS NULL THEN if(theirs IS NULL, NULL, 'missing')
            WHEN theirs IS NULL THEN 'extra'
            WHEN size(columns) > 0 THEN 'different' END"""
        return pairs.selectExpr("key", f"{difference} AS difference", "columns").filter("difference IS NOT NULL")

    def match_input(self, rows: DataFrame, records: DataFrame | None) -> DataFrame:
        """Take the insert-only and change-only columns out of ``unmatched`` where an input record has the value.

        The log has lost such a value unless it is from the key's only record. If the input no longer has the key
        either, the value gets the benefit of the doubt.
        """
        fields = self.columns.settled
        lost = F.when(F.col("records") > 1, F.expr(build_names_sql(field.name for field in fields)))
        if records is None:
            rows = rows.withColumn("matched", lost)
        else:
            compared = records.select("key", self._select(fields).alias("compared"))
            found = join_by_key(compared, rows.filter("theirs IS NOT NULL").select("key", "theirs"), "inner")
            matched = found.groupBy("key").agg(F.expr(_build_matches_sql(fields, is_matched=True)).alias("matched"))
            rows = join_by_key(rows, matched, "left").withColumn("matched", F.coalesce("matched", lost))
        unmatched = F.coalesce(F.array_except("unmatched", "matched"), "unmatched")
        return rows.withColumn("unmatched", unmatched).drop("matched")

    def has_initial_value(self, rows: DataFrame, name: str) -> bool:
        """Return whether an ``unmatched`` value of a column is one that any key had when the trial started."""
        initial = self.read_records().filter("is_initial AND NOT tombstone")
        written = rows.filter(F.array_contains("unmatched", name)).select(
            F.col("theirs")[name].cast("string").alias("one")
        )
        values = hint_shuffle(initial.select(F.col("compared")[name].cast("string").alias("other")).distinct())
        return not written.join(values, F.expr("one <=> other"), "left_semi").isEmpty()

    def _read_table(self, table: DataFrame) -> DataFrame:
        conversion = self.conversion
        key = conversion.build_read_sql(conversion.keys[0])
        if is_struct(self.log.types.key):
            key = _build_struct_sql(conversion.keys, conversion.build_read_sql)
        rows = table.selectExpr(
            f"{key} AS key",
            f"{_build_struct_sql(self.columns.compared, conversion.build_read_sql)} AS value",
            f"{_build_struct_sql(self.columns.stamps, conversion.build_read_sql)} AS stamps",
        )
        rows = rows.groupBy("key").agg(
            F.first("value").alias("value"), F.first("stamps").alias("their_stamps"), F.expr("count(*) AS copies")
        )
        rule = self.log.rule
        has_version = rule.strategy == "column" and set(rule.columns) <= {field.name for field in self.columns.stated}
        version = rule.version() if has_version else F.lit(None).cast(rule.version_type(self.log.types.value))
        return rows.select(
            "key", F.col("value").alias("theirs"), version.alias("their_version"), "their_stamps", "copies"
        )

    def _clear_explained_gains(self, theirs: DataFrame) -> DataFrame:
        """Set each gained column to NULL, as in the topic's records, unless the topic would not have written its value.

        The job has not written a key without input in the trial. If the input no longer has a key, a column that it
        supplies for other keys gets the benefit of the doubt.
        """
        fields = self.columns.gained
        if not fields or self.gained.records is None:
            return theirs
        records = self.gained.records.select("key", self._select(fields).alias("compared"))
        found = join_by_key(records, theirs.select("key", "theirs"), "inner").groupBy("key")
        matched = found.agg(F.expr(_build_matches_sql(fields, is_matched=True)).alias("matched"))
        written = self.read_records().filter("is_input AND NOT is_initial").selectExpr("key", "true AS is_written")
        rows = join_by_key(join_by_key(theirs, matched, "left"), written.distinct(), "left")
        explained = F.coalesce("matched", F.expr(build_names_sql(self.gained.supplied)))
        cleared = F.col("theirs")
        for field in fields:
            name = quote_identifier(field.name)
            default = f"CAST({self.gained.defaults.get(field.name, 'NULL')}\n AS {format_ddl(field.dataType)})"
            is_default = " <=> ".join(build_comparable_sql(sql, field.dataType) for sql in (f"theirs.{name}", default))
            is_own = F.col("is_written") & ~F.array_contains(explained, field.name) & ~F.expr(is_default)
            cleared = cleared.withField(name, F.when(is_own, F.col("theirs")[field.name]))
        return rows.withColumn("theirs", cleared).drop("matched", "is_written")

    def _select(self, fields: Sequence[StructField], nulls: Sequence[StructField] = ()) -> Column:
        """Select some columns of a record's value, as they would be read back from the table, or else as NULL."""
        prefix = "value." if is_struct(self.log.types.value) else ""

        def select(field: StructField) -> str:
            if field in nulls:
                return f"CAST(NULL AS {format_ddl(field.dataType)})"
            return self.conversion.build_round_trip_sql(field, prefix)

        return F.expr(_build_struct_sql(fields, select))

    def _add_compared(self, records: DataFrame) -> DataFrame:
        columns = self.columns
        compared = self._select(columns.compared, nulls=columns.gained)
        return records.withColumns({"compared": compared, "stamps": self._select(columns.stamps)})

    def read_records(self) -> DataFrame:
        """Return the log's records with their ``compared`` values and ``stamps``, ``is_input`` and ``is_initial``."""
        records = self._add_compared(plan_pinned_query(self.log, build_records_sql(self.log, self.state.end.version)))
        flags = {
            "is_input": F.expr(f"array_contains(headers.key, '{SWITCH_HEADER}') IS NOT TRUE"),
            "is_initial": F.col("offset") < build_lookup(self.starts, F.col("partition")),
        }
        return records.withColumns(flags)

    def _search_log(self, theirs: DataFrame) -> DataFrame:
        """Find each key's oldest record, and the first and the last record whose effect the table shows.

        The stated columns identify such a record. One that also has the row's values in the kept columns is preferred.
        """
        unequal = build_unequal_sql(self.columns.stated, "compared", "theirs")
        flags = {
            "has_values": F.expr(f"theirs IS NOT NULL AND value IS NOT NULL AND size({unequal}) = 0"),
            "has_kept": F.expr(f"size({build_unequal_sql(self.columns.kept, 'compared', 'theirs')}) = 0"),
        }
        records = join_by_key(self.read_records(), theirs, "left").withColumns(flags)

        def prefer_kept(aggregate: str, condition: str, record: str) -> str:
            conditions = [f"{condition} AND has_kept", condition] if self.columns.kept else [condition]
            return f"coalesce({', '.join(f'{aggregate}(if({text}, {record}, NULL))' for text in conditions)})"

        is_sighting = "(has_values OR (version = their_version AND NOT tombstone)) AND is_input"
        sighting = "struct(`partition`, `offset`, unix_millis(`timestamp`) AS ms)"
        is_shown = "(has_values OR (theirs IS NULL AND tombstone))"
        # A delete often repeats the values of the row before it, which explains them better.
        shown = "struct(NOT tombstone AS is_live, `offset`, `partition`, version)"
        settled = build_unequal_sql(self.columns.settled, "compared", "theirs")
        changed = f"concat({settled}, {build_unequal_sql(self.columns.stamps, 'stamps', 'their_stamps')})"
        start = f"struct(`offset`, NOT tombstone AS is_live, has_values AS is_shown, {changed} AS unequal)"
        only_order = f"size(array_except({unequal}, {build_names_sql(self.log.rule.columns)})) = 0"
        is_resent = f"{self.skips_unchanged} AND NOT tombstone AND version > their_version AND {only_order}"
        return records.groupBy("key").agg(
            F.expr(f"{prefer_kept('min', is_sighting, sighting)} AS sighting"),
            F.expr(f"{prefer_kept('max', is_shown, shown)} AS shown"),
            F.expr(f"if(any(has_values AND NOT tombstone), max(if({is_resent}, {shown}, NULL)), NULL) AS resent"),
            F.expr("min(struct(`offset`, `partition`, `timestamp`)) AS oldest"),
            F.expr("any(tombstone AND NOT is_initial) AS was_deleted"),
            F.expr(f"max(if(is_initial, {start}, NULL)) AS start"),
            F.expr("any(is_input AND NOT is_initial) AS has_input"),
            F.expr("count(*) AS records"),
            F.expr("any(version <=> their_version) AS has_their_version"),
            F.expr(f"{_build_matches_sql(self.columns.compared, is_matched=False)} AS unmatched"),
            F.expr(f"{self._build_kept_stamps_sql()} AS kept_stamps"),
        )

    def _build_kept_stamps_sql(self) -> str:
        """Build an aggregate of the stamps that the table has from a record, each with whether its row has changed.

        A record has the table's value in a stamp only if it was copied from the table.
        """
        items = ["CAST(NULL AS STRUCT<name: STRING, is_changed: BOOLEAN>)"]
        for field in self.columns.stamps:
            is_kept = f"theirs IS NOT NULL AND NOT tombstone AND {_build_equal_sql(field, 'stamps', 'their_stamps')}"
            stamp = f"struct({quote_literal(field.name)} AS name, NOT has_values AS is_changed)"
            items.append(f"min(if({is_kept}, {stamp}, NULL))")
        return f"array_compact(array({', '.join(items)}))"


def build_unequal_sql(fields: Sequence[StructField], ours: str, theirs: str) -> str:
    """Build the array of the names of the fields in which two structs differ."""
    return _build_selection_sql(fields, lambda field: f"NOT ({_build_equal_sql(field, ours, theirs)})")


def _build_matches_sql(fields: Sequence[StructField], *, is_matched: bool) -> str:
    """Build an aggregate of the names of the fields in which any record, or else none, has the table's value."""
    negation = "" if is_matched else "NOT "
    return _build_selection_sql(fields, lambda field: f"{negation}any({_build_equal_sql(field, 'compared', 'theirs')})")


def _build_selection_sql(fields: Sequence[StructField], condition: Callable[[StructField], str]) -> str:
    names = [
        "CAST(NULL AS STRING)",
        *(f"if({condition(field)}, {quote_literal(field.name)}, NULL)" for field in fields),
    ]
    return f"array_compact(array({', '.join(names)}))"


def _build_equal_sql(field: StructField, ours: str, theirs: str) -> str:
    name = quote_identifier(field.name)
    return " <=> ".join(build_comparable_sql(f"{side}.{name}", field.dataType) for side in (ours, theirs))


def _build_struct_sql(fields: Sequence[StructField], select: Callable[[StructField], str]) -> str:
    members = ", ".join(f"{quote_literal(field.name)}, {select(field)}" for field in fields)
    return f"named_struct({members})" if fields else f"named_struct('{UNUSED_FIELD}', true)"
