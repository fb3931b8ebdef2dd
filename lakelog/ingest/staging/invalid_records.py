"""Build the error for invalid records: which ones, where they are in the input, and why."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import TYPE_CHECKING, Any

from lakelog.errors import InvalidRecords
from lakelog.ingest.files.file_order import format_file_path
from lakelog.ingest.inputs.opening import ORDER
from lakelog.ingest.request import Request
from lakelog.ingest.staging.numbering import Group
from lakelog.model.problems import split_problem
from lakelog.model.spark_functions import F

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

ERROR_PRECEDENCE = ("INVALID_TIMESTAMP", "INVALID_RECORD", "MESSAGE_TOO_LARGE")


def summarize_problems(
    entries: list[dict[str, Any]], names: Collection[str], count: int, remedy: str = ""
) -> InvalidRecords:
    """Build the error from the listed problems, and from the error names and the count of all of them."""
    name = next((name for name in ERROR_PRECEDENCE if name in names), "INVALID_RECORD")
    first = entries[0]
    more = f" (and {count - 1} more)" if count > 1 else ""
    return InvalidRecords(
        f"{format_location(first)}: {first['reason']}{more}. The batch was not written.{remedy}",
        name=name,
        problems=entries,
        count=count,
    )


def format_location(problem: Mapping[str, Any]) -> str:
    """Format an invalid record's location: file and line, partition and offset, or its index in the request."""
    where = [f"{word} {problem[word]}" for word in ("line", "row", "offset") if word in problem]
    if "file" in problem:
        where.insert(0, str(problem["file"]))
    return ", ".join(where) or f"record {problem['record']}"


def list_problems(
    problems: DataFrame, request: Request, positions: Mapping[Group, tuple[int, int, int]], listed: int
) -> list[dict[str, Any]]:
    """List the first invalid records with their locations and reasons.

    Args:
        problems: The staged rows of ``request`` whose ``problem`` is set.
        positions: The position range of each group, from `groups.compute_positions`.
    """
    rows = problems.orderBy(*ORDER).limit(listed).select(*ORDER, "line", "problem").collect()
    lines = {} if request.lines is None else read_line_numbers(request.lines)
    first_of_file: dict[str, int] = {}
    for (source, _, _), (base, _, _) in positions.items():
        first_of_file[source] = min(base, first_of_file.get(source, base))
    entries: list[dict[str, Any]] = []
    for row in rows:
        group = (row["src"], row["block"], row["row_order"] >> 33)
        base, min_order, _ = positions[group]
        entry: dict[str, Any] = {"record": base + row["row_order"] - min_order, **split_problem(row["problem"])}
        if request.offsets:
            entry |= {"file": format_file_path(row["src"]), "offset": row["line"]}
        elif row["src"]:
            entry["file"] = format_file_path(row["src"])
            before, min_line = lines.get((entry["file"], row["block"]), (0, 0))
            if request.numbered:
                entry |= {"line": row["line"]} if row["line"] else {}
            elif lines:
                entry["line"] = before + row["line"] - min_line + 1
            else:
                entry["row"] = entry["record"] - first_of_file[row["src"]] + 1
        entries.append(entry)
    return entries


def read_line_numbers(lines: DataFrame) -> dict[tuple[Any, ...], tuple[int, int]]:
    """Map (file, block) to (number of preceding lines, lowest row number), counting blank lines."""
    rows = (
        lines.select("src", "block", F.monotonically_increasing_id().alias("line"))
        .groupBy("src", "block")
        .agg(F.count(F.lit(1)).alias("n"), F.min("line").alias("least"))
        .orderBy("src", "block")
        .collect()
    )
    starts: dict[tuple[Any, ...], tuple[int, int]] = {}
    before: dict[str, int] = {}
    for row in rows:
        group = (format_file_path(row["src"]), row["block"])
        starts[group] = (before.get(row["src"], 0), row["least"])
        before[row["src"]] = before.get(row["src"], 0) + row["n"]
    return starts
