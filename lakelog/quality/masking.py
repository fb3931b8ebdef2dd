"""Keep out of the quarantine what a source's ``select`` or transform drops or changes, such as a hashed column.

The ``raw`` of such an invalid record is its place in the source, with the values that the mapping could produce. Under
``quarantine.raw=input``, it is the record's input.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from lakelog.ingest.files.file_order import format_file_path
from lakelog.ingest.request import Request
from lakelog.ingest.staging.invalid_records import read_line_numbers
from lakelog.ingest.staging.screening import Screening
from lakelog.latest.erasure.erased import HASH_JSON_OPTIONS
from lakelog.model.mapping import RowMapping
from lakelog.model.records import list_flat_columns
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame

# The end of a problem's reason, which quotes the input.
QUOTED_INPUT = r"(?s)(,? but is|,? got|(?<=cannot be read):) .*"


def hides_input(log: TopicLog, mapping: RowMapping) -> bool:
    """Return whether a topic may leave out or transform some of its input. Renaming columns hides nothing."""
    if log.config.text("unknown.columns") == "ignore":
        return True
    return not mapping.keeps_all_columns or bool(mapping.excluded or mapping.computed)


def mask_input(log: TopicLog, rows: DataFrame, request: Request, screened: Screening) -> DataFrame:
    """Replace the input in the ``raw`` and the ``problem`` of the records to quarantine."""
    columns = [
        (F.col(side)[field] if field else F.col(side)).alias(name)
        for name, side, field in list_flat_columns(log.types.key, log.types.value)
    ]
    mapped = F.to_json(
        F.struct(_select_place(request, screened), F.struct(*columns).alias("mapped")), HASH_JSON_OPTIONS
    )
    return rows.withColumns(
        {"raw": F.when(F.col("raw").isNotNull(), mapped), "problem": F.regexp_replace("problem", QUOTED_INPUT, "")}
    )


def _select_place(request: Request, screened: Screening) -> Column:
    """Select a record's ``offset``, ``line`` or ``row`` in its source, as an error would name it."""
    if request.offsets:
        return F.col("line").alias("offset")
    if request.numbered:
        return F.expr("nullif(line, 0) AS line")
    lines = {} if request.lines is None else read_line_numbers(request.lines)
    first_of_file: dict[str, int] = {}
    shifts = {}
    for (source, block, _), (base, _, _) in screened.positions.items():
        before, lowest = lines.get((source and format_file_path(source), block), (0, 0))
        shifts[f"{source or ''} {block}"] = before - lowest if lines else -first_of_file.setdefault(source, base)
    by_block = F.from_json(F.lit(json.dumps(shifts)), "map<string,bigint>")
    shift = F.element_at(by_block, F.expr("concat(coalesce(src, ''), ' ', block)"))
    return (F.col("line" if lines else "record") + shift + 1).alias("line" if lines else "row")
