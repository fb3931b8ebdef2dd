"""Pass a source's sample through its transform, so that the topic gets the columns that the function returns."""

from __future__ import annotations

import functools
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.errors import NOTHING_WRITTEN, Invalid, InvalidRequest
from lakelog.ingest.columns import fold_name
from lakelog.ingest.inputs.drift import drop_untyped, fill_untyped
from lakelog.ingest.inputs.inference import clean_names
from lakelog.ingest.inputs.opening import FileOptions
from lakelog.ingest.inputs.plans import explain_frame
from lakelog.ingest.inputs.tabular import CORRUPT, PROBLEM, TabularInput
from lakelog.ingest.messages.kafka import DerivedTopic
from lakelog.ingest.transforms import file_names
from lakelog.ingest.transforms.applying import TransformedInput, open_records
from lakelog.ingest.transforms.plan_warnings import list_plan_warnings
from lakelog.ingest.transforms.volatile import examine_transform
from lakelog.model.config import did_you_mean
from lakelog.model.hints import name_option
from lakelog.model.mapping import RowMapping
from lakelog.model.names import quote_identifier
from lakelog.model.records import FLAT_FIELDS, Types, format_ddl, make_nullable
from lakelog.model.results.previews import ColumnDifferences
from lakelog.model.transform import INPUT_TYPES, TRANSFORM, Transform
from lakelog.model.widening import add_fields, build_struct, map_leaves
from lakelog.publishing.adoption import ExistingTable
from lakelog.setup.adopted_rows import compare_with_table
from lakelog.setup.input_types import choose_types, list_candidates
from lakelog.setup.map_columns import propose_maps
from lakelog.sources.sample import Sample, Sampler, collect_rows

if TYPE_CHECKING:
    from pyspark.sql import DataFrame
    from pyspark.sql.types import DataType, StructType

SAMPLE_ROWS = 5000


class TransformedSample(NamedTuple):
    """A sample of the function's result, the settings that the source needs for it, and notes on their choice."""

    sample: Sample
    settings: Mapping[str, Any]
    notes: Sequence[str] = ()


def transform_sample(
    sampler: Sampler[Any],
    sample: Sample | DerivedTopic,
    transform: Transform,
    adopted: ExistingTable | None = None,
    *,
    fits_types: bool = True,
) -> TransformedSample:
    """Settle the types of the input, and run the function on the sampled deliveries.

    No date or number format is proposed afterwards, because the function may parse such text itself.

    Args:
        adopted: The table that the topic adopts, if any.
        fits_types: Choose the types with which the function reproduces that table.

    Raises:
        InvalidRequest: The function fails, or the source has change events.
    """
    if isinstance(sample, DerivedTopic):
        raise InvalidRequest(
            f"{sampler.source} has change events, whose deletes and positions a {TRANSFORM} could lose.",
            effect=NOTHING_WRITTEN,
            fix=f"Leave out {name_option(TRANSFORM)}, and transform the published table instead.",
        )
    deliveries = sampler.open_deliveries(sample, is_adopted=adopted is not None)
    inputs = {name: layout.records for name, layout in deliveries.items()}
    fitted = adopted if fits_types else None
    input_types = _choose_input_types(sample, inputs, transform.input_types)
    settled = set(map(fold_name, [*transform.input_types, *sample.stated]))
    if fitted is not None:
        input_types |= dict.fromkeys(_list_stored_texts(input_types, inputs, fitted.topic_columns, settled), "STRING")
    warnings = [*sample.warnings, *_describe_empty_columns(sample, input_types, transform.input_types)]
    types = Types(build_struct({name: sample.schema[name].dataType for name in sample.key_columns}), sample.schema)

    def run(changes: Mapping[str, str]) -> dict[str, TransformedInput]:
        typed = replace(transform, input_types={**input_types, **changes})
        results = {}
        for name, layout in deliveries.items():
            sampled = replace(layout, transform=typed, max_rows=SAMPLE_ROWS)
            result = open_records(sampler.start_spark(), sampled, FileOptions(), types)
            assert isinstance(result, TransformedInput)
            results[name] = result
        return results

    results = run({})
    notes = []
    guessed = {name: text for name, text in input_types.items() if fold_name(name) not in settled}
    if fitted is not None and (changes := _fit_to_table(run, results, guessed, sampler.source.mapping, fitted)):
        results = run(changes)
        input_types |= changes
        notes.append(
            f"The transform gets {', '.join(f'{name} as {text}' for name, text in changes.items())}, because it then"
            f" reproduces more rows of {fitted.table}. That is stored in the source's {INPUT_TYPES}."
        )
    for result in results.values():
        file_names.check_mapping(transform, sampler.source.mapping, result.columns)
        plan = explain_frame(result.call_again())
        file_names.check_function(transform, plan)
        warnings += list_plan_warnings(transform, plan)
    layouts = list(map(select_values, results.values()))
    schema: Any = functools.reduce(add_fields, [make_nullable(clean_names(rows.schema)) for rows in layouts])
    transformed = replace(
        sample,
        schema=schema,
        rows=[row for rows in layouts for row in collect_rows(rows, SAMPLE_ROWS)],
        inputs={name: functools.partial(results.__getitem__, name) for name in results},
        warnings=tuple(dict.fromkeys(warnings)),
        key_columns=sample.key_columns if set(sample.key_columns) <= set(schema.names) else (),
        stated=tuple(column.name for column in schema if drop_untyped(column.dataType) is not None),
        infer_schema=None,
        find_volatile=lambda: _list_volatile(results, RowMapping(), adopted),
    )
    return TransformedSample(transformed, {INPUT_TYPES: input_types} if input_types else {}, notes)


def _fit_to_table(
    run: Callable[[Mapping[str, str]], Mapping[str, TransformedInput]],
    results: Mapping[str, TransformedInput],
    guessed: Mapping[str, str],
    mapping: RowMapping,
    adopted: ExistingTable,
) -> dict[str, str]:
    """Return the types that replace ``guessed`` ones. ``run`` tries some, and ``results`` are from the guesses."""

    def attempt(changes: Mapping[str, str]) -> ColumnDifferences | None:
        try:
            return compare_with_table((run(changes) if changes else results).values(), mapping, adopted).differences
        except Invalid:
            # The later steps report what is wrong with the function or the options themselves.
            return None

    stored = {column.name: _format_type(column.dataType) for column in adopted.topic_columns}
    return choose_types(list_candidates(guessed, stored), attempt, lambda: _list_volatile(results, mapping, adopted))


def _list_volatile(
    results: Mapping[str, TransformedInput], mapping: RowMapping, adopted: ExistingTable | None
) -> list[str]:
    return list(examine_transform(next(iter(results.values())), mapping, adopted.keys if adopted else ()))


def _choose_input_types(sample: Sample, inputs: Mapping[str, Any], given: Mapping[str, str]) -> dict[str, str]:
    """Return a type for each column that comes as text or in a message, under the name that the input gives it."""
    sampled = {fold_name(column.name): column for column in propose_maps(sample, lambda reason, data_type: True)}
    for name in given:
        if fold_name(name) not in sampled and (hint := did_you_mean(name, sample.schema.names)):
            raise InvalidRequest(f"{INPUT_TYPES}: the source has no column {name}.{hint}", effect=NOTHING_WRITTEN)
    spellings = {fold_name(name): name for name in (*sample.schema.names, *sample.written_names)}
    untyped: set[str] = set()
    for records in inputs.values():
        untyped.update(map(fold_name, records.text) if isinstance(records, TabularInput) else sampled)
    types = {
        spellings[name]: _format_type(_complete_type(column.dataType, is_stated=column.name in sample.stated))
        for name, column in sampled.items()
        if name in untyped and name not in FLAT_FIELDS
    }
    return types | {spellings.get(fold_name(name), name): text for name, text in given.items()}


def _list_stored_texts(
    types: Mapping[str, str], inputs: Mapping[str, Any], adopted: StructType, settled: Collection[str]
) -> list[str]:
    """List the columns that are text in both the input and the table. A guessed type would respell 1.10 or a time."""
    texts = [name for name, kind in types.items() if kind in ("DATE", "TIMESTAMP")]
    for records in inputs.values():
        texts += records.text if isinstance(records, TabularInput) else ()
    stored = {fold_name(column.name) for column in adopted if column.dataType.typeName() == "string"}
    kept = stored.intersection(map(fold_name, texts)).difference(settled)
    return [name for name in types if fold_name(name) in kept]


def _format_type(data_type: DataType) -> str:
    """Write a plain type in capitals, as a topic's declaration does. The fields of a struct keep their case."""
    text = format_ddl(data_type)
    return text if "<" in text else text.upper()


def _complete_type(sampled: DataType, *, is_stated: bool) -> DataType:
    """Take a column without values for text. A guessed time is an instant, as in Spark's readers and in a topic."""
    from pyspark.sql.types import TimestampNTZType, TimestampType

    filled = fill_untyped(sampled)
    if is_stated:
        return filled
    return map_leaves(filled, lambda leaf: TimestampType() if leaf == TimestampNTZType() else leaf) or filled


def _describe_empty_columns(sample: Sample, chosen: Mapping[str, str], given: Mapping[str, str]) -> list[str]:
    guessed = set(map(fold_name, chosen)) - set(map(fold_name, given))
    empty = [item.name for item in sample.schema if item.dataType.typeName() == "void"]
    if names := [name for name in empty if fold_name(name) in guessed]:
        return [
            f"No row has a value for {', '.join(names)}, so the transform gets a STRING. For another type, change the"
            f" source's {INPUT_TYPES}."
        ]
    return []


def select_values(result: TabularInput) -> DataFrame:
    """Select the data columns of the rows that the function has returned."""
    rows = result.rows
    if PROBLEM in rows.columns:
        rows = rows.filter(f"{PROBLEM} IS NULL AND {CORRUPT} IS NULL")
    if "_tombstone" in rows.columns and result.origin.offsets:
        rows = rows.filter("_tombstone IS NOT TRUE")
    return rows.select(*[quote_identifier(name) for name in result.columns if name not in FLAT_FIELDS])
