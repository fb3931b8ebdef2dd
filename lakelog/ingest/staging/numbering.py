"""Number the records of each topic partition in parallel.

A window over a whole partition runs in one task. Instead, the records are cut into slices of consecutive groups. The
groups were counted before, so each slice knows its first position in every partition, and needs only its own window.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.model import limits
from lakelog.model.records import build_lookup
from lakelog.model.spark_functions import F
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame, Row, WindowSpec

# Consecutive records. In a staged request, they have the same (src, block, Spark partition).
Group = tuple[Any, ...]
# The column with the number of a record's slice.
SLICE = "slice"


class GroupCount(NamedTuple):
    """How many records a group has in one topic partition."""

    group: Group
    partition: int
    records: int


@dataclass(frozen=True)
class Slices:
    """The division of records into slices. Its expressions use the columns ``partition`` and `SLICE`.

    Attributes:
        numbers: The slice of each group.
        starts: The first position of each slice in each partition, followed by the partitions' ends.
    """

    numbers: Mapping[Group, int]
    starts: Sequence[Counter[int]]

    @classmethod
    def cut(cls, counts: Iterable[GroupCount]) -> Slices:
        """Cut groups, given in order, into slices. A slice ends once it has enough of one partition for a task."""
        numbers: dict[Group, int] = {}
        starts: list[Counter[int]] = [Counter()]
        sizes: Counter[int] = Counter()
        for group, partition, records in counts:
            if group not in numbers and max(sizes.values(), default=0) >= limits.SINGLE_TASK_MAX_RECORDS:
                starts.append(starts[-1] + sizes)
                sizes.clear()
            numbers[group] = len(starts) - 1
            sizes[partition] += records
        return cls(numbers, [*starts, starts[-1] + sizes])

    @classmethod
    def of_request(cls, groups: Sequence[Row], count_column: str) -> Slices:
        """Cut the result of `collect_groups`, counting the records in ``count_column``."""
        return cls.cut(
            GroupCount((row["src"], row["block"], row["task"]), row["partition"], row[count_column]) for row in groups
        )

    def build_window(self, *order: Column | str) -> WindowSpec:
        """Build the window over the records that one slice has in one partition."""
        from pyspark.sql import Window

        return Window.partitionBy("partition", SLICE).orderBy(*order)

    def build_start(self) -> Column:
        """Count the records that earlier slices have in a record's partition."""
        return self._look_up(self.starts[:-1])

    def build_end(self) -> Column:
        """Count the records that a record's own slice and the earlier ones have in its partition."""
        return self._look_up(self.starts[1:])

    def build_position(self, *order: Column | str) -> Column:
        """Number each partition's records from 0. ``order`` must agree with the order of the groups."""
        return self.build_start() + F.row_number().over(self.build_window(*order)) - 1

    def _look_up(self, by_slice: Sequence[Counter[int]]) -> Column:
        width = max(self.starts[-1], default=0) + 1
        numbers = [counts[partition] for counts in by_slice for partition in range(width)]
        partition = F.col("partition")
        found = build_lookup(numbers, (F.col(SLICE) * width + partition).cast("int"))
        # An invalid record may name any partition.
        return F.when(partition.between(0, width - 1), found).otherwise(0)


def add_group_columns(rows: DataFrame, names: Sequence[str], values: Mapping[Group, Sequence[int]]) -> DataFrame:
    """Add BIGINT columns with the values of each staged record's group. An unknown group gets NULL or -1.

    Cost: a small broadcast, unless each group has a Spark partition to itself.
    """
    task = F.shiftright("row_order", 33)
    by_task = {group[2]: numbers for group, numbers in values.items()}
    if len(by_task) == len(values):
        table = [by_task.get(number, [-1] * len(names)) for number in range(max(by_task, default=0) + 1)]
        columns = [build_lookup(numbers, task.cast("int")) for numbers in zip(*table, strict=True)]
        return rows.withColumns(dict(zip(names, columns, strict=True)))
    ddl = "b_src STRING, " + ", ".join(f"{name} BIGINT" for name in ("b_block", "b_task", *names))
    known = frames.create_local_frame(rows.sparkSession, ddl, [(*group, *numbers) for group, numbers in values.items()])
    same_group = F.expr("src <=> b_src AND block = b_block") & (task == F.col("b_task"))
    return rows.join(F.broadcast(known), same_group, "left").drop("b_src", "b_block", "b_task")
