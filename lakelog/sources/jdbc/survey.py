"""Ask a database about all its small tables in one query: for their sizes, and for digests that show a change."""

from __future__ import annotations

import contextlib
import hashlib
import logging
import threading
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, ClassVar, NamedTuple

from lakelog.errors import Invalid, LakelogError
from lakelog.model.results import Taken
from lakelog.sources.jdbc import digests
from lakelog.sources.jdbc.dialects import fill
from lakelog.sources.jdbc.loading import load_table
from lakelog.sources.jdbc.reading import FETCH_BYTES, HASH, ROWS_PER_CONNECTION, Extent, JdbcTableReader
from lakelog.sources.jdbc.settings import JdbcSettings
from lakelog.sources.jdbc.source import JdbcSource
from lakelog.sources.protocol import ProgressCallback, ignore_progress
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession
    from pyspark.sql.types import DataType

    from lakelog.api.binding.context import TopicContext
    from lakelog.api.binding.lake_context import LakeContext

# A cursor is meant to spare the database the scans, so such a table must be smaller.
MAX_ROWS_WITH_CURSOR = 10_000
# One locked table must not hold up the others. After this long, and half a second a table, each is asked on its own.
TIMEOUT_SECONDS = 20


class Summary(NamedTuple):
    """A small table's number of rows, the sum of their hashes, and how many have a misfit or need a stand-in."""

    rows: int
    digest: int
    unusual: int


class Survey:
    """The summaries of a database's tables during one command. Threads may share it."""

    def __init__(self, lake: LakeContext) -> None:
        self.lake = lake
        self.summaries: dict[str, Summary] = {}
        self._pending: dict[str, JdbcSettings] = {}
        self._lock = threading.Lock()

    def add(self, source: JdbcSettings) -> None:
        """Include a table in the next query."""
        with self._lock:
            self._pending[source.identity] = source

    def find(self, source: JdbcSettings) -> Summary | None:
        """Return a table's summary, or None if it is large or unreadable. Ask about all tables that were added."""
        with self._lock:
            if source.identity in self._pending:
                sources = list(self._pending.values())
                self._pending = {}
                try:
                    self._ask(sources)
                except LakelogError as error:
                    logging.getLogger("lakelog").debug("each table is queried on its own: %s", error)
        return self.summaries.get(source.identity)

    def _ask(self, sources: Sequence[JdbcSettings]) -> None:
        queries = []
        for index, source in enumerate(sources):
            # The topic's run reports a table that cannot be read.
            with contextlib.suppress(Invalid):
                reader = JdbcTableReader(self.lake.spark, source)
                if _is_worth_asking(reader):
                    queries.append(_build_query(index, reader))
        if not queries:
            return
        connection = sources[0].connection.with_setup("", queryTimeout=str(TIMEOUT_SECONDS + len(queries) // 2))
        with connection.translate_errors():
            rows = connection.read(self.lake.spark, " UNION ALL ".join(queries)).collect()
        self.summaries |= {sources[index].identity: Summary(*map(int, text.split())) for index, text in rows if text}


def _is_worth_asking(reader: JdbcTableReader) -> bool:
    """MySQL cannot tell the size of a long value without reading it, which a table with a cursor is to be spared."""
    has_long_values = any(column.described.declared.startswith(("long", "mediumb")) for column in reader.columns)
    can_digest = reader.source.connection.dialect.HEX and not reader.table.has_row_security
    return bool(can_digest) and not (has_long_values and reader.cursor is not None)


def _build_row_hash_sql(reader: JdbcTableReader) -> str:
    texts = [digests.build_text_sql(reader, column) for column in reader.columns]
    return reader.source.connection.dialect.build_hash_sql(texts)


def _build_query(index: int, reader: JdbcTableReader) -> str:
    """Select a table's `Summary` as text, or NULL. Of a large table, the server reads only the first rows."""
    dialect = reader.source.connection.dialect
    table = reader.table_sql
    limit = ROWS_PER_CONNECTION if reader.cursor is None else MAX_ROWS_WITH_CURSOR
    unusual = " OR ".join(
        fill(condition, dialect.quote(column.source))
        for column in reader.columns
        for condition in (column.type.misfit, column.type.substitution and column.type.substitution.condition)
        if condition
    )
    digest = f"coalesce(sum({_build_row_hash_sql(reader)}), 0)"
    summary = f"concat_ws(' ', count(*), {digest}, count(CASE WHEN {unusual or 'false'} THEN 1 END))"
    return (
        f"SELECT {index} AS c0, CASE WHEN count(*) <= {limit} AND coalesce(sum(size), 0) <= {FETCH_BYTES}"
        f" THEN (SELECT {fill(str(dialect.TEXT), summary)} FROM {table}) END AS c1"
        f" FROM (SELECT {reader.build_row_size_sql() or 0} AS size FROM {table} LIMIT {limit + 1}) first_rows"
    )


class _DigestingReader(JdbcTableReader):
    """Notes the digest of the rows that it reads, which may have changed since the survey."""

    digest: int | None = None

    def read(self, extent: Extent, targets: Mapping[str, DataType], without: Collection[str] = ()) -> DataFrame:
        rows = frames.checkpoint_lazily(self.read_with(_build_row_hash_sql(self), extent, targets, without))
        self.digest = int(rows.coalesce(1).selectExpr(f"sum({HASH})").collect()[0][0] or 0)
        return rows.drop(HASH)


@dataclass(frozen=True)
class SurveyedSource(JdbcSource):
    """A table of a database. While it is small and unchanged, a run spends no Spark job on it."""

    DIGESTS_ITS_READ: ClassVar[bool] = True

    survey: Survey | None = field(default=None, compare=False, repr=False)

    def describe_settings(self) -> dict[str, Any]:
        """Return the settings, without the survey."""
        return JdbcSource.describe_settings(replace(self, survey=None))

    def read_digest(self, spark: SparkSession | None) -> str | None:
        """Digest the rows and the columns. Under ``where``, an unchanged row may come to match as time passes."""
        assert self.survey is not None
        summary = None if self.mapping else self.survey.find(self)
        if summary is None or (self.cursor is not None and not self.period_ms):
            return None
        # What a cursor has missed must be repaired, even if the table no longer changes.
        due = None if self.cursor is None else self.find_next_turn(self.survey.lake.clock())
        return hashlib.sha256(repr((summary.digest, self.described, due)).encode()).hexdigest()

    def append(self, topic: TopicContext, on_progress: ProgressCallback = ignore_progress) -> Taken:
        """Append the rows that differ."""
        assert self.survey is not None
        summary = self.survey.summaries.get(self.identity)
        if summary is None or self.cursor is not None:
            return load_table(topic, self)
        reader = _DigestingReader(topic.spark, self)
        reader.plain_rows = None if summary.unusual else summary.rows
        taken = load_table(topic, self, reader=reader)
        if reader.digest is not None:
            self.survey.summaries[self.identity] = summary._replace(digest=reader.digest)
        return taken
