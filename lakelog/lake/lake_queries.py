"""`Lake.sql`: query topics with Spark or DuckDB."""

from __future__ import annotations

import re
from collections.abc import Iterator, Set
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, cast

from lakelog.delta.statement import planned_beyond_retention
from lakelog.errors import InvalidRequest, LakelogError, NotFound, TopicNotFound
from lakelog.lake.lake_topics import LakeTopics
from lakelog.lake.query import query as checked_query
from lakelog.latest import views
from lakelog.model.point_in_time import At
from lakelog.model.topic_log import TopicLog
from lakelog.native.query import ask
from lakelog.native.stores import require_native
from lakelog.native.topic import NativeTopic, needs_spark
from lakelog.snapshots import point

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


class LakeQueries(LakeTopics):
    """The SQL methods of `Lake`."""

    def sql(self, query: str, *, at: At = None, engine: str = "spark") -> DataFrame:
        """Run a read-only SQL query against the lake's topics.

        A topic ``orders`` has the views ``orders`` (live rows), ``orders_deleted`` (tombstones) and ``orders_log``.
        They exist only for this query, in which they shadow session views of the same name. Use `Topic.register`
        to add them to the session.

        Args:
            query: A single SELECT, WITH ... SELECT, VALUES, SHOW, DESCRIBE or EXPLAIN statement.
            at: The snapshot name, version or timestamp at which to read latest tables. Topics without it are skipped.
            engine: ``spark`` or ``duckdb``. DuckDB needs no Spark session, uses its own SQL dialect, and loads the
                referenced views into memory.

        Returns:
            A DataFrame, or `Rows` with DuckDB.

        Raises:
            InvalidRequest: The statement is invalid or is not a query. Nothing was run.
            NotFound: A referenced table or view does not exist. The message lists the available views.
            Damaged: A referenced latest table is damaged.
            NotReady: The engine is unavailable: DuckDB is not installed, or the lake has no Spark session.

        Example::

            lake.sql("SELECT status, count(*) FROM orders GROUP BY status").show()
        """
        if engine == "duckdb":
            require_native(self.root)
            return cast("DataFrame", ask(self.topics(), self._listed_native, query, at))
        if engine != "spark":
            raise InvalidRequest(f"engine={engine!r}: must be one of spark, duckdb.")
        if self._session is None:
            raise needs_spark("lake.sql without engine='duckdb'", self.root)
        query = checked_query(self.spark, query)
        return views.with_computed(lambda computed_views: self._answer(query, at, computed_views))

    def _answer(self, query: str, at: At, computed_views: Set[str]) -> DataFrame:
        """Plan a validated query in Spark. ``computed_views`` are referenced by computed names."""
        from pyspark.errors import AnalysisException

        definitions: dict[str, str] = {}
        existing: list[str] = []
        # Unavailable views: the version does not exist, or the topic is still listed after an interrupted deletion.
        version_errors: dict[str, NotFound] = {}
        missing_topics: dict[str, str] = {}
        for name in self.topics():
            referenced = views.named(name, query, computed_views)
            if not referenced:
                existing += views.names(name)
                continue
            try:
                # Pass only the referenced views, because Spark resolves the tables of every view it is given.
                definitions |= {view: select for view, select in self._selects(name, at).items() if view in referenced}
                existing += views.names(name)
                if at is None and {name, f"{name}_deleted"}.intersection(referenced):
                    self._topic(name).require_sound()
            except TopicNotFound:
                missing_topics |= dict.fromkeys(referenced, name)
            except NotFound as error:
                if at is None:
                    raise
                version_errors |= dict.fromkeys(referenced, error)
        if version_errors and not definitions:
            raise next(iter(version_errors.values()))
        statement = views.over(definitions, query)
        try:
            # A snapshot stays readable beyond Delta's retention. `_selects` has already validated the version.
            with planned_beyond_retention(self.spark):
                frame = self.spark.sql(statement)
                # Spark Connect analyzes lazily, so force the analysis here.
                frame.schema  # noqa: B018
            return frame
        except AnalysisException as error:
            # Drop the position: it refers to the generated statement, not to the user's query.
            first_line = re.sub(r" *\(line \d+, pos \d+\)", "", str(error).strip().splitlines()[0])
            if "TABLE_OR_VIEW_NOT_FOUND" in first_line:
                not_found = views.unknown(first_line, existing)
                view = not_found.details["table"].lower()
                raise (
                    self._lost(missing_topics[view]) if view in missing_topics else version_errors.get(view, not_found)
                ) from error
            raise InvalidRequest(f"Invalid query: {first_line}", name="INVALID_QUERY") from error

    @contextmanager
    def reading(self, at: At = None) -> Iterator[None]:
        """Translate read errors from actions on a `sql` result into lakelog errors. See `Topic.reading`.

        Args:
            at: The value that was passed to `sql`.
        """
        with point.reading(self._beside, [at], self.root):
            yield

    def _beside(self, path: str) -> Iterator[TopicLog]:
        """Yield the topics that may own a file. In a catalog, which chooses its own paths, that is every topic."""
        for name in self.topics():
            if f"/{name}/silver/" in path or "/" not in self.root:
                log = None
                # A topic that cannot be opened was not read by the query.
                with suppress(LakelogError):
                    log = self._topic(name).log
                if log is not None:
                    yield log

    def _listed_native(self, name: str) -> NativeTopic:
        """Open a registered topic without Spark."""
        try:
            return self._native(name)
        except TopicNotFound as error:
            raise self._lost(name) from error

    def _selects(self, name: str, at: At) -> dict[str, str]:
        """Return the SELECT statement for each view of a topic. Raise `NotFound` if ``at`` is not readable."""
        topic = self._topic(name)
        target = point.find(topic.log, at)
        if target.copy is None and target.version is None:
            return views.selects(name, topic.silver, topic.bronze, topic.types)
        silver = target.copy or topic.silver
        version = None if target.copy is not None else target.version
        stored_type = point.stored(topic.log, target).schema["value"].dataType
        return views.selects(name, silver, topic.bronze, topic.types, version, stored_type)
