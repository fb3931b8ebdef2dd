"""Columns that a sender has renamed: apply ``column.aliases`` to JSON, and propose that setting after an error."""

from __future__ import annotations

import contextlib
import difflib
import itertools
import json
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.errors import InvalidRecords, InvalidRequest, LakelogError, extend_message
from lakelog.ingest.columns import SEPARATORS, fold_name, is_index, is_struct, list_awaited
from lakelog.ingest.inputs.json_lines import JsonLines
from lakelog.ingest.inputs.tabular import ASSIGNED_COLUMNS, TabularInput, flatten_types
from lakelog.ingest.limits import MAX_COLUMNS, MAX_NESTING, drop_if_too_deep
from lakelog.ingest.options import format_option
from lakelog.model.config import INFERRED
from lakelog.model.hints import configure_hint
from lakelog.model.input_settings import ALIASES, format_aliases, parse_aliases
from lakelog.model.mapping import RowMapping, find_references
from lakelog.model.problems import WRONG_FIELDS
from lakelog.model.records import FLAT_FIELDS, UNUSED_FIELD
from lakelog.model.spark_functions import F

if TYPE_CHECKING:
    from lakelog.ingest.request import RecordSource
    from lakelog.model.topic_log import TopicLog

# Java patterns for a piece of JSON: a string, text without structure, or a whole array or object. They never backtrack.
FLAT_PIECE = r'"[^"\\]*+(?:\\.[^"\\]*+)*+"|[^\[\]{}"]++'
PIECE = rf"(?:{FLAT_PIECE}|[\[{{]" * MAX_NESTING + f"(?:{FLAT_PIECE})" + r"*+[\]}])" * MAX_NESTING
# Names that are this similar are paired wherever they are. The others are paired by position.
MIN_SIMILARITY = 0.65
MAX_PROPOSED = 100


def rename_fields(lines: JsonLines, aliases: Mapping[str, str]) -> JsonLines:
    """Rename the top-level fields of JSON objects in their text, which keeps every value exactly as it is."""
    rows = lines.origin.rows
    text = F.col("text")
    for alias, column in aliases.items():
        spellings = (alias, fold_name(alias), json.dumps(alias)[1:-1])
        names = [f"(?:_|{SEPARATORS})".join(map(re.escape, name.split("_"))) for name in dict.fromkeys(spellings)]
        field = rf'(?iu:"(?:{SEPARATORS})?(?:{"|".join(names)})(?:{SEPARATORS})?"\s*:)'
        replacement = "$1" + re.sub(r"[\\$]", r"\\\g<0>", json.dumps(column, ensure_ascii=False)) + ":"
        renamed = F.regexp_replace(text, rf"\A(\s*\{{(?:(?!{field}){PIECE})*+){field}", replacement)
        rows = rows.withColumn("text", F.when(text.rlike(field) & F.is_valid_utf8(text), renamed).otherwise(text))
    return replace(lines, origin=replace(lines.origin, rows=rows))


def pair_names(expected: Sequence[str], found: Sequence[str], others: Collection[str] = ()) -> dict[str, str]:
    """Guess which missing column each unknown one replaces. ``others`` are neither expected nor unknown."""
    places = {fold_name(name): index for index, name in enumerate(found)}
    known = {"", *map(fold_name, (*expected, *others))}
    missing = [name for name in expected if fold_name(name) not in places][:MAX_PROPOSED]
    unknown = [name for name in places if name not in known][:MAX_PROPOSED]

    def rank(pair: tuple[str, str]) -> tuple[float, int]:
        new, old = pair
        similarity = difflib.SequenceMatcher(None, new, fold_name(old)).ratio()
        return -similarity if similarity >= MIN_SIMILARITY else 0, abs(places[new] - expected.index(old))

    pairs: dict[str, str] = {}
    for new, old in sorted(itertools.product(unknown, missing), key=rank):
        if new not in pairs and old not in pairs.values():
            pairs[new] = old
    return {new: pairs[new] for new in unknown if new in pairs}


@contextlib.contextmanager
def advise_on_renames(log: TopicLog, source: TabularInput | RecordSource, mapping: RowMapping) -> Iterator[None]:
    """Add the command that accepts both names to an error about columns. For JSON, that takes one Spark job."""
    try:
        yield
    except InvalidRecords as error:
        if any(problem.get("kind") == WRONG_FIELDS for problem in error.problems):
            _add_advice(error, log, source, mapping)
        raise
    except InvalidRequest as error:
        if "columns" in error.details:
            _add_advice(error, log, source, mapping)
        raise


def _add_advice(error: LakelogError, log: TopicLog, source: TabularInput | RecordSource, mapping: RowMapping) -> None:
    expected = [name for name in mapping.trace_columns(flatten_types(log.types)) if name != UNUSED_FIELD]
    others = [*FLAT_FIELDS, *ASSIGNED_COLUMNS, *list_awaited(log.types.value, log.config.names(INFERRED))]
    others += [path[0] for path in find_references(*mapping.expressions)]
    pairs: dict[str, str] = {}
    for names in _list_layouts(source):
        if "key" in names and ("value" in names or not is_struct(log.types.key)):
            continue
        if not set(map(fold_name, names)).isdisjoint(map(fold_name, expected)):
            pairs = pair_names(expected, [name for name in names if not is_index(name)], others) | pairs
        elif isinstance(source, JsonLines) and not source.origin.held:
            option = format_option("record_path", "NAME")
            extend_message(error, after=f"If the records are an array inside that object, name it with {option}.")
            return
    if pairs:
        aliases = format_aliases(parse_aliases(log.config.text(ALIASES)) | pairs)
        renamings = " and ".join(f"{old} is now called {new}" for new, old in pairs.items())
        command = configure_hint(log.name, ALIASES, aliases)
        # It comes first, because the commands that accept the input as it is would split the column's values.
        extend_message(error, first_fix=f"If {renamings}, accept both names from now on with {command}.")
        error.details = {**error.details, "aliases": aliases}


def _list_layouts(source: TabularInput | RecordSource) -> list[list[str]]:
    """List the columns of a table, or those of each JSON file, in their order. Messages have none."""
    if isinstance(source, TabularInput):
        return [list(source.columns)]
    if not isinstance(source, JsonLines):
        return []
    fields = source.origin.rows.select("src", F.posexplode(F.json_object_keys(drop_if_too_deep("text"))))
    places = fields.groupBy("src", "col").agg(F.max("pos").alias("pos"))
    names = F.slice(F.sort_array(F.collect_list(F.struct("pos", "col")))["col"], 1, MAX_COLUMNS)
    return [row[1] for row in sorted(places.groupBy("src").agg(names).collect())]
