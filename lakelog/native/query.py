"""Query topic views with DuckDB. Reads the same table versions as Spark, but uses DuckDB's SQL dialect."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Iterator, Sequence, Set
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Any

from lakelog.errors import Damaged, InvalidConfig, InvalidRequest, LakelogError, NotFound, NotReady, TopicNotFound
from lakelog.latest import views
from lakelog.model.kinds import struct
from lakelog.model.point_in_time import At
from lakelog.model.queries import TELLING, begun, refusal, without_comments_before
from lakelog.native.rows import Rows, in_order, kind_of
from lakelog.native.topic import NativeTopic

if TYPE_CHECKING:
    import duckdb
    import pyarrow

# DuckDB types with no Arrow or Python equivalent. They are returned as strings.
AS_TEXT = ("INTERVAL", "TIME WITH TIME ZONE", "TIME_NS", "BIT", "BIGNUM", "VARINT", "UHUGEINT")
NAMES_ONE = re.compile(rf"\b(?:{'|'.join(AS_TEXT)})\b")
NESTED = ("list", "array", "map", "struct", "tuple", "union")
OFFSET = re.compile(r"(?i)(?<![\"'\w])offset(?![\"'\w])")
# The option list of DuckDB's EXPLAIN.
HOW = re.compile(r"\(\s*(?:ANALYZE|FORMAT)\b[\w\s,]*\)", re.IGNORECASE)


def connection() -> duckdb.DuckDBPyConnection:
    """Open an in-memory DuckDB connection that uses UTC, like lakelog's Spark sessions.

    It does not resolve Python variables as tables or download extensions.

    Raises:
        NotReady: DuckDB is not installed.
    """
    try:
        import duckdb
    except ImportError as error:
        raise NotReady("duckdb is not installed. Run `pip install '.[native]'` in a lakelog checkout.") from error
    db = duckdb.connect(":memory:")
    db.execute("SET TimeZone = 'UTC'")
    db.execute("SET python_enable_replacements = false")
    db.execute("SET autoinstall_known_extensions = false")
    return db


def ask(topics: Sequence[str], opened: Callable[[str], NativeTopic], query: str, at: At) -> Rows:
    """Run a read-only query against the topics' views.

    SHOW and DESCRIBE see the views of all topics and read no rows. They skip unreadable views they do not name.

    Args:
        topics: The names of all topics in the lake.
        opened: Opens a topic by name.
        query: DuckDB SQL. Only the views it references are read.
        at: The snapshot, version or timestamp at which to read latest tables. Topics without it are skipped.

    Raises:
        InvalidRequest: The statement is invalid or is not a query. Nothing was run.
        NotFound: A referenced view does not exist, or no referenced topic has that version (SNAPSHOT_NOT_FOUND).
        Damaged: A referenced latest table is damaged.
    """
    return views.with_computed(lambda computed_views: _ask(topics, opened, query, at, computed_views))


def _ask(
    topics: Sequence[str], open_topic: Callable[[str], NativeTopic], query: str, at: At, computed_views: Set[str]
) -> Rows:
    """Register the referenced views and run the query. ``computed_views`` are referenced by computed names."""
    db = connection()
    _, keyword = begun(query)
    internal_views = _of_duckdb(db) if keyword in TELLING else frozenset()
    existing: list[str] = []
    any_registered = False
    # The error to raise for each unavailable view, if the query turns out to need it.
    view_errors: dict[str, NotFound] = {}
    for name in topics:
        referenced = views.named(name, query, computed_views)
        try:
            if referenced or keyword in TELLING:
                topic = open_topic(name)
                if referenced:
                    register(
                        db,
                        topic,
                        at,
                        referenced,
                        empty=keyword in TELLING,
                        behind=internal_views.difference(referenced),
                    )
                    any_registered = True
                if keyword in TELLING:
                    unreferenced = [view for view in views.names(name) if view not in referenced]
                    # A view that the query does not reference must not make it fail.
                    with contextlib.suppress(NotFound, Damaged, InvalidConfig, NotReady):
                        register(db, topic, at, unreferenced, empty=True, behind=internal_views)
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
        existing += views.names(name)
    version_error = next((error for error in view_errors.values() if not isinstance(error, TopicNotFound)), None)
    if version_error is not None and not any_registered:
        raise version_error
    if internal_views:
        db.execute("SET search_path = 'system.main,memory.main'")
    try:
        return asked(db, query, existing)
    except NotFound as error:
        raise view_errors.get(error.details.get("table", "").lower(), error) from error


def _of_duckdb(db: duckdb.DuckDBPyConnection) -> frozenset[str]:
    """List DuckDB's internal views, which it uses for SHOW and DESCRIBE."""
    return frozenset(name for (name,) in db.execute("SELECT view_name FROM duckdb_views() WHERE internal").fetchall())


def register(
    db: duckdb.DuckDBPyConnection,
    topic: NativeTopic,
    at: At,
    names: Sequence[str],
    *,
    empty: bool = False,
    behind: Set[str] = frozenset(),
) -> None:
    """Load views of a topic into memory and register them with DuckDB.

    Args:
        db: The connection.
        topic: A freshly opened topic.
        at: The snapshot, version or timestamp at which to read the latest table.
        names: The views to register.
        empty: Register only the schemas and read no rows.
        behind: Names of DuckDB's internal views that a topic's view must not shadow.

    Raises:
        Damaged: The latest table is damaged.
        NotFound: The version does not exist. No view is registered.
    """
    topic_views = topic.read_views(names, at)
    for name, rows in [(name, (rows.limit(0) if empty else rows).toArrow()) for name, rows in topic_views.items()]:
        if name in behind:
            db.from_arrow(rows).create(f"memory.main.{_quoted(name)}")
        else:
            # A temporary view takes precedence over all others.
            db.register(name, rows)


def asked(db: duckdb.DuckDBPyConnection, query: str, existing: Sequence[str]) -> Rows:
    """Validate and execute a query on a connection whose views are already registered.

    Raises:
        InvalidRequest: The statement is invalid or is not a query. Nothing was run.
        NotFound: A referenced view does not exist. The message lists the ``existing`` views.
    """
    with door(existing, query):
        result = _answered(db, _only_asking(db, query))

    def read(order_by: Sequence[str], limit: int | None) -> Iterator[pyarrow.RecordBatch]:
        rows = in_order(result, order_by)
        yield from (rows if limit is None else rows.slice(0, limit)).to_batches(max_chunksize=10_000)

    return Rows(
        struct([(field.name, kind_of(field.type)) for field in result.schema]), read, arrow_schema=result.schema
    )


def _only_asking(db: duckdb.DuckDBPyConnection, query: str) -> str:
    """Check with DuckDB's parser that a statement is read-only, and return the text to execute.

    The statement inside an EXPLAIN is checked too, because EXPLAIN (ANALYZE) runs it. DuckDB allows a writing
    common table expression only at the top level, so planning the query as a subquery detects one.

    Raises:
        InvalidRequest: The text is not exactly one read-only query.
    """
    import duckdb

    text, keyword = begun(query)
    explain_options = ""
    if keyword == "EXPLAIN":
        text = without_comments_before(text[len(keyword) :])
        if match := HOW.match(text):
            explain_options, text = match[0], text[match.end() :]
    statements = duckdb.extract_statements(text)
    if len(statements) != 1:
        raise refusal("The SQL text is empty" if not statements else "The SQL text contains more than one statement")
    if statements[0].type != duckdb.StatementType.SELECT:
        raise refusal("The statement is not a query")
    try:
        db.execute("EXPLAIN SELECT 1 FROM query(?)", [text])
    except duckdb.BinderException as error:
        if "must be at the top level" in str(error):
            raise refusal("The WITH clause modifies data") from error
        raise
    # Return exactly the validated text, so that a statement cannot hide in a comment that DuckDB parses differently.
    return f"EXPLAIN {explain_options} {text}" if keyword == "EXPLAIN" else text


def _answered(db: duckdb.DuckDBPyConnection, query: str) -> pyarrow.Table:
    """Run a query in a worker thread, so that this thread can receive a signal and interrupt it."""
    with ThreadPoolExecutor(1) as pool:
        future = pool.submit(lambda: _told(db.sql(query)).to_arrow_table())
        try:
            return future.result()
        except BaseException:
            db.interrupt()
            raise


def _told(rows: duckdb.DuckDBPyRelation) -> duckdb.DuckDBPyRelation:
    """Cast values of the `AS_TEXT` types to strings, including nested values."""
    cast_types = [_with_texts(data_type) if NAMES_ONE.search(str(data_type)) else "" for data_type in rows.types]
    if not any(cast_types):
        return rows
    expressions = [
        f"#{position}{f'::{data_type}' if data_type else ''}" for position, data_type in enumerate(cast_types, start=1)
    ]
    return rows.project(
        ", ".join(
            f"{expression} AS {_quoted(name)}" for expression, name in zip(expressions, rows.columns, strict=True)
        )
    )


def _with_texts(data_type: Any) -> str:
    """Format a DuckDB type as SQL, replacing every `AS_TEXT` type in it with VARCHAR."""
    if data_type.id not in NESTED:
        return "VARCHAR" if str(data_type) in AS_TEXT else str(data_type)
    children = dict(data_type.children)
    if data_type.id == "struct" and "" in children:
        # Before DuckDB 2, row(...) returns a struct with unnamed fields, a type that SQL cannot express.
        return "VARCHAR"
    if data_type.id in ("list", "array"):
        return f"{_with_texts(children['child'])}[{children.get('size', '')}]"
    if data_type.id == "map":
        return f"MAP({_with_texts(children['key'])}, {_with_texts(children['value'])})"
    # Skip a UNION's unnamed tag. Keep a TUPLE's fields, which are all unnamed.
    fields = [
        (f"{_quoted(name)} " if name else "") + _with_texts(child)
        for name, child in data_type.children
        if name or data_type.id != "union"
    ]
    return f"{data_type.id}({', '.join(fields)})"


def _quoted(name: str) -> str:
    doubled = name.replace('"', '""')
    return f'"{doubled}"'


def _is_about_offset(query: str) -> bool:
    """Return whether quoting the reserved word ``offset`` fixes a syntax error."""
    import duckdb

    try:
        return len(duckdb.extract_statements(OFFSET.sub('"offset"', query))) == 1
    except duckdb.Error:
        return False


@contextlib.contextmanager
def door(existing: Sequence[str], query: str = "") -> Iterator[None]:
    """Translate DuckDB errors from a user's query into lakelog errors."""
    import duckdb

    try:
        yield
    except LakelogError:
        raise
    except duckdb.InterruptException:
        raise KeyboardInterrupt from None
    except duckdb.CatalogException as error:
        first_line = str(error).strip().splitlines()[0]
        if re.match(r"Catalog Error: Table with name", first_line):
            # Drop DuckDB's suggestion, which may be one of its internal tables.
            raise views.unknown(re.split(r"[!.]* ?Did you mean", first_line)[0].rstrip("!.") + ".", existing) from error
        raise InvalidRequest(f"Invalid query: {first_line}", name="INVALID_QUERY") from error
    except duckdb.Error as error:
        lines = str(error).strip().splitlines() or [type(error).__name__]
        hint = next((f" {line.strip()}." for line in lines[1:] if line.startswith("Candidate bindings")), "")
        if isinstance(error, duckdb.ParserException) and _is_about_offset(query):
            hint = '. A column called offset needs quotes in DuckDB: "offset".'
        raise InvalidRequest(f"Invalid query: {lines[0]}{hint}", name="INVALID_QUERY") from error
