"""Open a sample of a source's input after its transform, to learn what its loads will get. Nothing is written."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from lakelog.errors import LakelogError
from lakelog.ingest.columns import list_names
from lakelog.ingest.inputs.mapping import translate_mapping_errors
from lakelog.ingest.inputs.opening import FileOptions
from lakelog.ingest.inputs.tabular import TabularInput
from lakelog.ingest.messages.kafka import DerivedTopic
from lakelog.ingest.request import RecordSource
from lakelog.ingest.transforms.applying import open_records
from lakelog.ingest.transforms.volatile import SAMPLE_ROWS
from lakelog.model.records import Types
from lakelog.sources.protocol import Source
from lakelog.sources.sample import Sample, Sampler
from lakelog.storage import tables

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


@contextlib.contextmanager
def skip_unreadable(source: Source) -> Iterator[None]:
    """Leave the block if the source fails. A comparison needs no source, and reports one that cannot be loaded."""
    with contextlib.suppress(LakelogError), translate_mapping_errors(source.mapping):
        with tables.translate_errors(str(source)), tables.translate_input_errors():
            yield


def open_sample(spark: SparkSession, name: str, source: Source, types: Types) -> Iterator[TabularInput | RecordSource]:
    """Yield an input for each layout in the sample of a source of the topic ``name``."""
    sampler = source.create_sampler(name, lambda: spark)
    yield from open_layouts(sampler, read_sample(sampler, types), types)


def read_sample(sampler: Sampler[Any], types: Types) -> Sample | DerivedTopic:
    """Sample a source for a topic with these types. Raises `InvalidRequest` if it has nothing to sample."""
    return sampler.read(list(sampler.source.mapping.trace_columns(dict.fromkeys(list_names("key", types.key)))), ())


def open_layouts(
    sampler: Sampler[Any], sample: Sample | DerivedTopic, types: Types
) -> Iterator[TabularInput | RecordSource]:
    """Yield an input for each layout in a sample, after the source's transform."""
    if not isinstance(sample, Sample):
        return
    if sampler.source.transform is None:
        yield from sampler.open_inputs(sample).values()
        return
    for deliveries in sampler.open_deliveries(sample, is_adopted=True).values():
        yield open_records(sampler.start_spark(), replace(deliveries, max_rows=SAMPLE_ROWS), FileOptions(), types)


def has_tombstone_column(spark: SparkSession, name: str, sources: Sequence[Source], types: Types) -> bool:
    """Return whether the input of a source, or the result of its transform, marks deletes in ``_tombstone``."""
    for source in sources:
        with skip_unreadable(source):
            for opened in open_sample(spark, name, source, types):
                if isinstance(opened, TabularInput) and "_tombstone" in map(str.lower, opened.columns):
                    return True
    return False
