"""Row rules: SQL conditions that every record must satisfy, all evaluated in one pass.

A rule can use the flattened key and value columns, ``_timestamp``, ``_headers``, ``_tombstone``, ``_partition``,
``_now`` (the time of the operation), and ``_key`` and ``_value`` (unflattened). A NULL result is a violation.

A record's violations are stored as a bitmask, so that filtering, counting and reporting share one evaluation.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from lakelog.model.names import quote_identifier
from lakelog.model.records import Types, build_timestamp, list_flat_columns
from lakelog.model.spark_functions import F

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame

# The maximum number of rules in the bitmask.
MAX_ROW_RULES = 60
VIOLATIONS = "broken"
# An optional struct column of an append, whose fields rules can also use. See `quality.input_values`.
INPUT = "rule_input"
# Prefix that keeps the original columns from clashing with user-defined field names during evaluation.
ORIGINAL_PREFIX = "__lakelog_held_"
# Metadata columns available to rules, and their source columns.
METADATA_COLUMNS = {
    "_timestamp": "timestamp",
    "_headers": "headers",
    "_tombstone": "tombstone",
    "_partition": "partition",
    "_offset": "offset",
    "_version": "version",
}
UNFLATTENED_COLUMNS = {"_key": "key", "_value": "value"}


@dataclass(frozen=True)
class RowRule:
    """A named SQL condition.

    Attributes:
        splits: Records that violate the rule are excluded.
        counts_alone: Violations are only counted, and are not reported for individual records.
    """

    name: str
    condition: str
    splits: bool = True
    counts_alone: bool = False


@dataclass(frozen=True)
class RowRules:
    """The rules for a batch. With ``quarantine``, invalid records are quarantined instead of failing the batch."""

    rules: tuple[RowRule, ...] = ()
    quarantine: bool = False

    @property
    def exclusion_mask(self) -> int:
        """The bitmask of the rules that exclude records."""
        return sum(1 << index for index, rule in enumerate(self.rules) if rule.splits)

    def split_by_effect(self) -> tuple[RowRules, RowRules]:
        """Split into the rules that only count violations and the rules that exclude records."""
        counting = tuple(rule for rule in self.rules if not rule.splits)
        return replace(self, rules=counting), replace(self, rules=tuple(rule for rule in self.rules if rule.splits))

    def names(self, *, splitting: bool = False) -> Column:
        """Build the array of rule names that an evaluated row violates. ``splitting`` limits it to excluding rules."""
        reported = [
            (index, rule)
            for index, rule in enumerate(self.rules)
            if rule.splits or not (splitting or rule.counts_alone)
        ]
        if not reported:
            return F.array().cast("array<string>")
        return F.array_compact(F.array(*[F.when(violates_rule(index), F.lit(rule.name)) for index, rule in reported]))

    def is_excluded(self) -> Column:
        """Test whether an evaluated row violates a rule that excludes it."""
        return F.col(VIOLATIONS).bitwiseAND(F.lit(self.exclusion_mask)) != 0

    def counts(self) -> list[Column]:
        """Build the aggregates ``rule_0``, ``rule_1``, ... that count each rule's violations."""
        return [F.count_if(violates_rule(index)).alias(f"rule_{index}") for index in range(len(self.rules))]


def violates_rule(index: int) -> Column:
    """Test whether an evaluated row violates the rule at ``index``."""
    return F.col(VIOLATIONS).bitwiseAND(F.lit(1 << index)) != 0


def build_rule_columns(
    types: Types, available: Sequence[str], now: int, any_row: str, *, prefix: str = ""
) -> list[Column]:
    """Build the columns that rules can reference.

    Args:
        available: The input columns: ``key``, ``value`` and any of the source columns in `METADATA_COLUMNS`.
        any_row: Any non-null integer column. See `records.build_constant`.
        prefix: The prefix of the input columns' names, apart from `INPUT`.
    """
    fields = {
        name: F.col(f"{prefix}{side}")[field] if field else F.col(f"{prefix}{side}")
        for name, side, field in list_flat_columns(types.key, types.value)
    }
    used_names = {name.lower() for name in fields}
    metadata = {
        name: F.col(f"{prefix}{source}")
        for name, source in {**METADATA_COLUMNS, **UNFLATTENED_COLUMNS}.items()
        if source in available and name not in used_names
    }
    time = {"_now": build_timestamp(now, f"{prefix}{any_row}")} if "_now" not in used_names else {}
    kept = [F.col(f"{INPUT}.*")] if INPUT in available else []
    return [*(column.alias(name) for name, column in {**fields, **metadata, **time}.items()), *kept]


def list_rule_input(rows: DataFrame) -> list[str]:
    """List `INPUT` if the rows have it, for a projection that precedes the rules."""
    return [INPUT] if INPUT in rows.columns else []


def evaluate_rules(rows: DataFrame, types: Types, rules: RowRules, now: int, *, unless: str | None = None) -> DataFrame:
    """Evaluate the rules and add the `VIOLATIONS` column, the bitmask of each row's violations.

    Args:
        rows: Records with ``key``, ``value`` and ``partition`` columns.
        rules: At most `MAX_ROW_RULES` rules.
        unless: A column that is not NULL for malformed records, which are not evaluated.
    """
    wide = rows.select(
        *[F.col(quote_identifier(name)).alias(f"{ORIGINAL_PREFIX}{name}") for name in rows.columns],
        *build_rule_columns(types, rows.columns, now, "partition", prefix=ORIGINAL_PREFIX),
    )
    zero = F.lit(0).cast("bigint")
    bits = [
        F.when(F.coalesce(F.expr(rule.condition), F.lit(False)), zero).otherwise(F.lit(1 << index).cast("bigint"))
        for index, rule in enumerate(rules.rules)
    ]
    violations = sum(bits, zero)
    if unless is not None:
        violations = F.when(F.col(f"{ORIGINAL_PREFIX}{unless}").isNull(), violations).otherwise(zero)
    return wide.select(
        *[F.col(quote_identifier(f"{ORIGINAL_PREFIX}{name}")).alias(name) for name in rows.columns],
        violations.alias(VIOLATIONS),
    )


def parse_violation_counts(rules: RowRules, row: Mapping[str, int]) -> dict[str, int]:
    """Map each rule name to its violation count, given a result row of `RowRules.counts`."""
    return {rule.name: int(row[f"rule_{index}"] or 0) for index, rule in enumerate(rules.rules)}
