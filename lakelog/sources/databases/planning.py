"""Decide which tables of a database get which topics, and create those that are missing.

A topic remembers its table in the setting ``replica.of``, so no other table and no mistaken name can overwrite its
rows. A table that cannot be replicated is reported and tried again in each run.
"""

from __future__ import annotations

import contextlib
import threading
from collections import deque
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.lake_context import LakeContext
from lakelog.api.operations.topics import lifecycle
from lakelog.api.operations.topics.declarations import apply_declarations
from lakelog.errors import (
    NOTHING_WRITTEN,
    Invalid,
    InvalidConfig,
    InvalidRequest,
    LakelogError,
    NotFound,
    extend_message,
    join_sentences,
)
from lakelog.ingest.columns import fold_name, list_names
from lakelog.ingest.inputs.inference import combine_settings
from lakelog.ingest.inputs.tabular import flatten_type
from lakelog.ingest.messages.events import TableName
from lakelog.latest.fresh import read_topic_state
from lakelog.model import history_settings, topic_defaults
from lakelog.model.acceptance import Binding
from lakelog.model.config import HISTORY_TABLE, did_you_mean, parse
from lakelog.model.declarations import TopicDeclaration
from lakelog.model.hazards import Hazard, apply_policy
from lakelog.model.hints import configure_hint
from lakelog.model.input_settings import DROPPED_TABLE
from lakelog.model.mapping import DMS, RowMapping
from lakelog.model.names import check_topic_name, quote_identifier, quote_literal
from lakelog.model.records import format_ddl
from lakelog.model.results import Taken
from lakelog.model.results.databases import DatabaseReport
from lakelog.publishing import target
from lakelog.sources.databases.config import REPLICA_OF, Database, matches
from lakelog.sources.databases.readers import DatabaseReader, DatabaseSource, DmsReader, Lakes
from lakelog.sources.databases.slot_feed import open_jdbc_reader
from lakelog.sources.databases.streams import StreamReader
from lakelog.sources.jdbc import rebuild
from lakelog.sources.protocol import ProgressCallback, Source, ignore_progress
from lakelog.storage import frames

READERS: Mapping[str, Callable[[Database, Lakes], DatabaseReader]] = {
    "jdbc": open_jdbc_reader,
    "kafka": StreamReader,
    "directory": StreamReader,
    DMS: DmsReader,
}


@dataclass(frozen=True)
class FailedSource(DatabaseSource):
    """Stands for a source that cannot be read, so that the run of its topic fails."""

    error: LakelogError = field(compare=False, repr=False)
    name: str | None = None
    mapping: RowMapping = RowMapping()

    @property
    def identity(self) -> str:
        """A name that is never stored."""
        return f"{self.KIND} {self.name}"

    def describe_settings(self) -> dict[str, Any]:
        """Return the database's name."""
        return {"name": self.name}

    def check(self, topic: TopicContext) -> None:
        """Raise the database's error."""
        raise self.error

    def append(self, topic: TopicContext, on_progress: ProgressCallback = ignore_progress) -> Taken:
        """Raise the database's error."""
        raise self.error


def read_owners(lake: LakeContext, open_topic: Callable[[str], TopicContext] | None = None) -> dict[str, str]:
    """Return the ``replica.of`` of each topic that can be opened, which is blank for most. Starts no Spark job."""
    owners = dict.fromkeys(lake.list_topics() if lake.is_lake() else [], "")
    for name in owners:
        with contextlib.suppress(LakelogError):
            owners[name] = (open_topic or lake.open_registered)(name).config.text(REPLICA_OF)
    return owners


def _advise_on_leftover(topic: str) -> str:
    keep = configure_hint(topic, REPLICA_OF, "")
    return f"Check the user's grants. If the table was dropped, delete the topic, or keep it with {keep}."


class DatabasePlan:
    """The topics of one database.

    Args:
        owners: The result of `read_owners`. New topics are added to it, so that other databases see them.
        declared: The topics that lakelog.toml declares by name.
        defaults: The topic settings of ``[defaults]``.

    Attributes:
        topics: The topic of each table that is replicated.
        declarations: What each of those topics is to be. An existing one declares only its settings.
        error: Why the database could not be read, or a topic could not be rebuilt.
    """

    def __init__(
        self,
        database: Database,
        lakes: Lakes,
        owners: dict[str, str],
        declared: Collection[str],
        defaults: Mapping[str, Any],
    ) -> None:
        self.database = database
        self._lakes = lakes
        self._owners = owners
        self._declared = declared
        self._defaults = defaults
        self._reader = READERS[database.kind](database, lakes)
        self.topics: dict[TableName, str] = {}
        self.declarations: dict[str, TopicDeclaration] = {}
        self._created: list[str] = []
        self._skipped: dict[str, str] = {}
        self._stalled: dict[str, LakelogError] = {}
        self._unfinished: Mapping[str, LakelogError] = {}
        self.error: LakelogError | None = None

    def discover(self) -> None:
        """Find all tables and declare their topics, without writing."""
        for _ in self._reader.discover({}, writes=False):
            pass
        self._assign_topics(None)
        for table, name in self.topics.items():
            if error := self._find_key_change(table, name):
                raise error
        self._owners |= {name: self.database.label(table) for table, name in self.topics.items()}
        self._warn_of_leftovers()
        self._warn_of_history(self.topics)

    def prepare(
        self,
        only: Collection[str] | None,
        on_created: Callable[[TableName, str], None],
        *,
        writes: bool,
        unfinished: Mapping[str, LakelogError],
    ) -> dict[str, Source]:
        """Create the missing topics, and return the source of each topic.

        With ``only``, return just those topics and create none. If the database cannot be read, the sources of its
        existing topics raise that error. Without ``writes``, a stream's sources have nothing to load.
        ``unfinished`` are the rebuilds that failed. Their tables are left out, and fail the run after the others.
        """
        self._unfinished = unfinished
        try:
            for _ in self._reader.discover(self.topics, writes=writes):
                self._assign_topics(only)
                self._create_missing(on_created)
        except LakelogError as error:
            self.error = error
            return {name: FailedSource(error, self.database.name) for name in self._list_own_topics(only)}
        if only is None:
            self._warn_of_leftovers()
            if not self.topics and self.database.stream is None and self.error is None:
                self.error = InvalidConfig(
                    f"{self.database.name}: no table of {self.database.connection} can be replicated.",
                    fix="Follow the warnings, or check the URL, the user's privileges, include and exclude. Then run"
                    " again.",
                )
        sources = {name: self._reader.open_source(table, name) for table, name in self.topics.items()}
        errors: dict[str, LakelogError | None] = dict(self._stalled)
        errors |= {name: self._find_key_change(table, name) for table, name in self.topics.items()}
        errors |= {name: self._check_dropped_table(name) for name in self._list_leftovers(only)}
        return sources | {name: FailedSource(error, self.database.name) for name, error in errors.items() if error}

    def _list_leftovers(self, only: Collection[str] | None) -> list[str]:
        """List the topics whose tables are gone. A stream does not tell."""
        if self.database.stream is not None:
            return []
        labels = set(map(self.database.label, self._reader.list_tables()))
        return [name for name in self._list_own_topics(only) if self._owners[name] not in labels]

    def _describe_leftover(self, name: str) -> str:
        return (
            f"The table {self._owners[name].partition('/')[2]} no longer exists, or the user may no longer read it, so"
            f" the topic {name} keeps its last rows."
        )

    def _check_dropped_table(self, name: str) -> LakelogError | None:
        """Return the stop of a topic that still has the rows of a table that is gone."""
        try:
            log = self._lakes.cheapest.open_registered(name).log
            state = read_topic_state(log)
            totals = state.progress.totals()
            if state.tail_starts or totals["inserted"] > totals["deleted"]:
                hazard = Hazard(
                    self._describe_leftover(name),
                    kind=DROPPED_TABLE,
                    fix=_advise_on_leftover(name),
                    binding=Binding(f"{self._owners[name]} {sorted(state.end.ends().items())}"),
                )
                apply_policy(log, {hazard: 0})
        except LakelogError as error:
            return error
        return None

    def _find_key_change(self, table: TableName, name: str) -> InvalidConfig | None:
        """Return the error for ``key_columns`` that differ from the key of an existing topic."""
        options = self.database.resolve(table)
        if name not in self._owners or not options.get("key_columns"):
            return None
        wanted = [options.get("rename_columns", {}).get(column, column) for column in options["key_columns"]]
        actual = list_names("key", self._lakes.cheapest.open_registered(name).types.key)
        if {*map(fold_name, wanted)} == {*map(fold_name, actual)}:
            return None
        # After a key column is renamed, the setting or the topic has the old name. The load follows the rename.
        if not self._reader.has_columns(table, actual):
            return None
        if not self._reader.has_columns(table, wanted):
            self._reader.warnings[
                f"{table} lacks a column of key_columns ({', '.join(wanted)}), so the topic {name} keeps its key"
                f" ({', '.join(actual)}). Correct key_columns under {self.database.format_section(table)}."
            ] = None
            return None
        return InvalidConfig(
            f"{name}: its key ({', '.join(actual)}) cannot change to key_columns ({', '.join(wanted)}).",
            effect=NOTHING_WRITTEN,
            fix='To load the table into a new topic, set topic = "NEW_NAME" under'
            f" {self.database.format_section(table)}.",
        )

    def declare_settings(self) -> dict[str, TopicDeclaration]:
        """Return the settings that the file itself gives each topic, without those that any replica starts with."""
        return {
            name: TopicDeclaration(settings={**self._defaults, **self.database.resolve(table)["settings"]})
            for table, name in self.topics.items()
        }

    def build_report(self) -> DatabaseReport:
        """Report the plan."""
        return DatabaseReport(
            self.database.name,
            {str(table): name for table, name in self.topics.items()},
            self._created,
            self._skipped,
            list(self._reader.warnings),
            None if self.error is None else self.error.to_dict(),
        )

    def _list_own_topics(self, only: Collection[str] | None) -> list[str]:
        own = [name for name, owner in self._owners.items() if owner.startswith(f"{self.database.name}/")]
        return [name for name in own if name not in self._declared and (only is None or name in only)]

    def _assign_topics(self, only: Collection[str] | None) -> None:
        """Give a topic to each table that has none yet, or note why it cannot have one."""
        database = self.database
        reader = self._reader
        tables = sorted(filter(database.includes, reader.list_tables()), key=str)
        names = {table: database.name_topic(table, is_default=reader.is_default(table)) for table in tables}
        for table, name in names.items():
            if table in self.topics or (only is not None and (name not in only or name not in self._owners)):
                continue
            if failure := rebuild.find_failure(name, self._unfinished):
                self._skipped[str(table)] = str(failure)
                self.error = failure
                continue
            try:
                self._require_free(table, name, [other for other in tables if other != table and names[other] == name])
                reader.require_access(table)
                if name in self._owners:
                    self.declarations[name] = TopicDeclaration(settings=self._build_settings(table))
                else:
                    self.declarations[name] = self._declare(table, name)
            except (Invalid, NotFound) as error:
                reason = join_sentences(error.problem, error.fix)
                if self._owners.get(name) == database.label(table):
                    reason += f" Until then, the topic {name} keeps its last rows."
                    self._stalled[name] = InvalidRequest(reason)
                self._skipped[str(table)] = reason
            else:
                self._skipped.pop(str(table), None)
                self._stalled.pop(name, None)
                self.topics[table] = name

    def _require_free(self, table: TableName, name: str, rivals: list[TableName]) -> None:
        label = self.database.label(table)
        owner = self._owners.get(name)
        remedy = f'Set topic = "NAME" under {self.database.format_section(table)}'
        try:
            check_topic_name(name)
        except InvalidRequest:
            raise InvalidConfig("Its name gives no valid topic name.", fix=f"{remedy}.") from None
        if name in self._declared and owner == label:
            raise InvalidConfig(
                f"lakelog.toml also declares [topics.{name}].",
                fix=f"Remove that section, and put its settings under {self.database.format_section(table)}. If the"
                f" topic is no longer a replica, run {configure_hint(name, REPLICA_OF, '')}.",
            )
        if name in self._declared:
            raise InvalidConfig(
                f"lakelog.toml also declares [topics.{name}].", fix=f"{remedy}, or remove that section."
            )
        if not owner and rebuild.is_in_progress(name, self._owners):
            raise InvalidConfig(f"Its topic {name} is being rebuilt.", fix="The next run loads it.")
        if owner is None and rivals:
            raise InvalidConfig(f"It would share the topic {name} with {rivals[0]}.", fix=f"{remedy}.")
        if owner is not None and owner != label:
            takeover = configure_hint(name, REPLICA_OF, label)
            raise InvalidConfig(
                f"The topic {name} already exists{f' for {owner}' if owner else ''}.",
                fix=f"{remedy}, or give the database a prefix. If that topic is meant to hold this table, run"
                f" {takeover}.",
            )

    def _build_settings(self, table: TableName) -> dict[str, Any]:
        own = self.database.resolve(table)["settings"]
        return {
            **topic_defaults.REPLICATE,
            **self._reader.SETTINGS,
            **self._defaults,
            **own,
            REPLICA_OF: self.database.label(table),
        }

    def _declare(self, table: TableName, name: str) -> TopicDeclaration:
        """Derive a new topic, and make the checks of its creation."""
        derived = self._reader.describe(table)
        options = self.database.resolve(table)
        lake = self._lakes.start_spark()
        overrides = options.get("types", {})
        sides = {}
        columns = list[str]()
        comments = {
            column: f" COMMENT {quote_literal(text)}" for column, text in self._reader.list_comments(table).items()
        }
        for side in ("key", "value"):
            data_type = frames.parse_type(lake.spark, getattr(derived, side), what=side)
            types = {column: format_ddl(kind) for column, kind in flatten_type(side, data_type).items()}
            columns += types
            fields = (
                f"{quote_identifier(column)} {overrides.get(column, ddl)}{comments.get(column, '')}"
                for column, ddl in types.items()
            )
            sides[side] = ", ".join(fields) if data_type.typeName() == "struct" else overrides.get(side, types[side])
        if unknown := [column for column in overrides if column not in columns]:
            raise InvalidConfig(
                f"It has no column {unknown[0]}, which types names.{did_you_mean(unknown[0], columns)}",
                fix=f"Correct {self.database.format_section(table)}.",
            )
        settings = combine_settings(derived, parse(self._build_settings(table)))
        # Other tools may read the latest table of an existing or unpublished topic, so that keeps its protocol.
        if target.is_enabled(settings[target.SETTING]):
            settings = {**parse(topic_defaults.PRIVATE_LATEST), **settings}
        declaration = TopicDeclaration(sides["key"], sides["value"], options.get("partitions"), settings)
        try:
            apply_declarations(lake, {name: declaration}, dry_run=True)
        except InvalidConfig as error:
            reason = error.details["topics"][name]
            raise InvalidConfig(
                f"{reason} Adjust {self.database.format_section(table)}, or exclude the table."
            ) from None
        self._reader.warnings |= {f"{table}: {warning}": None for warning in derived.warnings}
        return declaration

    def _create_missing(self, on_created: Callable[[TableName, str], None]) -> None:
        """Create the tables of the new topics concurrently, and then register them in one commit."""
        missing = {name: table for table, name in self.topics.items() if name not in self._owners}
        if not missing:
            return
        self._warn_of_history(missing.values())
        lake_table = self._lakes.start_spark().table
        if lake_table.properties() is None:
            lake_table.create()
        unregistered: dict[str, str] = {}
        finished: set[str] = set()
        unannounced = deque(missing)
        announcing = threading.Lock()

        def create(lakes: Lakes, name: str) -> None:
            self._create(lakes.start_spark(), name, self.database.label(missing[name]), unregistered)
            with announcing:
                finished.add(name)
                while unannounced and unannounced[0] in finished:
                    first = unannounced.popleft()
                    on_created(missing[first], first)

        def register() -> None:
            lake_table.register_topics(unregistered)
            created = [name for name in missing if name in finished]
            self._owners |= {name: self.database.label(missing[name]) for name in created}
            self._created += created

        # After a signal, the next run completes and registers them.
        try:
            self._lakes.for_each(list(missing), create)
        except LakelogError:
            register()
            raise
        register()

    def _create(self, lake: LakeContext, name: str, label: str, unregistered: dict[str, str]) -> None:
        declared = self.declarations[name]
        try:
            lifecycle.create_topic(
                lake,
                name,
                key=declared.key,
                value=declared.value,
                partitions=declared.partitions or 1,
                config=declared.settings,
                unregistered=unregistered,
            )
        except LakelogError as error:
            # Another run has created it, or this call has completed an interrupted creation.
            if error.name != "TOPIC_ALREADY_EXISTS" or lake.open_registered(name).config.text(REPLICA_OF) != label:
                extend_message(error, before=f"{name}:")
                raise

    def _warn_of_history(self, tables: Iterable[TableName]) -> None:
        """Warn if any of the tables is to have a history, and its reader does not see every change."""
        if self.database.kind != "jdbc" or "slot" in self.database.section:
            return
        declared = map(self._build_settings, tables)
        switches = (settings.get(name, "") for settings in declared for name in (history_settings.KEEP, HISTORY_TABLE))
        if any(map(target.is_enabled, switches)):
            self._reader.warnings[
                "Without a replication slot, the history has only the values that a run reads: if a row changes twice"
                " between two runs, its first value gets no period. For PostgreSQL, a slot reads every change: set"
                f' slot = "NAME" under [databases.{self.database.name}].'
            ] = None

    def _warn_of_leftovers(self) -> None:
        """Warn of topics whose tables are gone, and of names that match no table."""
        tables = self._reader.list_tables()
        warnings = self._reader.warnings
        if not tables:
            warnings["No table was found."] = None
        if self.database.stream is not None:
            return
        for name in self._list_leftovers(None):
            warnings[f"{self._describe_leftover(name)} {_advise_on_leftover(name)}"] = None
        for pattern in self.database.list_patterns():
            if not any(matches(pattern, table) for table in tables):
                hint = did_you_mean(pattern, [table.name for table in tables])
                warnings[self._reader.explain_absence(pattern) or f"No table matches {pattern}.{hint}"] = None
