"""Apply ``delete_when``, ``where`` and ``select`` to the input of an append, in that order."""

from __future__ import annotations

import contextlib
import difflib
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest, LakelogError
from lakelog.ingest.columns import build_names_sql, fold_name, match_names
from lakelog.ingest.files.csv import OTHER_WIDTH
from lakelog.ingest.files.detection import DMS_OPERATION
from lakelog.ingest.inputs import flagged, nested
from lakelog.ingest.inputs.feed_rows import drop_outdated_rows
from lakelog.ingest.inputs.flagged import OwnFlag
from lakelog.ingest.inputs.flattening import decode_records, expand_structs, flatten_records, infer_input
from lakelog.ingest.inputs.json_lines import JsonLines
from lakelog.ingest.inputs.origin_columns import add_origin_columns, restrict_inference
from lakelog.ingest.inputs.tabular import (
    ABSENT,
    BLOCK,
    CORRUPT,
    EXTRA,
    INTERNAL,
    IS_UPDATE,
    LINE,
    NO_VALUE,
    PROBLEM,
    ROW_ORDER,
    SRC,
    TabularInput,
    flatten_type,
    flatten_types,
    get_column,
)
from lakelog.ingest.messages.kafka import KafkaRecords
from lakelog.ingest.messages.text_keys import OTHER_KEY_WARNING, decode_text_key
from lakelog.ingest.options import ValueFormats
from lakelog.ingest.request import DOUBTFUL_DELETE, RecordSource
from lakelog.ingest.values.conversion import convert_column
from lakelog.ingest.values.numbers import INTEGERS
from lakelog.model.change_feeds import find_feed
from lakelog.model.changes import UNAVAILABLE
from lakelog.model.delete_signs import (
    NO_TIME,
    is_deleted_name,
    is_deletion_time,
    list_delete_words,
    quote_column,
    tests_for_one,
)
from lakelog.model.mapping import (
    DMS,
    DMS_FULL_LOAD,
    RowMapping,
    find_references,
    parse_lift,
    parse_output_name,
    parse_rename,
    split_conjuncts,
)
from lakelog.model.names import quote_identifier, quote_literal
from lakelog.model.records import FLAT_FIELDS, Types
from lakelog.model.spark_functions import F
from lakelog.model.widening import add_fields, build_struct, widen_column
from lakelog.storage import frames
from lakelog.storage.error_conditions import has_condition
from lakelog.storage.errors import INVALID_VALUE, summarize_error
from lakelog.storage.workarounds.variables import analyze_with_variables

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame
    from pyspark.sql.types import DataType, StructField, StructType


def apply_mapping(
    source: TabularInput | RecordSource,
    mapping: RowMapping,
    types: Types,
    *,
    raw: bool,
    ignore_unknown: bool,
    own_flag: OwnFlag | None = None,
) -> TabularInput:
    """Map the input to flat columns for a topic. With ``own_flag``, also apply `flagged.mark_rows`.

    Runs one Spark job for JSON and messages, a second for JSON with ``where``, and none for other input.

    Raises:
        InvalidRequest: An expression is invalid for this input.
    """
    seen = None
    is_filtered = False
    if not isinstance(source, TabularInput):
        if mapping.preset == DMS:
            raise InvalidRequest("The dms preset reads Parquet, CSV and tables, not JSON.", effect=NOTHING_WRITTEN)
        seen = infer_input(restrict_inference(source, mapping), mapping, types)
        if isinstance(source, JsonLines) and mapping.where:
            source, mapping, seen = _filter_lines(source, mapping, types, seen)
            is_filtered = True
    table, hidden = _apply_conditions(
        source, mapping, types, seen, raw=raw, ignore_unknown=ignore_unknown, is_filtered=is_filtered, own_flag=own_flag
    )
    targets = flatten_types(types)
    reads_deletes = bool(mapping.delete_when or mapping.preset)
    if not reads_deletes and (mapping.excluded or not mapping.keeps_all_columns):
        table = table.keep_delete_marks()
    table = _select_columns(table, mapping, hidden, targets)
    table = expand_structs(table, tuple(side for side in ("key", "value") if side not in targets))
    # An expression may be nondeterministic, so the rows have to be evaluated exactly once.
    origin = replace(table.origin, repeatable=False, reads_deletes=reads_deletes)
    return replace(table, origin=origin, mapped=True)


def parse_known_columns(source: TabularInput | RecordSource, mapping: RowMapping, types: Types) -> DataFrame:
    """Return the rows of the request that an append would make, ignoring the columns that the topic lacks."""
    if mapping.transforms:
        source = apply_mapping(source, mapping, types, raw=False, ignore_unknown=True)
    return source.request(types, ignore_unknown=True).rows


def _filter_lines(
    source: JsonLines, mapping: RowMapping, types: Types, seen: Types
) -> tuple[JsonLines, RowMapping, Types]:
    """Apply ``where`` before the other fields are typed, so that skipped rows, often of other tables, do not count.

    Returns:
        The remaining lines, the mapping to apply to them, and their types.
    """
    from pyspark.sql.types import NullType

    references = find_references(mapping.where, mapping.delete_when, *FLAT_FIELDS)
    read = nested.keep_paths(seen.value, [tuple(map(str.lower, path)) for path in references])
    table, _ = _apply_conditions(replace(source, keep_text=True), mapping, types, Types(seen.key, read), probing=True)
    names = {SRC: "src", BLOCK: "block", LINE: "line", f"{EXTRA}text": "text"}
    lines = table.rows.select(*[F.col(column).alias(name) for column, name in names.items()])
    source = replace(source, origin=replace(source.origin, rows=lines))
    left = infer_input(source, mapping, types)
    if isinstance(left.key, NullType) and isinstance(left.value, NullType):
        # At most unreadable lines are left, and the expressions have no fields to refer to.
        return source, RowMapping(partial=mapping.partial), left
    return source, mapping, Types(add_fields(left.key, seen.key), add_fields(left.value, read))


def _apply_conditions(
    source: TabularInput | RecordSource,
    mapping: RowMapping,
    types: Types,
    seen: Types | None,
    *,
    raw: bool = False,
    ignore_unknown: bool = True,
    is_filtered: bool = False,
    probing: bool = False,
    own_flag: OwnFlag | None = None,
) -> tuple[TabularInput, set[str]]:
    """Flatten the input, mark its deletes and filter it. Return it with the columns that ``*`` leaves out.

    ``is_filtered`` means that ``where`` was applied before. With ``probing``, only the conditions can be evaluated.
    """
    from pyspark.sql.types import BooleanType, NullType

    targets = flatten_types(types)
    declared = mapping.trace_columns(targets)
    placeholders: set[str] = set()
    origins: set[str] = set()
    if isinstance(source, TabularInput):
        table, auxiliary = flatten_records(source, mapping, types)
    else:
        assert seen is not None
        records = decode_records(source, mapping, types, seen, raw=raw, ignore_unknown=ignore_unknown)
        table, auxiliary = flatten_records(records, mapping, types)
        if isinstance(source, KafkaRecords) and (text_key := source.decoding.find_text_key(types.key)):
            table = _fill_from_text_key(table, mapping, text_key, targets)
        mapping = replace(mapping, select=()) if probing else mapping
        table, origins = add_origin_columns(table, mapping, targets)
        table, absent = _add_absent_fields(table, mapping, declared, targets)
        auxiliary |= absent | origins
        if table.origin.changes is not None:
            # In a change event that deletes a row, the value may be made up ('' or 0 for a NOT NULL column).
            placeholders = set(table.columns) - {
                *flatten_type("key", records.columns.get("key", NullType())),
                *FLAT_FIELDS,
                *(name for name in table.columns if name.startswith("__")),
            }
    aliases = match_names(table.columns, [*declared, *targets, *FLAT_FIELDS] if mapping.keeps_all_columns else declared)
    # Expressions ignore case, but not spaces. A name that they read with its spaces is matched after the mapping.
    referenced = _find_columns(table, *mapping.expressions)
    kept = {name for name in aliases if name in referenced and name.lower() != aliases[name].lower()}
    table = table.rename({name: alias for name, alias in aliases.items() if name not in kept})
    declared |= {name: declared[aliases[name]] for name in kept if aliases[name] in declared}
    if mapping.optional:
        table, lacking = _add_optional_columns(table, mapping, declared)
        auxiliary |= lacking
    earlier = [item for expression in mapping.computed for item in mapping.list_earlier(expression, table.columns)]
    read = _find_columns(table, mapping.where, mapping.delete_when, *mapping.computed, *earlier)
    formats = table.origin.formats
    table = _convert_columns(table, {name: declared[name] for name in read & table.text if name in declared}, formats)
    table = _convert_columns(table, {"_tombstone": BooleanType()}, formats)
    auxiliary |= _find_columns(table, mapping.where, mapping.delete_when)

    if mapping.preset == DMS:
        table = _apply_dms(table)
        auxiliary |= _find_columns(table, DMS_OPERATION)
    if mapping.delete_when:
        matches = _build_condition(table, "delete_when", mapping.delete_when)
        if own_flag is not None:
            table = _mark_whole_rows(table, mapping, _is_valid(table) & matches, has_placeholders=bool(placeholders))
        table = _mark_doubtful_deletes(_mark_deletes(table, matches), mapping.delete_when, matches)
        if own_flag is not None:
            table = flagged.mark_rows(table, mapping, types, own_flag, is_deleted=_is_valid(table) & matches)
        feed = find_feed(table.columns, among=_find_columns(table, mapping.delete_when))
        if feed and not probing:
            table = drop_outdated_rows(table, feed, _find_keys(table, mapping, types))
    if ABSENT in table.rows.columns and (table.origin.partial or UNAVAILABLE in table.origin.events):
        table = _reject_absent_operands(table, mapping)
    if mapping.where and not is_filtered:
        table = _filter_rows(table, mapping.where, placeholders, origins)
    return table, auxiliary - {*targets, *kept, *FLAT_FIELDS}


def _fill_from_text_key(
    table: TabularInput, mapping: RowMapping, field: StructField, targets: Collection[str]
) -> TabularInput:
    """Use a plain text key for the key's only field where the value lacks it, unless the mapping reads ``key``."""
    from pyspark.sql.types import StringType

    sources = list(mapping.trace_columns({field.name: field}))
    is_unused = "key" not in targets and not _find_columns(table, *mapping.expressions) & {"key"}
    if table.columns.get("key") != StringType() or not sources or not is_unused:
        return table
    name = next((name for name in table.columns if fold_name(name) == fold_name(sources[-1])), sources[-1])
    rows = table.rows
    key = decode_text_key(field)[0][field.name]
    if name in table.columns:
        repeated = F.col(quote_identifier(name))
        differs = F.col("key").isNotNull() & repeated.isNotNull() & ~repeated.eqNullSafe(key)
        rows = rows.withColumn(f"{EXTRA}warning_other_key", F.when(differs, OTHER_KEY_WARNING.format(name)))
        key = F.coalesce(repeated, key)
    return table.with_rows(rows.withColumn(name, key).drop("key"))


@contextlib.contextmanager
def translate_mapping_errors(mapping: RowMapping) -> Iterator[None]:
    """Report an expression that fails on a row's data (SQLSTATE class 22, or ``raise_error``) as `InvalidRequest`."""
    try:
        yield
    except Exception as error:
        if not mapping or isinstance(error, LakelogError) or not INVALID_VALUE.search(str(error)):
            raise
        raise InvalidRequest(
            f"A mapping expression failed on a row: {_summarize(error)}", effect=NOTHING_WRITTEN
        ) from error


def _summarize(error: Exception) -> str:
    return summarize_error(error).partition(" SQLSTATE")[0].rstrip(".") + "."


def _find_columns(table: TabularInput, *expressions: str | None) -> set[str]:
    names = {path[0].lower() for path in find_references(*expressions)}
    return {name for name in table.columns if name.lower() in names}


def _find_keys(table: TabularInput, mapping: RowMapping, types: Types) -> list[str]:
    """List the input's key columns, or none if the mapping computes one."""
    fields = list(flatten_type("key", types.key))
    spellings = {fold_name(name): name for name in table.columns}
    traced = mapping.trace_columns({name: name for name in fields})
    keys = {field: spellings[fold_name(name)] for name, field in traced.items() if fold_name(name) in spellings}
    return list(keys.values()) if len(keys) == len(fields) else []


def _find_operands(table: TabularInput, mapping: RowMapping, expression: str) -> dict[str, str]:
    """Return the columns and nested fields that an expression reads, each with the SQL condition that it is absent."""
    columns = {name.lower(): name for name in table.columns}
    return {
        ".".join((column, *path[1:])): nested.build_absence_sql(column, path)
        for path in find_references(*mapping.list_earlier(expression, columns), expression)
        if (column := columns.get(path[0].lower()))
    }


def _analyze(table: TabularInput, option: str, expression: str, earlier: Sequence[str] = ()) -> StructType:
    """Return the columns that an expression produces. Selecting it beside another column rules out aggregates.

    It may read the results of the ``earlier`` expressions.
    """
    from pyspark.errors import AnalysisException
    from pyspark.sql.types import StructType

    try:
        selected = analyze_with_variables(
            table.rows.sparkSession, lambda: table.rows.selectExpr(SRC, *earlier, expression)
        )
        return StructType(selected.schema.fields[1 + len(earlier) :])
    except AnalysisException as error:
        # Spark's suggestions would include internal columns.
        reason = _summarize(error).partition(" Did you mean")[0]
        raise InvalidRequest(
            f"Invalid {option} expression {expression!r}: {reason} Input columns: {', '.join(table.columns)}.",
            effect=NOTHING_WRITTEN,
            columns=list(table.columns),
        ) from error


def _add_optional_columns(
    table: TabularInput, mapping: RowMapping, declared: Mapping[str, DataType]
) -> tuple[TabularInput, set[str]]:
    """Add NULLs for the ``optional`` columns that a table lacks, and return their names."""
    types = {name.lower(): data_type for name, data_type in declared.items()}
    paths = [path for path in find_references(*mapping.select) if path[0].lower() in mapping.optional]
    warnings = dict(table.origin.warnings)
    lacking = set()
    while paths and (path := _find_unresolved(table, mapping.select, paths)):
        paths.remove(path)
        name = path[0]
        if name.lower() in map(str.lower, table.columns):
            break
        table = table.with_rows(table.rows.withColumn(name, F.lit(None).cast(types.get(name.lower(), "void"))))
        warnings[f"Older files have no column {name}; the mapping read it as NULL."] = 0
        lacking.add(name)
    return replace(table, origin=replace(table.origin, warnings=warnings)), lacking


def _add_absent_fields(
    table: TabularInput, mapping: RowMapping, declared: Mapping[str, DataType], targets: Collection[str]
) -> tuple[TabularInput, set[str]]:
    """Add NULLs for JSON fields that expressions read but no record of this batch has, and return their names.

    Optional fields and batches of tombstones must not stop a source. A probable typo is left to fail, and any other
    field that the topic does not declare gets a warning.
    """
    from pyspark.sql.types import NullType

    present = {fold_name(name) for name in table.columns}
    # A NULL column would hide the computed one from an item such as ``net AS total``.
    present |= {fold_name(parse_output_name(item)) for item in mapping.computed}
    missing = {
        name: F.lit(None).cast(declared[name])
        for name in declared
        if name in targets and fold_name(name) not in present
    }
    table = table.with_rows(frames.set_columns(table.rows, missing))
    unread = set(table.columns) - _find_columns(table, *mapping.expressions) - {*declared, *FLAT_FIELDS}
    absent = set()
    warnings = dict(table.origin.warnings)
    for expression in mapping.expressions:
        paths = find_references(expression)
        while path := _find_unresolved(table, [*mapping.list_earlier(expression, table.columns), expression], paths):
            paths.remove(path)
            name = path[0]
            columns = table.columns
            is_result = name in map(parse_output_name, mapping.list_earlier(expression, columns))
            if is_result:
                break
            if name not in columns and difflib.get_close_matches(name, unread, cutoff=0.85):
                break
            missing_type: DataType = NullType()
            for field in reversed(path[1:]):
                missing_type = build_struct({field: missing_type})
            if name in columns:
                column = widen_column(
                    F.col(quote_identifier(name)), columns[name], add_fields(columns[name], missing_type)
                )
            else:
                column = F.lit(None).cast(declared.get(name, missing_type))
                absent.add(name)
            table = table.with_rows(table.rows.withColumn(name, column))
            effect = "" if table.origin.partial else "; the mapping read it as NULL"
            warnings[f"No record in the batch has a value for {'.'.join(path)}{effect}."] = 0
    rows = table.rows
    if ABSENT in rows.columns:
        rows = rows.withColumn(ABSENT, F.expr(f"concat({ABSENT}, {build_names_sql([*missing, *sorted(absent)])})"))
    return replace(table, origin=replace(table.origin, rows=rows, warnings=warnings)), absent


def _find_unresolved(
    table: TabularInput, select: Sequence[str], paths: list[tuple[str, ...]]
) -> tuple[str, ...] | None:
    """Return the path among ``paths`` that Spark cannot resolve in a select list, if any."""
    from pyspark.errors import AnalysisException

    try:
        analyze_with_variables(table.rows.sparkSession, lambda: table.rows.selectExpr(*select))
    except AnalysisException as error:
        message = summarize_error(error)
        # The unresolved name is the first one that Spark quotes. Its suggestions follow.
        quoted = re.search(r"`[^`]*`(\.?`[^`]*`)*", message)
        name = quoted[0] if quoted else ""
        for path in paths:
            parts = list(map(quote_identifier, path))
            no_column = has_condition(error, "UNRESOLVED_COLUMN") and name == ".".join(parts)
            no_field = has_condition(error, "FIELD_NOT_FOUND") and name in parts[1:]
            no_struct = has_condition(error, "INVALID_EXTRACT_BASE_FIELD") and len(path) > 1 and '"VOID"' in message
            if no_column or no_field or no_struct:
                return path
    return None


def _convert_columns(table: TabularInput, types: Mapping[str, DataType], formats: ValueFormats | None) -> TabularInput:
    """Convert columns ahead of the request, for example so that CSV numbers compare as numbers."""
    columns = table.columns
    converted = {}
    problems = [get_column(table.rows, CORRUPT, "string")]
    for name in sorted(types.keys() & columns.keys()):
        converted[name], problem = convert_column(
            F.col(quote_identifier(name)), columns[name], types[name], name, text=name in table.text, formats=formats
        )
        problems += [] if problem is None else [problem]
    rows = table.rows.withColumns({CORRUPT: F.coalesce(*problems), **converted})
    return table.with_rows(rows, text=table.text - converted.keys())


def _build_condition(table: TabularInput, option: str, expression: str) -> Column:
    """Build a condition. A flag may also be a string or an integer, as in CSV or MySQL."""
    result = ", ".join(field.dataType.simpleString() for field in _analyze(table, option, expression))
    if result not in ("boolean", "string", "tinyint", "smallint", "int", "bigint", "void"):
        raise InvalidRequest(f"{option} must be a condition, but {expression!r} is {result}.", effect=NOTHING_WRITTEN)
    value = F.expr(expression)
    if result != "string":
        return value.cast("boolean")
    # Without ANSI mode, a plain cast would turn an invalid flag into NULL.
    invalid = F.raise_error(F.concat(F.lit(f"{option} must be true or false, got "), value))
    return F.when(value != "", F.coalesce(value.try_cast("boolean"), invalid))


def _is_valid(table: TabularInput) -> Column:
    return get_column(table.rows, CORRUPT, "string").isNull() & get_column(table.rows, PROBLEM, "string").isNull()


def _mark_deletes(table: TabularInput, condition: Column) -> TabularInput:
    flag = get_column(table.rows, "_tombstone", "boolean") | (_is_valid(table) & condition)
    return table.with_rows(table.rows.withColumn("_tombstone", flag))


def _mark_whole_rows(
    table: TabularInput, mapping: RowMapping, is_deleted: Column, *, has_placeholders: bool
) -> TabularInput:
    """Add `flagged.MAY_HAVE_VALUES`, while only the source's own delete events are tombstones.

    Such an event may have placeholders. And a delete outside ``where`` passes that filter only to remove a stored row.
    """
    is_wanted = _build_condition(table, "where", mapping.where) if mapping.where else F.lit(True)
    is_made_up = F.lit(has_placeholders) & get_column(table.rows, "_tombstone", "boolean").eqNullSafe(True)
    return table.with_rows(table.rows.withColumn(flagged.MAY_HAVE_VALUES, is_deleted & is_wanted & ~is_made_up))


def _mark_doubtful_deletes(table: TabularInput, condition: str, matches: Column) -> TabularInput:
    """Mark the rows where a condition on one column misses a spelling of a delete, or takes a placeholder for one."""
    operand = _find_only_operand(table, condition)
    if operand is None:
        return table
    path, type_name = operand
    name = ".".join(map(quote_column, path))
    text = F.col(name).cast("string")
    is_delete = F.coalesce("_tombstone", F.lit(False))
    missed = F.concat(
        F.lit(f"Rows whose {name} is '"),
        text,
        F.lit(
            f"' look like deletes, but stay live, because delete_when is {condition}. Extend that condition, and append"
            " those rows again."
        ),
    )
    is_time = is_deleted_name(path[-1]) and is_deletion_time(path[-1], type_name)
    words = list_delete_words(path[-1], condition) if type_name == "string" and not is_time else []
    if type_name in INTEGERS and is_deleted_name(path[-1]) and not is_time and tests_for_one(condition):
        words = ["-1"]
    warning = F.when(~is_delete & F.lower(F.trim(text)).isin(words), missed)
    if is_time or re.search(r"(?i)\bNOT\s+NULL\b|\bisnotnull\b", condition):
        emptied = F.concat(
            F.lit(f"Rows whose {name} is '"),
            text,
            F.lit(
                f"' look live, but are deleted, because delete_when is {condition}. To keep them, add AND {name} != '"
            ),
            F.replace(text, F.lit("\\"), F.lit("\\\\")),
            F.lit("' to that condition."),
        )
        warning = warning.when(text.rlike(NO_TIME) & matches, emptied)
    return table.with_rows(table.rows.withColumn(EXTRA + DOUBTFUL_DELETE, F.when(_is_valid(table), warning)))


def _find_only_operand(table: TabularInput, condition: str) -> tuple[list[str], str] | None:
    """Return the path and the type of the column or field that a condition reads, unless there are several."""
    columns = {name.lower(): name for name in table.columns}
    paths = {tuple(map(str.lower, path)) for path in find_references(condition) if path[0].lower() in columns}
    if len(paths) != 1:
        return None
    fields = table.columns
    names = []
    type_name = ""
    for part in paths.pop():
        name = next((name for name in fields if name.lower() == part), None)
        if name is None:
            return None
        names.append(name)
        type_name = fields[name].simpleString()
        fields = flatten_type("", fields[name])
    return None if "<" in type_name or type_name == "binary" else (names, type_name)


def _apply_dms(table: TabularInput) -> TabularInput:
    """Read the Op column of AWS DMS, which only full-load files may lack."""
    # A catalog may have changed the name to lower case.
    name = min(_find_columns(table, DMS_OPERATION), default=DMS_OPERATION)
    operation = get_column(table.rows, name, "string")
    operation = F.coalesce(operation, F.when(F.col(SRC).isNull() | F.col(SRC).rlike(DMS_FULL_LOAD), "I"))
    problem = F.when(operation.isNull(), "has no Op, which every file not named LOAD* needs under the dms preset")
    problem = problem.when(~operation.isin("I", "U", "D"), F.concat(F.lit("Op should be I, U or D but is "), operation))
    rows = table.rows.withColumns({CORRUPT: F.coalesce(CORRUPT, problem), name: operation})
    if name in table.columns:
        rows = rows.withColumn(EXTRA + IS_UPDATE, F.when(F.col(name) != "D", F.col(name) == "U"))
    return _mark_deletes(table.with_rows(rows), F.col(name) == "D")


def _reject_absent_operands(table: TabularInput, mapping: RowMapping) -> TabularInput:
    """Invalidate the partial records for which an expression would take an unknown value for NULL.

    A select expression whose columns are all absent is absent itself, and an absent delete flag is false.
    """
    placeholder = get_column(table.rows, EXTRA + UNAVAILABLE, "string")
    is_partial = F.lit(table.origin.partial) | placeholder.isNotNull()
    is_update = ~F.coalesce(get_column(table.rows, "_tombstone", "boolean"), F.lit(False))
    problems = [get_column(table.rows, CORRUPT, "string")]
    for expression in filter(None, (mapping.where, mapping.delete_when, *mapping.computed)):
        operands = _find_operands(table, mapping, expression)
        if not operands:
            continue
        names = [F.when(F.expr(is_absent), name) for name, is_absent in sorted(operands.items())]
        absent = F.array_compact(F.array(*names))
        applies = placeholder.isNotNull() if expression == mapping.delete_when else is_partial & is_update
        if expression in mapping.computed:
            applies &= F.size(absent) < len(operands)
        reason = f", which {expression!r} reads; send that column with every record, or change the mapping"
        problems.append(F.when(applies, F.concat(F.lit("has no value for "), F.get(absent, 0), F.lit(reason))))
    return table.with_rows(table.rows.withColumn(CORRUPT, F.coalesce(*problems)))


def _filter_rows(table: TabularInput, where: str, placeholders: Collection[str], origins: set[str]) -> TabularInput:
    """Keep the rows that match, and all invalid rows so that they are reported.

    A delete often carries only its key. Dropping it would leave its row live, so it skips each top-level AND term
    that reads a column it does not have. A term that reads only ``origins`` chooses a table, and holds for every row.
    """
    _analyze(table, "where", where)
    is_delete = get_column(table.rows, "_tombstone", "boolean") | get_column(table.rows, NO_VALUE, "boolean")
    matches = is_chosen = F.lit(True)
    for term in split_conjuncts(where):
        names = _find_columns(table, term)
        unknown = F.lit(False)
        if names and names <= origins:
            is_unreadable = F.col(f"{EXTRA}origin").isNull() & ~_is_valid(table)
            is_chosen &= is_unreadable | _build_condition(table, "where", term)
            continue
        for name in sorted(names - origins):
            unknown |= F.lit(True) if name in placeholders else F.col(quote_identifier(name)).isNull()
        matches &= (is_delete & unknown) | _build_condition(table, "where", term)
    # Depending on a nondeterministic column keeps Spark from pushing the filter down and parsing each row twice.
    numbered = table.rows.withColumn(ROW_ORDER, F.monotonically_increasing_id())
    # A file of DMS transactions has rows of other tables, which are invalid only if they match.
    is_other_table = F.coalesce(get_column(table.rows, CORRUPT, "string").startswith(OTHER_WIDTH), F.lit(False))
    is_reported = ~_is_valid(table) & ~is_other_table
    return table.with_rows(numbered.filter((F.col(ROW_ORDER) < 0) | (is_chosen & (is_reported | matches))))


def _select_columns(
    table: TabularInput, mapping: RowMapping, hidden: Collection[str], targets: Mapping[str, DataType]
) -> TabularInput:
    """Evaluate the select list. ``*`` omits ``hidden``, named columns override ``*``, and metadata always passes."""
    from pyspark.sql.types import AtomicType, NumericType, StringType, VariantType

    select = mapping.select or ("*",)
    carried = [name for name in table.rows.columns if name.startswith(INTERNAL) or name in FLAT_FIELDS]
    # Output names can repeat, so the intermediate columns are named by position.
    passed = {name: F.col(f"c{index}") for index, name in enumerate(carried)}
    named: dict[str, Column] = {}
    # The SQL conditions that an output column is absent.
    absences: dict[str, str] = {}
    is_partial = table.origin.partial or UNAVAILABLE in table.origin.events
    numbers: dict[str, DataType] = {}
    text = set(table.text)
    count = len(carried)
    for expression in select:
        earlier = mapping.list_earlier(expression, table.columns)
        is_rename = all(map(parse_rename, [*earlier, expression]))
        for field in _analyze(table, "select", expression, earlier):
            name = field.name
            column = F.col(f"c{count}")
            count += 1
            if expression.startswith("*"):
                passed |= {} if name in hidden else {name: column}
                continue
            if name in named or ("(" in name and name not in table.columns):
                raise InvalidRequest(
                    f"select: {expression!r} needs a unique name.", effect=NOTHING_WRITTEN, fix="Add AS name."
                )
            text.discard(name)
            target = targets.get(name)
            operands = _find_operands(table, mapping, expression)
            lift = parse_lift(expression)
            if lift and lift[1] is None and operands:
                root = min(_find_columns(table, quote_identifier(lift[0][0])), default=lift[0][0])
                operands = {name: nested.build_absence_sql(root, (*lift[0], name))}
            if operands and (is_partial or is_rename):
                absences[name] = operands[min(operands)]
            if name == "_timestamp" and isinstance(field.dataType, StringType):
                # A record's time has no declared type, so JSON delivers it as a string.
                text.add(name)
            elif is_rename:
                text |= {name} if _find_columns(table, *earlier, expression) & table.text else set()
            elif (
                isinstance(target, AtomicType)
                and target != field.dataType
                and isinstance(field.dataType, (NumericType, StringType, VariantType))
            ):
                # A computed type depends on the input's. Convert by value, rejecting any value that does not fit.
                column = column.cast("string")
                text.add(name)
                numbers |= {name: target} if isinstance(field.dataType, NumericType) else {}
            named[name] = column
    if "_tombstone" in named and "_tombstone" in passed:
        named["_tombstone"] = named["_tombstone"].cast("boolean") | passed["_tombstone"]
        text.discard("_tombstone")
    if ABSENT in passed:
        # A renamed column is absent where its source is. So is a computed one, but only in a partial update.
        absent = f"c{carried.index(ABSENT)}"
        renamed = "".join(
            f", if({condition.replace(ABSENT, absent, 1)}, array({quote_literal(name)}), array())"
            for name, condition in absences.items()
        )
        passed[ABSENT] = F.expr(f"concat(array_except({absent}, {build_names_sql(named)}){renamed})")
    rows = table.rows.selectExpr(*map(quote_identifier, carried), *select).toDF(
        *[f"c{index}" for index in range(count)]
    )
    rows = rows.select(*[column.alias(name) for name, column in (passed | named).items()])
    table = table.with_rows(rows, text=frozenset(text))
    # The file's number format does not apply to computed numbers.
    return _convert_columns(table, numbers, None) if numbers else table
