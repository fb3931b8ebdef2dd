"""Let consecutive appends share one load. Each version counts as a file; see `ingest.sharing`."""

from __future__ import annotations

import itertools
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from lakelog.ingest.files.file_order import RANK_FORMAT
from lakelog.ingest.inputs.tabular import SRC, UNORDERED
from lakelog.ingest.inputs.unordered import assign_blocks
from lakelog.log.ledger import InputPart, LedgerEntry, SourceToken
from lakelog.log.source_positions import TableVersion
from lakelog.model.config import LONG_MAX
from lakelog.model.records import as_datetime
from lakelog.model.segments import MAX_NAMED_FILES
from lakelog.model.spark_functions import F
from lakelog.sources.files.batches import BatchLimit
from lakelog.sources.files.listing import File
from lakelog.sources.table.appends import VERSION
from lakelog.sources.table.commits import Commit
from lakelog.sources.table.position import NO_VERSION, TablePosition
from lakelog.sources.table.settings import TableSettings

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession


@dataclass(frozen=True)
class VersionsToken(SourceToken):
    """The token of one or more versions. Its only entry is named after the previous position, and holds the new one.

    Two processes that start from the same position therefore conflict, however they group the versions.
    """

    @property
    def deliveries(self) -> dict[str, str]:
        """The token that each version has in an append of its own."""
        return {part.path: part.token for part in self.parts}

    def mark_empty(self, filled: Collection[str | None]) -> SourceToken:
        """Return the token unchanged, because a position is the same with or without records."""
        return self


def build_token(
    source: TableSettings,
    position: TablePosition,
    consumed: int | None,
    versions: Sequence[int],
) -> VersionsToken:
    """Build the token that moves the position from ``consumed`` to the last of ``versions``."""
    table_id = position.identity
    steps = itertools.pairwise([NO_VERSION if consumed is None else consumed, *versions])
    singles = [
        LedgerEntry(str(previous), 0, table_id, more=TableVersion(version).encode()) for previous, version in steps
    ]
    label = f"versions {versions[0]} to {versions[-1]}" if len(versions) > 1 else None
    reached = TableVersion(
        versions[-1],
        signs=sorted(position.signs),
        commit=position.commits[versions[-1]].fingerprint,
        table_id=None if position.detail["id"] == table_id else position.detail["id"],
        written=_count_written(source, position.commits[versions[-1]]) if consumed is not None else 0,
        label=label,
    )
    entry = LedgerEntry(singles[0].name, 0, table_id, more=reached.encode())
    parts = tuple(
        InputPart(
            path=source.name_version(version),
            time=as_datetime(position.commits[version].ms),
            token=SourceToken.of(source.identity, [single]).text,
        )
        for version, single in zip(versions, singles, strict=True)
    )
    text = SourceToken.of(source.identity, singles).text
    return VersionsToken(text, source=source.identity, entries=(entry,), parts=parts)


def _count_written(source: TableSettings, commit: Commit) -> int:
    """Return `TableVersion.written`. Not every writer states its number of rows."""
    if not source.has_events or not commit.is_overwrite or commit.is_restore or not commit.may_remove_rows:
        return 0
    written = commit.get_metric("numOutputRows", "numAddedRows")
    return LONG_MAX if written is None else written


def group_versions(spark: SparkSession, position: TablePosition, versions: Sequence[int]) -> Iterator[list[int]]:
    """Group consecutive appends up to the size of a batch. Any other version goes alone."""
    limit = BatchLimit(spark)

    def can_share(version: int) -> bool:
        # An overwrite that removed nothing may still have changed the schema, or repeat erased keys.
        return position.is_plain_append(version) and not position.commits[version].is_overwrite

    for are_appends, series in itertools.groupby(versions, can_share):
        if not are_appends:
            yield from ([version] for version in series)
            continue
        group: list[int] = []
        files: list[File] = []
        for version in series:
            size = position.commits[version].get_metric("numOutputBytes", "numTargetBytesAdded") or 0
            file = File(name=str(version), path="", size=size, modified=0)
            if group and (len(group) == MAX_NAMED_FILES or not limit.admits(files, file)):
                yield group
                group = []
                files = []
            group.append(version)
            files.append(file)
        yield group


def name_versions(
    rows: DataFrame, source: TableSettings, versions: Sequence[int], ordering: Sequence[str]
) -> DataFrame:
    """Give each row its version as its file. Rows of several versions must have the column `VERSION`.

    In a table of events, a delete wins a tie in the ``ordering`` columns; see `assign_blocks`.
    """
    name = F.lit(source.name_version(versions[0]))
    if len(versions) > 1:
        rank = F.format_string(RANK_FORMAT, F.col(VERSION) - versions[0])
        name = F.concat(rank, F.lit(source.version_prefix), F.col(VERSION).cast("string"))
    rows = rows.withColumn(SRC, name).drop(VERSION)
    if source.transform is not None:
        # Its result is arranged in the same way.
        return rows
    rows = rows.withColumn(UNORDERED, F.lit(True))
    tied = ordering if source.has_events else ()
    return assign_blocks(rows, source.mapping, tied, is_mixed=len(versions) > 1)
