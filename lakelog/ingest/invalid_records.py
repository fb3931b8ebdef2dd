"""Build the error for invalid records: which ones, where they are in the input, and why."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from lakelog.errors import InvalidRecords
from lakelog.ingest.sources import ORDER

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession


def build_invalid_records_error(
    problems: DataFrame,
    positions: Mapping[tuple[Any, ...], tuple[int, int, int]],
    count: int,
    *,
    listed: int = 20,
    text_files: Sequence[str] = (),
    numbered: bool = False,
    offsets: bool = False,
    remedy: str = "",
) -> InvalidRecords:
    """Build an `InvalidRecords` error that lists the first invalid records with their locations.

    Args:
        problems: The staged rows whose ``problem`` is set.
        positions: The position range of each group, from `groups.compute_positions`.
        count: The total number of invalid records.
        listed: How many of them to list.
        text_files: All NDJSON files of the request, needed to compute line numbers.
        numbered: Whether ``line`` already is the line number in the file.
        offsets: Whether ``src`` and ``line`` are the partition and offset in a source log.
        remedy: A sentence to add to the message, with a leading space.
    """
    from pyspark.sql import functions as F

    names = [row["name"] for row in problems.select(F.split("problem", "\t")[0].alias("name")).distinct().collect()]
    entries = list_problems(
        problems, positions, listed=listed, text_files=text_files, numbered=numbered, offsets=offsets
    )
    name = next(
        (name for name in ("INVALID_TIMESTAMP", "INVALID_RECORD", "MESSAGE_TOO_LARGE") if name in names),
        "INVALID_RECORD",
    )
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
    return (
        ", ".join([str(problem["file"]), *where])
        if "file" in problem
        else ", ".join(where) or f"record {problem['record']}"
    )


def list_problems(
    problems: DataFrame,
    positions: Mapping[tuple[Any, ...], tuple[int, int, int]],
    *,
    listed: int = 20,
    text_files: Sequence[str] = (),
    numbered: bool = False,
    offsets: bool = False,
) -> list[dict[str, Any]]:
    """List the first invalid records with locations and reasons. Arguments are as in `build_invalid_records_error`."""
    rows = problems.orderBy(*ORDER).limit(listed).select(*ORDER, "line", "problem").collect()
    lines = _read_line_numbers(problems.sparkSession, text_files) if text_files else {}
    first_of_file: dict[str, int] = {}
    for (source, _, _), (base, _, _) in positions.items():
        first_of_file[source] = min(base, first_of_file.get(source, base))
    entries: list[dict[str, Any]] = []
    for row in rows:
        group = (row["src"], row["block"], row["row_order"] >> 33)
        base, min_order, _ = positions[group]
        entry: dict[str, Any] = {
            "record": base + row["row_order"] - min_order,
            "reason": row["problem"].split("\t", 1)[1],
        }
        if offsets:
            entry |= {"file": row["src"], "offset": row["line"]}
        elif row["src"]:
            entry["file"] = format_file_path(row["src"])
            before, min_line = lines.get(group, (0, 0))
            if numbered:
                entry["line"] = row["line"]
            elif lines:
                entry["line"] = before + row["line"] - min_line + 1
            else:
                entry["row"] = entry["record"] - first_of_file[row["src"]] + 1
        entries.append(entry)
    return entries


def format_file_path(source: str) -> str:
    """Convert a ``file:`` URI to a plain path for messages. Return other URIs unchanged."""
    from urllib.parse import unquote, urlparse

    parsed = urlparse(source)
    return unquote(parsed.path) if parsed.scheme == "file" else source


def _read_line_numbers(spark: SparkSession, files: Sequence[str]) -> dict[tuple[Any, ...], tuple[int, int]]:
    """Map (file, block, Spark partition) to (number of preceding lines, lowest row number), counting blank lines."""
    from pyspark.sql import functions as F

    rows = (
        spark.read.text(list(files))
        .select(
            F.col("_metadata.file_path").alias("src"),
            F.col("_metadata.file_block_start").alias("block"),
            F.monotonically_increasing_id().alias("line"),
        )
        .groupBy("src", "block", F.shiftright("line", 33).alias("task"))
        .agg(F.count(F.lit(1)).alias("n"), F.min("line").alias("least"))
        .orderBy("src", "block")
        .collect()
    )
    starts: dict[tuple[Any, ...], tuple[int, int]] = {}
    before: dict[str, int] = {}
    for row in rows:
        starts[(row["src"], row["block"], row["task"])] = (before.get(row["src"], 0), row["least"])
        before[row["src"]] = before.get(row["src"], 0) + row["n"]
    return starts
