"""A Delta table as a source."""

from typing import Any

from lakelog.sources.table.position import TablePosition, find_position
from lakelog.sources.table.source import TableSource

__all__ = ["TablePosition", "TableSource", "find_position"]


def __getattr__(name: str) -> Any:
    """Keep ``ingest`` importable from here. Every command imports this package, and the loader is slow to import."""
    if name != "ingest":
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from lakelog.sources.table.loading import ingest

    return ingest
