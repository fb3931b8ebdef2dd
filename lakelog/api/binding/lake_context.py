"""The state that the operations on a lake share, and the lookup of its topics."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.lake_table import SIDE_PROPERTY_PREFIX, TOPIC_PROPERTY_PREFIX, LakeTable
from lakelog.errors import Damaged, InvalidRequest, LakelogError, TopicNotFound, build_needs_spark_error
from lakelog.model.config import did_you_mean
from lakelog.model.hints import command_hint, lake_repair_hint
from lakelog.model.names import TableRef, check_root, check_topic_name, resolve_root
from lakelog.model.time_zones import SESSION_TIME_ZONE
from lakelog.storage import own_session, table_properties
from lakelog.storage.deltars.stores import require_native
from lakelog.storage.filesystem import list_directory
from lakelog.storage.location import is_connect_session
from lakelog.storage.session_state import get_user_session
from lakelog.storage.versions import require_supported_client, require_supported_spark
from lakelog.storage.workarounds.connect_client import ignore_repeated_close
from lakelog.storage.workarounds.frame_transfer import keep_sql_arguments
from lakelog.storage.workarounds.plain_strings import send_plain_strings
from lakelog.storage.workarounds.query_errors import hide_own_query_errors

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from lakelog.api.binding.rewindable import Rewindable


def system_clock() -> int:
    """Return the current time in epoch milliseconds."""
    return time.time_ns() // 1_000_000


@dataclass(eq=False)
class LakeContext:
    """A lake's root, clock and metadata table. Topics open through Spark if there is a session, else delta-rs."""

    user_session: SparkSession | None
    root: str
    clock: Callable[[], int]

    def __post_init__(self) -> None:
        self.user_session = self.user_session and get_user_session(self.user_session)
        # The sources of each topic in the configurations that were used with this lake. A restore consults them.
        self.declared_sources: dict[str, Sequence[Rewindable]] = {}
        # The Spark settings of the configuration that opened this lake without a session.
        self.declared_conf: dict[str, str] = {}
        self.table = LakeTable(self.user_session, self.root)
        if self.user_session is not None:
            ignore_repeated_close(self.user_session)
            if is_connect_session(self.user_session):
                send_plain_strings()
            keep_sql_arguments(self.user_session)

    @classmethod
    def open(cls, session: SparkSession | None, root: str, *, clock: Callable[[], int] = system_clock) -> LakeContext:
        """Normalize a root, and check that the session, or delta-rs without one, can work on it."""
        check_root(root)
        root = resolve_root(root).rstrip("/") or "/"
        if session is None:
            require_native(root)
        else:
            require_supported_spark(str(getattr(session, "version", "")))
            require_supported_client()
            hide_own_query_errors()
        return cls(session, root, clock)

    @property
    def session(self) -> SparkSession | None:
        """The session to work in, if there is one. During an operation, it is a clone of the user's."""
        return self.user_session and own_session.resolve(self.user_session)

    @property
    def spark(self) -> SparkSession:
        """The Spark session."""
        return self.table.spark

    @property
    def time_zone(self) -> str:
        """The time zone of the user's queries: that of the session, or the one that a session would get."""
        if self.user_session is not None:
            return str(self.user_session.conf.get(SESSION_TIME_ZONE))
        return self.declared_conf.get(SESSION_TIME_ZONE, "UTC")

    def require_session(self, method: str) -> None:
        """Raise `NotReady` (NEEDS_SPARK) if there is no session. Call this before any other validation."""
        if self.session is None:
            raise build_needs_spark_error(f"lake.{method}", self.root)

    def is_lake(self) -> bool:
        """Return whether the root contains a lake. Starts no Spark job."""
        return self.table.properties() is not None

    def list_topics(self) -> list[str]:
        """Return the sorted names of the lake's topics. Starts no Spark job."""
        return list(self.table.topics())

    def open_registered(self, name: str) -> TopicContext:
        """Open a topic, and check that the lake lists it under the same UUID."""
        identity = self.get_registered_uuid(name)
        try:
            topic = self.open_topic(name)
        except TopicNotFound as error:
            self.table.require_no_switch(name)
            raise (
                self.build_not_found_error(name) if identity is None else self.build_missing_log_error(name)
            ) from error
        if topic.uuid != identity:
            self.table.require_no_switch(name)
            delete = command_hint("delete_topic()", "topic delete", name)
            raise TopicNotFound(
                f"The topic {name} in {self.root} is being created or deleted, or that operation was interrupted.",
                fix=f"Repeat its creation to complete the topic, or run {delete} to remove it."
                f" If the lake's list of topics is an older copy, run {lake_repair_hint(name)}.",
            )
        return topic

    def open_topic(self, name: str) -> TopicContext:
        """Open a topic, registered or not."""
        topic = TopicContext(self.session, self.root, name, self.clock, self.table.defaults)
        topic.declared_sources = self.declared_sources
        return topic

    def open_all(self, open_topic: Callable[[str], TopicContext]) -> list[TopicContext]:
        """Open all registered topics, skipping those left on the list by an interrupted deletion."""
        topics = []
        for name in self.list_topics():
            with contextlib.suppress(TopicNotFound):
                topics.append(open_topic(name))
        return topics

    def get_registered_uuid(self, name: str) -> str | None:
        """Return a topic's or side topic's registered UUID, or None. Raise `TopicNotFound` if the name is invalid."""
        listed = self.table.require_lake()
        try:
            check_topic_name(name)
        except InvalidRequest as error:
            raise self.build_not_found_error(name) from error
        return listed.get(TOPIC_PROPERTY_PREFIX + name) or listed.get(SIDE_PROPERTY_PREFIX + name)

    def build_not_found_error(self, name: str) -> TopicNotFound:
        """Build the error for an unknown topic, listing the existing ones."""
        existing = self.list_topics()
        listed = ", ".join(existing) or "none"
        return TopicNotFound(
            f"There is no topic {name} in {self.root}.{did_you_mean(str(name), existing)} Topics: {listed}.",
            existing=existing,
        )

    def build_missing_log_error(self, name: str) -> LakelogError:
        """Build the error for a registered topic whose log is corrupt or missing."""
        delete = command_hint("delete_topic()", "topic delete", name)
        bronze = TableRef.of(self.root, name, "bronze")
        if self.session is not None and bronze.path is not None and table_properties.read(self.spark, bronze) is None:
            if list_directory(self.spark, f"{bronze.path}/_delta_log"):
                return Damaged(
                    f"{bronze}: its Delta log cannot be read. A file is missing or corrupt.",
                    fix=f"Run {lake_repair_hint(name)}."
                    f" If a deletion of the topic was interrupted, run {delete} to complete it.",
                )
        return TopicNotFound(
            f"The topic {name} is listed in {self.root}, but its log is not at {bronze}. A deletion was interrupted,"
            " or the directory was removed or replaced.",
            fix=f"To recover it from the latest table, run {lake_repair_hint(name)}."
            f" To remove the topic, run {delete}.",
            repairable=True,
        )
