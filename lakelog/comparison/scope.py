"""Decide which columns a comparison with another job's table covers, and why it leaves out the others."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from lakelog.comparison.merge_history.judging import TopicRules
from lakelog.latest.soft_deletes import find_flag
from lakelog.metadata.ignored_columns import CLOCK, VOLATILE, describe_reasons
from lakelog.model.column_settings import select_columns
from lakelog.model.config import CHANGE_ONLY_COLUMNS, INSERT_ONLY_COLUMNS, KEPT_COLUMNS
from lakelog.model.records import Types
from lakelog.model.topic_log import TopicLog
from lakelog.publishing.conversion import Conversion, fold_name

if TYPE_CHECKING:
    from pyspark.sql import DataFrame
    from pyspark.sql.types import StructField, StructType

# Reasons to leave a column out that are not in the stored list. Each comparison determines them again.
ONLY_THEIRS = "only in the other table"
ONLY_OURS = "only in the topic"
GAINED = "added to the table during the trial, and no input is left to check it"
RUN_ID = "insert-only or change-only, and differs in every new row"
ReadInput = Callable[[Sequence[str]], "DataFrame | None"]


@dataclass(frozen=True)
class Scope:
    """What a comparison needs to know about a topic's sources. `sources.volatile.find_scope` finds it.

    Attributes:
        ignored: The reason for each column that is left out. See `metadata.ignored_columns`.
        read_input: Takes the names of value columns, and returns the ``key`` and that part of the ``value`` of each
            upsert that the sources still have, or None if there is none. Unlike the log, these records have their own
            values in the insert-only and change-only columns.
        widen: Returns the scope that the topic would have with more value columns.
        skips_records: The log may lack records that the other job has read, because a load keeps only a key's newest.
        read_rules: Returns the choices of the topic and its sources. Without sources, no clause is reviewed.
    """

    ignored: Mapping[str, str] = field(default_factory=dict)
    read_input: ReadInput = field(default=lambda names: None)
    widen: Callable[[Types], Scope] | None = None
    skips_records: bool = False
    read_rules: Callable[[TopicLog], TopicRules] | None = None

    def list_renewed(self, log: TopicLog) -> list[str]:
        """List the ignored columns that each record sets. A kept one counts only if a source is known to compute it."""
        kept = select_columns(log, KEPT_COLUMNS)
        return [name for name, reason in self.ignored.items() if name not in kept or reason in (CLOCK, VOLATILE)]


NO_SOURCES = Scope()


class Columns(NamedTuple):
    """The value columns of a comparison, by their roles.

    Attributes:
        compared: All that are compared.
        stated: Those that each record has from its input. They tell which record the other table shows.
        kept: Those that a record without a value inherits (``keep.columns``), and the gained ones.
        settled: Those in which an append may have replaced a record's value, as it is insert-only or change-only.
        gained: Those that the table has gained during the trial. See `gained_columns`.
        stamps: The ignored columns that the topic sets in every record.
        skipped: The reason, in words, for each column of either side that is not compared.
    """

    compared: list[StructField]
    stated: list[StructField]
    kept: list[StructField]
    settled: list[StructField]
    gained: list[StructField]
    stamps: list[StructField]
    skipped: dict[str, str]


def choose_columns(
    log: TopicLog, conversion: Conversion, schema: StructType, ignored: Mapping[str, str], gained: Sequence[StructField]
) -> Columns:
    """Assign the roles for a comparison with a table that has this schema."""
    reasons = {fold_name(name): reason for name, reason in describe_reasons(ignored).items()}
    added = [column.name for column in gained]
    values = [*(column for column in conversion.values if column.name not in added), *gained]
    shared = [column for column in values if conversion.find(column)]
    compared = [column for column in shared if fold_name(column.name) not in reasons]
    settled = [name for name in select_columns(log, INSERT_ONLY_COLUMNS, CHANGE_ONLY_COLUMNS) if name not in added]
    kept = [name for name in (*select_columns(log, KEPT_COLUMNS), *added) if name not in settled]
    stated = [column for column in shared if column.name not in (*settled, *kept)]

    ours = {fold_name(column.name) for column in (*conversion.keys, *values)}
    # The flag decides which rows are compared.
    ours |= {fold_name(flag.name)} if (flag := find_flag(log)) else set()
    skipped = {column.name: ONLY_THEIRS for column in schema if fold_name(column.name) not in ours}
    for column in values:
        if column not in compared:
            skipped[column.name] = reasons[fold_name(column.name)] if column in shared else ONLY_OURS
    return Columns(
        compared,
        stated=[column for column in stated if column in compared],
        kept=[column for column in compared if column.name in kept],
        settled=[column for column in compared if column.name in settled],
        gained=[column for column in compared if column.name in added],
        stamps=[column for column in stated if column not in compared],
        skipped={name: skipped[name] for name in sorted(skipped, key=fold_name)},
    )
