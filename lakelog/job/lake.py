"""`Lake`, the entry point for Python programs: `BaseLake` and the commands that read lakelog.toml.

The commands are imported on first use, so that a program that only reads a topic starts quickly.
"""

from __future__ import annotations

import datetime
import os
import threading
from typing import TYPE_CHECKING

from lakelog.api.base_lake import BaseLake
from lakelog.api.warning_log import log_result_warnings
from lakelog.model.results import Run

if TYPE_CHECKING:
    from lakelog.model.databases import Compared
    from lakelog.model.declarations import Applied


@log_result_warnings
class Lake(BaseLake):
    """A collection of topics, stored under a path or in a catalog schema.

    Opening a lake reads nothing. Creating the first topic initializes the root.

    Without a Spark session, as in ``Lake("./lake")``, the lake starts no JVM. This requires the ``native`` extra. It
    supports `topics`, `topic`, `describe`, `snapshots`, `sql` with DuckDB, small appends of Python records or Arrow
    tables on a local disk, and the read methods of topics, which then return `Rows` instead of DataFrames. Every other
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
        Run from a configuration file: apply, run, compare
        Query: sql, reading
        Snapshot and restore: snapshot, snapshots, restore
        Configure: describe, configure, upgrade, is_lake, has_session, spark
    """

    def apply(self, config: str | os.PathLike[str] | None = None, *, dry_run: bool = False) -> Applied:
        """Create or update topics to match a configuration file, as ``lakelog apply`` does.

        Args:
            config: The file. Defaults to LAKELOG_CONFIG or the nearest lakelog.toml. Its root and session are ignored.
            dry_run: Only report what would change.

        Returns:
            The changes to each declared topic. Nothing is ever deleted.

        Raises:
            InvalidConfig: The file or a declaration is invalid. Nothing was changed.
        """
        self._context.require_session("apply")
        from lakelog.job import notebook

        return notebook.apply(self, config, dry_run=dry_run)

    def run(
        self,
        config: str | os.PathLike[str] | None = None,
        *,
        topic: str | None = None,
        parallel: int | None = None,
        every: str | datetime.timedelta | None = None,
        stop: threading.Event | None = None,
    ) -> list[Run]:
        """Append from the configured sources and run every other step that is due, as ``lakelog run`` does.

        Args:
            config: The configuration file, as in `apply`.
            topic: The topic to run. Defaults to every topic in the file.
            parallel: How many topics run at a time. By default, one for each core of the session, and at most 8.
            every: Keep running, and repeat the run this often, such as ``"10 seconds"``. A topic that fails is logged
                and retried. The call returns after an interrupt, or once ``stop`` is set.
            stop: An event with which another thread ends a run that has ``every``, after its current cycle.

        Returns:
            One report per topic; with ``every``, the last one.

        Raises:
            LakelogError: A topic failed. The others still ran, and ``details["runs"]`` has all reports. With ``every``,
                only if the run cannot start or Spark stops.

        Example::

            lake.apply("lakelog.toml")
            reports = lake.run("lakelog.toml", parallel=4)
        """
        self._context.require_session("run")
        from lakelog.job import notebook

        return notebook.run(self, config, topic, parallel, every=every, stop=stop)

    def compare(
        self,
        config: str | os.PathLike[str] | None = None,
        *,
        topic: str | None = None,
        repair: bool = False,
        confirm: bool = False,
        load: bool = True,
        settle: float = 10.0,
    ) -> list[Compared]:
        """Compare topics with their source tables over JDBC, as ``lakelog compare`` does.

        Args:
            config: The configuration file, as in `apply`.
            topic: The topic to compare. Defaults to every topic that has a table in the file.
            repair: Append the differences.
            confirm: Let the repair delete more than ``sync.max.delete.ratio`` of the rows.
            load: Load the pending changes first. Otherwise they count as differences.
            settle: The seconds that a change may take to reach Kafka or the directory.

        Returns:
            One result per topic. Differences raise no error; see its ``missing``, ``extra`` and ``different``.

        Raises:
            LakelogError: A topic could not be compared or repaired. ``details["compared"]`` has the other results.
        """
        self._context.require_session("compare")
        from lakelog.job import notebook

        flags = notebook.CompareFlags(repair=repair, confirm=confirm, no_load=not load, settle=settle)
        return notebook.compare(self, config, topic, flags)
