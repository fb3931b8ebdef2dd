"""`Lake`, the entry point for Python programs: `BaseLake` and the commands that work with a configuration.

The commands are imported on first use, so that a program that only reads a topic starts quickly.
"""

from __future__ import annotations

import datetime
import os
import threading
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from lakelog.api.base_lake import BaseLake
from lakelog.api.binding.access import get_context
from lakelog.api.binding.decorator import operation
from lakelog.api.binding.warning_log import log_warnings
from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.model.arguments import validate_settings
from lakelog.model.config import ALL_VECTORS
from lakelog.model.results import Adopted, Backfilled, ResultList, Run, Upgraded
from lakelog.model.soft_deletes import add_soft_delete
from lakelog.model.topic_defaults import choose_for_history

if TYPE_CHECKING:
    from lakelog.model.declarations import Applied
    from lakelog.model.results.databases import Compared


class Lake(BaseLake):
    """A collection of topics, stored under a path or in a catalog schema.

    Opening a lake reads nothing. Creating the first topic initializes the root.

    Without a Spark session, as in ``Lake("./lake")``, the lake starts no JVM. This requires the ``native`` extra. It
    supports `topics`, `topic`, `describe`, `snapshots`, `sql` with DuckDB, small appends of Python records or Arrow
    tables, and the read methods of topics, which then return `Rows` instead of DataFrames. Every other
    method raises `NotReady` (NEEDS_SPARK) before it validates its arguments. With ``dry_run``, a method reports what it
    would do and changes nothing.

    Args:
        spark: The Spark session: your cluster's, or one from `local_session`. To open the lake without Spark, pass
            None, or pass the root as the only argument.
        root: A path or URI (it must contain a ``/``), or a catalog schema such as ``main.lakelog``.
        clock: Returns the current time in epoch milliseconds. Intended for tests.

    Raises:
        InvalidRequest: The root is invalid, or it requires Spark and no session was given.
        NotReady: Spark is older than 4.0.

    Example::

        lake = Lake(local_session(), "./lake")
        orders = lake.topic("orders")

    Methods by task:
        Manage topics: topics, topic, create_topic, adopt, copy_topic, import_topic, delete_topic
        Follow sources: init, apply, run, backfill, compare
        Query: sql, reading
        Snapshot and recover: snapshot, snapshots, restore, repair
        Configure: describe, configure, upgrade, is_lake, has_session, spark
    """

    @operation
    def init(
        self,
        topic: str,
        source: str | os.PathLike[str],
        *,
        key_columns: str | Sequence[str] | None = None,
        order_by: str | Sequence[str] | None = None,
        delete_when: str | None = None,
        sync: bool | None = None,
        types: str | None = None,
        pattern: str | None = None,
        recursive: bool = False,
        decode: str | Mapping[str, Any] | None = None,
        where: str | None = None,
        after: str | Sequence[str] | None = None,
        settings: Mapping[str, Any] | None = None,
        soft_delete: str | None = None,
        deletion_vectors: bool = False,
        history: bool = False,
        yes: bool = False,
        replace: bool = False,
        confirm: bool = False,
        lost_rows: str | None = None,
        dry_run: bool = False,
        **file_options: Any,
    ) -> dict[str, Any]:
        """Set up a published table that follows a directory, a Delta table or a Kafka topic, like ``lakelog init``.

        The first call infers the columns and creates the topic. It loads nothing and writes no configuration file. A
        repeated call keeps the stored types and settings, and also the key, the order, ``delete_when`` and ``sync``
        if it leaves them out. Changed options of the source apply to what is loaded from then on.

        Args:
            topic: The topic's name.
            source: A directory, the path or ``SCHEMA.TABLE`` of a Delta table, or ``kafka://HOST:PORT/TOPIC``.
            key_columns: The columns that identify a row, as a list or separated by commas.
            order_by: The columns that decide which change is the newest. With ``"none"``, the last to arrive wins.
            delete_when: The SQL condition that marks a row as deleted, or ``"none"``.
            sync: Whether each file is a full dump, so that the rows that it lacks are deleted.
            types: Types to use in place of inferred ones, such as ``"zip STRING, price DECIMAL(18,4)"``.
            pattern: Load only files whose names match, such as ``"*.csv"``.
            recursive: Also load the files in subdirectories.
            decode: The format of messages, such as ``"debezium"``, as in `Topic.append`.
            where: Load only the rows that match this SQL condition.
            after: The topics that a run loads before this one, or ``"none"``. By default, those whose tables the
                transform reads.
            settings: Topic settings, such as ``{"quality.suites": "./expectations"}``. A repeated call applies them
                too, and keeps those that it leaves out. In a catalog, ``{"publish.table": False}`` leaves out the
                published table, and readers query the topic's view.
            soft_delete: Keep deleted rows in the published table, and flag them in this column. If ``delete_when``
                reads the column, it is a TIMESTAMP where the source has times. Otherwise it is a BOOLEAN. To choose,
                add the type: ``"deleted_at TIMESTAMP"`` has the time of the delete.
            deletion_vectors: Turn on deletion vectors at any size, in the latest table and also in an existing
                published table. A new one has them anyway, unless ``publish.deletion.vectors`` is false.
            history: Keep every change, and publish each key's periods as a table of type 2. It stands for the
                settings ``history.keep``, ``history.time`` and ``publish.history.table``.
            yes: Accept each proposal that has no rival: the key, the order, the deletes, the formats of dates and
                numbers, ``sync``, ``parts_by_date``, ``pattern``, ``record_path``, ``select``, ``null``, ``quote`` and
                ``escapes``. Otherwise the call raises an error that shows the proposals.
            replace: Change what the call names, keep the topic's other choices and options, and `backfill` it.
            confirm: With ``replace``, as in `backfill`.
            lost_rows: With ``replace``, as in `backfill`.
            dry_run: Return the configuration, with any suggestions, and change nothing. A warning shows what a
                transform returns for a sample.
            file_options: Any other option of the source, under its name in lakelog.toml. Examples are ``exclude``,
                ``file_order`` and ``parts_by_date`` for a directory, ``delimiter``, ``date_format`` and ``record_path``
                for its files, ``removed_rows`` for a Delta table, ``options`` and ``mirror`` for Kafka, and ``select``
                and ``name`` for all. ``transform`` is a function that takes and returns a DataFrame, or its name as
                ``"module:function"``. The key, the types and the conditions apply to its result. It gets
                ``transform_args`` as keyword arguments, and ``delivery`` (a `Delivery`) and ``spark`` if it requires
                them.

        Returns:
            A mapping in the shape of lakelog.toml, for `run` and `apply`. The topic is under ``["topics"][topic]``.

        Raises:
            InvalidRequest: The source is empty, a choice is missing or does not fit the data, or the topic exists
                with another key, order or type (TOPIC_ALREADY_EXISTS).
            Refused: The backfill of ``replace`` has stopped, and left the topic as it was.

        Example::

            config = lake.init("orders", "./in", key_columns="order_id", order_by="updated_at", delete_when="op = 'D'")
            lake.run(config)
        """
        self._context.require_session("init")
        from lakelog.setup.init import Choices
        from lakelog.setup.keywords import check_types, join_names, parse_location
        from lakelog.setup.python_init import init_topic

        check_types(
            delete_when=delete_when,
            sync=sync,
            types=types,
            yes=yes,
            replace=replace,
            confirm=confirm,
            dry_run=dry_run,
            deletion_vectors=deletion_vectors,
            history=history,
        )
        return init_topic(
            get_context(self),
            topic,
            location=parse_location(source),
            choices=Choices(
                join_names("key_columns", key_columns), join_names("order_by", order_by), delete_when, sync
            ),
            source_keywords={
                "pattern": pattern,
                "recursive": recursive,
                "decode": decode,
                "where": where,
                **file_options,
            },
            types=types,
            settings=add_soft_delete(settings, soft_delete),
            deletion_vectors=deletion_vectors,
            history=history,
            accept=yes,
            after=join_names("after", after),
            start_over=replace,
            loses_history=confirm,
            lost_rows=lost_rows,
            dry_run=dry_run,
        )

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
        soft_delete: str | None = None,
        partitions: int = 1,
        settings: Mapping[str, Any] | None = None,
        deletion_vectors: bool = False,
        dry_run: bool = False,
        source: str | os.PathLike[str] | None = None,
        trial: bool = False,
        correct: bool | None = None,
        ignore_columns: str | Sequence[str] | None = None,
        accept_differences: bool = False,
        history: bool = False,
        **source_options: Any,
    ) -> Adopted:
        """Create a topic from an existing Delta table, load its rows, and make that table the published table.

        The table keeps its name, columns, history, properties and rows. Stop the job that writes to it first, unless
        this is a trial. After an interruption, repeat the call to resume.

        After a trial, the same call without ``trial`` is the switch. It reads the table again, and stops if the two
        jobs differ. Otherwise it keeps the table's own columns and manual edits, and applies what the old job has not
        read yet.

        Args:
            name: The name of the new topic.
            table: The table's path or catalog name.
            key_columns: The columns that identify a row.
            order_by: The columns whose highest values decide the latest record of a key. The table may lack them.
                Without ``source``, such a column needs its type, as in ``"rev BIGINT"``.
            insert_only: The columns that keep the value of a row's insert, or ``"*"`` if no row is ever updated.
            change_only: The columns that keep their values unless another column changes, such as ``updated_at``.
            soft_delete: The column that flags deleted rows: a BOOLEAN, or a TIMESTAMP with the time of the delete.
                The rows that are flagged already stay. ``"none"`` declines the proposal.
            partitions: The number of log partitions.
            settings: Other settings of the topic.
            deletion_vectors: Turn on deletion vectors in the latest and the adopted table.
            dry_run: Check the table and its keys, and write nothing. The result's ``preview`` shows what a transform
                returns for a sample, and how that differs from the table.
            source: What the old job reads, as in `init`. Its columns that the table lacks are left out.
            trial: Publish to a table of the topic's own, and never write to ``table``.
            correct: Whether the switch corrects the old job's mistakes or keeps them. If there are any, the call needs
                this choice, or ``yes=True`` to correct them.
            ignore_columns: The columns to add to the topic's list of those that are not compared with the table, such
                as the id of a run. ``"none"`` empties the list.
            accept_differences: Take the table over even if the two jobs differ in rows or in a clause of the MERGE. The
                table's rows stay until their next change.
            history: Keep every change from now on, and publish each key's periods, as in `init`.
            source_options: The keywords of `init` for the source, such as ``delete_when``, ``after`` and ``yes``.
                ``starting_version``, ``starting_after`` or ``starting_offsets`` states the old job's position.
                ``replace=True`` deletes the topic, and starts again from the table's rows. If a history table would
                lose periods, that also needs ``confirm=True``.

        Returns:
            The topic's types and ordering rule, the number of ``rows``, and ``notes`` about the table. With a source,
            also the ``configuration`` for `run` and `compare`.

        Raises:
            InvalidRequest: A key is repeated or all NULL (INVALID_KEYS), a column is unknown, the name is taken, or
                the corrections are not confirmed. The table is unchanged.
            Refused: Another topic publishes to the table, it changed during the adoption (SOURCE_CHANGED), or the old
                job's position has to be stated (POSITION_UNKNOWN). The table is unchanged.
            GateFailed: The trial and the old job differ (SOURCE_DIFFERS). The table is unchanged.

        Cost: reads the table three times, and writes its rows to the log and to the latest table.

        Example::

            result = lake.adopt("orders", "shop.orders", source="shop.bronze", key_columns="id", yes=True, trial=True)
            lake.run(result.configuration)
        """
        self._context.require_session("adopt")
        from lakelog.setup.keywords import check_types

        check_types(history=history, deletion_vectors=deletion_vectors)
        config = add_soft_delete(settings, soft_delete)
        if deletion_vectors:
            config = {**ALL_VECTORS, **validate_settings(config or {})}
        if source is None:
            if not isinstance(accept_differences, bool):
                raise InvalidRequest(
                    f"accept_differences is {accept_differences!r}.", effect=NOTHING_WRITTEN, fix="Give True or False."
                )
            flags = {"trial": trial or None, "correct": correct}
            given = {**flags, "ignore_columns": ignore_columns, **source_options}
            if unused := [keyword for keyword, value in given.items() if value is not None]:
                raise InvalidRequest(
                    f"adopt takes no {unused[0]} without a source.",
                    effect=NOTHING_WRITTEN,
                    fix="Name what the old job reads in source.",
                )
            if history:
                config = {**choose_for_history(self._context.table.defaults()), **(config or {})}
            return super().adopt(
                name,
                table,
                key_columns=key_columns,
                order_by=order_by,
                insert_only=insert_only,
                change_only=change_only,
                accept_differences=accept_differences,
                partitions=partitions,
                settings=config,
                dry_run=dry_run,
            )
        from lakelog.adoption.adoption import AdoptionOptions
        from lakelog.adoption.python_adoption import adopt_with_source
        from lakelog.setup.init import Choices
        from lakelog.setup.keywords import join_names

        choices = Choices(join_names("key_columns", key_columns), join_names("order_by", order_by))
        options = AdoptionOptions(
            table,
            trial=trial,
            correct=correct,
            insert_only=join_names("insert_only", insert_only or None),
            change_only=join_names("change_only", change_only or None),
            partitions=partitions,
            ignore_columns=join_names("ignore_columns", ignore_columns or None),
            accept_differences=accept_differences,
        )
        return adopt_with_source(
            get_context(self),
            name,
            source,
            choices,
            options,
            keywords=source_options,
            settings=config,
            history=history,
            dry_run=dry_run,
        )

    @operation
    def apply(
        self,
        config: str | os.PathLike[str] | Mapping[str, Any] | None = None,
        *,
        topic: str | None = None,
        dry_run: bool = False,
    ) -> Applied:
        """Create or update topics to match a configuration, as ``lakelog apply`` does.

        Args:
            config: The path of a lakelog.toml, or a mapping in its shape, such as the result of `init`. Defaults to
                LAKELOG_CONFIG or the nearest lakelog.toml. Its root and session are ignored. In a mapping, relative
                paths start at the working directory.
            topic: The topic to apply. Defaults to every topic in the configuration.
            dry_run: Only report what would change.

        Returns:
            The changes to each declared topic. Nothing is ever deleted.

        Raises:
            InvalidConfig: The configuration or a declaration is invalid. Nothing was changed.
        """
        self._context.require_session("apply")
        from lakelog.lake import notebook

        return notebook.apply(self, config, topic, dry_run=dry_run)

    @operation
    def upgrade(
        self, config: str | os.PathLike[str] | Mapping[str, Any] | None = None, *, dry_run: bool = False
    ) -> Upgraded:
        """Convert the lake to the current storage format, and list the rules that change for each topic.

        A lake in an earlier format is read-only until then. Stop the writers of earlier releases first, because they
        refuse an upgraded lake. No published row changes, and no input is loaded again. The call resumes an
        interrupted upgrade, and in a catalog it creates each topic's views again.

        Args:
            config: The configuration file or mapping, as in `apply`. It is read only to list the rules of its sources.
            dry_run: Only list the rules. This needs no Spark session.

        Returns:
            The lake's ``format``, the changed ``rules`` of each topic, and what was ``done``.

        Raises:
            NotFound: The root is not a lake.

        Cost: about two commits for each topic, and one for the lake.
        """
        if not dry_run:
            self._context.require_session("upgrade")
        from lakelog.lake import notebook

        return notebook.upgrade(self, config, dry_run=dry_run)

    @log_warnings
    def run(
        self,
        config: str | os.PathLike[str] | Mapping[str, Any] | None = None,
        *,
        topic: str | None = None,
        parallel: int | None = None,
        every: str | datetime.timedelta | None = None,
        stop: threading.Event | None = None,
        wait: str | None = None,
        snapshot: str | None = None,
        keep: str | None = None,
        report: str | os.PathLike[str] | None = None,
        metrics_file: str | os.PathLike[str] | None = None,
    ) -> list[Run]:
        """Append from the configured sources and run every other step that is due, as ``lakelog run`` does.

        Args:
            config: The configuration file or mapping, as in `apply`.
            topic: The topic to run. Defaults to every topic in the configuration.
            parallel: How many topics run at a time. By default, one for each core of the session, and at most 8.
            every: Keep running, and repeat the run this often, such as ``"10 seconds"``. A topic that fails is logged
                and retried. The call returns after an interrupt, or once ``stop`` is set.
            stop: An event with which another thread ends a run that has ``every``, after its current cycle.
            wait: How long to wait for another run of a topic, such as ``"10 minutes"``. By default, raise `Conflict`.
            snapshot: Afterwards, snapshot every topic that has no snapshot of this name. Not with ``topic``.
            keep: How long to keep those snapshots, such as ``"90 days"``.
            report: Write the report to this JSON file.
            metrics_file: Write Prometheus metrics to this file, for node_exporter's textfile collector.

        Returns:
            One report per topic; with ``every``, the last one. A notebook shows their steps, warnings and tables.

        Raises:
            LakelogError: A topic failed. The others still ran, and ``details["runs"]`` has all reports. With ``every``,
                only if the run cannot start or Spark stops.

        Example::

            lake.apply("lakelog.toml")
            reports = lake.run("lakelog.toml", parallel=4)
        """
        self._context.require_session("run")
        from lakelog.lake import notebook
        from lakelog.run.preparation import RunOptions

        options = RunOptions(
            topic,
            root=self.root,
            parallel=parallel,
            every=every,
            wait=wait,
            snapshot=snapshot,
            keep=keep,
            report=report,
            metrics=metrics_file,
        )
        return ResultList(notebook.run(self, config, options, stop=stop))

    @operation
    def backfill(
        self,
        config: str | os.PathLike[str] | Mapping[str, Any] | None = None,
        *,
        topic: str,
        dry_run: bool = False,
        undo: bool = False,
        lost_rows: str | None = None,
        confirm: bool = False,
    ) -> Backfilled:
        """Build a topic again from a configuration, beside the live one, and switch to it, like ``lakelog backfill``.

        The new topic may have another key, order, type, mapping or transform. It is loaded, merged and audited before
        the switch, and readers get one commit in each published table. After a failure, the same call continues.

        Args:
            config: The configuration file or mapping, as in `apply`.
            topic: The topic's name.
            dry_run: Build the topic and compare it, but do not switch. A later call continues with what was loaded.
            undo: Bring back the topic from before the last backfill, with its snapshots.
            lost_rows: ``"keep"`` or ``"drop"`` the rows that no source can deliver again. By default they are kept if
                the mapping and the transform are unchanged, and stop the call otherwise.
            confirm: Go ahead although the history table loses periods, the rows of an adopted table change, or erased
                or reverted input may return.

        Returns:
            The ``differences`` from the published rows, with counts by column and examples.

        Raises:
            Refused: Rows would be lost (SOURCE_EXPIRED), or the call needs ``confirm``. The live topic is unchanged.
            GateFailed: The new rows fail a suite. The live topic is unchanged.
            NotFound: There is no backfill to undo.

        Cost: a first load of the sources, and two comparisons with the published table.

        Example::

            print(lake.backfill("lakelog.toml", topic="orders", dry_run=True).differences)
            lake.backfill("lakelog.toml", topic="orders")
        """
        self._context.require_session("backfill")
        from lakelog.lake import notebook

        flags = notebook.BackfillFlags(dry_run=dry_run, undo=undo, lost_rows=lost_rows, confirm=confirm)
        return notebook.backfill(self, config, topic, flags)

    @operation
    def compare(
        self,
        config: str | os.PathLike[str] | Mapping[str, Any] | None = None,
        *,
        topic: str | None = None,
        repair: bool = False,
        confirm: bool = False,
        load: bool = True,
        settle: float = 10.0,
        with_table: str | os.PathLike[str] | None = None,
        ignore_columns: str | Sequence[str] | None = None,
    ) -> list[Compared]:
        """Compare topics with their source tables over JDBC, or with a Delta table, as ``lakelog compare`` does.

        Args:
            config: The configuration file or mapping, as in `apply`.
            topic: The topic to compare. Defaults to every topic that has a table in the configuration.
            repair: Append the differences.
            confirm: Let the repair delete more than ``sync.max.delete.ratio`` of the rows.
            load: Load the pending changes first. Otherwise they count as differences.
            settle: The seconds that a change may take to reach Kafka or the directory.
            with_table: The path or catalog name of a Delta table that another job maintains from the input of
                ``topic``. The result is then a `ComparedWithTable`, which explains the differences from the log.
            ignore_columns: With ``with_table``, the columns to add to the topic's stored list of those that are not
                compared. ``"none"`` empties the list.

        Returns:
            One result per topic. Differences raise no error; see its ``missing``, ``extra`` and ``different``.

        Raises:
            LakelogError: A topic could not be compared or repaired. ``details["compared"]`` has the other results.
        """
        self._context.require_session("compare")
        from lakelog.lake import notebook
        from lakelog.setup.keywords import join_names

        if isinstance(with_table, os.PathLike):
            with_table = os.path.abspath(with_table)
        flags = notebook.CompareFlags(
            repair=repair,
            confirm=confirm,
            no_load=not load,
            settle=settle,
            with_table=with_table,
            ignore_columns=join_names("ignore_columns", ignore_columns or None),
        )
        return ResultList(notebook.compare(self, config, topic, flags))
