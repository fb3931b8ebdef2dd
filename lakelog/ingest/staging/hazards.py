"""Detect valid input that probably damages data, and apply the topic's ``input.hazards`` setting."""

from __future__ import annotations

import difflib
from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING

from lakelog.errors import InvalidRequest
from lakelog.ingest.columns import build_names_sql, list_names
from lakelog.ingest.files.file_order import format_file_path
from lakelog.ingest.request import DOUBTFUL_DELETE, LEADING_ZEROS, Request
from lakelog.model.config import TopicConfig
from lakelog.model.records import UNUSED_FIELD
from lakelog.model.text import format_count

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, Row

    from lakelog.model.topic_log import TopicLog

SETTING = "input.hazards"
# The prefix of the bitmasks of absent value fields. Bit 0 of each is set if the record has no value at all.
MASK_PREFIX, FIELDS_PER_MASK = "absent_mask_", 62


class MissingColumns(str):
    """The description of value columns that an input lacks. JSON writers that omit nulls cause that all the time."""


def prepare_checks(log: TopicLog, request: Request) -> DataFrame:
    """Return a request's rows with the columns that `check_hazards` needs, or without any if the topic ignores hazards.

    Absent fields become bitmasks, which are NULL for explicit deletes.
    """
    if log.config.text(SETTING) == "ignore":
        return request.rows.drop(DOUBTFUL_DELETE, LEADING_ZEROS)
    if not request.all_columns_expected or request.partial or "absent" not in request.rows.columns:
        return request.rows
    names, masks = list_names("value", log.types.value), []
    for number, start in enumerate(range(0, len(names), FIELDS_PER_MASK)):
        position = f"array_position({build_names_sql(names[start : start + FIELDS_PER_MASK])}, name)"
        bits = f"aggregate(absent, 0L, (mask, name) -> mask | shiftleft(1L, int({position})))"
        masks.append(
            "CASE WHEN tombstone OR problem IS NOT NULL THEN NULL WHEN size(absent) = 0 THEN 0L"
            f" ELSE {bits} & -2L | if(value IS NULL, 1L, 0L) END AS {MASK_PREFIX}{number}"
        )
    return request.rows.selectExpr("*", *masks)


def list_masks(rows: DataFrame) -> list[str]:
    """List the columns that `prepare_checks` added."""
    return [name for name in rows.columns if name.startswith(MASK_PREFIX)]


def check_hazards(log: TopicLog, request: Request, groups: Sequence[Row]) -> dict[str, int]:
    """Return the warnings for a staged request. Each group has the bitwise AND and the count of each mask.

    Raises:
        InvalidRequest: There is a hazard, and the topic rejects those.
    """
    names = list_names("value", log.types.value)
    masks: dict[str | None, int] = {}
    counts: dict[str | None, int] = {}
    for group in groups:
        parts = [part for name, part in group.asDict().items() if name.startswith(MASK_PREFIX)]
        if parts and parts[0][1]:
            mask = parts[0][0] & 1 | sum((bits & -2) << FIELDS_PER_MASK * at for at, (bits, _) in enumerate(parts))
            masks[group["src"]] = masks.get(group["src"], mask) & mask
            counts[group["src"]] = counts.get(group["src"], 0) + parts[0][1]
    hazards = dict.fromkeys(request.hazards, 0)
    for group in groups:
        if sentence := group.asDict().get(DOUBTFUL_DELETE):
            hazards[sentence] = hazards.get(sentence, 0) + group["all"]
    for mask in dict.fromkeys(filter(None, masks.values())):
        sources = [source for source in masks if masks[source] == mask]
        subject = format_file_path(sources[0]) if sources[0] else "The input"
        if len(sources) > 1:
            subject += f" (like {format_count(len(sources) - 1, 'other file')})"
        missing = [name for bit, name in enumerate(names, 1) if mask >> bit & 1]
        for sentence in describe_missing(subject, missing, log.rule.columns, only_keys=bool(mask & 1)):
            if request.changes is not None and missing and not mask & 1:
                sentence = type(sentence)(sentence + _advise_rename(missing, names))
            hazards[sentence] = sum(counts[source] for source in sources)
    return apply_policy(log.config, hazards)


def _advise_rename(missing: Sequence[str], names: Sequence[str]) -> str:
    """Give the mapping for a column that was renamed. ``unknown.columns=add`` has already added its new name."""
    old, present = missing[0], [name for name in names if name not in missing]
    (new,) = difflib.get_close_matches(old, present, n=1, cutoff=0.5) or ["NEW_NAME"]
    return f' If the source renamed it, select "* EXCEPT ({new}), coalesce({new}, {old}) AS {old}".'


def describe_missing(subject: str, missing: Sequence[str], ordering: Collection[str], *, only_keys: bool) -> list[str]:
    """Describe the effect of the value columns that a whole file or DataFrame lacks."""
    if only_keys:
        return [f"{subject} has keys but no values, which deletes those keys. If you mean to, set the tombstone flag."]
    sentences = []
    if names := [name for name in missing if name in ordering]:
        sentences.append(
            f"{subject} has no ordering column {', '.join(names)}, so its updates lose to rows that have one."
        )
    if names := [name for name in missing if name not in ordering and name != UNUSED_FIELD]:
        listed = ", ".join(names[:10]) + (f" and {len(names) - 10} more" if len(names) > 10 else "")
        sentences.append(MissingColumns(f"{subject} has no column {listed}, so NULL replaces the current values."))
    return sentences


def apply_policy(config: TopicConfig, hazards: Mapping[str, int]) -> dict[str, int]:
    """Return the hazards to report as warnings, or raise `InvalidRequest` if the topic rejects them."""
    policy = config.text(SETTING)
    rejected = [hazard for hazard in hazards if policy == "fail" or not isinstance(hazard, MissingColumns)]
    if rejected and policy.startswith("fail"):
        is_missing = all(isinstance(hazard, MissingColumns) for hazard in rejected)
        raise InvalidRequest(
            f"{' '.join(rejected)} Nothing was written. Correct the input, or set"
            f" {SETTING}={'fail_except_missing' if is_missing else 'warn'} to accept it.",
            hazards=list(map(str, rejected)),
        )
    return {} if policy == "ignore" else {str(hazard): count for hazard, count in hazards.items()}
