"""Query topic views with DuckDB. Reads the same table versions as Spark, but uses DuckDB's SQL dialect."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Iterator, Sequence, Set
from concurrent.futures import ThreadPoolExecutor, wait
from typing import TYPE_CHECKING, Any

from lakelog.api.backends.native_backend import NativeBackend
from lakelog.api.queries.sql_time_travel import PUBLISHED, PinnedQuery, read_published_rows
from lakelog.errors import Damaged, InvalidConfig, InvalidRequest, NotFound, NotReady, TopicNotFound
from lakelog.latest import views
from lakelog.model.delta_types import build_struct
from lakelog.model.point_in_time import At
from lakelog.model.queries import (
    METADATA_KEYWORDS,
    build_not_a_query_error,
    classify_statement,
    strip_leading_comments,
    strip_trailing_semicolons,
)
from lakelog.model.sql_tokens import STRING, tokenize
from lakelog.model.waiting import wait_in_steps
from lakelog.storage.deltars.rows import Rows, from_arrow_type, sort_table
from lakelog.storage.duckdb_session import connect_duckdb

if TYPE_CHECKING:
    import duckdb
    import pyarrow

# DuckDB types with no Arrow or Python equivalent. They are returned as strings.
TEXT_TYPES = ("INTERVAL", "TIME WITH TIME ZONE", "TIME_NS", "BIT", "BIGNUM", "VARINT", "UHUGEINT")
TEXT_TYPE_PATTERN = re.compile(rf"\b(?:{'|'.join(TEXT_TYPES)})\b")
NESTED = ("list", "array", "map", "struct", "tuple", "union")
OFFSET = re.compile(r"(?i)(?<![\"'\w])offset(?![\"'\w])")
# The option list of DuckDB's EXPLAIN.
EXPLAIN_OPTIONS = re.compile(r"\(\s*(?:ANALYZE|FORMAT)\b[\w\s,]*\)|ANALYZE\b", re.IGNORECASE)
# The start of a common table expression that writes, in tokens that are separated by spaces.
WRITING_DEFINITION = re.compile(
    r"\b(?:AS|MATERIALIZED) \( (?:WITH .*\) )?(?:COPY|INSERT|UPDATE|DELETE|MERGE|TRUNCATE) "
)


def query_topics(
    topics: Sequence[str], opened: Callable[[str], NativeBackend], query: PinnedQuery, at: At, time_zone: str = "UTC"
) -> Rows:
    """Run a read-only query against the topics' views.

    SHOW and DESCRIBE see the views of all topics and read no rows. They skip unreadable views they do not name. See
    `Lake.sql` for the other arguments and the errors.
    """
    return views.retry_with_computed_views(
        lambda computed_views: _register_and_query(connect_duckdb(time_zone), topics, opened, query, at, computed_views)
    )


def _register_and_query(
    db: duckdb.DuckDBPyConnection,
    topics: Sequence[str],
    open_topic: Callable[[str], NativeBackend],
    pinned: PinnedQuery,
    at: At,
    computed_views: Set[str],
) -> Rows:
    """Register the referenced views and run the query. ``computed_views`` are referenced by computed names."""
    query = pinned.text
    _, keyword = classify_statement(query)
    for name, read in pinned.reads.items():
        topic = open_topic(read.name.topic)
        if read.name.kind == PUBLISHED:
            rows = read_published_rows(topic.log, read.at)
        else:
            (rows,) = topic.read_views([read.name.view], read.at).values()
        db.register(name, (rows.limit(0) if keyword in METADATA_KEYWORDS else rows).toArrow())
    internal_views = _list_internal_views(db) if keyword in METADATA_KEYWORDS else frozenset()
    existing: list[str] = []
    any_registered = bool(pinned.reads)
    # The error to raise for each unavailable view, if the query turns out to need it.
    view_errors: dict[str, NotFound] = {}
    for name in topics:
        available = views.list_available_views(name, topics)
        referenced = views.find_referenced_views(name, topics, pinned.other_names, computed_views)
        try:
            if referenced or keyword in METADATA_KEYWORDS:
                topic = open_topic(name)
                if referenced:
                    behind = internal_views.difference(referenced)
                    register_views(db, topic, at, referenced, empty=keyword in METADATA_KEYWORDS, behind=behind)
                    any_registered = True
                if keyword in METADATA_KEYWORDS:
                    unreferenced = [view for view in available if view not in referenced]
                    # A view that the query does not reference must not make it fail.
                    with contextlib.suppress(NotFound, Damaged, InvalidConfig, NotReady):
                        register_views(db, topic, at, unreferenced, empty=True, behind=internal_views)
        except TopicNotFound as error:
            # A topic whose deletion was interrupted is still listed.
            view_errors |= dict.fromkeys(referenced, error)
            continue
        except NotFound as error:
            if at is None and referenced:
                raise
            view_errors |= dict.fromkeys(referenced, error)
            continue
        except (Damaged, InvalidConfig, NotReady):
            if referenced:
                raise
            continue
        existing += available
    version_error = next((error for error in view_errors.values() if not isinstance(error, TopicNotFound)), None)
    if version_error is not None and not any_registered:
        raise version_error
    if internal_views:
        db.execute("SET search_path = 'system.main,memory.main'")
    try:
        return execute_query(db, query, existing)
    except NotFound as error:
        raise view_errors.get(error.details.get("table", "").lower(), error) from error


def _list_internal_views(db: duckdb.DuckDBPyConnection) -> frozenset[str]:
    """List DuckDB's internal views, which it uses for SHOW and DESCRIBE."""
    return frozenset(name for (name,) in db.execute("SELECT view_name FROM duckdb_views() WHERE internal").fetchall())


def register_views(
    db: duckdb.DuckDBPyConnection, topic: NativeBackend, at: At, names: Sequence[str], *, empty: bool, behind: Set[str]
) -> None:
    """Load views of a topic into memory and register them with DuckDB.

    Args:
        empty: Register only the schemas and read no rows.
        behind: Names of DuckDB's internal views that a topic's view must not shadow.

    Raises:
        NotFound: The version does not exist. No view is registered.
    """
    topic_views = topic.read_views(names, at)
    for name, rows in [(name, (rows.limit(0) if empty else rows).toArrow()) for name, rows in topic_views.items()]:
        if name in behind:
            db.from_arrow(rows).create(f"memory.main.{_quote_identifier(name)}")
        else:
            # A temporary view takes precedence over all others.
            db.register(name, rows)


def execute_query(db: duckdb.DuckDBPyConnection, query: str, existing: Sequence[str]) -> Rows:
    """Validate and execute a query on a connection whose views are already registered.

    Raises:
        NotFound: A referenced view does not exist. The message lists the ``existing`` views.
    """
    with translate_duckdb_errors(existing, query):
        result = _execute_interruptibly(db, _validate_read_only(db, query))
    return to_rows(result)


def to_rows(result: pyarrow.Table) -> Rows:
    """Wrap a result that is in memory."""

    def read(order_by: Sequence[str], limit: int | None) -> Iterator[pyarrow.RecordBatch]:
        rows = sort_table(result, order_by)
        yield from (rows if limit is None else rows.slice(0, limit)).to_batches(max_chunksize=10_000)

    return Rows(
        build_struct([(field.name, from_arrow_type(field.type)) for field in result.schema]),
        read,
        arrow_schema=result.schema,
    )


def _validate_read_only(db: duckdb.DuckDBPyConnection, query: str) -> str:
    """Check with DuckDB's parser that a statement is read-only, and return the text to execute.

    The statement inside an EXPLAIN is checked too, because EXPLAIN (ANALYZE) runs it. A PIVOT that does not list its
    values is not a SELECT to DuckDB, and cannot be planned without running it, so only its syntax is checked.
    """
    import duckdb

    text, keyword = classify_statement(query)
    explain_options = ""
    if keyword == "EXPLAIN":
        text = strip_leading_comments(text[len(keyword) :])
        if match := EXPLAIN_OPTIONS.match(text):
            explain_options = match[0]
            text = text[match.end() :]
    statements = duckdb.extract_statements(text)
    if not statements:
        raise build_not_a_query_error("The SQL text is empty")
    words = [token.word for token in tokenize(text, "duckdb") if token.kind != STRING]
    is_select = len(statements) == 1 and statements[0].type == duckdb.StatementType.SELECT
    if is_select:
        _require_reading_definitions(db, text)
    elif ";" in " ".join(words).rstrip("; ").split():
        raise build_not_a_query_error("The SQL text contains more than one statement")
    elif "PIVOT" not in words or not _is_subquery(text) or WRITING_DEFINITION.search(" ".join(words)):
        raise build_not_a_query_error("The statement is not a query")
    # Return exactly the validated text, so that a statement cannot hide in a comment that DuckDB parses differently.
    return f"EXPLAIN {explain_options} {text}" if keyword == "EXPLAIN" else text


def _is_subquery(text: str) -> bool:
    import duckdb

    try:
        duckdb.extract_statements(f"SELECT * FROM (\n{strip_trailing_semicolons(text, 'duckdb')}\n)")
    except duckdb.ParserException:
        return False
    return True


def _require_reading_definitions(db: duckdb.DuckDBPyConnection, text: str) -> None:
    """Plan a query as a subquery, where DuckDB allows no common table expression that writes."""
    import duckdb

    try:
        db.execute("EXPLAIN SELECT 1 FROM query(?)", [text])
    except duckdb.BinderException as error:
        if "must be at the top level" in str(error):
            raise build_not_a_query_error("The WITH clause modifies data") from error
        raise


def _execute_interruptibly(db: duckdb.DuckDBPyConnection, query: str) -> pyarrow.Table:
    """Run a query in a worker thread, so that this thread can receive a signal and interrupt it."""
    with ThreadPoolExecutor(1) as pool:
        future = pool.submit(lambda: _cast_unsupported_types(db.sql(query)).to_arrow_table())
        try:
            wait_in_steps(lambda seconds: wait([future], seconds).done)
            return future.result()
        except BaseException:
            db.interrupt()
            raise


def _cast_unsupported_types(rows: duckdb.DuckDBPyRelation) -> duckdb.DuckDBPyRelation:
    """Cast values of the `TEXT_TYPES` types to strings, including nested values."""
    if not any(TEXT_TYPE_PATTERN.search(str(data_type)) for data_type in rows.types):
        return rows
    columns = []
    for position, (name, data_type) in enumerate(zip(rows.columns, rows.types, strict=True), start=1):
        cast = f"::{_format_cast_type(data_type)}" if TEXT_TYPE_PATTERN.search(str(data_type)) else ""
        columns.append(f"#{position}{cast} AS {_quote_identifier(name)}")
    return rows.project(", ".join(columns))


def _format_cast_type(data_type: Any) -> str:
    """Format a DuckDB type as SQL, replacing every `TEXT_TYPES` type in it with VARCHAR."""
    if data_type.id not in NESTED:
        return "VARCHAR" if str(data_type) in TEXT_TYPES else str(data_type)
    children = dict(data_type.children)
    if data_type.id == "struct" and "" in children:
        # Before DuckDB 2, row(...) returns a struct with unnamed fields, a type that SQL cannot express.
        return "VARCHAR"
    if data_type.id in ("list", "array"):
        return f"{_format_cast_type(children['child'])}[{children.get('size', '')}]"
    if data_type.id == "map":
        return f"MAP({_format_cast_type(children['key'])}, {_format_cast_type(children['value'])})"
    # Skip a UNION's unnamed tag. Keep a TUPLE's fields, which are all unnamed.
    fields = [
        (f"{_quote_identifier(name)} " if name else "") + _format_cast_type(child)
        for name, child in data_type.children
        if name or data_type.id != "union"
    ]
    return f"{data_type.id}({', '.join(fields)})"


def _quote_identifier(name: str) -> str:
    doubled = name.replace('"', '""')
    return f'"{doubled}"'


def _has_unquoted_offset(query: str) -> bool:
    """Return whether quoting the reserved word ``offset`` fixes a syntax error."""
    import duckdb

    try:
        return len(duckdb.extract_statements(OFFSET.sub('"offset"', query))) == 1
    except duckdb.Error:
        return False


@contextlib.contextmanager
def translate_duckdb_errors(existing: Sequence[str], query: str) -> Iterator[None]:
    """Translate DuckDB errors from a user's query into lakelog errors."""
    import duckdb

    try:
        yield
    except duckdb.InterruptException:
        raise KeyboardInterrupt from None
    except duckdb.CatalogException as error:
        first_line = str(error).strip().splitlines()[0]
        if re.match(r"Catalog Error: Table with name", first_line):
            # Drop DuckDB's suggestion, which may be one of its internal tables.
            raise views.build_unknown_table_error(
                re.split(r"[!.]* ?Did you mean", first_line)[0].rstrip("!.") + ".", existing
            ) from error
        raise InvalidRequest(f"Invalid query: {first_line}", name="INVALID_QUERY") from error
    except duckdb.Error as error:
        lines = str(error).strip().splitlines() or [type(error).__name__]
        hint = next((f" {line.strip()}." for line in lines[1:] if line.startswith("Candidate bindings")), "")
        if isinstance(error, duckdb.ParserException) and _has_unquoted_offset(query):
            hint = '. A column called offset needs quotes in DuckDB: "offset".'
        raise InvalidRequest(f"Invalid query: {lines[0]}{hint}", name="INVALID_QUERY") from error
