"""A topic: its log (bronze), its latest table (silver), its configuration and the operations on them."""

from __future__ import annotations

import json
import logging
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any

from lakelog.arguments import check_share, check_whole, settings_in
from lakelog.cleaning.topic_status import read_status
from lakelog.cleaning.verbs import CleaningVerbs
from lakelog.delta import frames, table_properties
from lakelog.delta.lock import LOCKED
from lakelog.delta.table_properties import IDENTITY, PARTITIONS, PREFIX, TYPES
from lakelog.delta.tables import door
from lakelog.errors import Conflict, NotFound, TopicNotFound
from lakelog.latest import merge, status, verify
from lakelog.latest_table import LatestTable
from lakelog.log.tail import LogEnd, log_end
from lakelog.model import config
from lakelog.model.config import TopicConfig
from lakelog.model.names import TableRef
from lakelog.model.ordering import OrderingRule
from lakelog.model.records import Types
from lakelog.model.topic_log import TopicLog
from lakelog.operations import configure, intents, repair
from lakelog.quality.merge_gate import Acceptance
from lakelog.quality.verbs import QualityVerbs
from lakelog.results import Merged, Repaired, TopicDescription, Verified, html_table
from lakelog.retention import LogRetention
from lakelog.snapshots import take
from lakelog.snapshots.verbs import SnapshotVerbs
from lakelog.status_results import TopicStatus
from lakelog.writing import LogWriting

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

MERGE_ATTEMPTS = 10
LOGGER = logging.getLogger("lakelog")
LOGGER.addHandler(logging.NullHandler())


def _types(text: str) -> Types:
    """Parse the declared types from the log's table property."""
    from pyspark.sql.types import StructType

    sides = StructType.fromJson(json.loads(text))
    return Types(sides["key"].dataType, sides["value"].dataType)


@dataclass(repr=False)
class Topic(LatestTable, LogWriting, LogRetention, SnapshotVerbs, QualityVerbs, CleaningVerbs):
    """A topic of a lake. Get one from `Lake.create_topic` or `Lake.topic`. Each operation reloads the configuration."""

    spark: SparkSession
    root: str
    name: str
    clock: Callable[[], int]
    lake_defaults: Callable[[], Mapping[str, str]]
    _stored: dict[str, str] = field(default_factory=dict, repr=False)
    _types: Types | None = field(default=None, repr=False)
    _end: LogEnd | None = field(default=None, repr=False)

    def __post_init__(self) -> None:
        self.bronze = TableRef.of(self.root, self.name, "bronze")
        self.silver = TableRef.of(self.root, self.name, "silver")
        self.refresh()

    def _facts(self) -> dict[str, str]:
        types = {"key": self.types.key.simpleString(), "value": self.types.value.simpleString()}
        return {"root": self.root, **types, "partitions": str(self.partitions), "rule": str(self.rule)}

    def __repr__(self) -> str:
        return f"<Topic {self.name}: {', '.join(f'{name} {fact}' for name, fact in self._facts().items())}>"

    def _repr_html_(self) -> str:
        return html_table(["topic", *self._facts()], [[self.name, *self._facts().values()]])

    def refresh(self) -> None:
        """Reload the topic's types and configuration. Starts no Spark job.

        Raises:
            TopicNotFound: The topic does not exist, or its table does not belong to lakelog.
            InvalidConfig: A newer version of lakelog wrote the topic.
            Damaged: A table property has an invalid value.
        """
        stored = table_properties.read(self.spark, self.bronze)
        if stored is None or IDENTITY not in stored:
            self._types = None
            raise TopicNotFound(f"There is no topic {self.name} in {self.root}.")
        table_properties.require_readable(str(self.bronze), stored)
        if self._types is None or stored != self._stored:
            self._types = table_properties.parsed(self.bronze, stored, TYPES, _types)
        self._stored = stored
        self.partitions = table_properties.parsed(self.bronze, stored, PARTITIONS, int)
        self.config = TopicConfig(table_properties.settings(self.bronze, stored, config.SETTINGS), self.lake_defaults())
        self.rule = OrderingRule.from_config(self.config)

    @property
    def uuid(self) -> str:
        """The topic's unique id. A topic recreated under the same name gets a new one."""
        return self._stored[IDENTITY]

    @property
    def types(self) -> Types:
        """The declared types of key and value."""
        if self._types is None:
            raise TopicNotFound(f"There is no topic {self.name} in {self.root}.")
        return self._types

    @property
    def log(self) -> TopicLog:
        """The topic's tables, types and configuration, as the internal packages take them."""
        return TopicLog(
            self.name,
            self.root,
            self.uuid,
            self.spark,
            self.bronze,
            self.silver,
            self.types,
            self.partitions,
            self.config,
            self.rule,
        )

    # ---- writing (the log: `LogWriting`) ----

    def merge(
        self,
        *,
        max_records: int | None = None,
        rebuild: bool = False,
        expected_version: int | None = None,
        accept: str | None = None,
        reason: str | None = None,
    ) -> Merged:
        """Merge new log records into the latest table in one commit. Records already merged are skipped.

        Args:
            max_records: Merge about this many records, rounded up to complete commits, and leave the rest.
            rebuild: Recompute the latest table from the entire log. Required once after the ordering rule changes.
            expected_version: Merge only if the latest table is at this version.
            accept: The run id of a merge that the topic's expectations rejected. Merges exactly those records and
                records the decision.
            reason: Why the run is accepted.

        Returns:
            The new version of the latest table (None if there was nothing to merge) and record counts by outcome.

        Raises:
            Refused: The latest table was built under another ordering rule. Merge with ``rebuild=True``.
            LogIncomplete: A rebuild needs records that are no longer in the log.
            VersionMismatch: The latest table is not at ``expected_version``.
            GateFailed: The topic's expectations reject the result, or could not be evaluated.
            Conflict: Too many commit conflicts with other merges. Retry later.

        Example:
            >>> merged = orders.merge()
            >>> print(merged.inserted, merged.updated, merged.deleted, merged.late)

        Cost: reads the new part of the log, scans the keys of the affected buckets once and runs one MERGE. Late
        records rewrite no data file. A merge suite adds one Spark job for its row rules, one to three for each
        aggregate expectation, and a small commit for the verdict.
        """
        check_whole("max_records", max_records, least=1)
        acceptance = None if accept is None else Acceptance.of(self.log, accept, reason)
        for attempt in range(MERGE_ATTEMPTS):
            known = self._ready(pin=True)
            gate = self._merge_gate(acceptance, now=self.clock())
            options = merge.MergeOptions(
                max_records,
                rebuild,
                expected_version,
                None if gate is None else gate.admit,
                None if acceptance is None else acceptance.span,
            )
            try:
                merged, self._end = merge.merge(self.log, options, now=self.clock(), known=known, from_rows=attempt > 0)
            except Conflict as error:
                if attempt == MERGE_ATTEMPTS - 1 or error.name == LOCKED:
                    raise
                merged = None
            except NotFound:
                # Raises TopicNotFound if the topic was deleted during the merge.
                self.refresh()
                raise
            if merged is not None:
                LOGGER.info(
                    "%s: merged %d records up to %s, version %s",
                    self.name,
                    merged.records,
                    merged.to_offsets,
                    merged.version,
                )
                merged = merged if gate is None else gate.written(merged)
                return take.automatically(self.log, merged, known, now=self.clock())
            LOGGER.warning(
                "%s: commit conflict with another merge; attempt %d of %d", self.name, attempt + 2, MERGE_ATTEMPTS
            )
        raise Conflict(
            f"{self.name}: the merge failed after {MERGE_ATTEMPTS} commit conflicts. Nothing was changed. Retry later."
        )

    def _ready(self, *, pin: bool = False) -> LogEnd:
        """Finish any interrupted operation and return the log end. Every write starts here."""
        for _ in range(MERGE_ATTEMPTS):
            self.refresh()
            table_properties.require_writable(self.name, self._stored)
            before, self._end = self._end, log_end(self.log, known=self._end, pin=pin)
            if self._end is not before and self._end.file is not None:
                # The settings may have changed between the two reads. This is free if the table has no newer commit.
                self.refresh()
            if self._end.intent is None:
                return self._end
            intents.finish(self.log, self._end, now=self.clock())
            self._end = None
        raise Conflict(
            f"{self.name}: found a pending operation on each of {MERGE_ATTEMPTS} attempts. Your request was not"
            " applied. Retry later."
        )

    def _end_for(self, *, dry_run: bool) -> LogEnd:
        """Return the pinned log end. A dry run leaves an interrupted operation pending."""
        if not dry_run:
            return self._ready(pin=True)
        self.refresh()
        return log_end(self.log, pin=True)

    def configure(self, settings: Mapping[str, Any] | None = None, *, value: str | None = None) -> TopicDescription:
        """Change settings or widen the value type.

        After the ordering rule of a non-empty topic changes, merges are rejected until ``merge(rebuild=True)`` runs.

        Args:
            settings: New values by setting name. None removes a setting.
            value: The new value type: the current one with added fields or wider types. Existing records read NULL
                for added fields. A wider type enables Delta type widening, which some readers do not support.

        Returns:
            The topic's description. Its ``warnings`` report a required rebuild.

        Raises:
            InvalidConfig: A setting is unknown, invalid or fixed, or the type is not a widening.
            LogIncomplete: The ordering rule would change, but the log no longer contains every record.

        Example:
            >>> orders.configure({"delete.retention.ms": 3_600_000})
        """
        self._ready()
        stored = {name: self._stored[PREFIX + name] for name in config.SETTINGS if PREFIX + name in self._stored}
        value_type = frames.declared(self.log.spark, value, what="value") if value is not None else None
        after, _ = config.changed(stored, settings_in(settings or {}), self.lake_defaults())
        OrderingRule.from_config(after).version_type(value_type or self.types.value)
        if value_type is not None:
            configure.widen(self.log, value_type, now=self.clock())
            self._end = None
            self.refresh()
        if settings:
            configure.change_settings(self.log, stored, settings, self.lake_defaults(), now=self.clock())
        LOGGER.info("%s: configured %s", self.name, settings if value is None else {**(settings or {}), "value": value})
        described = self.describe()
        return replace(described, warnings={**described.warnings, **status.outdated(self.log, self.name)})

    def require_whole_for(self, lake_defaults: Mapping[str, str]) -> None:
        """Check that the topic can work under new lake-wide defaults.

        Raises:
            LogIncomplete: The defaults change the ordering rule, but the log no longer contains every record.
            InvalidConfig: The defaults are invalid for this topic.
        """
        after = TopicConfig(
            {name: self._stored[PREFIX + name] for name in config.SETTINGS if PREFIX + name in self._stored},
            lake_defaults,
        )
        after.check()
        rule = OrderingRule.from_config(after)
        rule.version_type(self.types.value)
        configure.require_rule(self.log, rule)

    # ---- reading (the latest table: `LatestTable`; the log: `LogReading`) ----

    def verify(self, *, sample: float = 1.0) -> Verified:
        """Check the log and recompute the latest table, without changing either.

        Detects commits by other writers, duplicate or missing offsets, and rows of the latest table that differ from
        the log. The recomputation shares no code with the merge. If the log is truncated, it starts from the oldest
        snapshot that reaches the log start.

        Args:
            sample: The share of keys to recompute, above 0 and at most 1. The same keys are chosen each time.

        Returns:
            The problems found, including the first keys that differ.

        Raises:
            InvalidRequest: ``sample`` is out of range.
            Damaged: A table file is missing or corrupt.

        Cost: reads the log's history, scans the log twice and joins the result with the latest table.
        """
        check_share("sample", sample)
        self.refresh()
        with door(self.name):
            return verify.verify(self.log, self._snapshots_held(), sample)

    def repair(self) -> Repaired:
        """Repair a topic whose tables were changed outside lakelog. A healthy topic is left unchanged.

        If the log was changed (by RESTORE or DELETE), a new epoch starts at its actual end, so that reused offsets can
        be detected, and the latest table is rebuilt. If only the latest table is wrong, it is rebuilt. A truncated log
        is replayed from the oldest usable snapshot. Interrupted operations are finished, except a restore whose
        snapshot is gone or whose log has changed: that restore is abandoned.

        Returns:
            What was found and what was repaired.

        Raises:
            Damaged: The log contains records from another writer, or a table file is missing or corrupt.
            LogIncomplete: Neither the log nor a snapshot can reproduce the latest table.

        Cost: that of `verify`, then one commit to the log and a rebuild, or a restore and a merge.
        """
        self.refresh()
        table_properties.require_writable(self.name, self._stored)
        self._end = None
        # Repair the log first: a pending operation can only be finished on a consistent log.
        with door(self.name):
            begun = repair.new_epoch(self.log, self._snapshots_held(), now=self.clock())
            unfinished = intents.given_up(self.log, now=self.clock())
            self.refresh()
            return repair.repair(self.log, self._snapshots_held(), now=self.clock(), unfinished=unfinished, begun=begun)

    def describe(self) -> TopicDescription:
        """Return the topic's id, types, and each setting with its effective value and origin."""
        self.refresh()
        settings = [
            {"name": setting.name, "value": setting.value, "origin": setting.origin, "says": setting.says}
            for setting in self.config.effective()
        ]
        return TopicDescription(
            self.name,
            self.uuid,
            self.types.key.simpleString(),
            self.types.value.simpleString(),
            self.partitions,
            str(self.rule),
            str(self.bronze),
            str(self.silver),
            settings,
            self.config.warnings(),
        )

    def status(self) -> TopicStatus:
        """Return record and key counts, offsets, merge lag, the last quality verdict and the cleaner's backlog."""
        self.refresh()
        result, self._end = read_status(self.log, known=self._end, now=self.clock())
        return result
