"""Console output: data goes to stdout (as a table, JSON or CSV), messages go to stderr."""

from __future__ import annotations

import contextlib
import errno
import io
import json
import os
import shutil
import sys
import textwrap
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from decimal import Decimal
from typing import Any

from lakelog.errors import LakelogError
from lakelog.model.hints import cli_hint, spell_cli
from lakelog.model.results import (
    Appended,
    Loaded,
    Merged,
    Repaired,
    Synced,
    TopicDeleted,
    TopicDescription,
    Upgraded,
    Verified,
    format_warnings,
)
from lakelog.model.text import format_count, join_lines

FORMATS = ("table", "json", "csv", "excel-csv")
# Table widths when stdout is not a terminal: for descriptions, and for data.
TEXT_WIDTH = 100
MAX_WIDTH = 4000
# The minimum column width in a table of limited width.
MIN_COLUMN_WIDTH = 10
COLUMN_GAP = 3


def print_message(text: str) -> None:
    """Print a line to stderr. A write error is ignored, so that the command keeps its own exit code."""
    try:
        sys.stderr.write(text + "\n")
        sys.stderr.flush()
    except OSError:
        sys.stderr = open(os.devnull, "w")


def print_error(name: str, message: object) -> None:
    """Print an error to stderr on one line."""
    print_message(f"Error ({name}): {join_lines(str(message))}")


def print_failure(error: LakelogError, *, as_json: bool) -> None:
    """Print the error that ended a command to stderr and, with ``as_json``, to stdout as a JSON object."""
    print_error(error.name, error)
    if as_json:
        print_json(error.to_dict())


def print_line(text: str) -> None:
    """Print a line of data to stdout.

    Raises:
        LakelogError: The disk is full (OUTPUT_NOT_WRITTEN, exit code 1). Changes to the lake remain in effect.
    """
    try:
        sys.stdout.write(text + "\n")
    except OSError as error:
        raise _translate_write_error(error) from error


def flush() -> None:
    """Flush stdout. Raises the same errors as `print_line`."""
    try:
        sys.stdout.flush()
    except OSError as error:
        raise _translate_write_error(error) from error


def _translate_write_error(error: OSError) -> Exception:
    """Translate a full disk under stdout into OUTPUT_NOT_WRITTEN. Return other errors unchanged."""
    if error.errno not in (errno.ENOSPC, errno.EDQUOT):
        return error
    # Python would otherwise try to flush the buffer again at exit.
    sys.stdout = open(os.devnull, "w")
    return LakelogError(
        f"Cannot write to standard output: {error.strerror}. Any changes the command made remain in effect.",
        name="OUTPUT_NOT_WRITTEN",
    )


def print_json(content: Mapping[str, Any]) -> None:
    """Print a JSON object to stdout. Use ASCII escapes if stdout cannot encode it (a non-UTF-8 file name, say)."""
    try:
        print_line(json.dumps(content, default=str, ensure_ascii=False))
    except UnicodeEncodeError:
        print_line(json.dumps(content, default=str))


@contextlib.contextmanager
def show_spinner(description: str) -> Iterator[None]:
    """Show a spinner while the block runs, if stderr is a terminal."""
    if not sys.stderr.isatty():
        yield
        return
    from rich.console import Console

    with Console(stderr=True).status(description):
        yield


# ---- tables of rows ----


def print_rows(columns: Sequence[str], rows: Sequence[Sequence[Any]]) -> None:
    """Print rows of data as a table, or with one field per line if the terminal is too narrow for their columns."""
    from rich.cells import cell_len

    if not (rows and sys.stdout.isatty()):
        return print_table(columns, rows)
    # A long value may wrap in its column, but a column name or a short value may not.
    widths = [
        max(cell_len(name), *(min(cell_len(format_cell(row[index])), 2 * MIN_COLUMN_WIDTH) for row in rows))
        for index, name in enumerate(columns)
    ]
    if fits_terminal(widths):
        return print_table(columns, rows)
    labels = [format_cell(name) for name in columns]
    width = max(map(cell_len, labels)) + COLUMN_GAP
    for number, row in enumerate(rows, 1):
        print_line(f"-- row {number}")
        for label, value in zip(labels, row, strict=True):
            print_line(label + " " * (width - cell_len(label)) + format_cell(value))


def fits_terminal(widths: Collection[int]) -> bool:
    """Return whether a table with columns of these widths fits the terminal."""
    return sum(widths) + COLUMN_GAP * (len(widths) - 1) <= shutil.get_terminal_size().columns


def print_table(columns: Sequence[str], rows: Iterable[Sequence[Any]], *, width: int = MAX_WIDTH) -> None:
    """Print a table that fits the terminal, or is at most ``width`` wide if stdout is not a terminal."""
    from rich import box
    from rich.cells import cell_len
    from rich.console import Console
    from rich.table import Table
    from rich.text import Text

    values = [list(row) for row in rows]
    is_terminal = sys.stdout.isatty()
    buffer = io.TextIOWrapper(
        io.BytesIO(), encoding=sys.stdout.encoding or "utf-8", errors=sys.stdout.errors, newline="\n"
    )
    console = Console(file=buffer, force_terminal=is_terminal, width=None if is_terminal else width, highlight=False)
    grid = Table(box=box.SIMPLE_HEAD, show_edge=False, pad_edge=False)
    spare_width = console.width - MIN_COLUMN_WIDTH * len(columns) if width < MAX_WIDTH else 0
    for index, name in enumerate(columns):
        # When the width is limited, the last columns wrap first. No value is truncated.
        no_wrap = False
        if spare_width > 0 and index < len(columns) - 1:
            widest = max(cell_len(format_cell(entry)) for entry in (name, *(row[index] for row in values)))
            needed = widest + 2 - MIN_COLUMN_WIDTH
            no_wrap = needed <= spare_width
            spare_width -= needed if no_wrap else 0
        numeric = bool(values) and all(isinstance(row[index], (int, float, Decimal, type(None))) for row in values)
        grid.add_column(Text(name), justify="right" if numeric else "left", overflow="fold", no_wrap=no_wrap)
    for row in values:
        grid.add_row(*[Text(format_cell(value)) for value in row])
    console.print(grid)
    buffer.seek(0)
    for text in buffer.read().splitlines():
        print_line(text.rstrip())


def format_cell(value: Any) -> str:
    """Format a table cell: NULL for None, JSON for nested values, and escapes for control characters."""
    if value is None:
        return "NULL"
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, Decimal):
        return f"{value:f}"
    if isinstance(value, (dict, list)):
        value = json.dumps(value, default=str, ensure_ascii=False)
    text = str(value)
    return text if text.isprintable() else "".join(char if char.isprintable() else ascii(char)[1:-1] for char in text)


# ---- results as text ----


def print_appended(result: Appended) -> None:
    """Print the result of an append."""
    action = "already appended" if result.repeated else "appended"
    print_line(
        f"{result.topic}: {action} {format_count(result.records, 'record')}{format_offset_ranges(result.offsets)}"
    )
    print_quarantined(result.topic, result.quarantined)
    print_warnings(result.warnings)
    if result.repeated:
        print_message(
            f"Token {result.token} was already committed, so this is the original result. Nothing was written."
        )
    if result.expected_offsets_checked is False:
        print_message("Expected offsets were not checked: check.expected.offsets is false.")


def print_synced(result: Synced) -> None:
    """Print the differences that a sync found, and what it wrote."""
    late = f", {result.late:,} late" if result.late else ""
    dry_run = " (dry run, nothing was written)" if result.dry_run else ""
    print_line(
        f"{result.topic}: {result.inserted:,} new, {result.updated:,} changed, {result.deleted:,} deleted,"
        f" {result.unchanged:,} unchanged{late}{dry_run}"
    )
    if result.appended is not None and result.appended.version is not None:
        print_appended(result.appended)
    else:
        print_warnings(result.warnings)
        if not result.dry_run:
            print_message("Nothing was written.")


def print_quarantined(topic: str, records: int) -> None:
    """Print how many records were quarantined, if any, and how to list them."""
    if records:
        print_message(f"{format_count(records, 'record')} quarantined. See {cli_hint('quarantine list', topic)}.")


def print_warnings(warnings: Mapping[str, int]) -> None:
    """Print the warnings of an append to stderr."""
    for warning in format_warnings(warnings):
        print_message(f"Warning: {warning}")


def print_loaded(result: Loaded) -> None:
    """Print the result of a bulk load."""
    resumed = f", {result.found} of them from an earlier attempt" if result.found else ""
    print_line(
        f"{result.topic}: loaded {format_count(result.records, 'record')} in {format_count(result.chunks, 'chunk')}"
        f"{resumed}{format_offset_ranges(result.offsets)}"
    )
    print_warnings(result.warnings)


def format_offset_ranges(offsets: Mapping[int, tuple[int, int]]) -> str:
    """Format the half-open offset range of each partition as the suffix of a line."""
    ranges = [
        f"[{first}, {end}) of partition {index}" for index, (first, end) in sorted(offsets.items()) if end > first
    ]
    return f": offsets {', '.join(ranges)}" if ranges else ""


def print_verified(result: Verified) -> None:
    """Print the result of a verification, with one line per problem."""
    counts = {"record": result.records, "key": result.keys, "commit": result.commits}
    checked = ", ".join(format_count(number, noun) for noun, number in counts.items())
    success = "no problems found" if result.unproved is None else "the log is valid, the latest table was NOT checked"
    summary = success if result.ok else format_count(len(result.problems), "problem")
    if result.warnings:
        summary += f", {format_count(len(result.warnings), 'warning')}"
    print_line(f"{result.topic}: {summary} ({checked})")
    for problem in result.problems:
        print_line(f"  {problem}")
    for row in result.differences:
        actual = "none" if row["found"] is None else row["found"]
        expected = "none" if row["expected"] is None else row["expected"]
        print_line(
            f"    partition {row['partition']}, key {format_cell(row['key'])}: {row['difference']}:"
            f" offset {expected} expected, {actual} found"
        )
    if result.differences:
        print_message(f"To rebuild the latest table, run {cli_hint('repair', result.topic)}.")
    for warning in result.warnings:
        print_message(f"Warning: {warning}")
    if result.unproved is not None:
        print_message(f"{result.topic}: {result.unproved}: {spell_cli('snapshot create', result.topic)}")
    elif result.share < 1:
        print_message(f"{result.share:.2%} of the keys were recomputed.")
    if result.base is not None:
        print_message(f"The log no longer contains every record, so verification started from {result.base}.")


def print_repaired(result: Repaired) -> None:
    """Print the problems a repair found and the actions it took."""
    if result.problems:
        print_line(f"{result.topic}: found {format_count(len(result.problems), 'problem')}")
    for problem in result.problems:
        print_line(f"  {problem}")
    if not result.problems:
        summary = "nothing to repair" if result.done or result.warnings else "no problems found"
        print_line(f"{result.topic}: {summary}, nothing was changed")
    elif result.dry_run:
        print_line(f"{result.topic}: nothing was changed. A repair would:")
    else:
        print_line(f"{result.topic}: repaired (epoch {result.epoch}, the latest table is at version {result.version})")
    for action in result.done:
        print_line(f"  {action}")
    for loss in result.losses:
        print_line(f"  loss: {loss}")
    for warning in result.warnings:
        print_message(f"Warning: {warning}")


def print_upgraded(result: Upgraded) -> None:
    """Print each step of an upgrade, and the rules that change for each topic."""
    for action in result.done:
        print_line(action)
    for topic, rules in result.rules.items():
        print_line(f"{topic}: {format_count(len(rules), 'rule')} {'would change' if result.dry_run else 'changed'}")
        for rule in rules:
            print_line(f"  {rule}")
    for warning in result.warnings:
        print_message(f"Warning: {warning}")
    if not (result.done or result.rules or result.warnings):
        print_line(f"{result.root}: no topic needs an upgrade to format {result.format}")


def print_merged(result: Merged) -> None:
    """Print the counts of a merge, and examples of records that arrived late after a delete."""
    if result.version is None and result.remaining:
        return print_line(f"{result.topic}: no merge is due ({format_count(result.remaining, 'unmerged record')})")
    if result.version is None:
        return print_line(f"{result.topic}: nothing to merge")
    main_counts = f"{result.inserted} inserted, {result.updated} updated, {result.deleted} deleted"
    optional = (
        "late",
        "late_after_delete",
        "duplicates",
        "invalid_versions",
        "ignored_deletes",
        "unkeyed",
        "remaining",
    )
    counts = {name.replace("_", " "): getattr(result, name) for name in optional}
    extras = [f"{count} {label.removesuffix('s') if count == 1 else label}" for label, count in counts.items() if count]
    if result.snapshot:
        extras.append(f"snapshot {result.snapshot}")
    print_line(
        f"{result.topic}: merged {format_count(result.records, 'record')} into version {result.version}: "
        + ", ".join([main_counts, *extras])
    )
    for example in result.late_after_delete_examples:
        location = f"partition {example['partition']}, offset {example['offset']}, key {format_cell(example['key'])}"
        print_line(f"  late after delete: {location}: superseded by the delete at offset {example['lost_to']}")
    if result.advice is not None:
        print_message(f"Hint: {result.advice}")
    if result.snapshot_error is not None:
        print_message(f"Warning: the automatic snapshot failed: {result.snapshot_error['message']}")


def print_topic_created(result: TopicDescription, action: str = "created topic") -> None:
    """Print a summary of a new topic, and its warnings."""
    shape = (
        f"key {result.key}, value {result.value}, {format_count(result.partitions, 'partition')}, rule {result.rule}"
    )
    print_line(f"{action} {result.topic}: {shape}")
    print_topic_warnings(result)


def print_topic_deleted(result: TopicDeleted) -> None:
    """Print the topic and the tables that were deleted, or would be."""
    action = "would delete" if result.dry_run else "deleted"
    print_line(f"{action} topic {result.topic}: {', '.join(result.tables) or 'no tables remained'}")
    if result.published:
        print_message(f"The published table {result.published} stays, with its rows. Drop it if nobody needs it.")
    if result.history:
        print_message(f"The history table {result.history} stays, as the only copy of the topic's history.")


def print_topic_warnings(result: TopicDescription) -> None:
    """Warn about settings that are valid but probably unintended."""
    for warning in result.warnings.values():
        print_message(f"Warning: {warning}")


def print_topic_description(result: TopicDescription) -> None:
    """Print a topic's properties and settings."""
    fields = ("topic", "uuid", "key", "value", "partitions", "rule", "bronze", "silver")
    for name in fields:
        wrapped = textwrap.wrap(str(getattr(result, name)), TEXT_WIDTH - 12, break_on_hyphens=False)
        print_line("\n".join(f"{'' if index else name:<12}{text}" for index, text in enumerate(wrapped)))
    if result.config:
        print_line("")
        print_settings(result.config)
    print_topic_warnings(result)


def print_settings(entries: Iterable[Mapping[str, Any]]) -> None:
    """Print a table of settings with their values, origins and descriptions."""
    rows = [[entry["name"], format_cell(entry["value"]), entry["origin"], entry["says"]] for entry in entries]
    print_table(["setting", "value", "origin", "meaning"], rows, width=TEXT_WIDTH)


def format_duration(ms: int | None) -> str:
    """Format a duration, rounded down to one unit: ``90 s``, ``5 min``, ``3 d``."""
    if ms is None:
        return "-"
    for size, unit in ((86_400_000, "d"), (3_600_000, "h"), (60_000, "min")):
        if ms >= 2 * size:
            return f"{ms // size} {unit}"
    return f"{max(ms, 0) // 1000} s"
