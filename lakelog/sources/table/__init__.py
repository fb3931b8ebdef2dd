"""A Delta table as a source."""

from lakelog.sources.table.position import TablePosition, find_position
from lakelog.sources.table.source import TableSource

__all__ = ["TablePosition", "TableSource", "find_position"]
