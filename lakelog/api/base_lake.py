"""`BaseLake`: a collection of topics and their default settings under one root."""

from __future__ import annotations

import datetime
import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any

from lakelog.api.binding.context import ContextAttribute
from lakelog.api.binding.decorator import operation
from lakelog.api.binding.lake_context import LakeContext, system_clock
from lakelog.api.operations import adoption
from lakelog.api.operations.recovery import lake_snapshots
from lakelog.api.operations.repair.lake import repair_by_name
from lakelog.api.operations.repair.plan import RepairPlan
from lakelog.api.operations.topics import copying, lake_settings, lifecycle
from lakelog.api.queries import sql
from lakelog.api.topic import Topic
from lakelog.errors import InvalidRequest
from lakelog.model.arguments import validate_settings
from lakelog.model.display import render_html_table
from lakelog.model.names import get_scheme
from lakelog.model.ordering import add_order_by
from lakelog.model.point_in_time import At
from lakelog.model.results import Adopted, Repaired, Restored, ResultList, Snapshot, TopicDeleted
from lakelog.model.snapshot_id import Keep
from lakelog.recovery.restore.plan import TRUNCATE
from lakelog.snapshots import time_travel

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession


class BaseLake:
    """Everything of `lakelog.Lake` except the methods that read lakelog.toml. Runs and sources work with this class."""

    root = ContextAttribute[str]()
    clock = ContextAttribute[Callable[[], int]]()

    def __init__(
        self,
        spark: SparkSession | str | os.PathLike[str] | None,
        root: str | os.PathLike[str] | None = None,
        *,
        clock: Callable[[], int] = system_clock,
    ) -> None:
        session, location = (None, spark) if isinstance(spark, (str, os.PathLike)) and root is None else (spark, root)
        if isinstance(location, os.PathLike) and get_scheme(os.fspath(location).replace(":/", "://", 1)):
            raise InvalidRequest(
                f"Invalid root {location}: pathlib collapses the // in a URI. Pass a string such as 's3a://bucket/lake'."
            )
        # A path object always means a directory, even if it looks like a schema name.
        location = os.path.join(os.curdir, os.fspath(location)) if isinstance(location, os.PathLike) else location
        if not isinstance(location, str) or isinstance(session, (str, os.PathLike)):
            raise InvalidRequest("Invalid arguments. Use Lake(spark, root), or Lake(root) to read without Spark.")
        self._context = LakeContext.open(session, location, clock=clock)

    def __repr__(self) -> str:
        return f"<Lake {self.root}>"

    def _repr_html_(self) -> str:
        columns = ["topic", "key", "value", "partitions", "rule"]
        topics = self._context.open_all(self._context.open_topic) if self.is_lake() else []
        descriptions = [Topic(topic).describe() for topic in topics]
        return render_html_table(
            columns, [[info.topic, info.key, info.value, str(info.partitions), info.rule] for info in descriptions]
        )

    @property
    def spark(self) -> SparkSession:
        """The Spark session.

        Raises:
            NotReady: The lake was opened without a session (NEEDS_SPARK).
        """
        return self._context.spark

    @property
    def has_session(self) -> bool:
        """Whether the lake was opened with a Spark session."""
        return self._context.user_session is not None

    def is_lake(self) -> bool:
        """Return whether the root contains a lake. Starts no Spark job."""
        return self._context.is_lake()

    # ---- topics ----

    def topics(self) -> list[str]:
        """Return the sorted names of the lake's topics. Starts no Spark job.

        Raises:
            NotFound: The root is not a lake.
        """
        return self._context.list_topics()

    def topic(self, name: str) -> Topic:
        """Open an existing topic.

        Args:
            name: The topic's name.

        Returns:
            The topic, with its current types and settings.

        Raises:
            TopicNotFound: The topic does not exist. The message lists the existing topics.
            Damaged: The topic is registered, but its log cannot be read.
        """
        return Topic(self._context.open_registered(name))

    @operation
    def create_topic(
        self,
        name: str,
        *,
        key: str | None = None,
        value: str | None = None,
        partitions: int = 1,
        settings: Mapping[str, Any] | None = None,
        like: Any = None,
        key_columns: Sequence[str] = (),
        decode: str | Mapping[str, Any] | None = None,
        order_by: str | Sequence[str] | None = None,
    ) -> Topic:
        """Create a topic with its log, latest table and views.

        Args:
            name: The topic name, matching ``[a-z][a-z0-9_]*``.
            key: The key type: an atomic type, or a field list such as ``order_id BIGINT, region STRING``.
                Defaults to BINARY.
            value: The value type: any type or a field list. Defaults to BINARY.
            partitions: The number of log partitions. Only `copy_topic` changes it later.
            settings: Settings by Kafka name. A valid but probably unintended setting produces a Python warning.
            like: A file or DataFrame from which to infer the types that are not given. See `lakelog.types_like`.
            key_columns: The columns of ``like`` that form the key.
            decode: Read ``like`` as a file of messages, as in `Topic.append`. ``"debezium"`` also orders the topic by
                the database's log position.
            order_by: The value columns that decide which record of a key is the latest, such as ``updated_at``. Short
                for ``compaction.strategy=column`` on them. By default, the last record appended wins.

        Returns:
            The new, empty topic.

        Raises:
            InvalidRequest: The name is invalid or taken. An interrupted creation of that topic is completed first.
            InvalidConfig: A type or setting is invalid. Nothing was written.
            Damaged: The topic is registered and has files, but its log is missing. Nothing was written.
            Conflict: Another process is creating the topic. Retry.

        Cost: one commit on each of three small Delta tables.

        Example::

            orders = lake.create_topic("orders", key="order_id BIGINT", value="status STRING", partitions=4)
        """
        self._context.require_session("create_topic")
        context = lifecycle.create_topic(
            self._context,
            name,
            key=key,
            value=value,
            partitions=partitions,
            config=add_order_by(validate_settings(settings or {}), order_by),
            like=like,
            key_columns=key_columns,
            decode=decode,
        )
        return Topic(context)

    @operation
    def adopt(
        self,
        name: str,
        table: str | os.PathLike[str],
        *,
        key_columns: str | Sequence[str],
        order_by: str | Sequence[str] | None = None,
        insert_only: str | Sequence[str] | None = None,
        change_only: str | Sequence[str] | None = None,
        partitions: int = 1,
        settings: Mapping[str, Any] | None = None,
        accept_differences: bool = False,
        dry_run: bool = False,
    ) -> Adopted:
        """Create a topic from an existing Delta table, without a source. See `Lake.adopt`."""
        self._context.require_session("adopt")
        return adoption.adopt(
            self._context,
            name,
            table,
            key_columns=key_columns,
            order_by=order_by,
            insert_only=insert_only,
            change_only=change_only,
            partitions=partitions,
            config=settings,
            dry_run=dry_run,
            checks_key=not accept_differences,
        )

    @operation
    def copy_topic(
        self,
        old: str,
        new: str,
        *,
        select: str | Sequence[str] | None = None,
        key: str | None = None,
        value: str | None = None,
        partitions: int | None = None,
        settings: Mapping[str, Any] | None = None,
        take_published: bool = False,
    ) -> Topic:
        """Copy a topic to rename it, rename or drop columns, or change types or the partition count.

        The copy is merged. It has the records with their versions, the tombstones and remembered deletes, the
        settings, the tokens and the source positions. Snapshots, the quarantine and consumer positions stay with the
        old topic. Stop its writers first. After an interruption, repeat the call.

        Args:
            old: The topic to copy. It does not change.
            new: The name of the copy.
            select: Spark SQL expressions over the key and value columns, as a list or separated by commas. A renamed
                key or ordering column keeps its role.
            key: The new key type. Defaults to the old key's columns, as selected.
            value: The new value type. Defaults to the other columns. Columns match by name: an omitted one is
                dropped, and a new one is NULL.
            partitions: The new number of partitions.
            settings: Settings that differ from the old topic's. The ordering rule must stay the same.
            take_published: Take over the old topic's published table, and give it the new columns.

        Returns:
            The new topic. A Python warning reports what it lacks: quarantined records, quality suites, or records
            that were appended during the copy.

        Raises:
            InvalidRequest: The name is taken, ``select`` is invalid, or keys would collide or split (KEY_COLLISION).
            InvalidRecords: A value in the table or the log does not fit its new type.
            InvalidConfig: A type or setting is invalid.
            Refused: The old topic's merge suite has yet to validate some records (NOT_VALIDATED).

        Cost: reads both tables, writes the new log, and merges it.

        Example::

            clients = lake.copy_topic("customers", "clients", select="id, name AS full_name", partitions=8)
        """
        self._context.require_session("copy_topic")
        context = copying.copy_topic(
            self._context,
            old,
            new,
            select=select,
            key=key,
            value=value,
            partitions=partitions,
            config=settings,
            take_published=take_published,
        )
        return Topic(context)

    @operation
    def import_topic(self, directory: str | os.PathLike[str], *, name: str | None = None) -> Topic:
        """Create a topic from a directory written by `Topic.export`.

        The import keeps the latest table, the log after the snapshot, offsets, epochs, settings and source
        positions, and registers the snapshot at which the log starts. The topic gets a new UUID. Idempotency tokens
        and consumer positions are not imported.

        After an interruption, repeat the call. It completes the import if the log already exists (as does
        `create_topic`), and starts over otherwise. Of two concurrent imports, one succeeds. The other waits and
        raises `InvalidRequest` on a local disk, or raises `Conflict` elsewhere.

        Args:
            directory: The export's path or URI.
            name: The new topic's name. Defaults to the exported topic's name.

        Returns:
            The new topic.

        Raises:
            NotFound: The directory is not a complete export (NOT_AN_EXPORT).
            Damaged: Exported files are missing or modified, in which case nothing was imported. Also raised if an
                interrupted import has since lost its latest table.
            InvalidRequest: The topic already exists.
            Conflict: Another process is creating the topic.

        Cost: reads every file twice (once for its checksum) and writes both tables once.

        Example::

            copy = lake.import_topic("./exports/orders", name="orders_copy")
        """
        self._context.require_session("import_topic")
        return Topic(lifecycle.import_topic(self._context, directory, name=name))

    @operation
    def delete_topic(self, name: str, *, dry_run: bool = False) -> TopicDeleted:
        """Permanently delete a topic's tables, files and catalog views.

        This also removes the remains of an interrupted creation or deletion. Temporary views are not dropped.

        The deletion is recorded in the log first, so that running appends fail and the next write completes an
        interrupted deletion. If another process deletes and recreates the topic meanwhile, the new topic is kept.

        Args:
            name: The topic's name.
            dry_run: Only report what would happen.

        Returns:
            The deleted ``tables``, and the ``published`` table, which is kept.

        Raises:
            TopicNotFound: The topic does not exist.
            Invalid: One of the tables was not created by lakelog, or this process cannot remove directories at that
                location. Nothing was deleted.

        Cost: removes every file. Under a path, starts three small Spark jobs.
        """
        self._context.require_session("delete_topic")
        return lifecycle.delete_topic(self._context, name, dry_run=dry_run)

    # ---- SQL ----

    def sql(self, query: str, *, at: At = None, engine: str = "spark") -> DataFrame:
        """Run a read-only SQL query against the lake's topics.

        A topic ``orders`` has the views ``orders`` (live rows), ``orders_deleted`` (tombstones), ``orders_log``,
        ``orders_fresh`` (see `Topic.latest`) and ``orders_history`` (see `Topic.history`).
        They exist only for this query, in which they shadow session views of the same name. Use `Topic.register`
        to add them to the session.

        Args:
            query: A single SELECT, WITH ... SELECT, VALUES, SHOW, DESCRIBE or EXPLAIN statement.
            at: The snapshot name, version or timestamp at which to read latest tables. Topics without it are skipped.
            engine: ``spark`` or ``duckdb``. DuckDB needs no Spark session, uses its own SQL dialect, and loads the
                referenced views into memory.

        Returns:
            A DataFrame, or `Rows` with DuckDB.

        Raises:
            InvalidRequest: The statement is invalid or is not a query. Nothing was run.
            NotFound: A referenced table or view does not exist. The message lists the available views.
            Damaged: A referenced latest table is damaged.
            NotReady: The engine is unavailable: DuckDB is not installed, or the lake has no Spark session.

        Example::

            lake.sql("SELECT status, count(*) FROM orders GROUP BY status").show()
        """
        return sql.run_query(self._context, query, at=at, engine=engine)

    @contextmanager
    def reading(self, at: At = None) -> Iterator[None]:
        """Translate read errors from actions on a `sql` result into lakelog errors. See `Topic.reading`.

        Args:
            at: The value that was passed to `sql`.
        """
        with time_travel.translate_read_errors(partial(sql.find_file_owners, self._context), [at], self.root):
            yield

    # ---- snapshots ----

    @operation
    def snapshot(self, name: str, *, keep: Keep = None, note: str | None = None, at: At = None) -> list[Snapshot]:
        """Take a snapshot of every topic under the same name.

        Topics are processed one by one, so the snapshots are not consistent across topics. After an interruption or
        an error from `Topic.snapshot`, repeat the call. Topics that already have the snapshot keep it.

        Args:
            name: The snapshot name.
            keep: How long to keep the snapshots, such as ``90 days`` or ``forever``.
            note: A free-text description.
            at: A time. Snapshot the state of that time instead of merging. A topic that did not exist then is skipped
                with a warning.

        Returns:
            One snapshot per topic. ``created`` is False for those that already existed.

        Raises:
            InvalidRequest: ``name`` or ``keep`` is invalid.
            Refused: Every topic already has this snapshot (SNAPSHOT_EXISTS). Nothing was written.

        Cost: one `Topic.snapshot` per topic.

        Example::

            lake.snapshot("before_migration", keep="30 days")
        """
        self._context.require_session("snapshot")
        return ResultList(lake_snapshots.snapshot_lake(self._context, name, keep=keep, note=note, at=at))

    @operation
    def snapshots(self) -> list[Snapshot]:
        """List the snapshots of all topics, sorted by topic, epoch and end offsets.

        Cost: one metadata query.
        """
        return ResultList(lake_snapshots.list_lake_snapshots(self._context))

    @operation
    def restore(
        self,
        name: str | datetime.datetime,
        *,
        log: str = TRUNCATE,
        dry_run: bool = False,
        publish: bool = True,
        pause: bool = False,
    ) -> list[Restored]:
        """Restore every topic to a named snapshot or to a time.

        Topics are restored one by one. After an interruption or an error from `Topic.restore`, repeat the call. A
        topic that is already at that point is left alone. One that lacks the snapshot, or did not exist at that time,
        is skipped with a warning.

        Args:
            name: The snapshot name, or a time (a datetime or ISO 8601 text, UTC unless it has a zone).
            log: What to do with log records after the snapshot. See `Topic.restore`.
            dry_run: Only report what would happen.
            publish: Then audit and publish each topic. A failure is raised after the other topics are published.
                False leaves publishing to the next run.
            pause: Pause each topic before it is restored. See `Topic.pause`.

        Returns:
            One result per topic that was not skipped. ``repeated`` is True for those that were left alone.

        Raises:
            NotFound: No topic has the snapshot, or a version from that time (SNAPSHOT_NOT_FOUND).

        Cost: one `Topic.restore` per topic.
        """
        self._context.require_session("restore")
        return ResultList(
            lake_snapshots.restore_lake(self._context, name, log=log, dry_run=dry_run, publish=publish, pause=pause)
        )

    # ---- settings and storage format ----

    def describe(self) -> list[dict[str, Any]]:
        """List the lake-wide defaults. Starts no Spark job.

        Returns:
            One dict per setting: ``name`` (Kafka's broker name), ``value``, ``origin`` (``lake`` or ``default``)
            and ``says`` (a description).
        """
        return lake_settings.describe_defaults(self._context)

    @operation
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
        self._context.require_session("configure")
        lake_settings.configure_lake(self._context, settings)

    @operation
    def repair(self, name: str, *, dry_run: bool = False, confirm: bool = False, rewind: bool = False) -> Repaired:
        """Do what `Topic.repair` does, even if the topic's log or the lake's list of topics is lost.

        Args:
            name: The topic's name.
            dry_run: Only report what would happen.
            confirm: Accept the losses that a repair without it lists.
            rewind: If the log is older than the other tables, drop their later changes instead of keeping them.

        Returns:
            The ``problems`` that were found, and what was ``done`` about them.
        """
        self._context.require_session("repair")
        return repair_by_name(self._context, RepairPlan(name, dry_run=dry_run, confirm=confirm, rewind=rewind))
