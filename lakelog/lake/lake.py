"""`Lake`: a collection of topics and their default settings under one root."""

from __future__ import annotations

import contextlib
import os
import time
import warnings
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from lakelog.arguments import is_whole, settings_in
from lakelog.delta import frames, table_properties
from lakelog.delta.table_properties import FORMAT, FORMAT_VERSION
from lakelog.errors import Damaged, InvalidConfig, InvalidRequest, NotFound, TopicNotFound
from lakelog.inputs.inference import combine_settings, infer_topic
from lakelog.lake.lake_import import LakeImport
from lakelog.lake.lake_queries import LakeQueries
from lakelog.lake.lake_snapshots import LakeSnapshots
from lakelog.lake.lake_table import LakeTable
from lakelog.latest import silver
from lakelog.log.tail import true_end
from lakelog.model.config import SETTINGS, TopicConfig, did_you_mean, parse
from lakelog.model.log_state import DELETE
from lakelog.model.names import absolute_root, check_root, check_topic_name, scheme_of
from lakelog.model.ordering import OrderingRule
from lakelog.model.records import Types, flat_columns
from lakelog.native.stores import require_native
from lakelog.native.table import properties as native_properties
from lakelog.results import TopicDeleted, Upgraded, html_table
from lakelog.snapshots import keeping, registry
from lakelog.text import choose_hint

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from lakelog.topic import Topic


def system_clock() -> int:
    """Return the current time in epoch milliseconds."""
    return time.time_ns() // 1_000_000


class Lake(LakeQueries, LakeSnapshots, LakeImport):
    """A collection of topics, stored under a path or in a catalog schema.

    Opening a lake reads nothing. Creating the first topic initializes the root.

    Without a Spark session, as in ``Lake("./lake")``, the lake is read-only and starts no JVM. This requires the
    ``native`` extra. It supports `topics`, `topic`, `describe`, `snapshots`, `sql` with DuckDB, and the read
    methods of topics, which then return `Rows` instead of DataFrames. Every other method raises `NotReady`
    (NEEDS_SPARK) before it validates its arguments.

    Args:
        spark: The Spark session: your cluster's, or one from `local_session`. To open the lake without Spark, pass
            None, or pass the root as the only argument.
        root: A path or URI (it must contain a ``/``), or a catalog schema such as ``main.lakelog``.
        clock: Returns the current time in epoch milliseconds. Intended for tests.

    Raises:
        InvalidRequest: The root is invalid, or it requires Spark and no session was given.

    Example::

        lake = Lake(local_session(), "./lake")
        orders = lake.topic("orders")
    """

    def __init__(
        self,
        spark: SparkSession | str | os.PathLike[str] | None,
        root: str | os.PathLike[str] | None = None,
        *,
        clock: Callable[[], int] = system_clock,
    ) -> None:
        session, location = (None, spark) if isinstance(spark, (str, os.PathLike)) and root is None else (spark, root)
        if isinstance(location, os.PathLike) and scheme_of(os.fspath(location).replace(":/", "://", 1)):
            raise InvalidRequest(
                f"Invalid root {location}: pathlib collapses the // in a URI. Pass a string such as 's3a://bucket/lake'."
            )
        # A path object always means a directory, even if it looks like a schema name.
        location = os.path.join(os.curdir, os.fspath(location)) if isinstance(location, os.PathLike) else location
        if not isinstance(location, str) or isinstance(session, (str, os.PathLike)):
            raise InvalidRequest("Invalid arguments. Use Lake(spark, root), or Lake(root) to read without Spark.")
        check_root(location)
        self.root = absolute_root(location).rstrip("/") or "/"
        self.clock = clock
        if session is None:
            require_native(self.root)
        self._session = session
        self._own = LakeTable(session, self.root, None if session is not None else native_properties)

    def __repr__(self) -> str:
        return f"<Lake {self.root}>"

    def _repr_html_(self) -> str:
        columns = ["topic", "key", "value", "partitions", "rule"]
        descriptions = [topic.describe() for topic in (self._there(self._topic) if self.is_lake() else [])]
        return html_table(
            columns, [[info.topic, info.key, info.value, str(info.partitions), info.rule] for info in descriptions]
        )

    # ---- lake settings and format ----

    def configure(self, settings: Mapping[str, Any]) -> None:
        """Set lake-wide defaults. They apply to every topic that does not override them.

        Args:
            settings: Values by Kafka broker setting name. None removes a default.

        Raises:
            InvalidConfig: A name or value is invalid, or the defaults would not work for a topic with no settings
                of its own (the ``column`` strategy needs per-topic fields). Nothing was written.
            LogIncomplete: A topic's ordering rule would change, but its log no longer has all the records needed to
                rebuild the latest table. Nothing was written.

        Cost: one commit and a metadata read per topic. A setting that maps to a Delta table property adds one
        commit per affected latest table.

        Example::

            lake.configure({"log.cleanup.policy": "compact,delete"})
        """
        self._require_session("configure")
        table_properties.require_writable(self.root, self._own.opened())
        parsed = parse({name: value for name, value in settings_in(settings).items() if value is not None}, lake=True)
        valid_names = {setting.lake_name for setting in SETTINGS.values() if not setting.fixed}
        for name in settings:
            if name not in valid_names:
                raise InvalidConfig(
                    f"There is no lake-wide default {name!r}.{did_you_mean(name, valid_names)}", setting=name
                )
        merged = {**self._own.defaults(), **parsed}
        new_defaults = {name: text for name, text in merged.items() if settings.get(name, text) is not None}
        TopicConfig({}, new_defaults).check()
        for topic in self._there(self._topic):
            topic.require_whole_for(new_defaults)
        self._own.set_defaults({name: parsed.get(name) for name in settings})
        if silver.SHAPING & set(settings):
            for topic in self._there(self._topic):
                keeping.follow(topic.log, topic.config, now=self.clock())

    def upgrade(self) -> Upgraded:
        """Upgrade the lake's tables and catalog views to the current storage format.

        A lake in an older format is read-only until it is upgraded. Stop writers that run an older lakelog first,
        because they reject an upgraded lake. The call is idempotent and resumes an interrupted upgrade.

        Returns:
            The format version and a description of each change.

        Raises:
            NotFound: The root is not a lake.
            Conflict: Concurrent writers caused repeated commit conflicts. Retry.

        Cost: two commits on each table of each topic, and one for the lake.
        """
        self._require_session("upgrade")
        stored = self._own.opened()
        from lakelog.operations import upgrade

        changes = [
            change for topic in self._there(self._topic) for change in upgrade.upgrade(topic.log, now=self.clock())
        ]
        if int(stored[FORMAT]) < FORMAT_VERSION:
            table_properties.change(self.spark, self._own.table, {FORMAT: str(FORMAT_VERSION)})
            changes.append(f"{self._own.table}: format {FORMAT_VERSION}")
        return Upgraded(self.root, FORMAT_VERSION, changes)

    def describe(self) -> list[dict[str, Any]]:
        """List the lake-wide defaults. Starts no Spark job.

        Returns:
            One dict per setting: ``name`` (Kafka's broker name), ``value``, ``origin`` (``lake`` or ``default``)
            and ``says`` (a description).
        """
        self._own.opened()
        stored = self._own.defaults()
        defaults = []
        for setting in SETTINGS.values():
            if not setting.fixed:
                is_set = setting.lake_name in stored
                value = setting.parse(stored[setting.lake_name]) if is_set else setting.default
                defaults.append(
                    {
                        "name": setting.lake_name,
                        "value": value,
                        "origin": "lake" if is_set else "default",
                        "says": setting.says,
                    }
                )
        return defaults

    # ---- creating and deleting topics ----

    def create_topic(
        self,
        name: str,
        *,
        key: str | None = None,
        value: str | None = None,
        partitions: int = 1,
        config: Mapping[str, Any] | None = None,
        like: Any = None,
        key_columns: Sequence[str] = (),
        decode: str | Mapping[str, Any] | None = None,
    ) -> Topic:
        """Create a topic with its log, latest table and views.

        Args:
            name: The topic name, matching ``[a-z][a-z0-9_]*``.
            key: The key type: an atomic type, or a field list such as ``order_id BIGINT, region STRING``.
                Defaults to BINARY.
            value: The value type: any type or a field list. Defaults to BINARY.
            partitions: The number of log partitions. It cannot be changed later.
            config: Settings by Kafka name. A valid but probably unintended setting produces a Python warning.
            like: A file or DataFrame from which to infer the types that are not given. See `lakelog.types_like`.
            key_columns: The columns of ``like`` that form the key.
            decode: Read ``like`` as a file of messages, as in `Topic.append`. ``"debezium"`` also orders the topic by
                the database's log position.

        Returns:
            The new topic.

        Raises:
            InvalidRequest: The name is invalid or taken. An interrupted creation of that topic is completed first.
            InvalidConfig: A type or setting is invalid. Nothing was written.
            Damaged: The topic is registered and has files, but its log is missing. Nothing was written.
            Conflict: Another process is creating the topic. Retry.

        Cost: one commit on each of three small Delta tables.

        Example::

            orders = lake.create_topic("orders", key="order_id BIGINT", value="status STRING", partitions=4)
        """
        self._require_session("create_topic")
        from lakelog.operations import create

        check_topic_name(name)
        if not is_whole(partitions) or not 1 <= partitions <= 10_000:
            option = choose_hint("partitions=", "--partitions ")
            raise InvalidConfig(f"{option}{partitions!r}: must be an integer from 1 to 10000.")
        stored, is_lake = parse(settings_in(config or {})), self.is_lake()
        settings = TopicConfig(stored, self._own.defaults())
        settings.check()
        if like is not None:
            inferred = infer_topic(self.spark, like, key_columns, decode)
            key, value = key or inferred.key, value or inferred.value
            stored = combine_settings(inferred, stored)
            settings = TopicConfig(stored, self._own.defaults())
            for warning in inferred.warnings:
                warnings.warn(warning, stacklevel=2)
        elif decode:
            raise InvalidRequest("decode requires like=. Pass a file of sample messages.")
        elif key_columns:
            raise InvalidRequest(
                "key_columns requires like=. Pass sample data as like=, or declare the key: key='order_id BIGINT'."
            )
        key, value = key or "BINARY", value or "BINARY"
        types = Types(frames.declared(self.spark, key, what="key"), frames.declared(self.spark, value, what="value"))
        flat_columns(types.key, types.value)
        OrderingRule.from_config(settings).version_type(types.value)
        if not is_lake:
            self._own.create()
        else:
            table_properties.require_writable(self.root, self._own.opened())
            if name in self._own.topics():
                create.require_not_lost(self.spark, self.root, name)
        created = create.make_log(
            self.spark, self.root, name, types, partitions=partitions, settings=stored, now=self.clock()
        )
        topic = self._topic(name)
        if not created and self._finish_deletion(topic):
            created = create.make_log(
                self.spark, self.root, name, types, partitions=partitions, settings=stored, now=self.clock()
            )
            topic = self._topic(name)
        # If another process created the log, give it time to complete the topic.
        if created or not self._own.is_listed(name, topic.uuid):
            self._complete(topic)
        if not created:
            hint = choose_hint(f"Open it with topic({name!r}), or choose another name.", "Choose another name.")
            raise InvalidRequest(f"The topic {name} already exists in {self.root}. {hint}", name="TOPIC_ALREADY_EXISTS")
        for setting, warning in settings.warnings().items():
            warnings.warn(f"{setting}: {warning}", stacklevel=2)
        return topic

    def _finish_deletion(self, topic: Topic) -> bool:
        """Complete an interrupted deletion of the topic, and return whether there was one."""
        from lakelog.operations import intents

        end = true_end(topic.log)
        if end.intent is None or end.intent.operation != DELETE:
            return False
        with contextlib.suppress(TopicNotFound):
            intents.finish(topic.log, end, now=self.clock())
        return True

    def delete_topic(self, name: str, *, dry_run: bool = False) -> TopicDeleted:
        """Permanently delete a topic's tables, files and catalog views.

        This also removes the remains of an interrupted creation or deletion. Temporary views are not dropped.

        The deletion is recorded in the log first, so that running appends fail and the next write completes an
        interrupted deletion. If another process deletes and recreates the topic meanwhile, the new topic is kept.

        Args:
            name: The topic name.
            dry_run: Only report what would be deleted.

        Returns:
            The tables that were deleted, or would be.

        Raises:
            TopicNotFound: The topic does not exist.
            Invalid: One of the tables was not created by lakelog, or this process cannot remove directories at that
                location. Nothing was deleted.

        Cost: removes every file. Under a path, starts three small Spark jobs.
        """
        self._require_session("delete_topic")
        from lakelog.operations import delete

        registered_uuid = self._identity(name)
        tables = delete.own(self.spark, self.root, name)
        if registered_uuid is None and not tables:
            raise self._not_found(name)
        deleted = TopicDeleted(name, [str(table) for table in tables], dry_run)
        if dry_run:
            return deleted
        # Another process may delete and recreate the topic from here on, so delete only tables with this UUID.
        log_uuid = delete.identity(self.spark, self.root, name)
        delete.require_droppable(self.spark, self.root, tables)
        with contextlib.suppress(NotFound, Damaged):
            topic = self._topic(name)
            if topic.uuid == log_uuid:
                delete.announce(topic.log, now=self.clock())
        delete.drop(self.spark, self.root, name, log_uuid)
        remaining_uuid = self._identity(name)
        if remaining_uuid is not None and remaining_uuid in (registered_uuid, log_uuid):
            self._own.list_topic(name, None)
            registry.forget(self.spark, self.root, remaining_uuid)
        return deleted
