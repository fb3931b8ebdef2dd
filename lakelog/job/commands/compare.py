"""Compare topics with their source tables or with a Delta table, loading their pending changes in between."""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Callable, Collection, Iterator
from dataclasses import replace

from lakelog.api.base_lake import BaseLake
from lakelog.api.binding.access import get_context
from lakelog.comparison.difference_report import report_differences
from lakelog.comparison.verdict import judge
from lakelog.errors import InvalidConfig, InvalidRequest, LakelogError, extend_message
from lakelog.job.commands.each_topic import TopicOutcomes
from lakelog.job.commands.flags import CompareFlags
from lakelog.log import ledger
from lakelog.metadata.ignored_columns import OPTION, IgnoredColumns
from lakelog.model.hints import name_option
from lakelog.model.names import TableRef, resolve_root
from lakelog.model.results.databases import ComparedWithTable
from lakelog.model.text import choose_hint, format_count, hints_for_topic
from lakelog.project.settings import Settings
from lakelog.publishing.adoption import is_trial_of
from lakelog.publishing.definition import Definition
from lakelog.run.databases import prepare_databases
from lakelog.run.engines import Engines
from lakelog.sources.append import append_from
from lakelog.sources.explanations import explain_differences
from lakelog.sources.jdbc.comparison import Comparison
from lakelog.sources.jdbc.source import JdbcSource
from lakelog.sources.table import TableSource
from lakelog.sources.topic_rules import add_rules
from lakelog.sources.volatile import find_scope, store_columns
from lakelog.storage import own_session
from lakelog.storage.lost_executors import repeat_if_lost
from lakelog.storage.tables import read_latest_version

# A stream that is behind gets this many waits to deliver the suspected keys.
MAX_WAITS = 10


def compare_topics(
    lake: BaseLake,
    settings: Settings,
    topic: str | None,
    options: CompareFlags,
    say: Callable[[str], None] = lambda text: None,
) -> TopicOutcomes:
    """Compare one topic, or every topic that has a table to compare with. One that fails does not stop the others."""
    if not 0 <= options.settle < float("inf"):
        raise InvalidRequest(f"{choose_hint('settle=', '--settle ')}{options.settle:g}: must be 0 or more seconds.")
    if options.confirm and not options.repair:
        raise InvalidRequest(choose_hint("confirm requires repair=True.", "--confirm requires --repair."))
    if options.ignore_columns and options.with_table is None:
        raise InvalidRequest(f"{name_option(OPTION)} requires {choose_hint('with_table', '--with')}.")
    with own_session.run_operation(get_context(lake).session):
        if options.with_table is not None:
            return _Comparer(lake, settings, options, say).compare_with(topic, options.with_table)
        return _Comparer(lake, settings, options, say).compare(
            lake.topics() if topic is None else [topic], topic is None
        )


class _Comparer:
    def __init__(self, lake: BaseLake, settings: Settings, options: CompareFlags, say: Callable[[str], None]) -> None:
        self._lake = get_context(lake)
        self._settings = settings
        self._options = options
        self._say = say
        self._outcomes = TopicOutcomes()
        self._warnings: dict[str, list[str]] = {}

    def compare(self, names: Collection[str], is_all: bool) -> TopicOutcomes:
        settings, tables = self._find_tables(names)
        if not tables and not self._outcomes.errors:
            subject = "No topic has a" if is_all else f"{next(iter(names))} has no"
            raise InvalidConfig(
                f'{subject} table to compare with. Set jdbc = "URL" on its database, or compare ='
                ' {jdbc = "URL", table = "NAME"} on the topic, in lakelog.toml.'
                f" For a Delta table, pass {choose_hint('with_table=', '--with TABLE')}."
            )
        direct = {name for name, table in tables.items() if table in settings.sources.get(name, ())}
        self._load(settings, tables)
        comparisons: dict[str, Comparison] = {}
        for name, table in tables.items():
            with self._catch(name):
                comparisons[name] = Comparison(self._lake.open_registered(name), table, is_direct=name in direct)
        self._await_changes(comparisons, direct)
        for name, comparison in comparisons.items():
            with self._catch(name):
                self._report(comparison)
        return self._outcomes

    def compare_with(self, name: str | None, location: str) -> TopicOutcomes:
        """Compare a topic with a Delta table that another job maintains."""
        option = choose_hint("with_table", "--with")
        if name is None:
            raise InvalidRequest(
                f"{option} compares one topic.", fix=choose_hint("Pass topic=.", "Name it in place of --all.")
            )
        if self._options.repair:
            raise InvalidRequest(f"{option} only reports differences.", fix=f"Leave out {name_option('repair')}.")
        if not isinstance(location, str) or not location:
            raise InvalidRequest(
                f"{option} is {location!r}.", fix="Give the path or the catalog name of a Delta table."
            )
        table = TableSource(resolve_root(location, os.getcwd())).ref
        with self._catch(name):
            # The topic cannot be behind a version that is chosen before its sources are loaded.
            version = read_latest_version(self._lake.open_registered(name).spark, table)
            self._change_ignored_columns(name, table)
            loads = not self._options.no_load
            settings, _ = prepare_databases(self._settings, Engines.of(self._lake), [name], writes=loads)
            sources = settings.sources.get(name, ())
            if loads:
                self._load_or_fail(settings, name)
            log = self._lake.open_registered(name).log
            lacks_sources = not sources and bool(ledger.list_sources(log))
            warnings = (
                ["The configuration has none of its sources, so nothing new was loaded."] if lacks_sources else []
            )
            scope = add_rules(find_scope(self._lake.open_registered(name), sources), sources)

            def report(_: object) -> ComparedWithTable:
                topic = self._lake.open_registered(name)
                properties = topic.properties
                verdict = judge(
                    log,
                    properties,
                    table,
                    version=version,
                    scope=scope,
                    is_trial=is_trial_of(log, properties, table),
                    is_loaded=loads and not lacks_sources,
                )
                doubts = [
                    *verdict.list_doubts(),
                    *explain_differences(topic, sources, verdict.differences),
                ]
                return report_differences(log, verdict, [*warnings, *verdict.predict_stop(), *doubts])

            result = repeat_if_lost(name, report)
            self._outcomes.results.append(result)
            if result.failure is not None:
                raise result.failure
        return self._outcomes

    def _change_ignored_columns(self, name: str, table: TableRef) -> None:
        if request := self._options.ignore_columns:
            topic = self._lake.open_registered(name)
            others = Definition.read(topic.spark, table).schema.names
            stored = IgnoredColumns.parse(topic.properties)
            store_columns(topic, stored.add_request(request, topic.types, others))

    def _find_tables(self, names: Collection[str]) -> tuple[Settings, dict[str, JdbcSource]]:
        """Return settings with the topics' sources, and the table of each topic that has one."""
        engines = Engines.of(self._lake)
        own = self._settings
        comparable = {name: database for name, database in own.databases.items() if database.connection is not None}
        self._settings = replace(own, databases=comparable)
        settings, plans = prepare_databases(self._settings, engines, names, writes=not self._options.no_load)
        tables: dict[str, JdbcSource] = {}
        for plan in plans:
            tables |= {topic: plan.database.build_jdbc_source(table) for table, topic in plan.topics.items()}
        for name in names:
            direct = [source for source in settings.sources.get(name, ()) if isinstance(source, JdbcSource)]
            if table := settings.compared.get(name) or (direct[0] if len(direct) == 1 else None):
                tables[name] = table
            if name not in tables and name not in own.topics:
                for source in settings.sources.get(name, ()):
                    with self._catch(name):
                        source.check(self._lake.open_registered(name))
        return settings, dict(sorted(tables.items()))

    @contextlib.contextmanager
    def _catch(self, name: str) -> Iterator[None]:
        try:
            with hints_for_topic(name):
                yield
        except LakelogError as error:
            self._outcomes.errors[name] = error

    def _load(self, settings: Settings, names: Collection[str]) -> None:
        """Append the pending changes. A source that fails is often the reason for comparing, so it only warns."""
        if self._options.no_load:
            return
        for name in names:
            try:
                self._append(settings, name)
            except LakelogError as error:
                # The comparison itself shows what a sync would have deleted.
                if error.name != "SYNC_UNCONFIRMED":
                    self._warnings[name] = [f"Pending changes could not be loaded, and count as differences. {error}"]

    def _load_or_fail(self, settings: Settings, name: str) -> None:
        """Append the pending changes. Without them, whatever another job has written would seem to be in flight."""
        try:
            self._append(settings, name)
        except LakelogError as error:
            without_load = choose_hint("load=False", "--no-load")
            extend_message(error, after=f"Nothing was compared. To compare what is loaded, add {without_load}.")
            raise

    def _append(self, settings: Settings, name: str) -> None:
        if sources := settings.sources.get(name):
            if count := sum(taken.records for taken in append_from(self._lake.open_registered(name), sources)):
                self._say(f"{name}: loaded {format_count(count, 'pending change')}")

    def _await_changes(self, comparisons: dict[str, Comparison], direct: Collection[str]) -> None:
        """Load again until no more suspected keys arrive. One load is enough for a topic that reads the table."""
        waiting = [name for name, comparison in comparisons.items() if comparison.count]
        for _ in range(MAX_WAITS):
            if not waiting:
                return
            if any(name not in direct for name in waiting):
                self._say(f"waiting {self._options.settle:g} s for changes in flight")
                time.sleep(self._options.settle)
            if not self._options.no_load:
                self._load(prepare_databases(self._settings, Engines.of(self._lake), waiting)[0], waiting)
            arrived = []
            for name in waiting:
                with self._catch(name):
                    if comparisons[name].drop_arrived():
                        arrived.append(name)
            waiting = [name for name in arrived if comparisons[name].count and name not in direct]

    def _report(self, comparison: Comparison) -> None:
        name = comparison.topic.name
        if name in self._outcomes.errors:
            return
        result = comparison.finish()
        try:
            if self._options.repair:
                result = comparison.repair(result, confirm=self._options.confirm)
        finally:
            warnings = [*self._warnings.get(name, []), *result.warnings]
            self._outcomes.results.append(replace(result, warnings=warnings))
        if result.failure is not None:
            raise result.failure
