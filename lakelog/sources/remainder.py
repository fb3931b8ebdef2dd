"""What a source still has, and could therefore deliver again to a topic that starts over."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

    from lakelog.log.ledger import LedgerEntry


class Remainder(NamedTuple):
    """The result of `Source.find_remainder`. A source describes itself by files, by records, or as complete.

    Attributes:
        has_all_rows: A first load gives the whole current table, so the source's earlier loads are not needed.
        has_all_input: It still has all that it has ever delivered, as a table that has only had appends does.
        unjudged_removal: A waiting version whose removed rows a run may take for deletes, or for trimmed events.
        files: Each `File` that a first load would read, or None if the source has no files.
        reverted_files: The ledger entries of the reverted files that are among ``files``, or may be put back.
        read_records: Returns the records of a first load, as the rows of a `Request` in the topic's
            types. It raises a `LakelogError` if the source cannot be read in these types.
        warnings: What else the user should know before starting over.
        skipped: The reverted input, other than files, that a replacement can keep out. See `skipped_input`.
        start: The version of a Delta table to read first, if not the newest. See `table.staging`.
    """

    has_all_rows: bool = False
    has_all_input: bool = False
    unjudged_removal: str | None = None
    files: Sequence[Any] | None = None
    reverted_files: Sequence[LedgerEntry] = ()
    read_records: Callable[[], DataFrame] | None = None
    warnings: Sequence[str] = ()
    skipped: Mapping[str, Any] = MappingProxyType({})
    start: Mapping[str, Any] | None = None
