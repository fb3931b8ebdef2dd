"""Summarize the row rule results of a staged request, and split it into accepted and quarantined records.

The counts come from the same aggregation as the request's group statistics. Rules therefore add no pass over the
input, except to read the quarantined records themselves.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from lakelog.ingest.staging.numbering import SLICE, Group, Slices, add_group_columns
from lakelog.model.row_rules import RowRules, parse_violation_counts
from lakelog.model.spark_functions import F

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame, Row

# The error name of an invalid record. Its message is left out, because it may contain the time of the append.
PROBLEM_NAME = "split(problem, '\\t')[0]"
QUARANTINE_COLUMNS = ("partition", "key", "value", "headers", "timestamp", "tombstone", "src", "problem", "raw")


@dataclass(frozen=True)
class Screening:
    """The row rule results of a request.

    Attributes:
        rules: The rules that were evaluated.
        records: The number of records in the request.
        invalid: The number of invalid records.
        broken: The number of records that failed each rule.
        aside: The number of records that are not accepted.
        rows: The request's rows with their rule results.
        positions: The position range of each group.
        good_before: The number of accepted records before each group.
        slices: The division of the groups into tasks, by the records that are not quarantined.
        problems: The first rejected records and the rules they failed, if they cause the request to be rejected.
        groups: The statistics that were added up.
        tokens: The token of each ``src``, if each file's records are quarantined under its own.
        mask: Removes from the records to quarantine what must not be stored.
    """

    rules: RowRules
    records: int
    invalid: int
    broken: Mapping[str, int]
    aside: int
    rows: DataFrame
    positions: Mapping[Group, tuple[int, int, int]]
    good_before: Mapping[Group, int]
    slices: Slices
    problems: list[dict[str, Any]] = field(default_factory=list)
    groups: Sequence[Row] = ()
    tokens: Mapping[str, str] = field(default_factory=dict)
    mask: Callable[[DataFrame], DataFrame] | None = None

    def split(self, file_of_source: Mapping[str, str], files: Iterable[str]) -> dict[str, Screening]:
        """Return the results with the counts of each file, also of one without records."""
        groups: dict[str, list[Row]] = {file: [] for file in files}
        for group in self.groups:
            groups[file_of_source[group["src"]]].append(group)
        return {file: summarize_rules(self.rules, self.rows, groups[file], self.positions) for file in groups}


def is_accepted(rules: RowRules) -> Column:
    """Test whether a row is accepted: it is valid and fails no blocking rule."""
    return F.col("problem").isNull() & ~rules.is_excluded()


def compute_digest(results: Screening) -> str:
    """Hash a request's records and whether each is accepted."""
    timestamp = F.when(F.col("stamped"), F.col("timestamp")).alias("t")
    record = F.to_json(
        F.struct(
            "key",
            "value",
            "headers",
            "tombstone",
            "partition",
            timestamp,
            "raw",
            F.expr(PROBLEM_NAME).alias("problem"),
            is_accepted(results.rules).alias("in"),
        )
    )
    # Summing the hashes counts duplicates. Summing their 32-bit halves separately avoids overflow.
    record_hash = F.xxhash64(record)
    halves = (
        F.sum(F.shiftright(record_hash, 32)).alias("high"),
        F.sum(record_hash.bitwiseAND(F.lit(0xFFFFFFFF))).alias("low"),
    )
    row = results.rows.agg(*halves).collect()[0]
    total = (((row["high"] or 0) << 32) + (row["low"] or 0)) % 2**64
    return hashlib.sha256(f"{results.records} {results.aside} {total}".encode()).hexdigest()


def summarize_rules(
    rules: RowRules, rows: DataFrame, groups: Sequence[Row], positions: Mapping[Group, tuple[int, int, int]]
) -> Screening:
    """Combine the rule results of all groups.

    Args:
        groups: The group statistics, in input order.
        positions: The position range of each group, counting quarantined records too.
    """
    failures: dict[str, int] = {}
    accepted = 0
    before = dict[Group, int]()
    for row in groups:
        for name, count in parse_violation_counts(rules, row.asDict()).items():
            failures[name] = failures.get(name, 0) + count
        before.setdefault((row["src"], row["block"], row["task"]), accepted)
        accepted += row["all"] - row["aside"]
    records = sum(row["all"] for row in groups)
    rejected = sum(row["aside"] for row in groups)
    invalid = sum(row["problems"] for row in groups)
    slices = Slices.of_request(groups, "records")
    return Screening(rules, records, invalid, failures, rejected, rows, positions, before, slices, groups=groups)


def compute_renumbering(groups: Sequence[Row]) -> dict[Group, int]:
    """Map (src, block, Spark partition) to its lowest ``row_order`` after `select_accepted` has renumbered the rows.

    Renumbering preserves the order within each Spark partition.
    """
    sizes: dict[Group, tuple[int, int]] = {}
    for row in groups:
        group = (row["src"], row["block"], row["task"])
        min_order, count = sizes.get(group, (row["least"], 0))
        sizes[group] = (min(min_order, row["least"]), count + row["all"] - row["aside"])
    starts = dict[Group, int]()
    task_counts = dict[int, int]()
    for group, (_, count) in sorted(sizes.items(), key=lambda item: item[1][0]):
        starts[group] = (group[2] << 33) + task_counts.get(group[2], 0)
        task_counts[group[2]] = task_counts.get(group[2], 0) + count
    return starts


def select_accepted(rows: DataFrame, rules: RowRules) -> DataFrame:
    """Return the accepted rows, renumbered without gaps. They need not be in their original Spark partitions."""
    return renumber_rows(rows.filter(is_accepted(rules)))


def renumber_rows(rows: DataFrame) -> DataFrame:
    """Close the gaps that a filter has left in ``row_order``."""
    task = "shiftright(row_order, 33)"
    number = f"shiftleft({task}, 33) + row_number() OVER (PARTITION BY {task} ORDER BY row_order) - 1"
    return rows.withColumn("row_order", F.expr(number))


def select_quarantined(results: Screening, *, ordered: bool, partitions: int) -> DataFrame:
    """Return the records to quarantine, with `QUARANTINE_COLUMNS` and these columns:

    * ``rules``: the names of the rules that the record failed.
    * ``record``: its position in the request.
    * ``identity``: stable when the request is read again, however Spark splits it.
    * ``position``: the number of accepted records before it in its partition if ``ordered``, otherwise NULL.

    Cost when evaluated: the request is reread and the quarantined records are sorted. With ``ordered`` and several
    partitions, the positions of all records are sorted by partition and slice.
    """
    from pyspark.sql import Window

    rules = results.rules
    rows = results.rows
    group = F.concat_ws("\t", F.coalesce("src", F.lit("")), "block", F.shiftright("row_order", 33).cast("string"))
    keys = {key: "\t".join([key[0] or "", str(key[1]), str(key[2])]) for key in results.positions}
    rejected = rows.filter(~is_accepted(rules)).withColumn("g", group)
    first = _look_up_by_group({keys[key]: base - min_order for key, (base, min_order, _) in results.positions.items()})
    rejected = rejected.withColumn("record", F.col("row_order") + first)
    time = F.when(F.col("problem").isNotNull() & F.col("stamped"), F.unix_micros("timestamp")).alias("time")
    content = F.to_json(
        F.struct(
            "key", "value", "headers", "tombstone", "partition", "raw", F.expr(PROBLEM_NAME).alias("problem"), time
        )
    )
    scope = ["src", "content"] if results.tokens else ["content"]
    duplicates = Window.partitionBy(*scope).orderBy("record")
    rejected = rejected.withColumn("content", F.sha2(content, 256))
    rejected = rejected.withColumn(
        "identity", F.concat_ws("#", "content", F.row_number().over(duplicates).cast("string"))
    )
    no_position = F.lit(None).cast("bigint")
    if not ordered:
        positioned = rejected.withColumn("position", no_position)
    elif partitions == 1:
        before = _look_up_by_group({keys[key]: count for key, count in results.good_before.items()})
        min_order = _look_up_by_group({keys[key]: min_order for key, (_, min_order, _) in results.positions.items()})
        rejected_before = F.row_number().over(Window.partitionBy("g").orderBy("row_order")) - 1
        positioned = rejected.withColumn(
            "position", (before + F.col("row_order") - min_order - rejected_before).cast("bigint")
        )
    else:
        positions = rows.select("src", "block", "row_order", "partition", is_accepted(rules).alias("good"))
        slices = results.slices
        positions = add_group_columns(positions, [SLICE], {key: [number] for key, number in slices.numbers.items()})
        earlier = slices.build_window("src", "block", "row_order").rowsBetween(Window.unboundedPreceding, -1)
        accepted_before = slices.build_start() + F.coalesce(F.count_if("good").over(earlier), F.lit(0))
        positions = positions.withColumn("position", accepted_before).filter(~F.col("good"))
        positions = positions.select(
            F.col("row_order").alias("p_order"),
            F.col("src").alias("p_src"),
            F.col("block").alias("p_block"),
            "position",
        )
        same_row = (
            (F.col("row_order") == F.col("p_order"))
            & F.col("src").eqNullSafe(F.col("p_src"))
            & (F.col("block") == F.col("p_block"))
        )
        positioned = rejected.join(positions, same_row, "left")
    if results.mask is not None:
        positioned = results.mask(positioned)
    names = F.when(F.col("problem").isNull(), rules.names()).otherwise(F.array(F.expr(PROBLEM_NAME)))
    return positioned.select(*QUARANTINE_COLUMNS, names.alias("rules"), "record", "identity", "position")


def _look_up_by_group(numbers: Mapping[str, int]) -> Column:
    """Look up a number by the group column ``g``. Use a plain literal if all groups have the same number."""
    if len(set(numbers.values())) == 1:
        return F.lit(next(iter(numbers.values()))).cast("bigint")
    text = "\u0001".join(f"{name}\u0002{number}" for name, number in numbers.items())
    return F.element_at(F.str_to_map(F.lit(text), F.lit("\u0001"), F.lit("\u0002")), F.col("g")).cast("bigint")
