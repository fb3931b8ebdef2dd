"""Find the hazards of an input's columns while it is staged, and report them with those that were found before."""

from __future__ import annotations

import difflib
import functools
import operator
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from lakelog.ingest.columns import build_names_sql, list_names
from lakelog.ingest.files.file_order import format_file_path
from lakelog.ingest.inputs.ignored_deletes import describe_ignored_deletes
from lakelog.ingest.inputs.tabular import flatten_type, get_column
from lakelog.ingest.request import DOUBTFUL_DELETE, DOUBTFUL_TEXT, IGNORED_VALUES, LEADING_ZEROS, MARKED_ROW, Request
from lakelog.ingest.staging.examples import find_affected
from lakelog.ingest.staging.missing_columns import describe_missing, find_losses
from lakelog.ingest.values.texts import is_number
from lakelog.model import soft_deletes
from lakelog.model.config import INFERRED
from lakelog.model.delete_signs import list_delete_words
from lakelog.model.hazards import MAX_EXAMPLES, Hazard, apply_policy, is_reported, locate_hazard
from lakelog.model.hints import cli_hint, configure_hint, locate_source_option
from lakelog.model.input_settings import (
    AMBIGUOUS_TEXT,
    EMPTY_ORDER,
    FLAGGED_ROW,
    HAZARD_POLICY,
    IGNORED_DELETE,
    MISSED_DELETE,
    MISSING_COLUMNS,
    NEW_DELETE_FLAG,
    RENAMED_COLUMN,
)
from lakelog.model.records import UNUSED_FIELD
from lakelog.model.spark_functions import F
from lakelog.model.text import choose_hint, format_count

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, Row

    from lakelog.model.topic_log import TopicLog

# The prefix of the bitmasks of absent value fields. Bit 0 of each is set if the record has no value at all.
MASK_PREFIX = "absent_mask_"
FIELDS_PER_MASK = 62
# The warning columns whose sentences are hazards, with their kinds.
DOUBTS = {DOUBTFUL_DELETE: MISSED_DELETE, DOUBTFUL_TEXT: AMBIGUOUS_TEXT, MARKED_ROW: IGNORED_DELETE}
# The warning columns that `check_hazards` reports, with examples.
HAZARD_COLUMNS = (*DOUBTS, IGNORED_VALUES)


def prepare_checks(log: TopicLog, request: Request) -> DataFrame:
    """Return a request's rows with the columns that `check_hazards` needs, or without any if the topic ignores hazards.

    Absent fields become bitmasks, which are NULL for explicit deletes.
    """
    if log.config.text(HAZARD_POLICY) == "ignore":
        return request.rows.drop(*DOUBTS, LEADING_ZEROS)
    rows = _mark_doubts(log, request)
    if not request.all_columns_expected or request.partial or "absent" not in rows.columns:
        return rows
    names = list_names("value", log.types.value)
    masks = []
    for number, start in enumerate(range(0, len(names), FIELDS_PER_MASK)):
        position = f"array_position({build_names_sql(names[start : start + FIELDS_PER_MASK])}, name)"
        bits = f"aggregate(absent, 0L, (mask, name) -> mask | shiftleft(1L, int({position})))"
        masks.append(
            "CASE WHEN tombstone OR problem IS NOT NULL THEN NULL WHEN size(absent) = 0 THEN 0L"
            f" ELSE {bits} & -2L | if(value IS NULL, 1L, 0L) END AS {MASK_PREFIX}{number}"
        )
    return rows.selectExpr("*", *masks)


def _mark_doubts(log: TopicLog, request: Request) -> DataFrame:
    """Return a request's rows with those of the `DOUBTS` that the topic reports and that would change a row."""
    rows = request.rows
    is_live = F.col("problem").isNull() & ~F.col("tombstone")
    if DOUBTFUL_TEXT in rows.columns:
        rows = rows.withColumn(DOUBTFUL_TEXT, F.when(is_live, F.col(DOUBTFUL_TEXT)))
    # The copy of a database or of a Kafka topic has the rows of its original, whatever they say.
    is_copy = request.changes is not None or request.mirrored is not None
    if request.reads_deletes or is_copy:
        rows = rows.drop(MARKED_ROW) if MARKED_ROW in rows.columns else rows
    elif (sentence := describe_ignored_deletes(log.types.value, ["value"])) is not None or MARKED_ROW in rows.columns:
        sentence = F.coalesce(get_column(rows, MARKED_ROW, "string"), F.lit(sentence))
        rows = rows.withColumn(MARKED_ROW, F.when(is_live & F.col("src").isNotNull(), sentence))
    unreported = [name for name, kind in DOUBTS.items() if not is_reported(log.config, kind)]
    return rows.drop(*unreported) if unreported else rows


def list_masks(rows: DataFrame) -> list[str]:
    """List the columns that `prepare_checks` added."""
    return [name for name in rows.columns if name.startswith(MASK_PREFIX)]


def check_hazards(
    log: TopicLog, request: Request, accepted: DataFrame, groups: Sequence[Row], of_rows: Mapping[Hazard, int]
) -> dict[str, int]:
    """Return the warnings for a staged request. Each group has the bitwise AND and the count of each mask.

    ``accepted`` are the rows to write. ``of_rows`` are the hazards of single rows, from `row_hazards.confirm_suspects`.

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
    notices: dict[str, int] = {}
    is_files = any(group["src"] for group in groups) and request.changes is None and not request.offsets
    if is_files:
        hazards |= dict.fromkeys(_describe_new_flags(request.new_columns), 0)
    for group in groups:
        for name in DOUBTS:
            sentence = group.asDict().get(name)
            if sentence in hazards:
                hazards[sentence] += group["all"]
            elif sentence:
                file = format_file_path(group["src"] or "") if is_files else ""
                # One sentence may quote each of many values, so only the first few get a query.
                shown = accepted if len(hazards) < MAX_EXAMPLES else None
                hazards[_describe_doubt(name, sentence, file, shown)] = group["all"]
        if sentence := group.asDict().get(IGNORED_VALUES):
            hazards[_describe_flagged(log, sentence, accepted)] = hazards.get(sentence, 0) + group["all"]
    for mask in dict.fromkeys(filter(None, masks.values())):
        sources = [source for source in masks if masks[source] == mask]
        file = format_file_path(sources[0] or "")
        subject = file or "The input"
        if len(sources) > 1:
            subject += f" (like {format_count(len(sources) - 1, 'other file')})"
        absent = [name for bit, name in enumerate(names, 1) if mask >> bit & 1]
        # An earlier file of the batch may have filled a column that the topic's rows do not use.
        always = functools.reduce(operator.and_, list(masks.values())[: list(masks).index(sources[-1])], mask)
        unused = request.find_unused_columns([name for bit, name in enumerate(names, 1) if always >> bit & 1])
        absent = [name for name in absent if name not in unused]
        # A column that a later file of the batch adds has no values to lose.
        missing = [name for name in absent if name not in request.new_columns]
        found = describe_missing(log, subject, missing, log.rule.columns, only_keys=bool(mask & 1))
        if is_files and not mask & 1 and is_reported(log.config, RENAMED_COLUMN):
            found = _describe_rename(log, request, subject, absent) or found
        count = sum(counts[source] for source in sources)
        for hazard in found:
            if not is_reported(log.config, hazard.kind):
                continue
            if confirmed := _confirm_missing(log, request, locate_hazard(hazard, file), accepted, sources):
                if request.changes is not None and missing:
                    confirmed.fix += _advise_rename(missing, names)
                hazards[confirmed] = count
            elif request.changes is not None and missing:
                notices[hazard + _advise_rename(missing, names)] = count
            else:
                notices[str(hazard)] = count
    return notices | apply_policy(log, add_row_hazards(log, hazards, of_rows))


def _describe_doubt(column: str, sentence: str, file: str, rows: DataFrame | None) -> Hazard:
    """Return the hazard of a sentence in one of the `DOUBTS`, with examples from ``rows``."""
    hazard = Hazard(sentence, kind=DOUBTS[column], file=file)
    if rows is not None:
        hazard.examples = find_affected(rows.filter(F.col(column) == sentence).select("key")).examples
    return hazard


def _describe_flagged(log: TopicLog, sentence: str, accepted: DataFrame) -> Hazard:
    """Return the hazard of flagged rows in a topic that has not chosen their values."""
    follow = configure_hint(log.name, soft_deletes.VALUES, soft_deletes.SOURCE)
    return Hazard(
        sentence,
        kind=FLAGGED_ROW,
        fix=f"To publish them as they arrive, run {follow}. To keep the old values, set it to {soft_deletes.STORED}.",
        examples=find_affected(accepted.filter(F.col(IGNORED_VALUES).isNotNull()).select("key")).examples,
        always_stops=True,
    )


def _confirm_missing(
    log: TopicLog, request: Request, hazard: Hazard, accepted: DataFrame, sources: Sequence[str | None]
) -> Hazard | None:
    """Return the hazard of the columns that some files lack, with its examples, or None if no row loses by it."""
    if hazard.kind == MISSING_COLUMNS and request.omits_nulls:
        return None
    if hazard.kind == RENAMED_COLUMN or request.read_known_keys is None:
        return hazard
    is_in_files = F.coalesce("src", F.lit("")).isin([source or "" for source in sources])
    lacking = accepted.filter(is_in_files & F.col(f"{MASK_PREFIX}0").isNotNull())
    losses = find_losses(log, hazard, lacking, accepted, request.read_known_keys)
    if losses is None:
        return hazard
    hazard.examples = losses.examples
    return hazard if losses.count else None


def add_row_hazards(log: TopicLog, hazards: Mapping[Hazard, int], of_rows: Mapping[Hazard, int]) -> dict[Hazard, int]:
    """Combine the hazards of an input and of its rows. If the ordering column is missing, it is not also empty."""
    lacks_order = any(name in log.rule.columns for hazard in hazards for name in hazard.columns)
    return {
        **hazards,
        **{item: count for item, count in of_rows.items() if not lacks_order or item.kind != EMPTY_ORDER},
    }


def _describe_rename(log: TopicLog, request: Request, subject: str, absent: Sequence[str]) -> list[Hazard]:
    """Describe a file that has a new column in place of a known one. Loading it would split the values between both."""
    types = {name: kind.simpleString() for name, kind in flatten_type("value", log.types.value).items()}

    def classify(name: str) -> str:
        # A CSV column has no type of its own, and JSON writes times as text.
        if request.numbered or types[name].startswith(("date", "timestamp")):
            return "string"
        return "number" if is_number(types[name]) else types[name].partition("<")[0]

    new = [name for name in request.new_columns if name not in absent]
    old = [name for name in absent if name not in (*request.new_columns, UNUSED_FIELD)]
    if set(map(classify, new)).isdisjoint(map(classify, old)):
        return []
    sentence = (
        f"{subject} has no column {', '.join(old[:10])}, but is the first to have {', '.join(new[:10])}, which looks"
        " like a renaming."
    )
    return [
        Hazard(sentence, kind=RENAMED_COLUMN, fix=f"If nothing was renamed, {_advise_declaration(new)}", columns=old)
    ]


def _describe_new_flags(new_columns: Sequence[str]) -> list[Hazard]:
    return [
        Hazard(
            f"The new column {name} may mark deletes, but its rows stay live.",
            kind=NEW_DELETE_FLAG,
            fix=f"If it does, set {locate_source_option('delete_when')}. Otherwise {_advise_declaration([name])}",
        )
        for name in new_columns
        if list_delete_words(name)
    ]


def _advise_declaration(names: Sequence[str]) -> str:
    how = choose_hint("with configure()", f"in lakelog.toml, and run {cli_hint('apply')}")
    return f"add {','.join(names)} to the topic's setting {INFERRED} {how}."


def _advise_rename(missing: Sequence[str], names: Sequence[str]) -> str:
    """Give the mapping for a column that was renamed. ``unknown.columns=add`` has already added its new name."""
    old = missing[0]
    present = [name for name in names if name not in missing]
    (new,) = difflib.get_close_matches(old, present, n=1, cutoff=0.5) or ["NEW_NAME"]
    return f" {advise_on_rename(old, new)}"


def advise_on_rename(old: str, new: str) -> str:
    """Give the mapping that keeps a renamed column of a change stream under its old name."""
    return f'If the source renamed it, select "* EXCEPT ({new}), coalesce({new}, {old}) AS {old}".'
