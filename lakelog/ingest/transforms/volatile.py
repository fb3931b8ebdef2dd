"""Find the columns that a transform or ``select`` takes from the clock or from chance, by evaluating it twice.

Each result maps such a column to its reason in `metadata.ignored_columns`.
"""

from __future__ import annotations

import contextlib
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from lakelog.errors import InvalidRequest
from lakelog.ingest.columns import clean_name, fold_name, is_struct, list_names
from lakelog.ingest.inputs.mapping import parse_known_columns
from lakelog.ingest.inputs.tabular import TabularInput
from lakelog.ingest.request import RecordSource
from lakelog.ingest.transforms.applying import TransformedInput, use_settings
from lakelog.ingest.transforms.clock_columns import trace_clock
from lakelog.ingest.transforms.failures import translate_evaluation_errors
from lakelog.metadata.ignored_columns import CLOCK, VOLATILE
from lakelog.model.mapping import RowMapping, parse_output_name
from lakelog.model.names import quote_identifier
from lakelog.model.records import Types
from lakelog.model.sql_tokens import Edit, apply_edits, tokenize
from lakelog.storage import frames, session_conf

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

SAMPLE_ROWS = 1000
# What to add to each SQL function that reads the clock, so that every part of its result changes.
LATER = "INTERVAL '400 01:01:01.5' DAY TO SECOND"
CLOCK_SHIFTS = {
    **dict.fromkeys(("CURRENT_TIMESTAMP", "NOW", "LOCALTIMESTAMP"), LATER),
    **dict.fromkeys(("CURRENT_DATE", "CURDATE"), "400"),
    "UNIX_TIMESTAMP": "34563661",
}
SERIAL_SHIFTS = {"MONOTONICALLY_INCREASING_ID": "1"}
# The functions that SQL calls without parentheses.
KEYWORDS = ("CURRENT_TIMESTAMP", "CURRENT_DATE")
# A digest of each value of each row, or None for NULL.
Digests = Sequence[Sequence[int | None]]


def find_volatile_columns(
    opened: TabularInput | RecordSource, mapping: RowMapping, types: Types, ordering: Collection[str] = ()
) -> dict[str, str] | None:
    """Find the volatile value columns of a topic's input, or return None if it has no row that could show them.

    Cost: up to three small Spark queries, and a wait of up to a second.
    """
    if isinstance(opened, TransformedInput):
        found = examine_transform(opened, mapping, list_names("key", types.key), ordering)
    elif (selected := _examine_select(opened, mapping, types)) is None:
        return None
    else:
        found = selected
    reasons = {fold_name(name): reason for name, reason in found.items()}
    return {name: reasons[fold_name(name)] for name in list_names("value", types.value) if fold_name(name) in reasons}


def examine_transform(
    opened: TransformedInput, mapping: RowMapping, keys: Collection[str], ordering: Collection[str] = ()
) -> dict[str, str]:
    """Find the volatile columns that a transform and the ``select`` after it produce."""
    from pyspark.errors import PySparkException

    sample = opened.sample()

    def examine(*select: str) -> dict[str, str]:
        def apply_select(result: DataFrame) -> DataFrame:
            return result.selectExpr(*select) if select else result

        def call_on_old_delivery(rows: DataFrame) -> DataFrame | None:
            result = opened.call_on_old_delivery(rows)
            return None if result is None else apply_select(result)

        with translate_evaluation_errors(opened.transform, None), use_settings(sample.sparkSession, {}):
            return find_volatile_results(
                lambda rows: apply_select(opened.call_on(rows)), sample, keys, ordering, call_on_old_delivery
            )

    # A named column overrides the one from ``*``.
    select = sorted(mapping.select, key=lambda item: not item.startswith("*"))
    if select:
        # It may read a column that only a load adds, or rely on ``where``.
        with contextlib.suppress(PySparkException, InvalidRequest):
            return examine(*select)
    results: dict[str, str] = {}
    # The function has accepted the whole delivery, but may reject a part of it.
    with contextlib.suppress(InvalidRequest):
        results = examine()
    return {name: results.get(name, VOLATILE) for name in mapping.trace_volatile(results)}


def find_volatile_results(
    call: Callable[[DataFrame], DataFrame],
    rows: DataFrame,
    keys: Collection[str] = (),
    ordering: Collection[str] = (),
    call_on_old_delivery: Callable[[DataFrame], DataFrame | None] = lambda rows: None,
) -> dict[str, str]:
    """Find the columns of a function's result that would differ in another run on the same rows.

    The function gets one row of each key, so that a choice among the rows of a key does not look random. No key is
    reported, nor a column that repeats the values of an input column. An ordering column is reported only if it has
    changed between the two calls, or is nothing but the clock.

    Today's date in the query counts as the clock, unless it is gone when the function is told of an old delivery.
    """
    folded_keys = set(map(fold_name, keys))
    input_keys = [name for name in rows.columns if fold_name(name) in folded_keys]
    rows = rows.limit(SAMPLE_ROWS)
    if input_keys and len(input_keys) == len(folded_keys):
        rows = rows.dropDuplicates(input_keys)
    with session_conf.run_foreign_query(rows.sparkSession):
        rows = frames.checkpoint_lazily(rows.coalesce(1))
        inputs = [set(values) for values in zip(*_collect_digests(rows), strict=True)]
        result = call(rows)
        first = _collect_digests(result)
        _await_next_second()
        second = _collect_digests(call(rows))
        old = call_on_old_delivery(rows)
    # Of two columns with the same name, the later one counts.
    positions = {clean_name(name): index for index, name in enumerate(result.columns)}
    key_positions = [index for name, index in positions.items() if fold_name(name) in folded_keys]
    changed = _find_changed(first, second, key_positions)
    traced = trace_clock(old if old is not None and old.columns == result.columns else result)

    def is_volatile(name: str, index: int) -> bool:
        if index in traced.pure_clocks or index in traced.serials:
            return True
        values = {row[index] for row in (*first, *second)} - {None}
        if values and any(values <= column for column in inputs):
            return False
        return index in changed or (index in traced.clocks and fold_name(name) not in map(fold_name, ordering))

    return {
        name: CLOCK if index in traced.clocks else VOLATILE
        for name, index in positions.items()
        if index not in key_positions and is_volatile(name, index)
    }


def reads_clock(sql: str) -> bool:
    """Return whether a SQL expression calls a function that reads the clock."""
    return _shift_calls(sql, CLOCK_SHIFTS) != sql


def _examine_select(opened: TabularInput | RecordSource, mapping: RowMapping, types: Types) -> dict[str, str] | None:
    """Evaluate ``select`` as a load does, and then again with the clock set forward."""
    items = {fold_name(parse_output_name(item)): item for item in mapping.select}
    names = [name for name in list_names("value", types.value) if fold_name(name) in items]
    prefix = "value." if is_struct(types.value) else ""

    def evaluate(select: Sequence[str]) -> Digests:
        records = parse_known_columns(opened, replace(mapping, select=tuple(select)), types)
        upserts = records.filter("problem IS NULL AND value IS NOT NULL AND NOT tombstone")
        return _collect_digests(upserts.selectExpr("key", *[prefix + quote_identifier(name) for name in names]))

    if not (first := evaluate(mapping.select)):
        return None
    second = evaluate([_shift_calls(item, CLOCK_SHIFTS | SERIAL_SHIFTS) for item in mapping.select])
    changed = _find_changed(first, second, [0])

    def choose_reason(item: str) -> str:
        return CLOCK if any(map(reads_clock, [*mapping.list_earlier(item, ()), item])) else VOLATILE

    return {name: choose_reason(items[fold_name(name)]) for index, name in enumerate(names, 1) if index in changed}


def _shift_calls(sql: str, shifts: Mapping[str, str]) -> str:
    """Add something to the result of each call without arguments of the named functions."""
    tokens = tokenize(sql)
    edits = []
    for index, token in enumerate(tokens):
        has_parentheses = [later.text for later in tokens[index + 1 : index + 3]] == ["(", ")"]
        is_keyword = token.word in KEYWORDS and (not index or tokens[index - 1].word != "AS")
        if token.word in shifts and (has_parentheses or is_keyword):
            end = tokens[index + 2].end if has_parentheses else token.end
            edits.append(Edit(token.start, end, f"({token.text}() + {shifts[token.word]})"))
    return apply_edits(sql, edits)


def _collect_digests(rows: DataFrame) -> Digests:
    names = [f"c{index}" for index in range(len(rows.columns))]
    digests = [f"if({name} IS NULL, NULL, xxhash64(string({name}))) AS {name}" for name in names]
    return rows.toDF(*names).limit(SAMPLE_ROWS).selectExpr(*digests).collect()


def _find_changed(first: Digests, second: Digests, keys: Sequence[int]) -> set[int]:
    """Find the positions of the columns in which some key has other values, but as many rows, in the second result."""

    def group(rows: Digests) -> dict[Any, list[Sequence[int | None]]]:
        groups = defaultdict(list)
        for row in rows:
            groups[tuple(row[index] for index in keys)].append(row)
        return groups

    later = group(second)
    return {
        index
        for key, rows in group(first).items()
        if len(rows) == len(later.get(key, ()))
        for index in range(len(rows[0]))
        if Counter(row[index] for row in rows) != Counter(row[index] for row in later[key])
    }


def _await_next_second() -> None:
    """Wait until a function that reads the system's clock in whole seconds gets another value."""
    time.sleep(1 - time.time() % 1)  # noqa: TID251
