"""A topic: its log (bronze), its latest table (silver), its configuration and the operations on them."""

from __future__ import annotations

import datetime
import os
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial, wraps
from typing import TYPE_CHECKING, Any, cast, overload

from lakelog.api.backends import spark_backend
from lakelog.api.backends.native_backend import NativeBackend
from lakelog.api.binding.access import get_context
from lakelog.api.binding.context import ContextAttribute, TopicContext
from lakelog.api.binding.decorator import operation
from lakelog.api.binding.warning_log import log_warnings
from lakelog.api.operations import (
    consumers,
    erasure,
    inspection,
    merge,
    pausing,
    publishing,
    quality,
    quarantine,
    retained_data,
    snapshots,
    state_transfer,
    storage_use,
)
from lakelog.api.operations.appending import append, bulk_load, named_files, sync
from lakelog.api.operations.compaction import cleaning, explain, truncation
from lakelog.api.operations.recovery import integrity, republishing, restore, reverted_inputs
from lakelog.api.operations.repair.plan import RepairPlan
from lakelog.api.operations.repair.stages import repair_topic
from lakelog.api.operations.topics import configuration, reloading
from lakelog.compaction.roll import roll
from lakelog.errors import InvalidRequest
from lakelog.ingest.identity import InputIdentity
from lakelog.ingest.inputs.opening import FileOptions
from lakelog.ingest.options import select_file_options
from lakelog.latest.bootstrap import Bootstrap
from lakelog.latest.native_scan import METADATA_COLUMNS
from lakelog.log import loads, read, validate_position
from lakelog.log.append import AppendOptions
from lakelog.log.read import Fetched
from lakelog.log.tokens import Token
from lakelog.metadata import positions, verdicts
from lakelog.metadata.status import read_lag, read_status
from lakelog.metadata.tail import read_log_end
from lakelog.model.arguments import require_partition, validate_int, validate_share
from lakelog.model.config import TopicConfig
from lakelog.model.conversions import to_pandas, to_polars
from lakelog.model.display import render_html_table
from lakelog.model.durations import parse_duration_ms
from lakelog.model.loads import Load, Reverted
from lakelog.model.mapping import RowMapping
from lakelog.model.names import TableRef
from lakelog.model.ordering import OrderingRule
from lakelog.model.point_in_time import Time, parse_version_or_time
from lakelog.model.records import Types, list_flat_columns
from lakelog.model.results import (
    Appended,
    Cleaned,
    Committed,
    Dropped,
    Erased,
    Explained,
    Exported,
    Initialized,
    Lag,
    Loaded,
    Maintained,
    Merged,
    Pause,
    Position,
    Published,
    RecordsDeleted,
    Repaired,
    Requeued,
    Restored,
    ResultList,
    Rolled,
    Snapshot,
    SnapshotDeleted,
    Synced,
    TopicDescription,
    TopicStatus,
    TopicVersion,
    Truncated,
    Validated,
    Verdict,
    Verified,
    WhatIf,
)
from lakelog.model.snapshot_id import Keep, check_name
from lakelog.quality import pages
from lakelog.quality.requeue import Correction
from lakelog.quality.selection import Fix, Selection
from lakelog.recovery.restore.plan import KEEP, TRUNCATE
from lakelog.recovery.restore.removed_inputs import find_lost_files
from lakelog.snapshots import change_feed, time_travel
from lakelog.snapshots.time_travel import Point
from lakelog.storage import own_session

if TYPE_CHECKING:
    import pandas
    import polars
    import pyarrow
    from pyspark.sql import DataFrame, SparkSession

    from lakelog.storage.deltars.rows import Rows


def _as_frame(rows: DataFrame | Rows) -> DataFrame:
    """Give a read its public type. Without a session it is `Rows`, which has the DataFrame methods that readers use."""
    return cast("DataFrame", rows)


def _spark_operation[Method: Callable[..., Any]](method: Method) -> Method:
    """Make a method an `operation` that raises NEEDS_SPARK, before any other validation, if there is no session."""

    @wraps(method)
    def call(self: Topic, *arguments: Any, **options: Any) -> Any:
        self._context.require_session(method.__name__)
        return method(self, *arguments, **options)

    return operation(cast("Method", call))


class Topic:
    """A log of keyed records, and a table with the latest row of each key.

    Get one from `Lake.create_topic` or `Lake.topic`. Each operation reloads the configuration. In a lake without a
    Spark session, small appends and most reads work, and return `Rows` in place of DataFrames. The other methods raise
    `NotReady` (NEEDS_SPARK).

    With ``dry_run``, a method reports what it would do and changes nothing. Any method can raise `InvalidRequest` for
    an invalid argument, `TopicNotFound` once the topic is deleted, `Conflict` after too many commit conflicts, and
    `NotFound` (SNAPSHOT_NOT_FOUND) for a snapshot or version that does not exist, has expired or has lost its files.

    Methods by task:
        Load data: append, sync, load, merge, publish
        Query: latest, get, get_many, history, deleted, changes, diff, to_pandas, to_polars, to_arrow, register, rows,
            reading, explain, what_if
        Snapshot and restore: snapshot, snapshots, latest_snapshot, describe_snapshot, delete_snapshot,
            expire_snapshots, restore, export
        Undo a load: versions, loads, revert, pause, resume, accepted
        Configure: describe, configure, refresh, columns, key, value, types, uuid, spark
        Monitor and validate: status, check, verdicts, write_page, init_suites, verify, repair
        Handle quarantined records: quarantined, requeue, drop
        Consume the log: read, follow, bootstrap, position, start, ends, offset_for, commit, committed, forget, lag,
            validate, fetch
        Compact and remove data: clean, roll, maintain, truncate, delete_records, erase
    """

    root = ContextAttribute[str]()
    name = ContextAttribute[str]()
    bronze = ContextAttribute[TableRef]()
    silver = ContextAttribute[TableRef]()
    partitions = ContextAttribute[int]()
    config = ContextAttribute[TopicConfig]()
    rule = ContextAttribute[OrderingRule]()

    def __init__(self, context: TopicContext) -> None:
        self._context = context
        self._native = NativeBackend(self._context)

    @property
    def _backend(self) -> spark_backend.SparkBackend | NativeBackend:
        if self._context.session is None:
            return self._native
        return spark_backend.SparkBackend(self._context)

    @property
    def spark(self) -> SparkSession:
        """The Spark session."""
        self._context.require_session("spark")
        return self._context.spark

    def __eq__(self, other: object) -> bool:
        return self._context == get_context(other) if isinstance(other, Topic) else NotImplemented

    def __repr__(self) -> str:
        return f"<Topic {self.name}: {', '.join(f'{name} {fact}' for name, fact in self._summarize().items())}>"

    def _repr_html_(self) -> str:
        return render_html_table(["topic", *self._summarize()], [[self.name, *self._summarize().values()]])

    def _summarize(self) -> dict[str, str]:
        types = {"key": self.types.key.simpleString(), "value": self.types.value.simpleString()}
        return {"root": self.root, **types, "partitions": str(self.partitions), "rule": str(self.rule)}

    @property
    def uuid(self) -> str:
        """The topic's unique id. A topic recreated under the same name gets a new one."""
        return self._context.uuid

    @property
    def types(self) -> Types:
        """The declared types of key and value."""
        return self._context.types

    @property
    def key(self) -> Any:
        """The declared key type."""
        return self.types.key

    @property
    def value(self) -> Any:
        """The declared value type."""
        return self.types.value

    @property
    def columns(self) -> list[str]:
        """The column names of `latest`."""
        return [name for name, _, _ in list_flat_columns(self.key, self.value)] + list(METADATA_COLUMNS)

    @property
    def accepted(self) -> list[str]:
        """The ids of the hazards that `resume` has accepted, oldest first."""
        return self._context.accepted

    # ---- configuration and status ----

    def refresh(self) -> None:
        """Reload the topic's types and configuration. Starts no Spark job.

        Raises:
            TopicNotFound: The topic does not exist, or its table does not belong to lakelog.
            InvalidConfig: A newer version of lakelog wrote the topic.
            Damaged: A table property has an invalid value.
        """
        self._context.refresh()

    @log_warnings
    def describe(self) -> TopicDescription:
        """Return the topic's id, types, and each setting with its effective value and origin."""
        return inspection.describe_topic(self._context)

    @operation
    def status(self, *, storage: bool = False) -> TopicStatus:
        """Return record and key counts, merge and publish lag, the last quality verdict and the cleaner's backlog.

        Args:
            storage: Also measure the live and retained bytes of each table.
        """
        self.refresh()
        result, self._context.cached_end = read_status(
            self._context.log, known=self._context.cached_end, now=self._context.clock()
        )
        result = publishing.add_status(self._context, replace(result, pause=self._context.pause))
        result = retained_data.add_status(self._context, result)
        if result.epoch:
            result = replace(result, lost_files=find_lost_files(self._context.log))
        return storage_use.add_storage(self._context.log, result) if storage else result

    @_spark_operation
    def pause(self, reason: str = "") -> Pause:
        """Make runs skip the topic until `resume`.

        The pause is stored in the lake, so it holds for every scheduler. A run in progress stops before its next batch
        or step. The topic's own methods, such as `restore`, `revert`, `append`, `merge` and `publish`, still work.

        Args:
            reason: Why, for `status` and the reports of the runs.
        """
        return pausing.pause_topic(self._context, reason)

    @_spark_operation
    def resume(self, *, accept: str | Sequence[str] | None = None) -> Pause:
        """End the pause, so that the next run loads what the sources have. Does nothing if there is no pause.

        Args:
            accept: Instead, let the input at which a run or an append has stopped load as it is. Give the ids from the
                error's message or its ``details["accept"]``. Each covers one hazard of one input, and is stored in
                the lake.
        """
        return pausing.resume_topic(self._context, accept)

    @_spark_operation
    def configure(self, settings: Mapping[str, Any] | None = None, *, value: str | None = None) -> TopicDescription:
        """Change settings or widen the value type.

        After the ordering rule of a non-empty topic changes, merges are rejected until ``merge(rebuild=True)`` runs.
        The result's ``warnings`` say so.

        Args:
            settings: New values by setting name. None removes a setting.
            value: The new value type: the current one with added fields or wider types. Existing records read NULL
                for added fields. A wider type enables Delta type widening, which some readers do not support.

        Returns:
            The topic's types and settings after the change.

        Raises:
            InvalidConfig: A setting is unknown, invalid or fixed, or the type is not a widening.
            LogIncomplete: The ordering rule would change, but the log no longer contains every record.

        Example:
            >>> orders.configure({"delete.retention.ms": 3_600_000})
        """
        return configuration.configure_topic(self._context, settings, value=value)

    # ---- writing ----

    @operation
    def append(
        self,
        source: Any,
        *,
        format: str | None = None,
        delimiter: str | None = None,
        encoding: str | None = None,
        null: str | None = None,
        quote: str | None = None,
        escapes: str | None = None,
        skip_lines: int | None = None,
        columns: str | Sequence[str] | None = None,
        record_path: str | None = None,
        date_format: str | Sequence[str] | None = None,
        timestamp_format: str | Sequence[str] | None = None,
        decimal_comma: bool = False,
        thousands_separator: str | None = None,
        accounting_signs: bool = False,
        currency_symbol: str | None = None,
        file_order: str | None = None,
        expected_offset: Mapping[int, int] | None = None,
        token: str | Token | None = None,
        epoch: int | None = None,
        problems: int = 20,
        decode: str | Mapping[str, Any] | None = None,
        select: str | Sequence[str] | None = None,
        where: str | None = None,
        delete_when: str | None = None,
        preset: str | None = None,
        partial: bool = False,
        ignore_nulls: bool = False,
    ) -> Appended:
        """Append records to the log in one atomic commit.

        The source is one of:

        - A DataFrame (Spark, pandas, polars, Arrow) of records: ``key``, ``value``, and optionally ``headers``,
          ``timestamp``, ``tombstone``, ``partition`` and ``expected_offset``. Spark's Kafka source has this form.
        - A DataFrame of flat columns: the fields of key and value, and optionally ``_headers``, ``_timestamp``,
          ``_tombstone``, ``_partition`` and ``_expected_offset``.
        - A path or a list of paths: NDJSON, a JSON array or CSV (optionally ``.gz``, ``.bz2``, ``.zst``, ``.lz4`` or
          ``.zip``), or Parquet.
        - A dict or an iterable of dicts, shaped like NDJSON lines and consumed in batches. Values may also be
          `bytes`, `Decimal`, `datetime`, `date`, `UUID` or NaN. ``timestamp`` is milliseconds or a `datetime`.

        Times without a zone are UTC. The default partition is ``pmod(xxhash64(key), partitions)`` and the default
        timestamp is now. The topic's ``unknown.columns`` setting decides what happens to columns that it lacks.

        An append runs four to six small Spark jobs, plus a sort if it touches several partitions. Lists, cached
        DataFrames, Parquet files and simple selections from them are read twice. A file that grows or becomes invalid
        in between fails with SOURCE_CHANGED; one that shrinks raises `Damaged`, and that commit must be undone. Other
        input, mapped input, and files from jobs and directory sources are cached on local disk. A CSV file
        that cannot be split is parsed in one task, and is fetched whole if it is remote (at most 2 GB).

        Options add cost: a lookup for a token, a job for per-record expected offsets, a key scan for per-key ones,
        and a pass over JSON input for a mapping or ``unknown.columns=add``. Quality row rules run in the existing
        passes, other expectations take one to three jobs each, and the verdict is one small commit. Quarantining
        reads the batch once more (twice without a token) and runs one MERGE.

        Args:
            source: The records, in one of the forms above.
            format: ``ndjson``, ``csv`` or ``parquet``. By default, the file's extension decides.
            delimiter: The CSV delimiter. It is detected unless you pass one.
            encoding: The encoding of CSV without a byte order mark, such as ``cp1252``. By default, UTF-8.
            null: The unquoted CSV text that means NULL. By default an empty field is NULL and ``""`` is an empty
                string, but an empty field is not accepted as the whole value unless the row is flagged as a delete.
            quote: ``"none"`` if double quotes in CSV are text, or ``"double"`` if they enclose fields.
            escapes: ``"backslash"`` if CSV has escapes as in PostgreSQL's text format, or else ``"none"``.
            skip_lines: The number of lines above the CSV header. By default, it is detected.
            columns: The column names of CSV files that have no header, as a list or separated by commas.
            record_path: The array of records inside a JSON object, such as ``data`` or ``result.items``.
            date_format: One or more Spark patterns of dates in text, such as ``dd/MM/yyyy``.
            timestamp_format: One or more Spark patterns of timestamps in text, such as ``dd/MM/yyyy HH:mm:ss``.
            decimal_comma: Numbers have a decimal comma, as in ``19,90``.
            thousands_separator: The character that groups digits, such as the comma in ``1,250.50``.
            accounting_signs: Negative numbers may be ``(42.10)`` or ``42.10-``, or have a typographic minus sign.
            currency_symbol: The text that may precede or follow a number, such as ``$`` or ``EUR``.
            file_order: ``"given"`` loads files in the order of ``source``, and ``"path"`` sorts them by path. The
                default is by path, with a warning if that changes their order.
            expected_offset: Partition to its required log end offset (KIP-27); -1 is unconditional. Records may also
                carry their own. Any mismatch rejects the whole batch.
            token: A name for the batch. It is written at most once, and a repeat returns the original result. Files
                need none: if they and the options equal those of the last load, the append is such a repeat.
            epoch: The log epoch that the writer expects.
            problems: The number of invalid records that an error lists.
            decode: Decode files or a Spark DataFrame of messages: ``"debezium"``, ``"json"``, or a mapping with the
                formats of ``key`` and ``value`` and further decoder options.
            select: Spark SQL expressions that rename, cast or drop input columns, as a list or separated by commas.
            where: A Spark SQL condition on the input columns. Other rows are skipped.
            delete_when: A Spark SQL condition on the input columns. Matching rows are deletes.
            preset: ``"dms"`` for AWS DMS files: ``Op = 'D'`` is a delete, and ``LOAD*`` files go first.
            partial: Treat the records as partial updates: an absent column keeps the key's current value.
            ignore_nulls: Like ``partial``, and a NULL keeps the current value too.

        Returns:
            The offset range [first, end) in each partition. Offsets are consecutive and follow input order:
            DataFrames by Spark partition, files by ``file_order`` and then by position.

        Raises:
            FencedEpoch: ``epoch`` is out of date, or the log was restored during the append.
            InvalidRecords: Some records are invalid. The error lists the first ones and counts all.
            InvalidRequest: Columns, files, partitions, expressions or expected offsets are invalid.
            InvalidConfig: A mapping or decoder option is malformed.
            ExpectedOffsetMismatch: An expected offset does not match. The error names the first such record, the
                offset it would get, and where the log already has the same records.
            Refused: Without a token, the files were appended before other loads, and have not been written since.
            GateFailed: Quality rules rejected the batch or could not be evaluated (GATE_BROKEN).
            Damaged: Another program changed the log, or its history is unreadable. Only after this error or
                OUTCOME_UNKNOWN may the batch have been written; a token or expected offsets make a retry safe.

        Example:
            >>> topic.append({"key": {"id": 1}, "value": {"item": "bolt"}})
            >>> topic.append("changes.csv", select="order_id AS id, item", delete_when="is_deleted")
        """
        file_options = {**select_file_options(locals()), "file_order": file_order, "decode": decode}
        mapping_options: dict[str, Any] = {
            "select": select,
            "where": where,
            "delete_when": delete_when,
            "preset": preset,
            "partial": partial,
            "ignore_nulls": ignore_nulls,
        }
        if self._context.session is None:
            for name, value in (file_options | mapping_options).items():
                if value is not False and value is not None:
                    self._context.require_session(f"append with {name}=")
            return self._native.writer.append(source, AppendOptions(expected_offset, token, epoch, problems))
        mapping = RowMapping.of(**mapping_options)
        if token is None and not expected_offset:
            token = named_files.derive_token(self._context, source, file_options, mapping)
        return append.append_records(
            self._context,
            source,
            FileOptions.of(**file_options),
            mapping,
            expected_offset=expected_offset,
            token=token,
            epoch=epoch,
            problems=problems,
        )

    @_spark_operation
    def sync(
        self,
        source: Any,
        *,
        confirm: bool = False,
        dry_run: bool = False,
        token: str | Token | None = None,
        epoch: int | None = None,
        select: str | Sequence[str] | None = None,
        where: str | None = None,
        delete_when: str | None = None,
        **file_options: Any,
    ) -> Synced:
        """Treat the source as the whole table: append its new and changed rows, and delete the keys that it lacks.

        The differences from the latest table and the unmerged records are written in one commit, which the next merge
        applies. The same dump again writes nothing. The dump and the table are each read and sorted once.

        Args:
            source: One row per key, in any form that `append` accepts except messages.
            confirm: Accept a dump that is empty or deletes more than ``sync.max.delete.ratio`` of the rows.
            dry_run: Only count the differences.
            token: A name for the batch, so that it is written at most once.
            epoch: The log epoch that the writer expects.
            select: Spark SQL expressions that rename, cast or drop input columns.
            where: As in `append`. The keys of other rows are deleted.
            delete_when: A Spark SQL condition on the input columns. Matching rows are deletes.
            **file_options: ``format``, ``delimiter`` and the other options of `append` for reading files.

        Returns:
            The numbers of keys ``inserted``, ``updated``, ``deleted`` and ``unchanged``, and the append.

        Raises:
            Refused: The dump needs ``confirm`` (SYNC_UNCONFIRMED).
            InvalidRecords: A row is invalid or a key is repeated.
            LakelogError: See `append`.

        Example:
            >>> topic.sync("products.csv").deleted
            1
        """
        mapping = RowMapping.of(select, where, delete_when)
        return sync.sync_dump(
            self._context,
            source,
            FileOptions.of(**file_options),
            mapping=mapping,
            confirm=confirm,
            dry_run=dry_run,
            token=token,
            epoch=epoch,
        )

    @_spark_operation
    def load(
        self,
        source: str | Sequence[str],
        *,
        format: str | None = None,
        delimiter: str | None = None,
        encoding: str | None = None,
        null: str | None = None,
        quote: str | None = None,
        escapes: str | None = None,
        skip_lines: int | None = None,
        columns: str | Sequence[str] | None = None,
        record_path: str | None = None,
        date_format: str | Sequence[str] | None = None,
        timestamp_format: str | Sequence[str] | None = None,
        decimal_comma: bool = False,
        thousands_separator: str | None = None,
        accounting_signs: bool = False,
        currency_symbol: str | None = None,
        file_order: str | None = None,
        identity: str | InputIdentity,
        chunk: int = 1_000_000,
        tell: Callable[[int, int], None] = lambda done, total: None,
        problems: int = 20,
        select: str | Sequence[str] | None = None,
        where: str | None = None,
        delete_when: str | None = None,
    ) -> Loaded:
        """Write large ordered files in chunks. An interrupted load resumes and writes each record exactly once.

        The files are read once and cached on local disk. Each chunk is one commit.

        Args:
            source: A path or a list of paths.
            format: ``ndjson``, ``csv`` or ``parquet``. By default, the file's extension decides.
            delimiter: The CSV delimiter. It is detected unless you pass one.
            encoding: The encoding of CSV without a byte order mark, such as ``cp1252``. By default, UTF-8.
            null: The unquoted CSV text that means NULL, as in `append`.
            quote: ``"none"`` if double quotes in CSV are text, or ``"double"`` if they enclose fields.
            escapes: ``"backslash"`` if CSV has escapes as in PostgreSQL's text format, or else ``"none"``.
            skip_lines: The number of lines above the CSV header. By default, it is detected.
            columns: The column names of CSV files that have no header, as a list or separated by commas.
            record_path: The array of records inside a JSON object, such as ``data`` or ``result.items``.
            date_format: One or more Spark patterns of dates in text, such as ``dd/MM/yyyy``.
            timestamp_format: One or more Spark patterns of timestamps in text, such as ``dd/MM/yyyy HH:mm:ss``.
            decimal_comma: Numbers have a decimal comma, as in ``19,90``.
            thousands_separator: The character that groups digits, such as the comma in ``1,250.50``.
            accounting_signs: Negative numbers may be ``(42.10)`` or ``42.10-``, or have a typographic minus sign.
            currency_symbol: The text that may precede or follow a number, such as ``$`` or ``EUR``.
            file_order: ``"path"`` (the default) sorts the files by path, and ``"given"`` keeps their order.
            identity: Identifies the input across attempts, for example by name, size and digest. The result of
                `lakelog.ingest.identity.identify_files` also detects files that change while they are read.
            chunk: Records per commit.
            tell: Called with (records done, total records) after each chunk.
            problems: The number of invalid records that an error lists.
            select: As in `append`. Use the same mapping in every attempt.
            where: A Spark SQL condition on the input columns. Other rows are skipped.
            delete_when: A Spark SQL condition on the input columns. Matching rows are deletes.

        Returns:
            The offsets and chunk counts of the whole load, including earlier attempts.

        Raises:
            Conflict: Validation settings changed, or there were too many commit conflicts. Run it again to resume.
            ExpectedOffsetMismatch: Another writer appended between chunks. Earlier chunks are committed.
            InvalidRecords: Some records are invalid. This attempt wrote nothing.
            GateFailed: Quality rules rejected the input, which each attempt checks in full. It wrote nothing.
            FencedEpoch: The topic was restored during the load. Run it again to write what was removed.
            Refused: The load started more than ``producer.id.expiration.ms`` ago or with different input, or its
                files changed while they were read. Nothing was written.
        """
        mapping = RowMapping.of(select, where, delete_when)
        files = FileOptions.of(**select_file_options(locals()), file_order=file_order)
        return bulk_load.load_files(
            self._context,
            source,
            files,
            mapping,
            identity=identity,
            chunk=chunk,
            on_progress=own_session.leave_scope()(tell),
            problems=problems,
        )

    @_spark_operation
    def merge(
        self,
        *,
        max_records: int | None = None,
        rebuild: bool = False,
        expected_version: int | None = None,
        accept: str | None = None,
        reason: str | None = None,
        if_due: bool = False,
    ) -> Merged:
        """Merge new log records into the latest table in one commit. Records already merged are skipped.

        Args:
            max_records: Merge about this many records, rounded up to complete commits, and leave the rest.
            rebuild: Recompute the latest table from the entire log. Required once after the ordering rule changes.
            expected_version: Merge only if the latest table is at this version.
            accept: The run id of a merge that the topic's expectations rejected. Merges exactly those records and
                records the decision.
            reason: Why the run is accepted.
            if_due: Merge only if the unmerged records have reached ``merge.due.records`` or ``merge.due.ms``.
                Otherwise the result has no version, and counts them as ``remaining``.

        Returns:
            The numbers of keys ``inserted``, ``updated`` and ``deleted``, the ``late`` records, and the latest table's
            new ``version``, which is None if nothing was merged.

        Raises:
            Refused: The latest table was built under another ordering rule. Merge with ``rebuild=True``.
            LogIncomplete: A rebuild needs records that are no longer in the log.
            VersionMismatch: The latest table is not at ``expected_version``.
            GateFailed: The topic's expectations reject the result, or could not be evaluated.

        Example:
            >>> merged = orders.merge()
            >>> print(merged.inserted, merged.updated, merged.deleted, merged.late)

        Cost: reads the new part of the log, scans the keys of the affected buckets once and makes one commit. Late
        records rewrite no data file. A merge suite adds one Spark job for its row rules, one to three for each
        aggregate expectation, and a small commit for the verdict.
        """
        validate_int("max_records", max_records, least=1)
        return merge.merge_topic(
            self._context,
            max_records=max_records,
            rebuild=rebuild,
            expected_version=expected_version,
            accept=accept,
            reason=reason,
            if_due=if_due,
        )

    @_spark_operation
    def publish(self, *, overwrite: bool = False, audit: bool = True) -> Published:
        """Apply everything merged since the last publish to the table named by ``publish.table``, in one commit.

        The published table is a plain Delta table with the columns of the key and value, and only the live rows. It is
        created if necessary, with the change data feed on. Rows whose values did not change are not written.
        With ``publish.history.table``, a second commit gives that table the periods of the history.

        Args:
            overwrite: Compare all rows, and discard the changes that other writers made to the tables.
            audit: First check the rows against the topic's table suite, if it has one, as a run does.

        Returns:
            The ``table``, its ``version``, and the numbers of rows ``inserted``, ``updated`` and ``deleted``. If
            the topic publishes both tables, ``history`` has the same for the history table.

        Raises:
            InvalidConfig: Neither ``publish.table`` nor ``publish.history.table`` is set.
            GateFailed: The rows fail the audit. Readers keep the earlier ones.
            Refused: Another writer changed the table (PUBLISHED_TABLE_CHANGED), it has rows that this topic did not
                publish (TABLE_NOT_MANAGED), one of its constraints rejects a row (PUBLISH_REJECTED), or a key is live
                in several partitions (DUPLICATE_KEY).

        Example:
            >>> orders.configure({"publish.table": True})
            >>> print(orders.publish().table)

        Cost: reads the merged rows and runs one MERGE. After a restore, rebuild, repair or erasure, it first compares
        both tables. With nothing to publish, it starts no Spark job on a local lake.
        """
        return publishing.publish_newest(self._context, overwrite=overwrite, audit=audit)

    # ---- reading the latest table ----

    @operation
    def latest(self, at: Point = None, *, fresh: bool = False) -> DataFrame:
        """Return the live rows: one per partition and key, unordered.

        Args:
            at: Read the table as of a snapshot (name, id or `Snapshot`), a version number, or a time (a datetime or
                ISO 8601 text, UTC unless it has a zone).
            fresh: Include unmerged records: return what a merge would produce now. Cannot be combined with ``at``.

        Returns:
            The fields of the key and the value (``key`` and ``value`` for atomic types), then ``_partition``,
            ``_offset``, ``_timestamp`` and ``_version``.

        Raises:
            Damaged: The table was changed outside lakelog. Earlier versions can still be read.
            Refused: With ``fresh``, the merge suite has yet to validate some records (NOT_VALIDATED), or the table
                needs a rebuild (RULE_CHANGED).
            Conflict: With ``fresh``, a restore or another operation on both tables is unfinished.

        Example:
            >>> orders.latest().where("status = 'shipped'").show()
            >>> orders.latest(at="friday").count()
        """
        return _as_frame(self._backend.read_latest(at, fresh=fresh, deleted=False))

    @operation
    def deleted(self, at: Point = None, *, fresh: bool = False) -> DataFrame:
        """Return the tombstones with their payload, in the columns of `latest`.

        Args:
            at: A snapshot, version or time, as in `latest`.
            fresh: Include unmerged records, as in `latest`.
        """
        return _as_frame(self._backend.read_latest(at, fresh=fresh, deleted=True))

    @operation
    def get(
        self, key: Any, at: Point = None, *, fresh: bool = False, partition: int | None = None
    ) -> dict[str, Any] | None:
        """Return a key's row of `latest` as a dict, or None if the key is deleted or unknown. Timestamps are in UTC.

        Args:
            key: The key, as in an append. A key with several fields is a dict.
            at: As in `latest`.
            fresh: As in `latest`.
            partition: Needed only if producers wrote the key to several partitions.

        Raises:
            InvalidRequest: The key does not match the key type, or is live in several partitions.

        Example:
            >>> orders.get(17, fresh=True)

        Cost: reads the files whose key range contains the key, and with ``fresh`` the unmerged records. Starts no Spark
        job on a local lake with the ``native`` extra.
        """
        validate_int("partition", partition)
        if partition is not None:
            require_partition(self.name, partition, self.partitions)
        rows = [
            row for row in self._backend.collect_key(key, at, fresh=fresh) if partition in (None, row["_partition"])
        ]
        if len(rows) > 1:
            raise InvalidRequest(
                f"{self.name}: the key {key!r} is live in partitions {sorted(row['_partition'] for row in rows)}."
                " Pass partition=, or use get_many()."
            )
        return rows[0] if rows else None

    @operation
    def get_many(self, keys: Iterable[Any], at: Point = None, *, fresh: bool = False) -> DataFrame:
        """Return the rows of `latest` for up to 10,000 keys, unordered. See `get`.

        Args:
            keys: The keys, each as in `get`.
            at: A snapshot, version or time, as in `latest`.
            fresh: Include unmerged records, as in `latest`.

        Example:
            >>> orders.get_many([17, 18], at="friday").show()
        """
        return _as_frame(self._backend.read_keys(keys, at, fresh=fresh))

    @operation
    def history(self, key: Any = None, *, fresh: bool = False, ordered: bool = False) -> DataFrame:
        """Return every value that each key has had, by the ordering rule (SCD type 2).

        A late record takes its place by version, a redelivery adds no row, and a delete ends the previous row. If
        records were removed from the log, this issues an ``IncompleteHistoryWarning``. The setting ``history.keep``
        keeps them from the cleaner.

        Args:
            key: Only this key, as in `get`.
            fresh: Include unmerged records, as in `latest`.
            ordered: Sort by key, and each key's rows from first to last.

        Returns:
            The columns of `latest`, then ``_valid_from``, ``_valid_to`` (exclusive) and ``_is_current``. The bounds are
            times under ``history.time``, and otherwise versions, or offsets under the ``offset`` strategy. That
            setting, ``history.names`` and ``history.open.end`` also add ``_period_id``.

        Example:
            >>> orders.history(17, ordered=True).show()

        Cost: scans the log and sorts the selected records.
        """
        return _as_frame(self._backend.read_history(key, fresh=fresh, ordered=ordered))

    @_spark_operation
    def rows(self, at: Point = None) -> DataFrame:
        """Return the latest table as stored: one row per partition and key, tombstones included, unordered.

        Args:
            at: A snapshot, version or time, as in `latest`.
        """
        self.refresh()
        return time_travel.read_rows(self._context.log, at)

    @contextmanager
    def reading(self, *points: Point) -> Iterator[None]:
        """Translate Spark's errors while evaluating the lazy results of `latest`, `deleted` or `diff` at ``points``.

        Args:
            points: The snapshots, versions or times that the block reads.

        Raises:
            NotFound: Files of that version were removed (SNAPSHOT_NOT_FOUND).
            Damaged: A table file is missing or corrupt.
        """
        with self._backend.translate_read_errors(points):
            yield

    @operation
    def to_arrow(self, at: Point = None, *, fresh: bool = False) -> pyarrow.Table:
        """Collect `latest` into an Arrow table. For the log, use ``topic.read().toArrow()``.

        Args:
            at: A snapshot, version or time, as in `latest`.
            fresh: Include unmerged records, as in `latest`.

        Returns:
            All live rows, in this process's memory.
        """
        rows = self.latest(at, fresh=fresh)
        with self.reading(at):
            return rows.toArrow()

    @operation
    def to_pandas(self, at: Point = None, *, fresh: bool = False) -> pandas.DataFrame:
        """Collect `latest` into a pandas DataFrame, with nullable integer and boolean types.

        Args:
            at: A snapshot, version or time, as in `latest`.
            fresh: Include unmerged records, as in `latest`.

        Returns:
            All live rows, in this process's memory.
        """
        return to_pandas(self.to_arrow(at, fresh=fresh))

    @operation
    def to_polars(self, at: Point = None, *, fresh: bool = False) -> polars.DataFrame:
        """Collect `latest` into a polars DataFrame.

        Args:
            at: A snapshot, version or time, as in `latest`.
            fresh: Include unmerged records, as in `latest`.

        Returns:
            All live rows, in this process's memory.

        Raises:
            NotReady: polars is not installed.
        """
        return to_polars(self.to_arrow(at, fresh=fresh))

    @_spark_operation
    def register(self, at: Point = None) -> None:
        """Register the topic's temporary views, for example ``orders``, ``orders_deleted`` and ``orders_log``.

        Without ``at``, also register ``orders_fresh`` and ``orders_history``, unless those names are in use. Register
        again after changing the topic's settings.

        Args:
            at: A snapshot, version or time, as in `latest`.
        """
        spark_backend.register_views(self._context, at)

    # ---- reading the log ----

    @operation
    def ends(self) -> dict[int, int]:
        """Return each partition's log end offset: the offset its next record will get."""
        return read_log_end(self._context.log).ends()

    @operation
    def position(self) -> Position:
        """Return the position at the end of the log."""
        end = self._context.read_end()
        return Position(end.ends(), end.epoch, self._context.log.uuid)

    @operation
    def start(self) -> Position:
        """Return the position at the start of the log."""
        end = self._context.read_end()
        return Position(end.starts(), end.epoch, self._context.log.uuid)

    @_spark_operation
    def offset_for(self, at: str | datetime.datetime) -> Position:
        """Return the position of each partition's first record with a timestamp at or after a time.

        A partition without such a record is positioned at its end.

        Args:
            at: A datetime or ISO 8601 text, UTC unless it has a zone.
        """
        when = parse_version_or_time(at)
        if not isinstance(when, datetime.datetime):
            raise InvalidRequest(f"offset_for({at!r}): give a time like 2026-05-06T12:00:00.")
        return consumers.find_position_at(self._context, when)

    @overload
    def read(self, partition: int | None = None, offset: int | None = None, limit: int | None = None) -> DataFrame: ...

    @overload
    def read(self, *, since: Position, max_records: int | None = None) -> Fetched: ...

    @operation
    def read(
        self,
        partition: int | None = None,
        offset: int | None = None,
        limit: int | None = None,
        *,
        since: Position | None = None,
        max_records: int | None = None,
    ) -> DataFrame | Fetched:
        """Read log records, tombstones included, ordered by partition and offset.

        Args:
            partition: Read only this partition.
            offset: Read from the first record at or above this offset to the current log end. Without it, the
                DataFrame reflects the log at the time it is evaluated.
            limit: The maximum number of records.
            since: Read every partition from this position to the current log end.
            max_records: With ``since``, the maximum number of records, split evenly among partitions with unread
                records. Without it, only complete appends are returned.

        Returns:
            A DataFrame with the columns partition, offset, timestamp, key, value, headers, tombstone and epoch. With
            ``since``, a `Fetched` with those ``records`` and the ``next`` position.

        Raises:
            OffsetOutOfRange: ``offset`` is outside the partition (outside every partition, if none is given), or the
                log no longer contains all changes after ``since``. The error names the snapshot to load.
            FencedEpoch: A restore removed records that the consumer has read. ``expected`` is where to rewind to.
            InvalidRequest: The partition does not exist, or the position belongs to another topic.

        Example:
            >>> batch = orders.read(since=position, max_records=1000)
            >>> position = batch.next

        Cost: polling an unchanged log reads no record, and starts at most one small Spark job.
        """
        if since is not None or max_records is not None:
            self._context.require_session("read from a position (since=)")
        if since is not None:
            if (partition, offset, limit) != (None, None, None):
                raise InvalidRequest(
                    f"{self.name}: since= cannot be combined with partition, offset or limit. Use max_records to limit"
                    " the result."
                )
            return consumers.read_since(self._context, since, max_records)
        if max_records is not None:
            raise InvalidRequest(f"{self.name}: max_records requires since=. Use limit to read by offset.")
        for argument, number in (("partition", partition), ("offset", offset)):
            validate_int(argument, number)
        validate_int("limit", limit, least=0)
        return _as_frame(self._backend.read_records(partition, offset, limit))

    @_spark_operation
    def follow(
        self, since: Position | None = None, *, max_records: int = 10_000, wait: float | None = None
    ) -> Iterator[Fetched]:
        """Iterate over the log in bounded batches.

        Args:
            since: The position to start from. Defaults to the log start.
            max_records: The maximum size of a batch.
            wait: Poll forever, sleeping this many seconds when there is nothing new. By default, stop at the log end.

        Returns:
            `Fetched` batches. Store a batch's ``next`` position after processing it.

        Raises:
            OffsetOutOfRange: The log was truncated beyond the position, possibly during the iteration.
            FencedEpoch: A restore removed records that were already read.

        Example:
            >>> for batch in orders.follow(orders.committed("billing")):
            ...     process(batch.records)
            ...     orders.commit("billing", batch.next)
        """
        position = self.start() if since is None else since
        return read.follow(lambda at: self.read(since=at, max_records=max_records), position, wait)

    # ---- consumers and exports ----

    @_spark_operation
    def fetch(self, partition: int, offset: int, epoch: int) -> Validated:
        """Validate the fetch position of a replica of one partition, as in KIP-630.

        Args:
            partition: The partition's number.
            offset: The next offset the replica would read.
            epoch: The epoch of the last record it read.

        Returns:
            The ``answer``: VALID to continue, DIVERGING with the position to rewind to, or SNAPSHOT with the snapshot
            to load first.

        Raises:
            InvalidRequest: The partition does not exist, or the epoch is newer than the topic's.
            OffsetOutOfRange: The log no longer contains all later changes, and no snapshot covers the gap.
        """
        list_snapshots = partial(inspection.list_snapshot_positions, self._context)
        return validate_position.validate_fetch(
            self._context.log, self._context.read_end(), partition, offset, epoch, list_snapshots
        )

    @_spark_operation
    def validate(self, position: Position) -> Validated:
        """Check a consumer's position as `read` would, but return the outcome instead of raising an error.

        A consumer needs a snapshot if a tombstone at or after its position has expired. Under a versioned ordering
        rule that also applies at the log start, because a late record that lost to the tombstone may remain.

        Args:
            position: The consumer's position, such as a batch's ``next`` or the result of `committed`.

        Returns:
            The ``answer``: VALID to continue, DIVERGING with the position to rewind to, or SNAPSHOT with the snapshot
            to load first.

        Raises:
            InvalidRequest: The position belongs to another topic, lacks partitions, or has a newer epoch.
        """
        list_snapshots = partial(inspection.list_snapshot_positions, self._context)
        return validate_position.validate(self._context.log, self._context.read_end(), position, list_snapshots)

    @_spark_operation
    def bootstrap(self, snapshot: Point = None) -> Bootstrap:
        """Return the starting state for a new consumer.

        Args:
            snapshot: A snapshot name, version or time. Defaults to the current latest table.

        Raises:
            Conflict: The topic is being restored or repaired. Retry later.
            OffsetOutOfRange: The log no longer contains all changes after the snapshot.
            Refused: The snapshot was taken under another ordering rule (RULE_CHANGED).
            Damaged: The latest table does not match the log.
        """
        return state_transfer.bootstrap_consumer(self._context, snapshot)

    @_spark_operation
    def commit(self, group: str, position: Position) -> Committed:
        """Commit a consumer group's position, replacing its previous one.

        The log is not truncated beyond the position for ``offsets.retention.ms``, and `lag` reports the group. Commit
        a batch's ``next`` position only after its effects are durable. A concurrent truncation may miss a group's
        first commit; the group's next read then raises `OffsetOutOfRange`.

        Args:
            group: The group name, 1 to 255 printable characters.
            position: A readable position that covers every partition.

        Returns:
            The stored position, and when it expires.

        Raises:
            OffsetOutOfRange: The position is beyond the log end, or the log no longer contains all later changes.
            FencedEpoch: A restore removed records that the group has read.
            InvalidRequest: The group name is invalid, or the position belongs to another topic.
        """
        positions.validate_group_name(group)
        return consumers.commit_position(self._context, group, position)

    @_spark_operation
    def committed(self, group: str) -> Position | None:
        """Return a group's last committed position, even if it has expired, or None if there is none.

        Args:
            group: The consumer group's name.
        """
        self.refresh()
        return next(
            (consumer.position for consumer in positions.read_groups(self._context.log) if consumer.group == group),
            None,
        )

    @_spark_operation
    def forget(self, group: str) -> bool:
        """Remove a group's position, so that it no longer holds back truncation.

        Args:
            group: The consumer group's name.

        Returns:
            Whether the group had a position.
        """
        self.refresh()
        return positions.unregister(self._context.log, group)

    @operation
    def lag(self, *, cleaning: bool = False) -> Lag:
        """Report each consumer group's lag in offsets, records and time, and whether its position is still valid.

        Args:
            cleaning: Also report the cleaner's backlog, as `status` does. This costs more than the lag itself.

        Returns:
            The log's end offsets, and an entry in ``groups`` for each consumer group.
        """
        end = self._context.read_end()
        return read_lag(self._context.log, end, cleaning=cleaning, now=self._context.clock())

    @_spark_operation
    def export(self, directory: str | os.PathLike[str], snapshot: Point = None) -> Exported:
        """Export a snapshot, the log after it, and the topic's types, settings and epochs as Parquet files.

        `Lake.import_topic` recreates the topic from the export under any root. The manifest, with a checksum for each
        file, is written last. The directory is first recorded in ``_lakelog/exports``, so that `erase` can find it.

        Args:
            directory: A path, or a URI that both Spark and pyarrow can open. It must be new, empty, or contain an
                interrupted export.
            snapshot: A snapshot name, version or time. Defaults to the current latest table.

        Returns:
            The directory, the exported offsets, and the numbers of rows, records and files.

        Raises:
            InvalidRequest: The directory contains other files (NOT_EMPTY).
            OffsetOutOfRange: The log no longer contains all changes after the snapshot.
            Refused: The snapshot was taken under another ordering rule (RULE_CHANGED).
            Conflict: The topic is being restored or repaired, or a key was erased during the export.

        Cost: reads and writes the data once, then reads the files again for their checksums.
        """
        return state_transfer.export_topic(self._context, directory, snapshot)

    # ---- snapshots ----

    @_spark_operation
    def snapshot(
        self, name: str | None = None, *, keep: Keep = None, note: str | None = None, at: Point = None
    ) -> Snapshot:
        """Merge, then take a snapshot of the latest table that can be queried, compared and restored.

        Writers are not blocked, and the snapshot ends on a commit boundary. Its id consists of the end offsets of all
        partitions and the epoch, as in KIP-630. If a snapshot with that id exists, it is returned under the requested
        name.

        Args:
            name: A letter followed by letters, digits, ``.``, ``_`` or ``-``. Unnamed snapshots expire according to
                ``snapshot.retention.ms`` and ``snapshot.retention.count``. The newest snapshot never expires.
            keep: How long to keep a named snapshot, regardless of Delta's retention: ``90 days``, ``12 hours``,
                ``2 weeks``, ``forever``, a timedelta or milliseconds. Defaults to ``snapshot.retention.ms``.
            note: A free-text description.
            at: A version of the latest table, or a time. Snapshot that state instead of merging.

        Returns:
            The snapshot, with its ``id`` and the latest table's ``version``. ``created`` is False if it existed.

        Raises:
            InvalidRequest: ``name`` or ``keep`` is invalid. Nothing was merged.
            Refused: The name is in use (SNAPSHOT_EXISTS), or the state is below the log start offset
                (SNAPSHOT_BELOW_LOG_START).
            Damaged: The version belongs to another topic.
            LakelogError: `merge` failed. No snapshot was taken.

        Example:
            topic.snapshot("before-backfill", keep="90 days")
            topic.latest(at="before-backfill").show()

        Cost: a merge, a few metadata reads and one small commit, whatever the number of keys. If ``keep`` exceeds the
        latest table's retention, one more commit extends it.
        """
        lifetime_ms = parse_duration_ms(keep)
        if name is not None:
            check_name(name)
        return snapshots.take_snapshot(self._context, name, lifetime_ms=lifetime_ms, note=note, at=at)

    @operation
    def versions(self, *, limit: int | None = None) -> ResultList[TopicVersion]:
        """List the states of the topic's rows, newest first, with their files, published versions and snapshots.

        Pass a ``version``, or ``"published:N"``, to `restore` or as ``at``. Commits that change no row, such as a
        compaction, belong to the state before them, so the numbers can have gaps.

        Args:
            limit: The maximum number of states. By default, all that are in the history are listed.

        Cost: the histories of the latest and the published table, and one read of the log's control rows.
        """
        return inspection.list_versions(self._context, limit)

    @operation
    def loads(self, *, limit: int | None = None) -> list[Load]:
        """List up to ``limit`` appends in the log, newest first, with their files and the versions that merged them.

        Args:
            limit: The maximum number of loads. By default, all are listed.

        Cost: one read of the log's control rows, and the history of the latest table.
        """
        validate_int("limit", limit, least=1)
        self.refresh()
        return ResultList(loads.read_loads(self._context.log, limit))

    @_spark_operation
    def revert(
        self,
        *loads: str | os.PathLike[str] | Load | Appended,
        dry_run: bool = False,
        reload: bool = False,
        publish: bool = True,
    ) -> Reverted:
        """Make the latest table what it would be had these loads never been appended. Other loads are kept.

        Readers see one commit. The records move from the log to the quarantine (reason REVERTED), and a new epoch
        starts at their first offset, which fences consumers that have read them. Their source does not load them
        again, and their token stays used. If the revert is interrupted, the next write finishes it.

        Records that a later dump agreed with stay, so that the table still equals that dump.

        Args:
            loads: Ids or unique prefixes of ids, names of loaded files, or results of `append` or `loads`. A file name
                reverts only that file, even if its load had others. A file that a restore has removed is kept out of
                later runs.
            dry_run: Return the counts and sample rows without changing anything.
            reload: Let their directory source load the files again at its next run, in their place in the order. The
                published table keeps their rows until then. This also works for files that are already reverted.
            publish: Then audit the latest table and update the published table. False leaves that to the next run.

        Returns:
            The number of ``records`` taken out, and the numbers of keys ``added``, ``changed`` and ``removed``.

        Raises:
            NotFound: The log has no such load or file (LOAD_NOT_FOUND).
            InvalidRequest: A name matches several loads.
            LogIncomplete: Compaction or retention has removed records that the result needs, and time travel cannot
                supply them. Nothing was changed.
            Refused: The latest table was restored, and has to replay a compacted log first (MERGE_NEEDED).
            GateFailed: The audit failed. The revert stands, and ``details["change"]`` has its result.

        Cost: reads the log from the load on, and the load's key ranges in two versions of the latest table. Then
        rewrites the files that have its records or rows.
        """
        republishing.check_option(publish)
        result = reverted_inputs.revert_inputs(self._context, loads, dry_run=dry_run, reload=reload)
        if result.reloads and result.records and not dry_run:
            # A run that came between the hold and the revert has found nothing to wait for.
            reloading.hold(self._context, result.reloads)
        return republishing.conclude(self._context, result, publish=publish and not result.reloads)

    @operation
    def snapshots(self) -> list[Snapshot]:
        """List the topic's snapshots, sorted by epoch and then by end offsets.

        Cost: one read of the snapshot registry.
        """
        return ResultList(inspection.list_snapshots(self._context))

    @_spark_operation
    def latest_snapshot(self) -> Snapshot | None:
        """Return the newest snapshot that the log has not diverged from, or None if there is none.

        Cost: reads the snapshot registry and the log end.
        """
        return snapshots.find_latest_snapshot(self._context)

    @operation
    def describe_snapshot(self, name: str) -> Snapshot:
        """Return one snapshot.

        Args:
            name: A snapshot name or id, or ``latest`` or ``earliest`` for the last or first of `snapshots`.

        Cost: one read of the snapshot registry.
        """
        self.refresh()
        return time_travel.find_snapshot(self._context.log, name).to_result(self._context.log.root)

    @_spark_operation
    def delete_snapshot(self, name: str | Snapshot, *, dry_run: bool = False) -> SnapshotDeleted:
        """Delete a snapshot. Its version of the latest table stays readable for as long as Delta retains it.

        Args:
            name: A snapshot name or id, ``latest`` or ``earliest``. Pass a `Snapshot` to delete exactly that one, and
                never a newer snapshot with the same name or end offsets.
            dry_run: Only report what would happen.

        Returns:
            The deleted snapshot. ``warning`` is set if no other snapshot covers the records removed from the log.
            `Topic.verify` then cannot recompute the latest table until a new snapshot is taken.

        Cost: a registry read and one small commit. If the snapshot is a separate table, the next `maintain` drops it.
        """
        return snapshots.delete_snapshot(self._context, name, dry_run=dry_run)

    @_spark_operation
    def expire_snapshots(self, *, dry_run: bool = False) -> list[SnapshotDeleted]:
        """Delete expired snapshots.

        Named snapshots expire when their ``keep`` period ends, others according to ``snapshot.retention.ms`` and
        ``snapshot.retention.count``. The `latest_snapshot` is always kept. The log start offset does not move.

        Args:
            dry_run: Only report what would happen.

        Returns:
            One result for each deleted snapshot.

        Cost: that of `latest_snapshot`, plus one small commit if any snapshot has expired.
        """
        return ResultList(snapshots.expire_snapshots(self._context, dry_run=dry_run))

    @_spark_operation
    def changes(self, since: Point, until: Point = None) -> DataFrame:
        """Return the change feed of the latest table. Applied to ``latest(since)``, it gives ``latest(until)``.

        Late records and file rewrites do not appear. An erased key appears only in deletes, without its value.

        Args:
            since: A snapshot, a version of the latest table, or a time. The feed starts after it.
            until: The last point to include. Defaults to the current state.

        Returns:
            An unordered DataFrame with the columns of `latest`, ``_change_type`` (insert, update_preimage,
            update_postimage or delete) and ``_commit_version``.

        Raises:
            InvalidRequest: ``since`` is after ``until``.

        Example:
            >>> orders.changes(since=7).groupBy("_change_type").count().show()

        Cost: one scan of the latest table, plus the files with each merge's new rows. A restore, rebuild or erasure
        in the range adds about one `diff`.
        """
        self.refresh()
        return change_feed.read_changes(self._context.log, since, until)

    @_spark_operation
    def diff(self, before: Point, after: Point = None) -> DataFrame:
        """Return the keys that were added, changed or removed between two points.

        A key that was rewritten with an equal value does not count as changed.

        Args:
            before: A snapshot, a version of the latest table, or a time.
            after: The point to compare with. Defaults to the current state.

        Returns:
            An unordered DataFrame with the columns ``partition``, ``key``, ``change`` (added, changed or removed),
            ``before`` and ``after`` (the values, NULL if the key was absent), ``before_offset`` and ``after_offset``.

        Raises:
            NotFound: A point is no longer readable (SNAPSHOT_NOT_FOUND). Missing files are only detected when the
                DataFrame is evaluated; evaluate it inside `reading` to get this error.

        Example:
            topic.diff("before-backfill").groupBy("change").count().show()

        Cost: two reads of the latest table and one join by key, when the DataFrame is evaluated.
        """
        self.refresh()
        return time_travel.diff(self._context.log, before, after)

    @_spark_operation
    def restore(
        self,
        to: Point,
        *,
        log: str = TRUNCATE,
        dry_run: bool = False,
        publish: bool = True,
        pause: bool = False,
    ) -> Restored:
        """Restore the latest table to a snapshot, version or time.

        With ``log="truncate"``, later records move from the log to quarantine (reason RESTORED), and a new epoch
        fences the writers and readers of the old one. The tokens of those records are released, so their batches can
        be appended again. Records of the restored state that an earlier restore or revert removed return to the log. A
        partition whose log cannot supply every row of that state is emptied and restarts at the snapshot's end offset.

        With ``log="keep"``, only the latest table is rewound, and the next merge replays
        the log. Configuration, types and other snapshots are never changed.

        The restore is atomic. If it is interrupted, `status` shows it as pending and the next write finishes it.
        Repeating it changes nothing, and sets ``repeated`` in the result, unless the topic has changed since.

        Args:
            to: A `Snapshot`, a snapshot name or id, a version of the latest table, or a time.
            log: ``"truncate"`` takes the later records out of the log, and ``"keep"`` leaves them to be merged again.
            dry_run: Only report what would happen.
            publish: Then audit the latest table and update the published table. False leaves that to the next run.
            pause: First `pause` the topic, so that no run loads the same input again before `resume`.

        Returns:
            The inputs that are ``reloading`` or ``lost``, and the calls to ``keep_out``, ``bring_back`` and ``undo``.
            The restored state, and the log's ``epoch`` and ``ends``. A dry run also counts the ``records`` that would
            leave the log, and the keys that would be ``added``, ``changed`` and ``removed``.

        Raises:
            Refused: The snapshot was built with a different ordering rule (RULE_CHANGED).
            OffsetOutOfRange: With ``keep``, the log starts after the snapshot's end.
            LogIncomplete: With ``keep``, later deletes were removed from the log, or it diverges from the snapshot.
            Damaged: The log was modified outside lakelog. Only ``truncate`` recovers from a manual RESTORE or DELETE.
            Conflict: Every attempt hit a commit conflict. The message states whether the restore is pending.
            GateFailed: The audit failed. The restore stands, and ``details["change"]`` has its result.

        Example:
            topic.restore("before-backfill", dry_run=True)
            topic.restore("before-backfill")

        Cost: reads metadata, copies the truncated records and counts those to replay. It grows with the number of keys
        only if the log was cleaned (offsets are compared), the snapshot is a separate table or its version had too
        short a retention (rows are rewritten), or in a dry run (keys are compared).
        """
        if log not in (TRUNCATE, KEEP):
            raise InvalidRequest(f"log must be truncate or keep, not {log!r}.", effect="Nothing was changed.")
        republishing.check_option(publish)
        with pausing.pause_for_restore(self._context, to, pause=pause, dry_run=dry_run):
            result = restore.restore_topic(self._context, to, log=log, dry_run=dry_run)
        return republishing.conclude(self._context, result, publish=publish)

    # ---- cleaning and retention ----

    @_spark_operation
    def clean(self, *, dry_run: bool = False, force: bool = False, max_bytes: int | None = None) -> Cleaned:
        """Compact the log: remove superseded records, expired tombstones and unkeyed records from closed segments.

        The rules follow Kafka's log cleaner (KIP-58, KIP-354, KIP-534). New records are merged first, and
        ``cleanup.policy=delete`` then drops old segments. A partition is compacted if it exceeds
        ``min.cleanable.dirty.ratio`` or ``max.compaction.lag.ms``, up to the active segment or the first segment within
        ``min.compaction.lag.ms``. Live rows, offsets, record order and the log end do not change.

        An active segment that is older than ``segment.ms`` is closed first. In Kafka only an append closes it, so an
        idle partition's last segment would never be cleaned.

        The first clean to keep a tombstone sets its delete horizon (``delete.retention.ms``). A clean at or after that
        time removes it from the log and the latest table. If the ordering rule compares versions, the deleted key's
        version is retained for ``tombstone.version.retention.ms``.

        Args:
            dry_run: Only report what would happen.
            force: Ignore the dirty ratio. The active segment and ``min.compaction.lag.ms`` are still respected.
            max_bytes: The maximum size of dirty segments to clean, dirtiest partition first. At least one segment is
                cleaned. Previously cleaned segments do not count, but are rewritten if they have superseded records.

        Returns:
            What was removed from each partition and segment or why it was skipped, and the tombstone counts. A failed
            partition has ``error`` set and does not stop the others; the next clean retries it.

        Raises:
            Conflict: Every attempt hit a commit conflict, or the ordering rule changed concurrently.

        Example:
            topic.roll()
            print(topic.clean(force=True).records)

        Cost: a merge, two metadata reads and a scan of the latest table's flags. If there is anything to remove, also
        two passes over the affected segments (on a local disk, one commit per 64 MB), two small files per partition
        and one MERGE for tombstones. Appends can run concurrently, but may have to be retried while old segments are
        dropped.
        """
        validate_int("max_bytes", max_bytes, least=1)
        if dry_run:
            return cleaning.preview_clean(self._context, force=force, max_bytes=max_bytes)
        return cleaning.clean_log(self._context, force=force, max_bytes=max_bytes)

    @_spark_operation
    def roll(self) -> Rolled:
        """Close every non-empty active segment so that it can be cleaned. The next append starts a new segment.

        Returns:
            The base offset of the next segment, for each partition that was rolled.

        Cost: one commit with a small file per partition. Concurrent appends retry.
        """
        self._context.prepare_write()
        return Rolled(self.name, roll(self._context.log, lambda tail: True, now=self._context.clock()))

    @_spark_operation
    def truncate(self, to_snapshot: str, *, dry_run: bool = False) -> Truncated:
        """Move each partition's log start to a snapshot's end offset and delete the records below it.

        Unmerged records are merged first. The latest table, the log end and all offsets stay the same, and a log start
        never moves back. Concurrent appends get a retryable error.

        Args:
            to_snapshot: A snapshot name or id, ``latest`` or ``earliest``.
            dry_run: Only report what would happen.

        Returns:
            The log start offsets before and after, and the number and size of the deleted records.

        Raises:
            OffsetOutOfRange: A restore removed records that the snapshot contains.
            Refused: A kept snapshot, a consumer group or a history table needs the records (LOG_HELD), or the snapshot
                was taken under another ordering rule (RULE_CHANGED).
            Damaged: Records are missing from the log and no snapshot covers them.

        Cost: a merge and a scan of the offsets below the new start. Only files that span it are rewritten.
        """
        return truncation.truncate_log(self._context, to_snapshot, dry_run=dry_run)

    @_spark_operation
    def delete_records(self, partition: int, offset: int, *, dry_run: bool = False) -> RecordsDeleted:
        """Advance a partition's log start offset and remove the records below it, like Kafka's DeleteRecords.

        New records are merged first. No rows are removed from the latest table.

        Args:
            partition: The partition's number.
            offset: The new log start offset, or -1 for the log end. An offset below the current start has no effect.
            dry_run: Only report what would happen.

        Returns:
            The log start offset before and after, and the number of deleted records.

        Raises:
            InvalidRequest: There is no such partition.
            OffsetOutOfRange: The offset is below -1 or past the log end.
            Refused: ``cleanup.policy`` does not include ``delete`` (POLICY_VIOLATION), or a snapshot, a consumer group
                or a history table still needs the records (LOG_HELD).
            Conflict: The log state changed concurrently, or every attempt hit a commit conflict.

        Cost: a merge and the removal of entire segments. Only the segment that contains the offset is rewritten.
        """
        validate_int("partition", partition, needed=True)
        validate_int("offset", offset, needed=True)
        return truncation.delete_records(self._context, partition, offset, dry_run=dry_run)

    @_spark_operation
    def erase(self, key: Any = None, *, keys: Any = None, where: str | None = None, dry_run: bool = False) -> Erased:
        """Permanently remove keys, such as a person's data, and return a receipt. A list takes one pass.

        Every record of the keys is removed from the log, the latest table, the published table and the quarantine.
        Offsets, record order and the log end do not change. In addition:

        - Named snapshots, snapshot copies and the newest snapshot become separate tables without the key. Expired
          snapshots are deleted.
        - Registered exports are rewritten, or listed in ``held`` if that is not possible.
        - Observed values and error messages can quote any record, so they are removed from all of the topic's
          verdicts and run reports. Counts, rules and names are kept.
        - The key's digest is stored in ``_lakelog/erased``, even if the key was not found. No restore, import or
          requeue in this lake can bring its old records back. Dumps, full reads and comparisons leave the key out
          until a record for it is appended.
        - A source's record of the key stays out if its input was read before the erasure, or if its version is not
          newer than the erased version. Any other record, and `append`, brings the key back with a warning.

        Old data files and the min/max statistics in ``_delta_log`` can contain the key until their retention ends.
        ``held`` lists them with that date. `status` lists the erasure until `maintain` has found the files gone.

        Consumers at the log end are not notified; append a delete first if they must see one. Consumers that lag in an
        affected partition get OFFSET_OUT_OF_RANGE and must bootstrap again.

        These are not searched: moved exports, input files, ``--report`` files, external copies, unparsed quarantine
        rows (counted in ``unread``), and topics imported from this one earlier.

        Args:
            key: The key as it appears in a record. For a STRUCT key with several fields, a dict of all of them.
            keys: Up to 100,000 keys instead: a list, a DataFrame with the key columns, or the path of a file. The file
                is CSV or Parquet with the key columns, or text with one key on each line.
            where: An SQL condition on the topic's columns instead, which also finds deleted keys and keys that wait
                in a source. A live key that matches only in another row than its current row is left alone, and
                listed in ``spared``.
            dry_run: Only report what would happen.

        Returns:
            The receipt: the rows ``removed`` from each table, and the places where the key is still ``held``.

        Raises:
            InvalidRequest: The key does not match the topic's key type.
            Damaged: The latest table was modified or rolled back outside lakelog, or a snapshot is unreadable. Nothing
                was erased.
            Refused: The ordering rule has changed (RULE_CHANGED). Run ``merge(rebuild=True)`` first, since a rebuild
                needs the complete log.
            Conflict: Every attempt hit a commit conflict. If the erasure had started, the next write finishes it.

        Example:
            receipt = topic.erase("customer-42")
            print(receipt.complete, receipt.held)

        Cost: scans the keys of all tables, old files and exports before and after, rewrites the files that contain the
        key, and copies the snapshots that do. Appends wait during this. Then runs `expire_snapshots` and VACUUM.
        """
        return erasure.erase_keys(self._context, key, keys=keys, where=where, dry_run=dry_run)

    @_spark_operation
    def explain(self, key: Any, *, settings: Mapping[str, Any] | None = None) -> Explained:
        """Explain a key's current row: which record won, why the others lost, and what the cleaner will do with each.

        Args:
            key: The key as a Python value or in its NDJSON form. For a STRUCT key, a dict of all fields.
            settings: Ordering settings to evaluate in place of the topic's own. The topic is not changed.

        Returns:
            The key's records (`ExplainedRecord`) by partition and offset, including unmerged ones. A delete that was
            cleaned from the log appears with ``in_log=False`` while its version is retained.

        Raises:
            InvalidRequest: The key does not match the topic's key type, or a setting is not an ordering setting.
            InvalidConfig: A setting has an invalid value.

        Cost: one scan of the log, because keys are not indexed.
        """
        return explain.explain_key(self._context, key, config=settings)

    @_spark_operation
    def what_if(self, settings: Mapping[str, Any] | None = None) -> WhatIf:
        """Count the keys whose latest record would differ under other ordering settings. The topic is not changed.

        Args:
            settings: The settings to evaluate, such as ``{"compaction.strategy": "timestamp"}``.

        Returns:
            The numbers of keys that would be ``changed``, ``deleted`` or ``live_again``, with examples.

        Raises:
            InvalidRequest: A setting is not an ordering setting.
            InvalidConfig: A setting has an invalid value.

        Cost: computes the latest records from the log under both rules, and joins the results.
        """
        return explain.compare_ordering(self._context, settings)

    # ---- maintenance ----

    @_spark_operation
    def maintain(self, *, full: bool = False) -> Maintained:
        """Expire snapshots, compact small files and vacuum the topic's tables. Readers and writers are not blocked.

        Small files are combined once a table has many. The latest and the published tables are sorted by key once a
        fifth of their rows have changed, and the values that deletion vectors hide are purged within
        ``max.compaction.lag.ms``.

        Snapshots that outlive ``snapshot.retention.ms`` are copied to separate tables. VACUUM never removes a file that
        a snapshot needs, even if the table's retention was changed. The lake's system tables (``_lakelog/runs`` and
        others) are also compacted once they have many files. Work that is already done is skipped.

        Args:
            full: Sort and purge now, however few rows have changed, and compact the log's closed segments whole.

        Returns:
            What was compacted, expired, copied and vacuumed, and which steps were ``skipped``.

        Raises:
            Conflict: Another writer changed the same files. Completed steps are kept; call again to continue.

        Cost: lists all files, rewrites the small ones, and writes each snapshot copy in full. A sort scans a table's
        keys and rewrites it. A purge rewrites the files that have deletion vectors.
        """
        return snapshots.maintain_topic(self._context, full=full)

    @_spark_operation
    def verify(self, *, sample: float = 1.0) -> Verified:
        """Check the log and recompute the latest table, without changing either.

        Detects commits by other writers, duplicate or missing offsets, and rows of the latest table that differ from
        the log. The recomputation shares no code with the merge. If the log is truncated, it starts from the oldest
        snapshot that reaches the log start.

        Args:
            sample: The share of keys to recompute, above 0 and at most 1. The same keys are chosen each time.

        Returns:
            The ``problems`` and the rows that differ. Finding them raises no error.

        Raises:
            Damaged: A table file is missing or corrupt.

        Cost: reads the log's history, scans the log twice and joins the result with the latest table.
        """
        validate_share("sample", sample)
        return integrity.verify_topic(self._context, sample=sample)

    @_spark_operation
    def repair(self, *, dry_run: bool = False, confirm: bool = False, rewind: bool = False) -> Repaired:
        """Repair a topic whose tables have lost files or were changed outside lakelog. A healthy topic is unchanged.

        What one table has lost is derived from the others. If the topic cannot be opened, use `Lake.repair`.

        If the log was changed (by RESTORE or DELETE), a new epoch starts at its actual end, so that reused offsets can
        be detected, and the latest table is rebuilt. If only the latest table is wrong, it is rebuilt. A truncated log
        is replayed from the oldest usable snapshot. Interrupted operations are finished, except a restore whose
        snapshot is gone or whose log has changed: that restore is abandoned.

        Args:
            dry_run: Only report what would happen.
            confirm: Accept the losses that a repair without it lists, such as a part of the history.
            rewind: If the log is older than the other tables, drop their later changes instead of keeping them.

        Returns:
            The ``problems`` that were found, and what was ``done`` about them.

        Raises:
            Damaged: The log contains records from another writer, or the repair has ``losses`` and needs ``confirm``.
            LogIncomplete: Neither the log nor a snapshot can reproduce the latest table.

        Cost: that of `verify`, then one commit to the log and a rebuild, or a restore and a merge. A log that has
        lost records is written again.
        """
        return repair_topic(self._context, RepairPlan(self.name, dry_run=dry_run, confirm=confirm, rewind=rewind))

    # ---- data quality ----

    @_spark_operation
    def check(self, *, page: str | None = None) -> Verdict:
        """Audit the current version of the latest table with the topic's table suite, and record the verdict.

        A topic without a table suite is checked against the default suite.

        Args:
            page: A local file to which the recent verdicts are written as HTML. See `write_page`.

        Returns:
            The verdict. A failed audit does not raise, so check ``ok``.

        Raises:
            InvalidConfig: A suite is invalid.
            NotReady: Great Expectations (the ``quality`` extra) is not installed.
            Damaged: The latest table is damaged.

        Cost: one Spark job over the table for all row rules, one to three for each other rule, and one small commit.
        Nothing is cached.

        Example::

            verdict = orders.check()
            if not verdict.ok:
                print(verdict.findings)
        """
        verdict = quality.audit_topic(self._context)
        if page is not None:
            self.write_page(page)
        return verdict

    @_spark_operation
    def verdicts(self, *, door: str | None = None, limit: int = 100) -> list[Verdict]:
        """List the verdicts of the topic's gates and audits, newest first, with a finding for each rule.

        Args:
            door: The validation stage: ``append``, ``merge`` or ``table``. None selects all three.
            limit: The maximum number of verdicts.

        Cost: at most one small Spark job.
        """
        self.refresh()
        return ResultList(verdicts.read_verdicts(self._context.log, door=door, limit=limit))

    @_spark_operation
    def write_page(self, path: str) -> None:
        """Write the 100 most recent verdicts to a local file, as a self-contained HTML page that works offline.

        Args:
            path: The file to write.

        Raises:
            InvalidRequest: The file cannot be written.

        Cost: at most one small Spark job.
        """
        pages.write(path, self.name, self.verdicts())

    @_spark_operation
    def init_suites(self, path: str | None = None) -> Initialized:
        """Generate starter suites from the topic's schema and a profile of its latest table.

        Existing files are kept. If a stage would have too many rules, the lowest-priority ones are omitted.

        Args:
            path: A local directory. Defaults to the ``quality.suites`` setting.

        Returns:
            The ``files`` that were written, and those that were ``kept``.

        Raises:
            InvalidRequest: No directory is given or configured, or it is not local and writable.
            InvalidConfig: An existing default suite is invalid.

        Cost: one Spark job over the latest table, plus one per low-cardinality string column.
        """
        return quality.init_suites(self._context, path)

    @_spark_operation
    def quarantined(
        self,
        *,
        rule: str | None = None,
        key: Any = None,
        source: str | None = None,
        token: str | None = None,
        file: str | None = None,
        since: Time = None,
        until: Time = None,
        closed: bool = False,
    ) -> DataFrame:
        """Return the quarantined records: those excluded by the append gate or removed from the log by a restore.

        Args:
            rule: Only records that violate this rule.
            key: Only records with this key (a dict for a STRUCT key). Closed records have no key.
            source: Only records with this ``source``.
            token: Only records from the append with this idempotency token.
            file: Only records from the file with this name or path.
            since: Only records quarantined at or after this time.
            until: Only records quarantined before this time.
            closed: Return requeued and dropped records instead. They have no content, and have the extra columns
                ``outcome``, ``closed_at`` and ``note``.

        Returns:
            An unordered DataFrame with the columns of `read`, plus ``reason``, ``rules`` (the violated rules),
            ``source``, ``token``, ``time``, ``raw``, ``batch`` and ``record`` (the index in the request). An
            unparseable record has its input in ``raw``, and NULL for value, headers and tombstone.
            ``lakelog quarantine list`` sorts by time, batch, epoch, partition, offset and record.

        Example::

            orders.quarantined(rule="amount_not_negative").show()
        """
        selection = Selection(rule=rule, key=key, source=source, token=token, since=since, until=until, file=file)
        return quarantine.read_quarantined(self._context, selection, closed=closed)

    @_spark_operation
    def requeue(
        self,
        *,
        rule: str | None = None,
        key: Any = None,
        partition: int | None = None,
        first: int | None = None,
        end: int | None = None,
        source: str | None = None,
        token: str | None = None,
        file: str | None = None,
        fix: Mapping[str, str] | None = None,
        corrected: Any = None,
        overwrite: bool = False,
        dry_run: bool = False,
    ) -> Requeued:
        """Append quarantined records to the log, optionally corrected, and remove them from the quarantine.

        Without filters, all records are requeued. They are appended as one batch, in their original order and
        partitions, with new offsets. A fix that changes a key moves the record to the new key's partition, unless
        its partition was set explicitly. If any record still violates a critical row rule, none is appended.

        Records keep their versions. Where offsets decide (the ``offset`` strategy, equal or missing versions, or
        ``tombstone.unversioned=win_by_offset``), a requeued record could replace a newer one. That requires
        ``overwrite``.

        If the append fails, the records remain in quarantine. The next requeue recovers from an interruption, and no
        record is lost or appended twice.

        Args:
            rule: Only records that violate this rule.
            key: Only records with this key (a dict for a STRUCT key).
            partition: Only records of this partition.
            first: Only records that a restore removed from this offset or later.
            end: Only records that a restore removed from below this offset.
            source: Only records with this ``source``.
            token: Only records from the append with this idempotency token.
            file: Only records from the file with this name or path.
            fix: SQL expressions by target column: a key or value field, ``_timestamp``, ``_headers``, ``_tombstone``
                or ``_partition``. Expressions can reference all of these and ``_raw``.
            corrected: Replacement records in any form that `append` accepts. Supply one per selected record, in the
                order of ``lakelog quarantine list``.
            overwrite: Allow overwriting newer records of the same keys.
            dry_run: Only report the record count and the keys that would be overwritten.

        Returns:
            The number of records, their new offsets, and the ``overwritten`` keys.

        Raises:
            Refused: Newer records would be overwritten (WOULD_OVERWRITE). The error lists their keys.
            InvalidRequest: A fix is invalid, would be rounded or truncated, or does not completely replace an
                unparseable record. Also raised if the number of corrected records is wrong.
            GateFailed: Some records still violate a rule.
            Conflict: A concurrent command took over the records, or the log kept changing.

        Cost: one append, two MERGEs on the quarantine, and a scan of the keys in the latest table and the unmerged
        log (the entire log with ``win_by_offset``).

        Example::

            orders.requeue(rule="amount_not_negative", fix={"amount": "abs(amount)"})
        """
        if fix and corrected is not None:
            raise InvalidRequest("Give a fix or corrected records, not both.")
        selection = Selection(rule, key, partition, first, end, source, token, file=file)
        correction = Correction(Fix(fix or {}), corrected)
        return quarantine.requeue_records(self._context, selection, correction, overwrite=overwrite, dry_run=dry_run)

    @_spark_operation
    def drop(
        self,
        reason: str,
        *,
        rule: str | None = None,
        key: Any = None,
        partition: int | None = None,
        first: int | None = None,
        end: int | None = None,
        source: str | None = None,
        token: str | None = None,
        file: str | None = None,
        dry_run: bool = False,
    ) -> Dropped:
        """Permanently discard quarantined records. Without filters, all records are dropped.

        Their content is cleared. The violated rules and the reason stay visible in ``quarantined(closed=True)``.
        Records claimed by a concurrent requeue are skipped and not counted.

        Args:
            reason: Why the records are dropped. It is stored with them.
            rule: Only records that violate this rule.
            key: Only records with this key (a dict for a STRUCT key).
            partition: Only records of this partition.
            first: Only records that a restore removed from this offset or later.
            end: Only records that a restore removed from below this offset.
            source: Only records with this ``source``.
            token: Only records from the append with this idempotency token.
            file: Only records from the file with this name or path.
            dry_run: Only report what would happen.

        Returns:
            The number of dropped records.

        Raises:
            InvalidRequest: The reason is empty.

        Cost: one MERGE. `maintain` removes the content from storage after Delta's retention period.
        """
        if not reason.strip():
            raise InvalidRequest(f"{self.name}: dropping records requires a reason, which is stored with them.")
        selection = Selection(rule, key, partition, first, end, source, token, file=file)
        return quarantine.drop_records(self._context, selection, reason, dry_run=dry_run)
