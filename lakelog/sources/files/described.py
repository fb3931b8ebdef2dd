"""Describe a directory's deliveries to a transform."""

from __future__ import annotations

import posixpath
from collections.abc import Sequence

from lakelog.ingest.sharing import FileIndex
from lakelog.model import transform
from lakelog.sources.files.deliveries import Delivery


def describe_files(topic: str, directory: str, deliveries: Sequence[Delivery]) -> transform.Describe:
    """Return what finds the delivery of a row among these, which must not be empty."""
    by_path = {file.path: delivery for delivery in deliveries for file in delivery.files}
    index = FileIndex(by_path)

    def describe(source: str | None) -> transform.Delivery:
        found = deliveries[-1] if source is None or len(deliveries) == 1 else by_path[index.find(source) or source]
        return transform.Delivery(
            topic,
            name=found.name if found.has_parts else posixpath.basename(found.name),
            path=f"{directory.rstrip('/')}/{found.name}",
            time=transform.to_time(found.modified // 1_000_000),
        )

    return describe
