"""Apply a source's ``select`` and ``preset`` to its sample, so that the topic gets the columns that they produce."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest.columns import fold_name
from lakelog.ingest.files.detection import DMS_OPERATION
from lakelog.ingest.messages.kafka import DerivedTopic
from lakelog.model.hints import name_option, spell_option
from lakelog.model.mapping import RowMapping, find_references, parse_lift, parse_rename
from lakelog.model.records import make_nullable
from lakelog.model.spark_functions import F
from lakelog.model.widening import build_struct
from lakelog.sources.sample import Sample
from lakelog.storage.errors import summarize_error

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession
    from pyspark.sql.types import StructField


def map_sample(
    start_spark: Callable[[], SparkSession], sample: Sample | DerivedTopic, mapping: RowMapping
) -> Sample | DerivedTopic:
    """Return the sample as the topic will see it. A computed column gets a type, but no values. Runs no Spark job.

    Raises:
        InvalidRequest: An expression does not fit the sample, or the source has change messages.
    """
    if isinstance(sample, DerivedTopic):
        if mapping.select:
            raise InvalidRequest(
                f"The columns of change messages cannot be inferred through {name_option('select')}.",
                effect=NOTHING_WRITTEN,
                fix="Leave it out, or declare the topic's key, value and source in the configuration.",
            )
        return sample
    if mapping.select:
        sample = _select(start_spark(), sample, mapping)
    if mapping.preset:
        kept = {field.name: field.dataType for field in sample.schema if field.name.lower() != DMS_OPERATION.lower()}
        sample = replace(sample, schema=build_struct(kept))
    return sample


def _select(spark: SparkSession, sample: Sample, mapping: RowMapping) -> Sample:
    # The sample's names are cleaned, whereas an expression may spell them as the file does.
    cleaned = {fold_name(name): name for name in sample.schema.names}
    spellings = {
        fold_name(path[0]): path[0]
        for path in find_references(*mapping.select)
        if fold_name(path[0]) != path[0].lower()
    }
    frame = spark.range(0).select(
        [
            F.lit(None).cast(field.dataType).alias(spellings.get(fold_name(field.name), field.name))
            for field in sample.schema
        ]
    )
    columns = {}
    origins: dict[str, Sequence[str]] = {}
    for expression in mapping.select:
        earlier = mapping.list_earlier(expression, frame.columns)
        for field in _analyze(frame, expression, earlier):
            name = cleaned.get(fold_name(field.name), field.name) if field.name in spellings.values() else field.name
            if not (expression.startswith("*") and name in columns):
                columns[name] = make_nullable(field.dataType)
                path = () if earlier else _trace(expression, name)
                origins[name] = [cleaned.get(fold_name(path[0]), path[0]), *path[1:]] if path else ()
    rows = [{name: _follow(row, path) for name, path in origins.items() if path} for row in sample.rows]
    renamed = {path[0]: name for name, path in origins.items() if len(path) == 1}
    keys = tuple(renamed.get(name, name) for name in sample.key_columns)
    stated = tuple(name for name, path in origins.items() if (path[0] in sample.stated if path else sample.stated))
    comments = {
        name + field.removeprefix(".".join(path)): comment
        for name, path in origins.items()
        for field, comment in sample.comments.items()
        if path and f"{field}.".startswith(".".join(path) + ".")
    }
    return replace(sample, schema=build_struct(columns), rows=rows, key_columns=keys, stated=stated, comments=comments)


def _analyze(frame: DataFrame, expression: str, earlier: Sequence[str]) -> list[StructField]:
    from pyspark.errors import AnalysisException

    try:
        return frame.selectExpr(*earlier, expression).schema.fields[len(earlier) :]
    except AnalysisException as error:
        reason = summarize_error(error).partition(" SQLSTATE")[0]
        raise InvalidRequest(
            f"{spell_option('select', expression)} is invalid: {reason}",
            effect=NOTHING_WRITTEN,
            fix=f"Columns: {', '.join(frame.columns)}.",
        ) from error


def _trace(expression: str, name: str) -> tuple[str, ...]:
    """Return the path of the input's field that an output column repeats. It is empty for a computed column."""
    if expression.startswith("*"):
        return (name,)
    if rename := parse_rename(expression):
        return rename[:1]
    if lift := parse_lift(expression):
        path, output = lift
        return path if output else (*path, name)
    return ()


def _follow(value: Any, path: Sequence[str]) -> Any:
    for name in path:
        value = value.get(name) if isinstance(value, Mapping) else None
    return value
