"""The common form of every input to an append.

A request is a DataFrame with these columns:

- ``src``: the file, or NULL for a DataFrame. Show it with `file_order.format_file_path`.
- ``block``: the start of the file split.
- ``line``, ``row_order``: consecutive row numbers within a Spark partition, before and after rows are dropped.
- ``partition``, ``key``, ``value``, ``headers``, ``timestamp``, ``tombstone``, ``expected_offset``: the record.
- ``problem``: ``NAME<tab>reason``, possibly with a kind (see `model.problems`), or NULL for a valid record.
- ``raw``: the original input of an invalid record, if requested.
- ``absent``: optional. The value fields that the record does not have, as opposed to having them as NULL. It lists
  them all for a record that has only a key, and is NULL or empty if the value itself is NULL.
- ``changed_at``: optional. When the source committed the change, in microseconds since 1970.
- ``warning*``: optional columns that each hold one warning sentence, or NULL where it does not apply.

Input order is (src, block, row_order). Files are ordered by path and then by position, however Spark splits them.
DataFrames are ordered by Spark partition.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from lakelog.ingest.options import ValueFormats
from lakelog.model.hazards import Hazard
from lakelog.model.mirroring import MirroredRanges
from lakelog.model.origins import ChangeSummary
from lakelog.model.records import Types

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


# The problem of a record that makes the rest of its file unreadable. Such a record cannot be quarantined.
REST_OF_FILE = "REST_OF_FILE"
CHANGED_AT = "changed_at"
# The warning column whose sentences, one per line, describe the record's file instead of the record.
FILE_NOTES = "warning_file"
# The warning column for a row that ``delete_when`` probably misjudges. This is a hazard.
DOUBTFUL_DELETE = "warning_doubtful_delete"
# The warning column for a row with the mark of a delete, which no ``delete_when`` reads. This is a hazard.
MARKED_ROW = "warning_marked_row"
# The warning column for a CSV row with a value that an option would read otherwise. This is a hazard too.
DOUBTFUL_TEXT = "warning_doubtful_text"
# The warning column for a flagged record whose values the topic would ignore. This is a hazard.
IGNORED_VALUES = "warning_flagged"
# The warning column for a number with leading zeros. Some exports pad all numbers, so only a column whose type was
# inferred makes it a hazard. For that check, the second column lists the row's numbers: a folded ``name`` and ``text``.
LEADING_ZEROS = "warning_leading_zeros"
PADDED_NUMBERS = "padded_numbers"


@dataclass(frozen=True)
class Request:
    """The parsed records of an append.

    Attributes:
        rows: The records, with the columns listed in the module docstring.
        repeatable: Every evaluation gives the same rows in the same order. True for lists, Parquet files, simple
            DataFrames over those, and cached DataFrames.
        held: The rows are in this process's memory and cannot change.
        lines: All lines of the files (``src``, ``block``), from which an error computes line numbers.
        numbered: ``line`` is already the line number in the file, or 0 for a row that a transform has returned.
        offsets: ``line`` is the record's offset in its source log, and ``src`` names the partition there.
        combines_partitions: The records may come from several partitions of that log, and do not keep them.
        mirrored: Set if the records keep their source offsets.
        warnings: Warning sentence to the number of records affected, or 0 if that is unknown.
        events: The kinds of change event in the batch that have to be resolved against the log.
        changes: Set if the records are change events.
        formats: How the input writes dates and numbers as text.
        hazards: Sentences about valid input that probably damages data. The topic decides whether they are errors.
        all_columns_expected: A column that no record has is reported. False for Python records and messages.
        omits_nulls: An absent field means NULL, as in JSON. A missing column is then a notice, and no hazard.
        partial: Absent fields are completed later, so they are no hazard, and a key alone is no delete.
        files: The URIs of the files, if the plan of ``rows`` may not name them.
        large: The rows are the lines of JSON files that are large enough for Arrow to convert the usual ones.
        require_unchanged: Raises SOURCE_CHANGED if a text file has changed since it was opened.
        new_columns: The columns that ``unknown.columns=add`` adds for these records.
        read_known_keys: Looks up the keys of some rows, for their hazards. None if the rows were checked before.
        find_unused_columns: Returns those of some value columns that an input may lack without a hazard.
        list_defaults: Returns the paths of the fields for which a schema of the messages has a default.
        is_whole_dump: The rows are all the differences between a dump and the whole table.
        is_unordered: The order of the rows within each ``src`` means nothing, as in a version of a table.
        reads_deletes: A condition or a preset has marked the deletes.
        dropped_rows: How many rows fewer a transform has returned than it was given.
    """

    rows: DataFrame
    repeatable: bool = False
    held: bool = False
    lines: DataFrame | None = None
    numbered: bool = False
    offsets: bool = False
    combines_partitions: bool = False
    mirrored: MirroredRanges | None = None
    warnings: Mapping[str, int] = field(default_factory=dict)
    events: frozenset[str] = frozenset()
    changes: ChangeSummary | None = None
    formats: ValueFormats = ValueFormats()
    hazards: tuple[Hazard, ...] = ()
    all_columns_expected: bool = True
    omits_nulls: bool = False
    partial: bool = False
    files: tuple[str, ...] = ()
    large: bool = False
    require_unchanged: Callable[[], None] = lambda: None
    new_columns: tuple[str, ...] = ()
    read_known_keys: Callable[[DataFrame], DataFrame | None] | None = None
    find_unused_columns: Callable[[list[str]], list[str]] = lambda names: []
    list_defaults: Callable[[], Collection[tuple[str, ...]]] = tuple
    is_whole_dump: bool = False
    is_unordered: bool = False
    reads_deletes: bool = False
    dropped_rows: int = 0


def list_warning_columns(rows: DataFrame) -> list[str]:
    """List the columns of a request that hold per-record warnings."""
    return [name for name in rows.columns if name.startswith("warning")]


class RecordSource(ABC):
    """Input without a Spark schema, such as JSON or Kafka messages, which is parsed for given types."""

    @property
    def states_types(self) -> bool:
        """Whether `infer_types` takes the types from a schema, so that no guess from the values may refine them."""
        return False

    @abstractmethod
    def request(self, types: Types, *, raw: bool = False, ignore_unknown: bool = False) -> Request:
        """Parse the records as ``types``.

        With ``raw``, keep the original input of invalid records. With ``ignore_unknown``, skip unknown value fields.
        """

    @abstractmethod
    def infer_types(self, declared: Types | None = None) -> Types:
        """Infer the types of the records. ``declared`` resolves ambiguous encodings. A field of only nulls is VOID."""
