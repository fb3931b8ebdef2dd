"""Print DataFrames as a table, JSON or CSV, and convert log records to the form that append accepts."""

from __future__ import annotations

import datetime
import re
from collections.abc import Iterator
from decimal import Decimal
from itertools import chain, islice
from typing import TYPE_CHECKING, Any

from lakelog.cli.console import output, spreadsheet
from lakelog.errors import InvalidRequest
from lakelog.model.json_values import EPOCH, encode_bytes, to_export_value, to_utc_datetime
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

# The default row limit of table output. JSON and CSV have none.
TABLE_ROWS = 100
# How to get more rows from a command, and from a query in the shell, which takes no options.
COMMAND_LIMIT_HINT = "Use --limit N to change the number, or --format json or csv for all rows"
QUERY_LIMIT_HINT = 'For more, use: sql "QUERY" --limit N'
MUST_BE_QUOTED = re.compile(r'[",\r\n]')


def print_frame(rows: DataFrame, form: str, *, limit: int | None = None, whole: bool = False, more: str = "") -> None:
    """Print a DataFrame.

    Args:
        form: ``table``, ``json`` (one object per line), ``csv`` or ``excel-csv``.
        limit: The maximum number of rows. None means 100 for a table and no limit otherwise.
        whole: Print a single JSON object with ``columns`` and ``rows``.
        more: The hint to print when rows are omitted. Defaults to `COMMAND_LIMIT_HINT`.
    """
    if whole or form == "json":
        _require_unique_names(rows.schema)
    if limit is not None:
        rows = frames.limit_rows(rows, limit)
    types = [field.dataType for field in rows.schema.fields]
    rows = frames.prepare_for_collect(rows)
    names = rows.schema.names
    if whole or form == "json":
        objects = (dict(zip(names, map(to_export_value, row, types), strict=True)) for row in rows.toLocalIterator())
        if whole:
            return output.print_json({"columns": names, "rows": list(objects)})
        for item in objects:
            output.print_json(item)
    elif form in ("csv", "excel-csv"):
        _print_csv(names, types, iter(rows.toLocalIterator()), excel=form == "excel-csv")
    else:
        collected = rows.collect() if limit is not None else rows.limit(TABLE_ROWS + 1).collect()
        shown = collected if limit is not None else collected[:TABLE_ROWS]
        output.print_rows(
            names,
            [
                [to_display_value(value, data_type) for value, data_type in zip(row, types, strict=True)]
                for row in shown
            ],
        )
        if len(shown) < len(collected):
            output.print_message(f"Showing the first {TABLE_ROWS} rows. {more or COMMAND_LIMIT_HINT}.")


def _print_csv(names: list[str], types: list[Any], rows: Iterator[Any], *, excel: bool) -> None:
    def format_field(value: Any, type_name: str = "string") -> str:
        if not excel:
            return _format_csv_field(value)
        # Import dialogs may also split at tabs and semicolons, so quote all text.
        quote = isinstance(value, (str, dict, list))
        return _format_csv_field(spreadsheet.protect_value(value, type_name), quote=quote)

    # Read a row before printing the header: if reading fails, the command may be retried with another engine.
    first = list(islice(rows, 1))
    output.print_line((spreadsheet.start_output() if excel else "") + ",".join(map(format_field, names)))
    type_names = [data_type.typeName() for data_type in types]
    for row in chain(first, rows):
        # Most CSV readers skip an empty line.
        output.print_line(",".join(map(format_field, map(to_display_value, row, types), type_names)) or '""')


def _format_csv_field(value: Any, *, quote: bool = False) -> str:
    """Format a CSV field so that append can read it back: NULL is an empty field and an empty string is quoted."""
    if value is None:
        return ""
    text = output.format_cell(value) if isinstance(value, (bool, Decimal, dict, list)) else str(value)
    return text if text and not quote and not MUST_BE_QUOTED.search(text) else '"' + text.replace('"', '""') + '"'


def to_display_value(value: Any, data_type: Any) -> Any:
    """Convert a value for table or CSV output. Like `to_export_value`, except that decimals stay numbers."""
    exported = to_export_value(value, data_type)
    return Decimal(exported) if isinstance(value, Decimal) else exported


def _require_unique_names(data_type: Any) -> None:
    """Reject duplicate field names at any depth, because a JSON object would keep only the last value."""
    name = data_type.typeName()
    children = [field.dataType for field in data_type.fields] if name == "struct" else []
    children += [data_type.elementType] if name == "array" else [data_type.valueType] if name == "map" else []
    duplicate = (
        next((item for item in data_type.names if data_type.names.count(item) > 1), None) if name == "struct" else None
    )
    if duplicate is not None:
        raise InvalidRequest(
            f"The result has two columns named {duplicate}, which JSON cannot represent."
            f" Rename one (… AS {duplicate}_2), or use --format csv.",
            name="INVALID_QUERY",
        )
    for item in children:
        _require_unique_names(item)


def iter_records(rows: DataFrame, *, placed: bool = False) -> Iterator[dict[str, Any]]:
    """Yield the rows of `Topic.read` as records that can be appended again. ``placed`` adds offset and epoch."""
    types = {field.name: field.dataType for field in rows.schema.fields}
    for row in frames.prepare_for_collect(rows).toLocalIterator():
        since_epoch = None
        # A row written outside lakelog may have no timestamp.
        if row["timestamp"] is not None:
            since_epoch = to_utc_datetime(row["timestamp"]) - EPOCH
        record = {name: to_export_value(row[name], types[name]) for name in ("key", "value")}
        record |= {
            "timestamp": None if since_epoch is None else since_epoch // datetime.timedelta(milliseconds=1),
            "partition": row["partition"],
        }
        if placed:
            record |= {"offset": row["offset"], "epoch": row["epoch"]}
        if row["headers"]:
            record["headers"] = [
                [header["key"], None if header["value"] is None else encode_bytes(bytes(header["value"]))]
                for header in row["headers"]
            ]
        if row["tombstone"]:
            record["tombstone"] = True
        yield record
