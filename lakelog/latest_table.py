"""The verbs with which a topic's latest table is read, now or as it was; `Topic` has all of them."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from lakelog.formats.arrow import as_pandas, as_polars
from lakelog.latest import status, views
from lakelog.log import bronze
from lakelog.model.records import Types
from lakelog.model.topic_log import TopicLog
from lakelog.snapshots import point
from lakelog.snapshots.point import Point

if TYPE_CHECKING:
    import pandas
    import polars
    import pyarrow
    from pyspark.sql import DataFrame


class LatestTable(ABC):
    """What readers of a topic's latest table ask. None of these verbs writes."""

    name: str

    @property
    @abstractmethod
    def log(self) -> TopicLog:
        """The topic as the floors below know it."""

    @property
    @abstractmethod
    def types(self) -> Types:
        """The declared types of key and value."""

    @abstractmethod
    def refresh(self) -> None:
        """Read the topic's properties."""

    def rows(self, at: Point = None) -> DataFrame:
        """Return the latest table as stored: one row per partition and key, tombstones included, unordered."""
        self.refresh()
        return point.rows(self.log, at)

    def latest(self, at: Point = None) -> DataFrame:
        """Return the live rows: one per partition and key, unordered.

        Args:
            at: Read the table as of a snapshot (name, id or `Snapshot`), a version number, or a time (a datetime or
                ISO 8601 text, UTC unless it has a zone).

        Returns:
            The fields of the key and the value (``key`` and ``value`` for atomic types), then ``_partition``,
            ``_offset``, ``_timestamp`` and ``_version``.

        Raises:
            NotFound: The snapshot does not exist, or the version has expired (``snapshot.retention.ms``).
            Damaged: The table was changed outside lakelog. Earlier versions can still be read.

        Example:
            >>> orders.latest().where("status = 'shipped'").show()
            >>> orders.latest(at="friday").count()
        """
        self.refresh()
        if at is None:
            self.require_sound()
        return views.live(point.rows(self.log, at), self.types)

    @contextmanager
    def reading(self, *points: Point) -> Iterator[None]:
        """Translate Spark's errors while evaluating the lazy results of `latest`, `deleted` or `diff` at ``points``.

        Raises:
            NotFound: Files of that version were removed (SNAPSHOT_NOT_FOUND).
            Damaged: A table file is missing or corrupt.
        """
        with point.reading(lambda _: [self.log], points or (None,), self.name):
            yield

    def to_arrow(self, at: Point = None) -> pyarrow.Table:
        """Collect `latest` into an Arrow table. For the log, use ``topic.read().toArrow()``."""
        rows = self.latest(at)
        with self.reading(at):
            return rows.toArrow()

    def to_pandas(self, at: Point = None) -> pandas.DataFrame:
        """Collect `latest` into a pandas DataFrame, with nullable integer and boolean types."""
        return as_pandas(self.to_arrow(at))

    def to_polars(self, at: Point = None) -> polars.DataFrame:
        """Collect `latest` into a polars DataFrame.

        Raises:
            NotReady: polars is not installed.
        """
        return as_polars(self.to_arrow(at))

    def deleted(self, at: Point = None) -> DataFrame:
        """Return the tombstones with their payload, in the columns of `latest`."""
        self.refresh()
        if at is None:
            self.require_sound()
        return views.deleted(point.rows(self.log, at), self.types)

    def require_sound(self) -> None:
        """Raise `Damaged` if the latest table was changed outside lakelog."""
        status.require_sound(self.log)

    def register(self, at: Point = None) -> None:
        """Register the topic's temporary views, for example ``orders``, ``orders_deleted`` and ``orders_log``."""
        live, deleted, log = views.names(self.name)
        rows = self.rows(at)
        views.live(rows, self.types).createOrReplaceTempView(live)
        views.deleted(rows, self.types).createOrReplaceTempView(deleted)
        bronze.records(self.log).createOrReplaceTempView(log)
