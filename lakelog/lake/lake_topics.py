"""List and open the topics of a lake."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from dataclasses import fields
from typing import TYPE_CHECKING, cast

from lakelog.delta import table_properties
from lakelog.delta.filesystem import names_in
from lakelog.errors import Damaged, InvalidRequest, LakelogError, TopicNotFound
from lakelog.lake.lake_table import LakeTable
from lakelog.model.config import did_you_mean
from lakelog.model.names import TableRef, check_topic_name
from lakelog.native.topic import NativeTopic, needs_spark
from lakelog.text import choose_hint

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from lakelog.topic import Topic


class LakeTopics:
    """The topic lookup methods of `Lake`. They use Spark if there is a session, and delta-rs otherwise."""

    root: str
    clock: Callable[[], int]
    _session: SparkSession | None
    _own: LakeTable

    @property
    def spark(self) -> SparkSession:
        """The Spark session.

        Raises:
            NotReady: The lake was opened without a session (NEEDS_SPARK).
        """
        if self._session is None:
            raise needs_spark("This operation", self.root)
        return self._session

    def _require_session(self, method: str) -> None:
        """Raise `NotReady` (NEEDS_SPARK) if there is no session. Call this before any other validation."""
        if self._session is None:
            raise needs_spark(f"lake.{method}", self.root)

    @property
    def has_session(self) -> bool:
        """Whether the lake was opened with a Spark session."""
        return self._session is not None

    def is_lake(self) -> bool:
        """Return whether the root contains a lake. Starts no Spark job."""
        return self._own.properties() is not None

    def topics(self) -> list[str]:
        """Return the sorted names of the lake's topics. Starts no Spark job.

        Raises:
            NotFound: The root is not a lake.
        """
        return list(self._own.topics())

    def topic(self, name: str) -> Topic:
        """Open an existing topic.

        Args:
            name: The topic name.

        Raises:
            TopicNotFound: The topic does not exist. The message lists the existing topics.
            Damaged: The topic is registered, but its log cannot be read.
        """
        identity = self._identity(name)
        try:
            topic = self._topic(name)
        except TopicNotFound as error:
            raise (self._not_found(name) if identity is None else self._lost(name)) from error
        if topic.uuid != identity:
            create = choose_hint("create_topic()", "`lakelog topic create`")
            delete = choose_hint("delete_topic()", "`lakelog topic delete`")
            raise TopicNotFound(
                f"The topic {name} in {self.root} is being created or deleted, or that operation was interrupted."
                f" Run {create} to complete the topic, or {delete} to remove it."
            )
        return topic

    def _identity(self, name: str) -> str | None:
        """Return a topic's registered UUID, or None. Raise `TopicNotFound` if the name is invalid."""
        listed = self._own.topics()
        try:
            check_topic_name(name)
        except InvalidRequest as error:
            raise self._not_found(name) from error
        return listed.get(name)

    def _not_found(self, name: str) -> TopicNotFound:
        existing = self.topics()
        listed = ", ".join(existing) or "none"
        return TopicNotFound(
            f"There is no topic {name} in {self.root}.{did_you_mean(str(name), existing)} Topics: {listed}.",
            existing=existing,
        )

    def _lost(self, name: str) -> LakelogError:
        """Build the error for a registered topic whose log is corrupt or missing."""
        delete = choose_hint("delete_topic()", "`lakelog topic delete`")
        bronze = TableRef.of(self.root, name, "bronze")
        if self._session is not None and bronze.path is not None and table_properties.read(self.spark, bronze) is None:
            if names_in(self.spark, f"{bronze.path}/_delta_log"):
                return Damaged(
                    f"{bronze}: its Delta log cannot be read. A file is missing or corrupt. Restore it from a backup."
                    f" If a deletion of the topic was interrupted, run {delete} to complete it."
                )
        return TopicNotFound(
            f"The topic {name} is listed in {self.root}, but its log is not at {bronze}. A deletion was interrupted,"
            f" or the directory was removed or replaced. Restore it from a backup, or remove the topic with {delete}."
        )

    def _topic(self, name: str) -> Topic:
        if self._session is None:
            return cast("Topic", self._native(name))
        from lakelog.topic import Topic

        return Topic(self.spark, self.root, name, self.clock, self._own.defaults)

    def _there(self, open_topic: Callable[[str], Topic]) -> list[Topic]:
        """Open all registered topics, skipping those left on the list by an interrupted deletion."""
        topics = []
        for name in self.topics():
            with contextlib.suppress(TopicNotFound):
                topics.append(open_topic(name))
        return topics

    def _native(self, name: str) -> NativeTopic:
        return NativeTopic(self.root, name, self.clock, self._own.defaults, _verbs)


def _verbs() -> frozenset[str]:
    """Return the names of `Topic`'s public attributes."""
    # Imported lazily because it loads all the write paths.
    from lakelog.topic import Topic

    return frozenset(
        name for name in (*dir(Topic), *(field.name for field in fields(Topic))) if not name.startswith("_")
    )
