"""Find the columns that a topic's sources compute from the clock or at random. No comparison can use them."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from typing import TYPE_CHECKING

from lakelog.errors import LakelogError
from lakelog.ingest.columns import list_names
from lakelog.ingest.inputs.opening import FileOptions
from lakelog.ingest.transforms.applying import TransformedInput, open_records
from lakelog.ingest.transforms.volatile import find_volatile_results
from lakelog.metadata.adoption import Takeover
from lakelog.sources.protocol import Source
from lakelog.sources.sample import Sample

if TYPE_CHECKING:
    from lakelog.api.topic import Topic

SAMPLE_ROWS = 100


def list_volatile_columns(topic: Topic, sources: Sequence[Source]) -> list[str]:
    """List the volatile columns of the sources' mappings and transforms.

    An adoption has recorded those of each transform, so its input may be gone by now. Any other is tried on a sample.
    """
    takeover = Takeover.parse(topic._context.properties)
    recorded = takeover.volatile if takeover else {}
    names = []
    for source in sources:
        results = [] if source.transform is None else recorded.get(source.identity)
        names += source.mapping.trace_volatile(_try_transform(topic, source) if results is None else results)
    return names


def _try_transform(topic: Topic, source: Source) -> list[str]:
    # A comparison needs no source. It reports one that cannot be loaded.
    with contextlib.suppress(LakelogError):
        sampler = source.create_sampler(topic.name, lambda: topic.spark)
        sample = sampler.read(list(list_names("key", topic.types.key)), ())
        for records in sampler.open_inputs(sample).values() if isinstance(sample, Sample) else ():
            deliveries = source.deliver(records, max_rows=SAMPLE_ROWS)
            opened = open_records(topic.spark, deliveries, FileOptions(), topic.types)
            assert isinstance(opened, TransformedInput)
            return find_volatile_results(opened.call_again)
    return []
