"""The state that the operations on one topic share."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, cast

from lakelog.api.binding.access import get_context
from lakelog.errors import Conflict, TopicNotFound, build_needs_spark_error
from lakelog.metadata.pause import parse_pause, stop_if_paused
from lakelog.metadata.tail import LogEnd, read_log_end
from lakelog.model import config, delta_types
from lakelog.model.config import TopicConfig
from lakelog.model.names import TableRef
from lakelog.model.ordering import OrderingRule
from lakelog.model.records import Types
from lakelog.model.results import Pause
from lakelog.model.retry import MAX_ATTEMPTS
from lakelog.model.side_topics import find_owner
from lakelog.model.topic_log import TopicLog
from lakelog.model.topic_properties import ACCEPTED
from lakelog.storage import commit_cache, own_session, reader, scratch, table_properties
from lakelog.storage.session_state import get_user_session
from lakelog.storage.table_properties import COMMENTS, IDENTITY, PARTITIONS, PREFIX, TYPES

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from lakelog.api.binding.rewindable import Rewindable


@dataclass(repr=False)
class TopicContext:
    """A topic's tables, clock and configuration. Without a session, it reads through delta-rs.

    Attributes:
        properties: The log's table properties as of the last `refresh`.
        cached_end: The last known log end. It only saves reads, and is checked against the log before it is used.
    """

    user_session: SparkSession | None
    root: str
    name: str
    clock: Callable[[], int]
    lake_defaults: Callable[[], Mapping[str, str]]
    properties: dict[str, str] = field(default_factory=dict, init=False)
    # The lake's `LakeContext.declared_sources`.
    declared_sources: Mapping[str, Sequence[Rewindable]] = field(default_factory=dict, init=False)
    cached_end: LogEnd | None = field(default=None, init=False)
    _types: Types | None = field(default=None, init=False)
    _defaults: Mapping[str, str] | None = field(default=None, init=False)

    def __post_init__(self) -> None:
        self.user_session = self.user_session and get_user_session(self.user_session)
        self.bronze = TableRef.of(self.root, self.name, "bronze")
        self.silver = TableRef.of(self.root, self.name, "silver")
        self.refresh()

    @property
    def session(self) -> SparkSession | None:
        """The session to work in, if there is one. During an operation, it is a clone of the user's."""
        return self.user_session and own_session.resolve(self.user_session)

    @property
    def spark(self) -> SparkSession:
        """The Spark session. Raises `NotReady` if there is none."""
        if self.session is None:
            raise build_needs_spark_error("This operation", self.root)
        return self.session

    def require_session(self, method: str) -> None:
        """Raise `NotReady` (NEEDS_SPARK) if there is no session. Call this before any other validation."""
        if self.session is None:
            raise build_needs_spark_error(f"topic.{method}", self.root)

    @property
    def uuid(self) -> str:
        """The topic's unique id. A topic recreated under the same name gets a new one."""
        return self.properties[IDENTITY]

    @property
    def types(self) -> Types:
        """The declared types of key and value."""
        if self._types is None:
            raise TopicNotFound(f"There is no topic {self.name} in {self.root}.")
        return self._types

    @property
    def settings(self) -> dict[str, str]:
        """The settings stored on the topic itself, without defaults."""
        return {name: self.properties[PREFIX + name] for name in config.SETTINGS if PREFIX + name in self.properties}

    @property
    def comments(self) -> dict[str, str]:
        """The declared comments, by column."""
        stored = {COMMENTS: "{}", **self.properties}
        return dict(table_properties.parse_property(self.bronze, stored, COMMENTS, json.loads, optional=True))

    @property
    def pause(self) -> Pause | None:
        """The topic's pause as of the last `refresh`, if it has one."""
        return parse_pause(self.name, self.properties)

    @property
    def accepted(self) -> list[str]:
        """The ids of the hazards that the user has accepted, as of the last `refresh`."""
        return ACCEPTED.read(self.properties)

    @property
    def log(self) -> TopicLog:
        """The topic's tables, types and configuration, as the internal packages take them."""
        return TopicLog(
            self.name,
            self.root,
            self.uuid,
            cast("SparkSession", self.session),  # Metadata reads accept None.
            self.bronze,
            self.silver,
            self.types,
            self.partitions,
            self.config,
            self.rule,
            self.comments,
            accepted=self.accepted,
            owner=find_owner(self.name, self.properties),
        )

    def refresh(self) -> None:
        """Reload the topic's types and configuration. See `Topic.refresh`."""
        if self.session is None:
            stored = reader.read_properties_without_spark(self.bronze)
        else:
            stored = table_properties.read(self.session, self.bronze)
        self.apply_properties(stored)

    def apply_properties(self, stored: dict[str, str] | None) -> None:
        """Derive the types and configuration from the log's table properties. See `refresh`."""
        if stored is None or IDENTITY not in stored:
            self._types = None
            raise TopicNotFound(f"There is no topic {self.name} in {self.root}.")
        table_properties.require_readable(str(self.bronze), stored)
        defaults = self.lake_defaults()
        if self._types is None or (stored, defaults) != (self.properties, self._defaults):
            types = table_properties.parse_property(self.bronze, stored, TYPES, self._parse_types)
            self.partitions = table_properties.parse_property(self.bronze, stored, PARTITIONS, int)
            self.config = TopicConfig(table_properties.extract_settings(self.bronze, stored, config.SETTINGS), defaults)
            self.rule = OrderingRule.from_config(self.config)
            self.properties = stored
            self._defaults = defaults
            self._types = types
        scratch.current.set(scratch.ScratchSpace(self.root, self.config.text(scratch.SETTING).strip(), self.clock))

    def _parse_types(self, text: str) -> Types:
        """Parse the stored schema. Without a session, use lakelog's own type classes, since pyspark may be missing."""
        schema: Any
        if self.session is None:
            schema = delta_types.from_json(text)
        else:
            from pyspark.sql.types import StructType

            schema = StructType.fromJson(json.loads(text))
        return Types(schema["key"].dataType, schema["value"].dataType)

    def read_end(self) -> LogEnd:
        """Reload the configuration and return the log end, pinned to one version of bronze."""
        self.refresh()
        self.cached_end = read_log_end(self.log, known=self.cached_end, pin=True)
        return self.cached_end

    def prepare_write(self, *, pin: bool = False) -> LogEnd:
        """Finish any interrupted operation and return the log end. Every write starts here."""
        # Imported lazily because it loads the write paths.
        from lakelog.recovery import intents

        for _ in range(MAX_ATTEMPTS):
            self.refresh()
            table_properties.require_writable(self.name, self.properties)
            before = self.cached_end
            self.cached_end = read_log_end(self.log, known=self.cached_end, pin=pin)
            if self.cached_end is not before and self.cached_end.file is not None:
                # The settings may have changed between the two reads. This is free if the table has no newer commit.
                self.refresh()
            stop_if_paused(self.name, self.properties)
            if self.cached_end.intent is None:
                return self.cached_end
            with commit_cache.read_afresh():
                intents.finish(self.log, self.cached_end, now=self.clock())
            self.cached_end = None
        raise Conflict(
            f"{self.name}: found a pending operation on each of {MAX_ATTEMPTS} attempts. Your request was not"
            " applied. Retry later."
        )

    def prepare_operation(self, *, dry_run: bool) -> LogEnd:
        """Return the pinned log end. A dry run leaves an interrupted operation pending."""
        # Imported lazily because it loads the write paths.
        from lakelog.latest.erasure.lost_erasures import require_listed

        if not dry_run:
            end = self.prepare_write(pin=True)
            # Such an operation may bring back old rows, which only the list of erased keys keeps out.
            require_listed(self.log, end, self.properties)
            return end
        self.refresh()
        return read_log_end(self.log, pin=True)


class ContextAttribute[T]:
    """A readable and assignable attribute that is stored under the same name on its owner's context."""

    def __set_name__(self, owner: type, name: str) -> None:
        self._name = name

    def __get__(self, instance: Any, owner: type | None = None) -> T:
        return cast("T", self if instance is None else getattr(get_context(instance), self._name))

    def __set__(self, instance: Any, value: T) -> None:
        setattr(get_context(instance), self._name, value)
