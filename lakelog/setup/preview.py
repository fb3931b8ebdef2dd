"""Show what a source's transform makes of a sample, for the dry runs of ``init`` and ``adopt``."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import TYPE_CHECKING

from lakelog.errors import InvalidRequest
from lakelog.ingest.transforms.applying import TransformedInput
from lakelog.model.names import quote_identifier
from lakelog.model.results.previews import TransformPreview
from lakelog.publishing.adoption import ExistingTable
from lakelog.setup.adopted_rows import compare_with_table
from lakelog.setup.transformed_sample import select_values, transform_sample
from lakelog.sources.protocol import Source

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

SHOWN_ROWS = 5
SHOWN_CHARACTERS = 60


def preview_transform(
    source: Source,
    topic: str,
    start_spark: Callable[[], SparkSession],
    *,
    keys: Sequence[str],
    adopted: ExistingTable | None = None,
    order: Sequence[str] = (),
    ignored: Collection[str] = (),
) -> TransformPreview | None:
    """Run the transform of a source, as the setup has declared it, on a sample. Writes nothing.

    Args:
        adopted: The table to compare the result with.
        ignored: The columns not to compare.

    Returns:
        None without a transform, or if the source of a repeated setup has nothing to sample any more.
    """
    if source.transform is None:
        return None
    sampler = source.create_sampler(topic, start_spark)
    try:
        sample = sampler.read(list(source.mapping.trace_columns(dict.fromkeys(keys))), ())
    except InvalidRequest:
        return None
    transformed = transform_sample(sampler, sample, source.transform, adopted, fits_types=False).sample
    results = [
        result for open_result in transformed.inputs.values() if isinstance(result := open_result(), TransformedInput)
    ]
    values = select_values(results[0])
    for result in results[1:]:
        values = values.unionByName(select_values(result), allowMissingColumns=True)
    texts = [f"left(CAST({quote_identifier(name)} AS STRING), {SHOWN_CHARACTERS})" for name in values.columns]
    rows = values.selectExpr(*texts).limit(SHOWN_ROWS).collect()
    compared = None
    if adopted is not None:
        compared = compare_with_table(results, source.mapping, adopted, order=order, ignored=ignored)
    return TransformPreview(
        str(source.transform),
        rows_in=sum(result.rows_in for result in results),
        rows_out=sum(result.rows_out for result in results),
        columns={name: sql_type.upper() for name, sql_type in values.dtypes},
        rows=[dict(zip(values.columns, row, strict=True)) for row in rows],
        lacking=compared.lacking if compared else [],
        differences=compared.differences if compared else None,
    )
