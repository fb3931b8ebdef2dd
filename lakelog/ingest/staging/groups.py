"""Summarize a staged request by group: file, split, Spark partition and topic partition."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING

from lakelog.ingest.files.file_order import build_repeated_file_error
from lakelog.ingest.request import FILE_NOTES, REST_OF_FILE, list_warning_columns
from lakelog.ingest.staging import screening
from lakelog.ingest.staging.hazards import list_masks
from lakelog.ingest.staging.numbering import Group
from lakelog.ingest.staging.row_hazards import list_suspects
from lakelog.model.expected_offsets import UNCONDITIONAL
from lakelog.model.hazards import Hazard, select_tagged
from lakelog.model.input_settings import HAZARD_TAG
from lakelog.model.problems import WHOLE_TABLE_PREFIX
from lakelog.model.records import build_constant
from lakelog.model.row_rules import RowRules
from lakelog.model.spark_functions import F
from lakelog.storage.statement import plan_once

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame, Row

# The column that marks deletes without a version, if a header or a column orders the topic.
UNVERSIONED = "is_unversioned_delete"


def collect_groups(rows: DataFrame, now: int, rules: RowRules | None = None) -> list[Row]:
    """Collect the statistics of each group, in input order. ``records`` excludes rows that ``rules`` quarantine."""
    time_ms = F.when(F.unix_millis("timestamp") == -1, build_constant(now, "row_order")).otherwise(
        F.unix_millis("timestamp")
    )
    accepted = F.lit(True) if rules is None or not rules.quarantine else screening.is_accepted(rules)
    order = F.when(accepted, F.col("row_order"))
    task = F.shiftright("row_order", 33).alias("task")
    is_unversioned = F.col(UNVERSIONED) if UNVERSIONED in rows.columns else F.lit(False)
    # Warnings divide the groups further. To aggregate a string, Spark would sort all rows.
    groups = rows.groupBy("src", "block", task, "partition", *list_warning_columns(rows)).agg(
        F.count(order).alias("records"),
        F.count(F.lit(1)).alias("all"),
        F.sum(F.when(accepted, F.col("octets"))).alias("octets"),
        F.min("row_order").alias("least"),
        F.max("row_order").alias("greatest"),
        F.coalesce(F.min(order), F.min("row_order")).alias("first"),
        F.min_by(time_ms, order).alias("first_ms"),
        F.min_by(F.unix_millis("timestamp") == -1, order).alias("undated"),
        F.max(F.when(accepted, time_ms)).alias("largest_ms"),
        F.count("problem").alias("problems"),
        F.count_if(is_file_problem()).alias("of_files"),
        F.count_if(F.col("expected_offset") > UNCONDITIONAL).alias("conditional"),
        F.count_if(F.col("expected_offset") < UNCONDITIONAL).alias("below"),
        F.count_if(is_unversioned & accepted).alias("unversioned"),
        *[F.struct(F.bit_and(name), F.count(name)).alias(name) for name in list_masks(rows)],
        *[F.count(name).alias(name) for name in list_suspects(rows)],
        *([] if rules is None else [*rules.counts(), F.count_if(~screening.is_accepted(rules)).alias("aside")]),
    )
    with plan_once(rows.sparkSession):
        return sorted(
            groups.collect(), key=lambda row: ((row["src"] or "").encode(), row["block"], row["task"], row["first"])
        )


def count_warnings(rows: DataFrame, groups: list[Row], *, without: Collection[str] = ()) -> dict[str, int]:
    """Return each per-record warning with the number of records that it affects, ``without`` some columns."""
    warnings: dict[str, int] = {}
    for name in list_warning_columns(rows):
        if name in without:
            continue
        for group in groups:
            sentence = group[name]
            if sentence and name == FILE_NOTES:
                warnings |= dict.fromkeys(sentence.split("\n"), 0)
            elif sentence and not sentence.startswith(HAZARD_TAG):
                warnings[sentence] = warnings.get(sentence, 0) + group["all"]
    return warnings


def count_tagged_hazards(rows: DataFrame, groups: Sequence[Row]) -> dict[Hazard, int]:
    """Return the per-record warnings that are hazards, each with the number of records that it affects."""
    counts = Counter[str]()
    for name in list_warning_columns(rows):
        for group in groups:
            if name != FILE_NOTES and group[name]:
                counts[group[name]] += group["all"]
    return select_tagged(counts)


def is_file_problem() -> Column:
    """Test whether a record's problem concerns other records too: the rest of its file, or its whole table."""
    problem = F.col("problem")
    return problem.startswith(f"{REST_OF_FILE}\t") | problem.startswith(f"INVALID_RECORD\t{WHOLE_TABLE_PREFIX}")


def require_each_file_once(groups: list[Row], positions: Mapping[Group, tuple[int, int, int]]) -> None:
    """Raise `InvalidRequest` if a task read a file twice with another in between, which makes its row order ambiguous.

    ``groups`` comes from `collect_groups`, and ``positions`` from `compute_positions`.
    """
    for row in groups:
        first, min_order, last = positions[(row["src"], row["block"], row["task"])]
        # A gap in the row numbers means that another file's rows are in between.
        if row["src"] is not None and row["greatest"] - min_order > last - first:
            raise build_repeated_file_error(row["src"])


def compute_positions(groups: list[Row], count_column: str = "all") -> dict[Group, tuple[int, int, int]]:
    """Map (src, block, Spark partition) to (first position in the request, lowest ``row_order``, last position)."""
    min_order: dict[Group, int] = {}
    sizes: dict[Group, int] = {}
    for row in groups:
        group = (row["src"], row["block"], row["task"])
        min_order[group] = min(row["least"], min_order.get(group, row["least"]))
        sizes[group] = sizes.get(group, 0) + row[count_column]
    positions: dict[Group, tuple[int, int, int]] = {}
    total = 0
    for group, size in sizes.items():
        positions[group] = (total, min_order[group], total + size - 1)
        total += size
    return positions
