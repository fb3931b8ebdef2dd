"""Find the compared columns that the other job fills in its own way, such as with the id of its run."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

from lakelog.comparison.pairing import INSERT, UPDATE, Pairing
from lakelog.comparison.scope import Columns, ReadInput
from lakelog.ingest.columns import list_names
from lakelog.model.column_settings import select_columns
from lakelog.model.config import INSERT_ONLY_COLUMNS, KEPT_COLUMNS
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


class OwnColumns(NamedTuple):
    """Columns in which the other table has values that no record has.

    Attributes:
        unset: Those in ``keep.columns``, which the topic sets only if its source has them.
        run_ids: Those that differ in every row that the job has written, and that do not depend on the input.
        gained: Those that the table has gained during the trial.
    """

    unset: Sequence[str] = ()
    run_ids: Sequence[str] = ()
    gained: Sequence[str] = ()


def find_own_columns(
    log: TopicLog, columns: Columns, differing: DataFrame, changes: Mapping[str, int], read_input: ReadInput
) -> OwnColumns:
    """Examine the ``unmatched`` columns of the differing keys. ``changes`` counts all keys by their ``change``."""
    groups = differing.selectExpr("explode(unmatched) AS name", "change").groupBy("name", "change").count().collect()
    counts = Counter({(name, change): count for name, change, count in groups})
    insert_only = select_columns(log, INSERT_ONLY_COLUMNS)
    kept = select_columns(log, KEPT_COLUMNS)

    def differs_in_every_new_row(name: str) -> bool:
        setting = [INSERT] if name in insert_only else [INSERT, UPDATE]
        return 0 < sum(changes[change] for change in setting) == sum(counts[name, change] for change in setting)

    names = [field.name for field in columns.compared if any(name == field.name for name, _ in counts)]
    gained = [field.name for field in columns.gained if field.name in names]
    names = [name for name in names if name not in gained]
    suspects = [name for name in names if name not in (*kept, *log.rule.columns) and differs_in_every_new_row(name)]
    return OwnColumns([name for name in names if name in kept], _select_constant(log, suspects, read_input), gained)


def _select_constant(log: TopicLog, names: Sequence[str], read_input: ReadInput) -> list[str]:
    """Select the columns that one run gives the same value in all records, as far as the input still shows that.

    A wrong formula also differs in every new row, but its values vary with the input.
    """
    if not names or not hasattr(log.types.value, "names"):
        return []
    if (records := read_input(tuple(names))) is None:
        return list(names)
    texts = [F.col("value")[name].cast("string") for name in names]
    flags = records.agg(*[(F.count(text) == F.count("*")) & (F.min(text) == F.max(text)) for text in texts]).collect()
    return [name for name, is_constant in zip(names, flags[0], strict=True) if is_constant]


def list_declared_run_ids(pairing: Pairing, differing: DataFrame, found: OwnColumns) -> list[str]:
    """List the run ids that the user has marked as the job's bookkeeping, by making them insert-only or change-only.

    A job that only inserts has every column marked, which says nothing about any of them. And a value that the table
    had before the trial is not from a run during the trial, so it is a constant that the topic has wrong.
    """
    log = pairing.log
    if len(select_columns(log, INSERT_ONLY_COLUMNS)) == len(list_names("value", log.types.value)):
        return []
    declared = [field.name for field in pairing.columns.settled if field.name in found.run_ids]
    return [name for name in declared if not pairing.has_initial_value(differing, name)]
