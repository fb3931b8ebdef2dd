"""The protocol of a source, and the steps that all sources share.

A new kind of source is a frozen dataclass that extends `Source`, and an entry in `configured.SOURCE_TYPES`. Every
command parses lakelog.toml, so a source's module imports what is slow to load only inside its functions.
"""

from __future__ import annotations

import enum
import os
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import Field, asdict, dataclass, replace
from typing import TYPE_CHECKING, Any, ClassVar

from lakelog.errors import NOTHING_WRITTEN, InvalidConfig, InvalidRequest
from lakelog.model.mapping import RowMapping
from lakelog.model.names import TableRef, to_local_path
from lakelog.model.results import Appended, Taken, TakenBatch
from lakelog.model.results.writes import TransformedAppend
from lakelog.model.toml_tables import SettingType
from lakelog.model.transform import TRANSFORM, Deliveries, Delivery, Describe, Transform
from lakelog.sources.remainder import Remainder

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

    from lakelog.api.binding.context import TopicContext
    from lakelog.comparison.differences import Differences
    from lakelog.log.stored_rows import LedgerRow
    from lakelog.model.topic_log import TopicLog
    from lakelog.sources.replay import Replay
    from lakelog.sources.sample import Sampler

# Called after each append with the work done and the total, in the source's own unit.
ProgressCallback = Callable[[int, int], None]


def ignore_progress(done: int, total: int) -> None:
    """Do nothing. This is the default `ProgressCallback`."""


@dataclass(frozen=True)
class Backlog:
    """What a source has that a topic has not loaded.

    Attributes:
        items: The number of new files or table versions. 0 means that an append would do nothing.
        size_bytes: Their size, or None if it is unknown.
        report: The result of an append that loads nothing.
        is_text: Whether all are uncompressed text files, which hold few records for their size.
    """

    items: int
    size_bytes: int | None
    report: Taken
    is_text: bool = False


class Removed(enum.Enum):
    """What has become, in its source, of the input that a restore removed."""

    WAITING = "waiting"  # The source would deliver some of it again.
    CORRECTED = "corrected"  # Some of it was corrected.
    GONE = "gone"  # The source would deliver none of it.


class Source(ABC):
    """Something outside the lake whose records are appended exactly once.

    Attributes:
        KIND: The setting that selects this kind in lakelog.toml. It also starts the source's key in the ledger.
        SETTINGS: The types of its settings, besides ``KIND``, ``name`` and the mapping options.
        CONNECTORS: The Spark connectors that a session needs to read it, such as ``kafka``.
        DIGESTS_ITS_READ: After `append`, `read_digest` describes what that read. A table may change and change back.
        EXPIRY: How the source can lose the input that waits behind a stop, if it can.
        name: The source's name in the ledger, if the user chose one.
        mapping: How its rows become records.
        transform: The function through which its rows pass before the mapping.
        checkout: The directory against which its path was resolved, if that was relative.
    """

    # Tells type checkers that every source is a dataclass.
    __dataclass_fields__: ClassVar[dict[str, Field[Any]]]
    KIND: ClassVar[str]
    SETTINGS: ClassVar[Mapping[str, SettingType]]
    CONNECTORS: ClassVar[tuple[str, ...]] = ()
    DIGESTS_ITS_READ: ClassVar[bool] = False
    EXPIRY: ClassVar[str] = ""
    name: str | None
    mapping: RowMapping
    transform: Transform | None = None
    checkout: str | None = None

    @classmethod
    @abstractmethod
    def parse(cls, settings: Mapping[str, Any], where: str, folder: Any) -> Source:
        """Build a source, without I/O, from settings whose names and types are valid.

        Args:
            settings: The source's table, without the mapping options.
            where: The table's place in the configuration, for errors.
            folder: The base of relative paths.

        Raises:
            InvalidConfig: A setting is missing or invalid.
        """

    @classmethod
    def parse_location(cls, text: str, folder: Any) -> Source | None:
        """Return the source that ``--from`` names, or None if the text does not name one of this kind."""
        return None

    @property
    @abstractmethod
    def identity(self) -> str:
        """The source's key in the ledger. It is stored, so it must never change."""

    @property
    def identities(self) -> tuple[str, ...]:
        """All keys that the ledger may have for the source, starting with `identity`."""
        return (self.identity,)

    @property
    def delta_table(self) -> TableRef | None:
        """The Delta table that the source reads, which may be another topic's published table."""
        return None

    def describe_expiry(self) -> str:
        """Return `EXPIRY`, or for a source that wraps another, the sentence of that one."""
        return self.EXPIRY

    def describe_settings(self) -> dict[str, Any]:
        """Return what determines the source's behavior, for the digest of a run's configuration."""
        if self.transform is not None:
            return replace(self, transform=None).describe_settings() | self.transform.describe_settings()
        left_out = (TRANSFORM, "pinned", "checkout", "older")
        return {name: value for name, value in asdict(self).items() if name not in left_out}

    def describe_reading(self) -> dict[str, Any]:
        """Return the settings that decide which values the input's bytes stand for, without any secret."""
        return {}

    def override(self, options: Mapping[str, Any]) -> Source:
        """Return the source with some of its `SETTINGS` replaced by the options of a command."""
        return replace(self, **options)

    def with_mapping(self, mapping: RowMapping) -> Source:
        """Return the source with the mapping options that ``mapping`` sets."""
        return replace(self, mapping=replace(self.mapping, **mapping.arguments()))

    def deliver(self, topic: str, records: Any, describe: Describe | None = None, **details: Any) -> Any:
        """Return input as an append takes it: unchanged, or as `Deliveries` with these details for the transform.

        Without ``describe``, a delivery has only the source's name.
        """
        if self.transform is None:
            return records
        return Deliveries(records, self.transform, describe or (lambda _: Delivery(topic, str(self))), **details)

    def _reject_with_transform(self, conflicts: Mapping[str, object]) -> None:
        """Raise `InvalidConfig` if the source has a transform, and a setting under which that could lose changes.

        ``conflicts`` says whether each such setting of this kind of source applies, by its description.
        """
        mapping = self.mapping
        common = {
            "partial or ignore_nulls, because its result cannot tell an absent column from a NULL": mapping.partial,
            "preset, because it could lose the deletes and the order of the changes": mapping.preset,
        }
        found = [text for text, applies in {**common, **conflicts}.items() if applies]
        if found and self.transform is not None:
            raise InvalidConfig(
                f"{self}: a {TRANSFORM} cannot be combined with {found[0]}.",
                fix="Remove one of them. Expressions in select have no such limit.",
                setting=TRANSFORM,
            )

    def create_sampler(self, topic: str, start_spark: Callable[[], SparkSession]) -> Sampler[Any]:
        """Return what reads the source's sample and stated schema for the setup of a topic."""
        raise InvalidRequest(
            f"A topic cannot be derived from {self}.", effect=NOTHING_WRITTEN, fix="Declare it in lakelog.toml."
        )

    def record_setup(self, given: Collection[str], *, kept: Collection[str]) -> dict[str, str]:
        """Return properties of the log that tell later runs which settings were ``given``, and which were guessed.

        The ``kept`` settings come from an earlier setup, whose record of them still holds.
        """
        return {}

    def explain_differences(self, topic: TopicContext, differences: Differences) -> list[str]:
        """Return a warning for each setting that may be why the topic differs from another job's table."""
        return []

    def open_replay(self, topic: TopicContext) -> Replay | None:
        """Return the source's events without loading them, or None if the source has only current rows."""
        return None

    @abstractmethod
    def check(self, topic: TopicContext) -> None:
        """Raise the error that would keep `append` from starting. Append no records."""

    def find_backlog(self, topic: TopicContext) -> Backlog | None:
        """Find what is new without Spark, or return None if only `append` can tell. Write nothing.

        Raises:
            LakelogError: The source or the ledger cannot be read. `append` reports the problem best.
        """
        return None

    def watch(self, *, is_continuous: bool = False) -> Source:
        """Return the source as prepared for frequent questions from this process, or for a continuous run."""
        return self

    def pin(self, start_spark: Callable[[], SparkSession]) -> Source:
        """Return a source that leaves what arrives from now on to a later run. Its field ``pinned`` has the limit."""
        return self

    def measure_backlog(self, topic: TopicContext) -> Backlog | None:
        """Measure for a report how far the topic is behind, without Spark. Unlike `find_backlog`, it may estimate."""
        return self.find_backlog(topic)

    def count_arrived_since(self, report: Mapping[str, Any]) -> int:
        """Count the items that are known to have arrived after an append, given its `Taken` as a dictionary."""
        return 0

    def find_remainder(self, topic: TopicContext) -> Remainder:
        """Find what the source would deliver to a replacement of the topic. Write nothing.

        The default fits a source of current rows, such as a database: a row that it no longer has is a delete.
        """
        return Remainder(has_all_rows=True)

    def select_expired(self, log: TopicLog, entries: Sequence[LedgerRow]) -> list[LedgerRow] | None:
        """Select the loads that the source cannot repeat if a restore rewinds its position. None if that is unknown.

        Raises:
            LakelogError: The source cannot be read.
        """
        return []

    def judge_removed(self, log: TopicLog, entries: Sequence[LedgerRow]) -> Removed:
        """Say whether runs must hold these loads, which a restore has removed. A database's are never held."""
        return Removed.GONE

    def list_waiting(self, log: TopicLog) -> dict[str, int] | None:
        """Return the positions of all that has arrived, as `erased_inputs` names them. None if only a load can tell.

        The default fits a source of current rows, in which nothing waits.
        """
        return {}

    def read_waiting(self, topic: TopicContext) -> DataFrame | None:
        """Return the ``key`` and ``value`` of the records that wait, or None if none do. Loaded ones may be among them.

        Cost: reads and transforms the new files or messages, or all rows of a Delta table that has a new version.
        """
        from lakelog.sources.replayed_records import read_records

        backlog = self.find_backlog(topic)
        if backlog is not None and not backlog.items:
            return None
        replay = self.open_replay(topic)
        return None if replay is None else read_records(topic, replay, self.mapping)

    def read_digest(self, spark: SparkSession | None) -> str | None:
        """Return text that changes whenever the source does, without reading the lake. None if that takes Spark.

        ``spark`` only decides whether a path without a scheme is local.

        Raises:
            LakelogError: The source cannot be read.
        """
        return None

    def find_due_time(self, compared: int) -> int | None:
        """Return when the next comparison is due, given the time of the last. None if this source is never compared."""
        return None

    @abstractmethod
    def append(self, topic: TopicContext, on_progress: ProgressCallback = ignore_progress) -> Taken:
        """Append what is new.

        Raises:
            LakelogError: Earlier batches stay in the log, and ``details["taken"]`` lists them.
        """


def build_batch(names: Sequence[str], result: Appended, size_bytes: int = 0) -> TakenBatch:
    """Describe one append of a source. ``names`` are its inputs, such as files or table versions."""
    batch = TakenBatch(
        list(names),
        size_bytes,
        result.version,
        result.records,
        result.offsets,
        result.quarantined,
        result.run,
        result.warnings,
    )
    if isinstance(result, TransformedAppend):
        return replace(batch, rows_in=result.rows_in, rows_out=result.rows_out)
    return batch


def build_result(topic: str, source: Source, batches: Sequence[TakenBatch], **fields: Any) -> Taken:
    """Add up the batches of a source. ``fields`` are further fields of `Taken`; ``files`` defaults to the batches."""
    return Taken(
        topic=topic,
        source=str(source),
        octets=sum(batch.octets for batch in batches),
        records=sum(batch.records for batch in batches),
        offsets=_combine_ranges([batch.offsets for batch in batches]),
        batches=list(batches),
        **{"files": len(batches), **fields},
    )


def _combine_ranges(spans: Sequence[Mapping[int, tuple[int, int]]]) -> dict[int, tuple[int, int]]:
    """Combine offset ranges by partition. The result may span records of other writers."""
    combined: dict[int, tuple[int, int]] = {}
    for offsets in spans:
        for partition, (first, end) in offsets.items():
            lowest, highest = combined.get(partition, (first, end))
            combined[partition] = (min(first, lowest), max(end, highest))
    return dict(sorted(combined.items()))


def normalize_location(location: str) -> str:
    """Normalize a local path (``/x/in``, ``file:/x/in``, ``file:///x/in``). Other locations are unchanged."""
    path = to_local_path(location)
    return location if path is None or path == location else os.path.normpath(path)


def list_identities(kind: str, name: str | None, location: str) -> tuple[str, ...]:
    """List the keys that the ledger may have for a source. Earlier releases did not normalize the path."""
    if name:
        return (f"{kind} {name}",)
    path = normalize_location(location)
    spellings = (path, *([f"file:{path}", f"file://{path}"] if path.startswith("/") else []), location)
    return tuple(f"{kind} {spelling}" for spelling in dict.fromkeys(spellings))
