"""The read-only methods of `Topic`, implemented without Spark."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from lakelog.arguments import check_whole
from lakelog.cleaning.topic_status import read_lag, read_status
from lakelog.delta import table_properties
from lakelog.delta.errors import damaged, door
from lakelog.delta.table_properties import IDENTITY, PARTITIONS, TYPES
from lakelog.errors import NotReady, TopicNotFound
from lakelog.formats.arrow import as_pandas, as_polars
from lakelog.latest import views
from lakelog.latest.progress import progress, require_held
from lakelog.log.tail import log_end
from lakelog.model import config, kinds
from lakelog.model.config import TopicConfig
from lakelog.model.kinds import Kind
from lakelog.model.names import TableRef
from lakelog.model.ordering import OrderingRule
from lakelog.model.point_in_time import At, is_name, moment
from lakelog.model.positions import SnapshotPlace
from lakelog.model.records import Types, flat_columns
from lakelog.model.topic_log import TopicLog
from lakelog.native import latest, log, past, snapshots
from lakelog.native.rows import Rows
from lakelog.native.table import Table, properties
from lakelog.reader_results import Lag, Position
from lakelog.readers import validate
from lakelog.results import Snapshot, TopicDescription
from lakelog.snapshots import registry
from lakelog.snapshots.point import Point, place_of
from lakelog.snapshots.registry import Entry
from lakelog.status_results import TopicStatus

if TYPE_CHECKING:
    import pandas
    import polars
    import pyarrow


def needs_spark(operation: str, root: str) -> NotReady:
    """Build the error for an operation that needs Spark, called on a `Lake` without a session."""
    return NotReady(
        f"{operation} needs Spark, and this Lake was opened without a session."
        f" Use Lake(local_session(), {root!r}), or pass your cluster's session.",
        name="NEEDS_SPARK",
    )


def _sides(text: str) -> tuple[Kind, Kind]:
    """Parse the stored schema into the key type and the value type."""
    schema = kinds.from_json(text)
    return schema["key"].dataType, schema["value"].dataType


@dataclass(repr=False)
class NativeTopic:
    """A read-only topic of a `Lake` without a Spark session. Methods reload the configuration they depend on."""

    root: str
    name: str
    clock: Callable[[], int]
    lake_defaults: Callable[[], Mapping[str, str]]
    # Returns the public attributes of `Topic`. Those not implemented here raise NEEDS_SPARK.
    verbs: Callable[[], frozenset[str]] = frozenset

    def __post_init__(self) -> None:
        self.bronze = TableRef.of(self.root, self.name, "bronze")
        self.silver = TableRef.of(self.root, self.name, "silver")
        self.refresh()

    def __getattr__(self, attribute: str) -> Any:
        if attribute.startswith("_") or "verbs" not in self.__dict__ or attribute not in self.verbs():
            raise AttributeError(f"'Topic' object has no attribute {attribute!r}")
        raise needs_spark(f"topic.{attribute}", self.root)

    def __repr__(self) -> str:
        types = f"key {self.key.simpleString()}, value {self.value.simpleString()}"
        return f"<Topic {self.name}: root {self.root}, {types}, partitions {self.partitions}, rule {self.rule}>"

    def refresh(self) -> None:
        """Reload the topic's schema and configuration.

        Raises:
            TopicNotFound: The topic does not exist, or the table was not created by lakelog.
            InvalidConfig: The topic was written by a newer version of lakelog.
            Damaged: A table property is invalid.
        """
        stored = properties(self.bronze)
        if stored is None or IDENTITY not in stored:
            raise TopicNotFound(f"There is no topic {self.name} in {self.root}.")
        table_properties.require_readable(str(self.bronze), stored)
        self.key, self.value = table_properties.parsed(self.bronze, stored, TYPES, _sides)
        self.uuid = stored[IDENTITY]
        self.partitions = table_properties.parsed(self.bronze, stored, PARTITIONS, int)
        self.config = TopicConfig(table_properties.settings(self.bronze, stored, config.SETTINGS), self.lake_defaults())
        self.rule = OrderingRule.from_config(self.config)

    # ---- reading ----

    @property
    def columns(self) -> list[str]:
        """The column names of `latest`, as of the last refresh."""
        return [name for name, _, _ in flat_columns(self.key, self.value)] + list(latest.SHOWN)  # type: ignore[arg-type]

    def describe(self) -> TopicDescription:
        """Return the topic's schema, tables and settings. See `Topic.describe`."""
        self.refresh()
        settings = [
            {"name": setting.name, "value": setting.value, "origin": setting.origin, "says": setting.says}
            for setting in self.config.effective()
        ]
        return TopicDescription(
            self.name,
            self.uuid,
            self.key.simpleString(),
            self.value.simpleString(),
            self.partitions,
            str(self.rule),
            str(self.bronze),
            str(self.silver),
            settings,
            self.config.warnings(),
        )

    def ends(self) -> dict[int, int]:
        """Return each partition's log end offset. See `Topic.ends`."""
        return log_end(self._log()).ends()

    def status(self) -> TopicStatus:
        """Return the topic's status. See `Topic.status`.

        Cost: reads the latest table's tombstone flags, the log's control column and the verdict summaries.
        """
        self.refresh()
        return read_status(self._log(), now=self.clock())[0]

    def latest(self, at: At = None) -> Rows:
        """Return the latest row of each live key. See `Topic.latest`."""
        self.refresh()
        return latest.shown(self._silver(at), self.key, self.value, deleted=False)

    def deleted(self, at: At = None) -> Rows:
        """Return the tombstones in the latest table. See `Topic.deleted`."""
        self.refresh()
        return latest.shown(self._silver(at), self.key, self.value, deleted=True)

    def reading(self, *points: At) -> AbstractContextManager[None]:
        """Translate errors from converting rows to Python. `Rows` translates file errors itself."""
        return door(self.name)

    def to_arrow(self, at: At = None) -> pyarrow.Table:
        """Return `latest` as an Arrow table."""
        return self.latest(at).toArrow()

    def to_pandas(self, at: At = None) -> pandas.DataFrame:
        """Return `latest` as a pandas DataFrame. See `Topic.to_pandas`."""
        return as_pandas(self.to_arrow(at))

    def to_polars(self, at: At = None) -> polars.DataFrame:
        """Return `latest` as a Polars DataFrame. See `Topic.to_polars`."""
        return as_polars(self.to_arrow(at))

    def read(
        self,
        partition: int | None = None,
        offset: int | None = None,
        limit: int | None = None,
        *,
        since: Position | None = None,
        max_records: int | None = None,
    ) -> Rows:
        """Return log records in partition and offset order. See `Topic.read`.

        Raises:
            NotReady: ``since`` or ``max_records`` was passed. Both require Spark (NEEDS_SPARK).
            OffsetOutOfRange: ``offset`` is outside the partition's log (outside every partition's, if none is
                given). For an offset below the log start, the error names the snapshot to load.
            InvalidRequest: The partition does not exist.
        """
        if since is not None or max_records is not None:
            raise needs_spark("topic.read from a position (since=)", self.root)
        check_whole("partition", partition)
        check_whole("offset", offset)
        check_whole("limit", limit, least=0)
        self.refresh()
        bronze = Table(self.bronze)
        if partition is not None:
            log.require_partition(bronze, partition, self.partitions)
        if offset is not None:
            end = log_end(self._log(), bronze=bronze)
            validate.require_within(self._log(), end, partition, offset, self._places)
        rows = log.records(bronze, self.value, partition=partition, offset=offset).orderBy(*log.PLACE)
        return rows if limit is None else rows.limit(limit)

    def views_of(self, names: Sequence[str], at: At = None) -> dict[str, Rows]:
        """Return the named views, without reloading the configuration. Both latest-table views share one version.

        Raises:
            Damaged: The latest table is damaged.
            NotFound: ``at`` does not exist, even if only the log view is requested (SNAPSHOT_NOT_FOUND).
        """
        live_view, deleted_view, log_view = views.names(self.name)
        rows_by_view: dict[str, Rows] = {}
        # Open the latest table first, so that it is never ahead of the log view.
        if at is not None or live_view in names or deleted_view in names:
            silver = self._silver(at)
            for view, deleted in ((live_view, False), (deleted_view, True)):
                rows_by_view[view] = latest.shown(silver, self.key, self.value, deleted=deleted)
        if log_view in names:
            rows_by_view[log_view] = log.records(Table(self.bronze), self.value).orderBy(*log.PLACE)
        return {name: rows_by_view[name] for name in names}

    def snapshots(self) -> list[Snapshot]:
        """List the topic's snapshots. See `Topic.snapshots`."""
        self.refresh()
        return [entry.result(self.root) for entry in registry.listed(registry.entries(None, self.root, self.uuid))]

    def describe_snapshot(self, name: str) -> Snapshot:
        """Return one snapshot. See `Topic.describe_snapshot`."""
        self.refresh()
        return self._named(name).result(self.root)

    def lag(self, *, cleaning: bool = False) -> Lag:
        """Return the lag of each consumer group. See `Topic.lag`."""
        self.refresh()
        return read_lag(self._log(), log_end(self._log(), pin=True), cleaning=cleaning, now=self.clock())

    def require_sound(self) -> None:
        """Raise `Damaged` if the latest table is missing or its merge progress is invalid."""
        progress(self._log())

    def require_whole(self) -> None:
        """Raise `Damaged` if either table is inconsistent or has lost a data file. Checks each local file's size."""
        silver = latest.opened(self.silver)
        merged = progress(self._log(), silver=silver)
        bronze = Table(self.bronze)
        for table in (bronze, silver):
            broken = table.broken_files()
            if broken:
                more = f" (and {len(broken) - 1} more)" if len(broken) > 1 else ""
                raise damaged(table.ref, f"{broken[0]}{more}")
        require_held(self.name, merged, log_end(self._log(), bronze=bronze).ends())

    # ---- helpers ----

    def _silver(self, at: Point) -> Table:
        """Open the latest table at a snapshot, version or timestamp, or open and validate its current version.

        Raises:
            NotFound: The snapshot or version does not exist (SNAPSHOT_NOT_FOUND).
        """
        if isinstance(at, str) and at.lower() == "now":
            at = None
        if isinstance(at, Snapshot):
            at = at.name or at.id
        if is_name(at):
            return snapshots.state(self.name, self.root, self.silver, self._named(str(at), any_point=True))
        point = moment(at)
        if point is None:
            table = latest.opened(self.silver)
            progress(self._log(), silver=table)
            return table
        return past.table_at(self.silver, point, now=self.clock())

    def _places(self) -> list[SnapshotPlace]:
        """List the snapshots that a consumer can start from: those taken under the current ordering rule."""
        rule = self.rule.to_json()
        return [place_of(entry) for entry in registry.entries(None, self.root, self.uuid) if entry.rule == rule]

    def _named(self, name: str, *, any_point: bool = False) -> Entry:
        return registry.named(self.name, registry.entries(None, self.root, self.uuid), name, any_point=any_point)

    def _log(self) -> TopicLog:
        """Build a `TopicLog` without a session, for the logic shared with the Spark implementation."""
        types = Types(self.key, self.value)  # type: ignore[arg-type]
        no_session: Any = None
        return TopicLog(
            self.name,
            self.root,
            self.uuid,
            no_session,
            self.bronze,
            self.silver,
            types,
            self.partitions,
            self.config,
            self.rule,
        )
