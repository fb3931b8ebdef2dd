"""Query a lake's topics with Spark or DuckDB."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence, Set
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, cast

from lakelog.api.backends.native_backend import NativeBackend
from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.decorator import operation
from lakelog.api.binding.lake_context import LakeContext
from lakelog.api.binding.read_state import read_fresh_state, read_history_state
from lakelog.api.operations.inspection import list_versions
from lakelog.api.queries import sql_metadata
from lakelog.api.queries.duckdb_query import query_topics, to_rows
from lakelog.api.queries.spark_query import validate_query
from lakelog.api.queries.sql_history import parse_history_request, tabulate_versions
from lakelog.api.queries.sql_time_travel import VIEW, PastRead, PinnedQuery, define_past_table, pin_query
from lakelog.errors import InvalidRequest, LakelogError, NotFound, TopicNotFound, build_needs_spark_error
from lakelog.latest import checks, derived_views, fresh, history, views
from lakelog.model.point_in_time import At
from lakelog.model.queries import classify_statement
from lakelog.model.sql_tokens import escape_variables
from lakelog.model.topic_log import TopicLog
from lakelog.snapshots import time_travel
from lakelog.storage import own_session, session_conf
from lakelog.storage.deltars.stores import require_native
from lakelog.storage.operation_conf import RESULT_CONF
from lakelog.storage.session_state import get_user_session
from lakelog.storage.statement import ignore_retention
from lakelog.storage.workarounds.variables import analyze_with_variables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession


def run_query(context: LakeContext, query: str, *, at: At, engine: str) -> DataFrame:
    """Run a read-only SQL query against the lake's topics."""
    if engine == "duckdb":
        require_native(context.root)
        classify_statement(query)
        if request := parse_history_request(context, query, engine):
            versions = list_versions(_open_registered_native(context, request.topic), request.limit)
            return cast("DataFrame", to_rows(tabulate_versions(versions)))
        pinned = pin_query(context, query, at, engine)
        open_backend = partial(_open_native_backend, context)
        return cast("DataFrame", query_topics(context.list_topics(), open_backend, pinned, at, context.time_zone))
    if engine != "spark":
        raise InvalidRequest(f"engine={engine!r}: must be one of spark, duckdb.")
    if context.session is None:
        raise build_needs_spark_error("lake.sql without engine='duckdb'", context.root)
    classify_statement(query)
    if request := parse_history_request(context, query, engine):
        versions = list_versions(context.open_topic(request.topic), request.limit)
        return context.spark.createDataFrame(tabulate_versions(versions))
    if (listing := sql_metadata.list_tables(context, query)) is not None:
        return listing
    if view := sql_metadata.parse_columns_request(context, query):
        return run_query(context, f"DESCRIBE `{view}`", at=at, engine=engine).select("col_name")
    with own_session.run_operation(context.session):
        pinned = pin_query(context, sql_metadata.name_stored_tables(context, query), at, engine)
        pinned = pinned._replace(text=validate_query(get_user_session(context.spark), escape_variables(pinned.text)))
        return views.retry_with_computed_views(partial(_query_spark, context, pinned, at))


def _analyze(spark: SparkSession, statement: str, *, has_versions: bool) -> DataFrame:
    """Analyze the user's query under the user's settings, as a DataFrame of the user's session."""
    with session_conf.override_conf(spark, session_conf.read_users_values(spark, RESULT_CONF)):
        if has_versions:
            # A snapshot stays readable beyond Delta's retention. `_define_views` has already validated the version.
            with ignore_retention(spark):
                frame = own_session.hand_over(analyze_with_variables(spark, lambda: spark.sql(statement)))
        else:
            frame = get_user_session(spark).sql(statement)
        # Spark Connect analyzes lazily, so force the analysis here.
        frame.schema  # noqa: B018
    return frame


def _query_spark(context: LakeContext, query: PinnedQuery, at: At, computed_views: Set[str]) -> DataFrame:
    """Plan a validated query in Spark. ``computed_views`` are referenced by computed names."""
    from pyspark.errors import AnalysisException

    definitions = {name: _define_past_read(context, read) for name, read in query.reads.items()}
    existing: list[str] = []
    # Unavailable views: the version does not exist, or the topic is still listed after an interrupted deletion.
    version_errors: dict[str, NotFound] = {}
    missing_topics: dict[str, str] = {}
    topics = context.list_topics()
    for name in topics:
        available = views.list_available_views(name, topics)
        referenced = views.find_referenced_views(name, topics, query.other_names, computed_views)
        if not referenced:
            existing += available
            continue
        try:
            # Pass only the referenced views, because Spark resolves the tables of every view it is given.
            definitions |= {
                view: select for view, select in _define_views(context, name, at).items() if view in referenced
            }
            definitions |= _define_derived_views(context, name, at, referenced)
            existing += available
            if at is None and {name, f"{name}_deleted"}.intersection(referenced):
                _require_valid_progress(context.open_topic(name))
        except TopicNotFound:
            missing_topics |= dict.fromkeys(referenced, name)
        except NotFound as error:
            if at is None:
                raise
            version_errors |= dict.fromkeys(referenced, error)
    if version_errors and not definitions:
        raise next(iter(version_errors.values()))
    statement = views.prepend_views(definitions, query.text)
    try:
        has_versions = any(" VERSION AS OF " in select for select in definitions.values())
        return _analyze(context.spark, statement, has_versions=has_versions)
    except AnalysisException as error:
        # Drop the position: it refers to the generated statement, not to the user's query.
        first_line = re.sub(r" *\(line \d+, pos \d+\)", "", str(error).strip().splitlines()[0])
        if "TABLE_OR_VIEW_NOT_FOUND" in first_line:
            not_found = views.build_unknown_table_error(first_line, existing)
            view = not_found.details["table"].lower()
            raise (
                context.build_missing_log_error(missing_topics[view])
                if view in missing_topics
                else version_errors.get(view, not_found)
            ) from error
        raise InvalidRequest(f"Invalid query: {first_line}", name="INVALID_QUERY") from error


def _define_past_read(context: LakeContext, read: PastRead) -> str:
    """Return the SELECT statement for a view or table of a topic as of a point."""
    name = read.name
    if name.kind != VIEW:
        return define_past_table(context.open_topic(name.topic).log, read)
    if name.view in views.list_derived_view_names(name.topic):
        raise InvalidRequest(
            f"{name.view} uses the current log, so it cannot be combined with time travel (at {read.at}).",
            fix="Use one or the other.",
        )
    return _define_views(context, name.topic, read.at)[name.view]


def _define_views(context: LakeContext, name: str, at: At) -> dict[str, str]:
    """Return the SELECT statement for each view of a topic. Raise `NotFound` if ``at`` is not readable."""
    topic = context.open_topic(name)
    target = time_travel.resolve(topic.log, at)
    if target.copy is None and target.version is None:
        return views.build_view_queries(name, topic.silver, topic.bronze, topic.types)
    silver = target.copy or topic.silver
    version = None if target.copy is not None else target.version
    stored_type = time_travel.read_stored(topic.log, target).schema["value"].dataType
    return views.build_view_queries(name, silver, topic.bronze, topic.types, version, stored_type)


def _define_derived_views(context: LakeContext, name: str, at: At, referenced: Sequence[str]) -> dict[str, str]:
    """Return the SELECT statement for each referenced derived view, unless the session has a table of that name."""
    fresh_view, history_view = views.list_derived_view_names(name)
    definitions = {}
    for view in (fresh_view, history_view):
        if view in referenced and not derived_views.is_taken(context.spark, view):
            topic = TopicContext(context.spark, context.root, name, context.clock, context.table.defaults)
            definitions[view] = (
                views.build_live_sql(fresh.build_fresh_sql(topic.log, read_fresh_state(topic, at)), topic.types)
                if view == fresh_view
                else history.build_history_sql(topic.log, read_history_state(topic, at))
            )
    return definitions


@operation
def _require_valid_progress(topic: TopicContext) -> None:
    """Raise `Damaged` if the latest table was changed outside lakelog."""
    checks.require_valid_progress(topic.log)


def _open_native_backend(context: LakeContext, name: str) -> NativeBackend:
    return NativeBackend(_open_registered_native(context, name))


def _open_registered_native(context: LakeContext, name: str) -> TopicContext:
    """Open a registered topic for reading through delta-rs, even if there is a session."""
    try:
        return TopicContext(None, context.root, name, context.clock, context.table.defaults)
    except TopicNotFound as error:
        raise context.build_missing_log_error(name) from error


def find_file_owners(context: LakeContext, path: str) -> Iterator[TopicLog]:
    """Yield the topics that may own a file. In a catalog, which chooses its own paths, that is every topic."""
    for name in context.list_topics():
        if f"/{name}/silver/" in path or "/" not in context.root:
            # A topic that cannot be opened was not read by the query.
            with suppress(LakelogError):
                yield context.open_topic(name).log
