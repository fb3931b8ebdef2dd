"""Console output: data goes to stdout (as a table, JSON or CSV), messages go to stderr."""

from __future__ import annotations

import contextlib
import errno
import io
import json
import os
import sys
import textwrap
from collections.abc import Iterable, Iterator, Mapping, Sequence
from decimal import Decimal
from typing import TYPE_CHECKING, Any

from lakelog.errors import InvalidRequest, LakelogError
from lakelog.model.config import did_you_mean
from lakelog.text import format_count

if TYPE_CHECKING:
    from lakelog.results import Appended, Loaded, Merged, Repaired, TopicDeleted, TopicDescription, Upgraded, Verified

FORMATS = ("table", "json", "csv")
# Table widths when stdout is not a terminal: for descriptions, and for data.
WIDTH, WIDEST = 100, 4000
# The minimum column width in a table of limited width.
LEAST = 10


def check_form(form: str) -> None:
    """Raise `InvalidRequest` if the output format is unknown."""
    if form not in FORMATS:
        raise InvalidRequest(f"--format {form}: must be one of {', '.join(FORMATS)}.{did_you_mean(form, FORMATS)}")


def say(text: str) -> None:
    """Print a line to stderr. A write error is ignored, so that the command keeps its own exit code."""
    try:
        sys.stderr.write(text + "\n")
        sys.stderr.flush()
    except OSError:
        sys.stderr = open(os.devnull, "w")


def say_error(name: str, message: object) -> None:
    """Print an error to stderr on one line."""
    say(f"Error ({name}): {' '.join(str(message).split())}")


def failed(error: LakelogError, *, as_json: bool) -> None:
    """Print the error that ended a command to stderr and, with ``as_json``, to stdout as a JSON object."""
    say_error(error.name, error)
    if as_json:
        document(error.to_dict())


def line(text: str) -> None:
    """Print a line of data to stdout.

    Raises:
        LakelogError: The disk is full (OUTPUT_NOT_WRITTEN, exit code 1). Changes to the lake remain in effect.
    """
    try:
        sys.stdout.write(text + "\n")
    except OSError as error:
        raise _untaken(error) from error


def flush() -> None:
    """Flush stdout. Raises the same errors as `line`."""
    try:
        sys.stdout.flush()
    except OSError as error:
        raise _untaken(error) from error


def _untaken(error: OSError) -> Exception:
    """Translate a full disk under stdout into OUTPUT_NOT_WRITTEN. Return other errors unchanged."""
    if error.errno not in (errno.ENOSPC, errno.EDQUOT):
        return error
    # Python would otherwise try to flush the buffer again at exit.
    sys.stdout = open(os.devnull, "w")
    return LakelogError(
        f"Cannot write to standard output: {error.strerror}. Any changes the command made remain in effect.",
        name="OUTPUT_NOT_WRITTEN",
    )


def document(content: Mapping[str, Any]) -> None:
    """Print a JSON object to stdout. Use ASCII escapes if stdout cannot encode it (a non-UTF-8 file name, say)."""
    try:
        line(json.dumps(content, default=str, ensure_ascii=False))
    except UnicodeEncodeError:
        line(json.dumps(content, default=str))


@contextlib.contextmanager
def working(description: str) -> Iterator[None]:
    """Show a spinner while the block runs, if stderr is a terminal."""
    if not sys.stderr.isatty():
        yield
        return
    from rich.console import Console

    with Console(stderr=True).status(description):
        yield


# ---- tables of rows ----


def table(columns: Sequence[str], rows: Iterable[Sequence[Any]], *, width: int = WIDEST) -> None:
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
    spare_width = console.width - LEAST * len(columns) if width < WIDEST else 0
    for index, name in enumerate(columns):
        # When the width is limited, the last columns wrap first. No value is truncated.
        needed = (
            max(cell_len(cell(entry)) for entry in (name, *(row[index] for row in values))) + 2 - LEAST
            if spare_width > 0
            else 0
        )
        no_wrap = index < len(columns) - 1 and 0 < spare_width >= needed
        spare_width -= needed if no_wrap else 0
        numeric = bool(values) and all(isinstance(row[index], (int, float, Decimal, type(None))) for row in values)
        grid.add_column(Text(name), justify="right" if numeric else "left", overflow="fold", no_wrap=no_wrap)
    for row in values:
        grid.add_row(*[Text(cell(value)) for value in row])
    console.print(grid)
    buffer.seek(0)
    for text in buffer.read().splitlines():
        line(text.rstrip())


def cell(value: Any) -> str:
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


def appended(result: Appended) -> None:
    """Print the result of an append."""
    action = "already appended" if result.repeated else "appended"
    line(f"{result.topic}: {action} {format_count(result.records, 'record')}{spans(result.offsets)}")
    print_quarantined(result.topic, result.quarantined)
    print_warnings(result.warnings)
    if result.repeated:
        say(f"Token {result.token} was already committed, so this is the original result. Nothing was written.")
    if result.expected_offsets_checked is False:
        say("Expected offsets were not checked: check.expected.offsets is false.")


def print_quarantined(topic: str, records: int) -> None:
    """Print how many records were quarantined, if any, and how to list them."""
    if records:
        say(f"{format_count(records, 'record')} quarantined. See `lakelog quarantine list {topic}`.")


def print_warnings(warnings: Mapping[str, int]) -> None:
    """Print the warnings of an append to stderr."""
    from lakelog.results import format_warnings

    for warning in format_warnings(warnings):
        say(f"Warning: {warning}")


def loaded(result: Loaded) -> None:
    """Print the result of a bulk load."""
    resumed = f", {result.found} of them from an earlier attempt" if result.found else ""
    line(
        f"{result.topic}: loaded {format_count(result.records, 'record')} in {format_count(result.chunks, 'chunk')}"
        f"{resumed}{spans(result.offsets)}"
    )
    print_warnings(result.warnings)


def spans(offsets: Mapping[int, tuple[int, int]]) -> str:
    """Format the half-open offset range of each partition as the suffix of a line."""
    ranges = [
        f"[{first}, {end}) of partition {index}" for index, (first, end) in sorted(offsets.items()) if end > first
    ]
    return f": offsets {', '.join(ranges)}" if ranges else ""


def verified(result: Verified) -> None:
    """Print the result of a verification, with one line per problem."""
    counts = {"record": result.records, "key": result.keys, "commit": result.commits}
    checked = ", ".join(format_count(number, noun) for noun, number in counts.items())
    success = "no problems found" if result.unproved is None else "the log is valid, the latest table was NOT checked"
    summary = success if result.ok else format_count(len(result.problems), "problem")
    if result.warnings:
        summary += f", {format_count(len(result.warnings), 'warning')}"
    line(f"{result.topic}: {summary} ({checked})")
    for problem in result.problems:
        line(f"  {problem}")
    for row in result.differences:
        actual = "none" if row["found"] is None else row["found"]
        expected = "none" if row["expected"] is None else row["expected"]
        line(
            f"    partition {row['partition']}, key {cell(row['key'])}: {row['difference']}:"
            f" offset {expected} expected, {actual} found"
        )
    for warning in result.warnings:
        say(f"Warning: {warning}")
    if result.unproved is not None:
        say(f"{result.topic}: {result.unproved}: lakelog snapshot create {result.topic}")
    elif result.share < 1:
        say(f"{result.share:.2%} of the keys were recomputed.")
    if result.base is not None:
        say(f"The log no longer contains every record, so verification started from {result.base}.")


def repaired(result: Repaired) -> None:
    """Print the problems a repair found and the actions it took."""
    if not result.problems:
        line(f"{result.topic}: {'nothing to repair' if result.done else 'no problems found'}, nothing was changed")
        for action in result.done:
            line(f"  {action}")
        return None
    line(f"{result.topic}: found {format_count(len(result.problems), 'problem')}")
    for problem in result.problems:
        line(f"  {problem}")
    line(f"{result.topic}: repaired (epoch {result.epoch}, the latest table is at version {result.version})")
    for action in result.done:
        line(f"  {action}")
    return None


def upgraded(result: Upgraded) -> None:
    """Print each step of an upgrade."""
    if not result.done:
        return line(f"{result.root}: already at format {result.format}")
    for action in result.done:
        line(action)
    return None


def merged(result: Merged) -> None:
    """Print the counts of a merge, and examples of records that arrived late after a delete."""
    if result.version is None:
        return line(f"{result.topic}: nothing to merge")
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
    extras = [f"{getattr(result, name)} {name.replace('_', ' ')}" for name in optional if getattr(result, name)]
    extras += [f"snapshot {result.snapshot}"] * bool(result.snapshot)
    line(
        f"{result.topic}: merged {format_count(result.records, 'record')} into version {result.version}: "
        + ", ".join([main_counts, *extras])
    )
    for example in result.late_after_delete_examples:
        location = f"partition {example['partition']}, offset {example['offset']}, key {cell(example['key'])}"
        line(f"  late after delete: {location}: superseded by the delete at offset {example['lost_to']}")
    if result.snapshot_error is not None:
        say(f"Warning: the automatic snapshot failed: {result.snapshot_error['message']}")
    return None


def created(result: TopicDescription) -> None:
    """Print a summary of a new topic, and its warnings."""
    shape = (
        f"key {result.key}, value {result.value}, {format_count(result.partitions, 'partition')}, rule {result.rule}"
    )
    line(f"created topic {result.topic}: {shape}")
    warned(result)


def deleted(result: TopicDeleted) -> None:
    """Print the topic and the tables that were deleted, or would be."""
    action = "would delete" if result.dry_run else "deleted"
    line(f"{action} topic {result.topic}: {', '.join(result.tables) or 'no tables remained'}")


def warned(result: TopicDescription) -> None:
    """Warn about settings that are valid but probably unintended."""
    for warning in result.warnings.values():
        say(f"Warning: {warning}")


def described(result: TopicDescription) -> None:
    """Print a topic's properties and settings."""
    fields = ("topic", "uuid", "key", "value", "partitions", "rule", "bronze", "silver")
    for name in fields:
        wrapped = textwrap.wrap(str(getattr(result, name)), WIDTH - 12, break_on_hyphens=False)
        line("\n".join(f"{'' if index else name:<12}{text}" for index, text in enumerate(wrapped)))
    line("")
    settings(result.config)
    warned(result)


def settings(entries: Iterable[Mapping[str, Any]]) -> None:
    """Print a table of settings with their values, origins and descriptions."""
    rows = [[entry["name"], cell(entry["value"]), entry["origin"], entry["says"]] for entry in entries]
    table(["setting", "value", "origin", "meaning"], rows, width=WIDTH)


def age(ms: int | None) -> str:
    """Format a duration, rounded down to one unit: ``90 s``, ``5 min``, ``3 d``."""
    if ms is None:
        return "-"
    for size, unit in ((86_400_000, "d"), (3_600_000, "h"), (60_000, "min")):
        if ms >= 2 * size:
            return f"{ms // size} {unit}"
    return f"{max(ms, 0) // 1000} s"
