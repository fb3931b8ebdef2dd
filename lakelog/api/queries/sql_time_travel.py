"""Apply ``at`` and Delta's time travel syntax to every name that a topic has in a query.

Delta can travel only in tables, and a view in a catalog always shows the current rows. Each such name is therefore
replaced by a generated one, which the engine defines as that state.
"""

from __future__ import annotations

import contextlib
import datetime
import re
from functools import cached_property
from typing import TYPE_CHECKING, NamedTuple

from lakelog.api.binding.lake_context import LakeContext
from lakelog.errors import InvalidRequest, LakelogError, NotFound
from lakelog.latest import derived_views, views
from lakelog.metadata.retained_versions import find_retained_version, read_retained
from lakelog.model.names import TableRef, quote_identifier
from lakelog.model.point_in_time import (
    At,
    is_snapshot_reference,
    parse_published_version,
    parse_version_or_time,
    parse_written_time,
    versions_hint,
)
from lakelog.model.queries import get_first_keyword, strip_leading_comments
from lakelog.model.sql_tokens import tokenize
from lakelog.model.table_references import TableReference, find_references, is_defined_by_query, replace_references
from lakelog.model.text import choose_hint
from lakelog.model.topic_log import TopicLog
from lakelog.model.warning import warn
from lakelog.publishing import target
from lakelog.snapshots import time_checks, time_travel
from lakelog.snapshots.states import add_publishes, find_state, read_states
from lakelog.storage import table_properties, tables
from lakelog.storage.deltars.rows import Rows, sort_batches
from lakelog.storage.deltars.table import Table
from lakelog.storage.reader import read_properties_without_spark

if TYPE_CHECKING:
    from collections.abc import Sequence

VIEW = "view"
SILVER = "silver"
PUBLISHED = "published"


class TopicName(NamedTuple):
    """What a name in a query refers to: a topic's ``view``, its latest table or its published table."""

    topic: str
    kind: str
    view: str = ""


class PastRead(NamedTuple):
    """A view or table of a topic as of a point."""

    name: TopicName
    at: At


class PinnedQuery(NamedTuple):
    """A query, and what each of its generated names has to be defined as."""

    text: str
    reads: dict[str, PastRead]
    # The text in which to look for the other views. A replaced name lives on as an alias, which needs no view.
    other_names: str


class NameResolver:
    """Finds the topic that a name in a query belongs to."""

    def __init__(self, context: LakeContext, engine: str) -> None:
        self._context = context
        self._engine = engine

    def resolve(self, name: Sequence[str]) -> TopicName | None:
        """Return what a name refers to, or None if it is no view, latest table or published table of a topic."""
        context = self._context
        view = self._views.get(name[-1].lower())
        if view is not None and len(name) == 1:
            return view
        if len(name) == 1 and (published := self.resolve_published(name[0])):
            return published
        if self._engine != "spark":
            return None
        table = self._qualify(_to_table(name))
        if view is not None and "/" not in context.root:
            stored = TableRef(name=(*context.root.split("."), view.view))
            if target.is_same(table, self._qualify(stored)) and not self._is_taken(view, stored):
                return view
        return next((owner for owner, other in self._tables.items() if target.is_same(table, other)), None)

    def resolve_published(self, name: str) -> TopicName | None:
        """Resolve ``orders_published`` to the topic's published table, wherever that is, unless the name is taken."""
        name = name.lower()
        topic, _, suffix = name.rpartition("_")
        if suffix != PUBLISHED or name in self._views or topic not in self._context.list_topics():
            return None
        if self._engine == "spark" and self._context.spark.catalog.tableExists(quote_identifier(name)):
            return None
        return TopicName(topic, PUBLISHED, name) if self.find_published_table(topic) else None

    def find_published_table(self, topic: str) -> TableRef | None:
        """Return a topic's published table if it exists and the engine can reach it."""
        table = target.locate(self._context.open_topic(topic).log)
        if table is None:
            return None
        if self._engine == "spark":
            return None if table_properties.read(self._context.spark, table) is None else table
        return None if table.path is None or read_properties_without_spark(table) is None else table

    def list_names(self) -> list[TopicName]:
        """List the views and published tables that a query can name without a schema."""
        names = list(self._views.values())
        for topic in self._context.list_topics():
            # A damaged topic must not hide the others.
            with contextlib.suppress(LakelogError):
                if published := self.resolve_published(f"{topic}_{PUBLISHED}"):
                    names.append(published)
        return names

    def _is_taken(self, view: TopicName, stored: TableRef) -> bool:
        if view.view in views.list_derived_view_names(view.topic):
            return derived_views.is_taken(self._context.spark, stored.sql())
        return views.is_table(self._context.spark, self._context.root, view.view)

    @cached_property
    def _views(self) -> dict[str, TopicName]:
        topics = self._context.list_topics()
        return {
            view: TopicName(topic, VIEW, view) for topic in topics for view in views.list_available_views(topic, topics)
        }

    @cached_property
    def _tables(self) -> dict[TopicName, TableRef]:
        found = {}
        for topic in self._context.list_topics():
            found[TopicName(topic, SILVER)] = self._qualify(TableRef.of(self._context.root, topic, SILVER))
            # A damaged topic must not stop queries of the others.
            with contextlib.suppress(LakelogError):
                if (published := target.locate(self._context.open_topic(topic).log)) is not None:
                    found[TopicName(topic, PUBLISHED)] = self._qualify(published)
        return found

    @cached_property
    def _namespace(self) -> tuple[str, str]:
        catalog = self._context.spark.catalog
        return catalog.currentCatalog(), catalog.currentDatabase()

    def _qualify(self, table: TableRef) -> TableRef:
        if table.path is not None or len(table.name) > 2:
            return table
        return TableRef(name=(*self._namespace[: 3 - len(table.name)], *table.name))


def _to_table(name: Sequence[str]) -> TableRef:
    if len(name) == 2 and name[0].lower() == "delta" and "/" in name[1]:
        return TableRef(path=name[1])
    return TableRef(name=tuple(name))


def pin_query(context: LakeContext, query: str, at: At, engine: str) -> PinnedQuery:
    """Replace the names that read a past state, and warn about those that ``at`` cannot apply to.

    An unqualified view without a clause stays, because the engines define it at ``at`` anyway.
    """
    resolver = NameResolver(context, engine)
    is_past = at is not None and str(at).lower() != "now"
    reads: dict[TableReference, PastRead] = {}
    current = []
    has_feed = engine == "spark" and not is_past and any(token.word == "TABLE_CHANGES" for token in tokenize(query))
    for reference in find_references(query, engine):
        if has_feed and reference.travel is None and len(reference.name) > 1:
            name = resolver.resolve(reference.name)
            if name is not None and name.kind == PUBLISHED:
                reads[reference] = _pin_latest_version(context, name)
        if reference.travel is None and (not is_past or is_defined_by_query(query, engine, reference)):
            continue
        name = resolver.resolve(reference.name)
        is_log = name is not None and name.view == views.list_view_names(name.topic)[2]
        if reference.travel is not None:
            if is_log:
                raise InvalidRequest(
                    f"Invalid query: {'.'.join(reference.name)} is the current log and has no time travel.",
                    fix="Filter it by offset or timestamp.",
                    name="INVALID_QUERY",
                )
            # Delta handles the clause of a table.
            if name is not None and name.kind == VIEW:
                reads[reference] = PastRead(name, reference.parse_point())
            elif name is not None and name.view:
                # As in a catalog, a number after orders_published is a version of that table.
                point = reference.parse_point()
                reads[reference] = PastRead(name, f"{PUBLISHED}:{point}" if point.isdecimal() else point)
        elif is_log or (name is None and engine == "spark" and _may_be_stored(context, query, reference)):
            current.append(".".join(reference.name))
        elif name is not None and (name.kind != VIEW or len(reference.name) > 1):
            reads[reference] = PastRead(name, at)
    if current:
        warn(
            f"{choose_hint('at', '--at')} does not apply to {', '.join(dict.fromkeys(current))}: the query reads the"
            " current rows. Only a topic's live rows, deleted rows, latest table and published table go back in time."
        )
    names = {read: f"_lakelog_past_{index}" for index, read in enumerate(dict.fromkeys(reads.values()))}
    text = replace_references(query, engine, {reference: names[read] for reference, read in reads.items()})
    others = " ".join(reference.name[-1] for reference in find_references(text, engine)) if reads else query
    published = _list_published_reads(resolver, others, at if is_past else None, engine)
    if has_feed:
        published = {view: _pin_latest_version(context, read.name) for view, read in published.items()}
    return PinnedQuery(text, published | {name: read for read, name in names.items()}, others)


def _pin_latest_version(context: LakeContext, name: TopicName) -> PastRead:
    """Read a published table by its version. Spark would reuse a plain read in place of the feed in the same query."""
    table = target.locate(context.open_topic(name.topic).log)
    assert table is not None
    return PastRead(name, f"{PUBLISHED}:{tables.read_latest_version(context.spark, table)}")


def _list_published_reads(resolver: NameResolver, text: str, at: At, engine: str) -> dict[str, PastRead]:
    """Define each name like ``orders_published`` in the text. DuckDB's SHOW needs those of all topics."""
    if engine == "duckdb" and get_first_keyword(strip_leading_comments(text)) == "SHOW":
        return {name.view: PastRead(name, None) for name in resolver.list_names() if name.kind == PUBLISHED}
    # Not the argument of table_changes: Spark would reuse this plain read of the table in place of its feed.
    words = {token.path[0] for token in tokenize(text, engine) if len(token.path) == 1}
    return {name.view: PastRead(name, at) for name in map(resolver.resolve_published, words) if name}


def _may_be_stored(context: LakeContext, query: str, reference: TableReference) -> bool:
    """Return whether a name is a table or view of the session, or computes a qualified name."""
    if arguments := re.match(r"\s*\([^)]*", query[reference.end :]):
        return reference.name[0].upper() == "IDENTIFIER" and "." in arguments[0]
    if len(reference.name) > 2 or "/" in reference.name[-1]:
        return True
    return context.spark.catalog.tableExists(_to_table(reference.name).sql())


def define_past_table(log: TopicLog, read: PastRead) -> str:
    """Return the SELECT statement for the latest or the published table as of a point."""
    if read.name.kind == SILVER:
        place = time_travel.resolve(log, read.at)
        time_travel.read_stored(log, place)
        if place.copy is not None:
            return f"TABLE {place.copy.sql()}"
        assert place.version is not None
        return tables.build_version_query(log.silver, place.version)
    table = target.locate(log)
    assert table is not None
    if read.at is None:
        return f"TABLE {table.sql()}"
    version = _find_published_version(log, table, read.at)
    try:
        tables.read(log.spark, table, version)
    except NotFound:
        version = find_retained_version(log.spark, table, version) or version
        read_retained(log.spark, table, version)
    return tables.build_version_query(table, version)


def read_published_rows(log: TopicLog, at: At) -> Rows:
    """Read the published table through delta-rs, optionally as of a point."""
    ref = target.locate(log)
    assert ref is not None
    table = Table(ref, None if at is None else _find_published_version(log, ref, at))
    return Rows(
        table.schema, lambda order_by, limit: sort_batches(table.query_batches("SELECT * FROM t"), order_by, limit)
    )


def _find_published_version(log: TopicLog, table: TableRef, at: At) -> int:
    """Return the version that readers saw at a time, or the one that published a version or snapshot."""
    if (published := parse_published_version(at)) is not None:
        return published
    if parse_written_time(at) is not None and isinstance(when := parse_version_or_time(at), datetime.datetime):
        time_checks.warn_about_zone(log.spark, at)
        return tables.find_version_at(log.spark, table, when) if log.spark else Table(table).find_version_at(when)
    if log.spark or is_snapshot_reference(at):
        version = time_travel.resolve(log, at).version
    else:
        version = time_travel.resolve_version(log, at)
    assert version is not None
    states = read_states(log, since=version)
    add_publishes(log, states)
    state = find_state(states, version)
    if state is None or not state.publishes:
        raise NotFound(
            f"{log.name}: the history of {table} has no publish of version {version}.",
            fix=f"Query the view {log.name}, or choose a published version from {versions_hint(log.name)}.",
            name="SNAPSHOT_NOT_FOUND",
        )
    return int(state.publishes[-1]["version"])
