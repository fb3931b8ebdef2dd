"""The `Topic` methods that write records to the log."""

from __future__ import annotations

import logging
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from lakelog.delta import frames, tables
from lakelog.errors import InvalidConfig, InvalidRequest
from lakelog.formats.csv import CsvOptions
from lakelog.inputs.drift import parse_with_drift
from lakelog.inputs.identity import InputIdentity
from lakelog.inputs.mapping import apply_mapping, translate_mapping_errors
from lakelog.inputs.request import Request, Requesting
from lakelog.inputs.sources import FileOptions, open_input
from lakelog.inputs.tabular import TabularInput
from lakelog.log import append, bulk
from lakelog.log.append import AppendOptions, CapturedEnd
from lakelog.log.changes import resolve_changes
from lakelog.log.tail import LogEnd
from lakelog.log.terms import require_same_settings
from lakelog.log.tokens import Token
from lakelog.model.config import TopicConfig
from lakelog.model.mapping import RowMapping
from lakelog.model.records import Types, ddl, flat_columns
from lakelog.model.topic_log import TopicLog
from lakelog.model.widening import plan
from lakelog.operations import configure
from lakelog.quality.gate import AppendGate, OpenGate
from lakelog.results import Appended, Loaded

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

LOGGER = logging.getLogger("lakelog")
NO_MAPPING = RowMapping()


class LogWriting(ABC):
    """The append and bulk load methods of `Topic`."""

    spark: SparkSession
    name: str
    clock: Callable[[], int]
    config: TopicConfig
    _end: LogEnd | None

    @property
    @abstractmethod
    def log(self) -> TopicLog:
        """The topic's tables, types and settings."""

    @property
    @abstractmethod
    def types(self) -> Types:
        """The declared types of key and value."""

    @abstractmethod
    def _ready(self, *, pin: bool = False) -> LogEnd:
        """Complete any interrupted operation and return the log end."""

    if TYPE_CHECKING:
        # Implemented by `QualityVerbs`.
        def _append_gate(self, *, whole: bool, now: int, named: bool = False) -> AppendGate | None: ...

    def append(
        self,
        source: Any,
        *,
        format: str | None = None,
        delimiter: str = ",",
        encoding: str = "utf-8",
        null: str | None = None,
        expected_offset: Mapping[int, int] | None = None,
        token: str | Token | None = None,
        epoch: int | None = None,
        problems: int = 20,
        decode: str | Mapping[str, Any] | None = None,
        select: str | Sequence[str] | None = None,
        where: str | None = None,
        delete_when: str | None = None,
        preset: str | None = None,
    ) -> Appended:
        """Append records to the log in one atomic commit.

        The source is one of:

        - A DataFrame (Spark, pandas, polars, Arrow) of records: ``key``, ``value``, and optionally ``headers``,
          ``timestamp``, ``tombstone``, ``partition`` and ``expected_offset``. Spark's Kafka source has this form.
        - A DataFrame of flat columns: the fields of key and value, and optionally ``_headers``, ``_timestamp``,
          ``_tombstone``, ``_partition`` and ``_expected_offset``.
        - A path or a list of paths: NDJSON or CSV (optionally ``.gz``), or Parquet.
        - A dict or an iterable of dicts, shaped like NDJSON lines and consumed in batches. Values may also be
          `bytes`, `Decimal`, `datetime`, `date`, `UUID` or NaN. ``timestamp`` is milliseconds or a `datetime`.

        Times without a zone are UTC. The default partition is ``pmod(xxhash64(key), partitions)`` and the default
        timestamp is now. The topic's ``unknown.columns`` setting decides what happens to columns that it lacks.

        An append runs four to six small Spark jobs, plus a sort if it touches several partitions. Lists, cached
        DataFrames, Parquet files and simple selections from them are read twice. A file that grows or becomes invalid
        in between fails with SOURCE_CHANGED; one that shrinks raises `Damaged`, and that commit must be undone. Other
        input, mapped input, and files from jobs and directory sources are cached in memory or on local disk. CSV uses
        one task per file, and a remote CSV file is fetched whole (at most 2 GB).

        Options add cost: a lookup for a token, a job for per-record expected offsets, a key scan for per-key ones,
        and a pass over JSON input for a mapping or ``unknown.columns=add``. Quality row rules run in the existing
        passes, other expectations take one to three jobs each, and the verdict is one small commit. Quarantining
        reads the batch once more (twice without a token) and runs one MERGE.

        Args:
            source: The records.
            format: ``ndjson``, ``csv`` or ``parquet``. By default, the file extension decides.
            delimiter: The CSV delimiter.
            encoding: The CSV encoding, by its Python name, such as ``cp1252``.
            null: The unquoted CSV text that means NULL. By default an empty field is NULL and ``""`` is an empty
                string, but an empty field is not accepted as the whole value unless the row is flagged as a delete.
            expected_offset: Partition to its required log end offset (KIP-27); -1 is unconditional. Records may also
                carry their own. Any mismatch rejects the whole batch.
            token: A name for the batch. It is written at most once, and a repeat returns the original result.
            epoch: The log epoch that the writer expects.
            problems: The number of invalid records that an error lists.
            decode: Decode files or a Spark DataFrame of messages: ``"debezium"``, ``"json"``, or a mapping with the
                formats of ``key`` and ``value`` and further decoder options.
            select: Spark SQL expressions that rename, cast or drop input columns, as a list or separated by commas.
            where: A Spark SQL condition on the input columns. Other rows are skipped.
            delete_when: A Spark SQL condition on the input columns. Matching rows are deletes.
            preset: ``"dms"`` for AWS DMS files: ``Op = 'D'`` is a delete, and ``LOAD*`` files go first.

        Returns:
            The offset range [first, end) in each partition. Offsets are consecutive and follow input order:
            DataFrames by Spark partition, files by path and then by position.

        Raises:
            FencedEpoch: ``epoch`` is out of date, or the log was restored during the append.
            InvalidRecords: Some records are invalid. The error lists the first ones and counts all.
            InvalidRequest: Columns, files, partitions, expressions or expected offsets are invalid.
            InvalidConfig: A mapping or decoder option is malformed.
            ExpectedOffsetMismatch: An expected offset does not match. The error names the first such record, the
                offset it would get, and where the log already has the same records.
            GateFailed: Quality rules rejected the batch or could not be evaluated (GATE_BROKEN).
            Conflict: There were too many commit conflicts. Retry.
            TopicNotFound: The topic was deleted.
            Damaged: Another program changed the log, or its history is unreadable. Only after this error or
                OUTCOME_UNKNOWN may the batch have been written; a token or expected offsets make a retry safe.

        Example:
            >>> topic.append({"key": {"id": 1}, "value": {"item": "bolt"}})
            >>> topic.append("changes.csv", select="order_id AS id, item", delete_when="is_deleted")
        """
        mapping = RowMapping.of(select, where, delete_when, preset)
        self._ready()
        options = AppendOptions(expected_offset, token, epoch, problems)
        expects_offset = any(offset >= 0 for offset in (expected_offset or {}).values())
        conditional = expects_offset and self.config.flag("check.expected.offsets")
        now = self.clock()
        gate = self._append_gate(whole=conditional, now=now, named=token is not None) or OpenGate(self.log, now)
        files = FileOptions(format, CsvOptions(delimiter, encoding, null), decode)
        return self._append(source, files, replace(options, gate=gate), mapping)

    def _append(
        self, source: Any, files: FileOptions, options: AppendOptions, mapping: RowMapping = NO_MAPPING
    ) -> Appended:
        """Look up the token, parse, commit and report. Every append goes through here, after `_ready`."""
        now = self.clock()
        result = append.find_committed(self.log, options, now)
        if result is None:
            captured = append.capture_end(self.log, options, self._end)
            opened = open_input(self.spark, source, files, self.types)
            with translate_mapping_errors(mapping):
                request, captured = self._parse_and_evolve(opened, mapping, options, captured, now)
                result, self._end = append.append(self.log, request, options, captured, now)
        LOGGER.info(
            "%s: appended %d records at %s, version %s", self.name, result.records, result.offsets, result.version
        )
        for warning in result.warnings:
            LOGGER.info("%s: %s", self.name, warning)
        reported = result if options.gate is None else options.gate.written(result)
        return replace(reported, warnings=result.warnings | reported.warnings)

    def _parse_and_evolve(
        self,
        source: TabularInput | Requesting,
        mapping: RowMapping,
        options: AppendOptions,
        captured: CapturedEnd,
        now: int,
    ) -> tuple[Request, CapturedEnd]:
        """Map and parse the input. Under ``unknown.columns=add``, add its new columns once it is known to be valid."""
        # Adding columns changes the log's state, which ``as_of`` forbids.
        policy = self.config.text("unknown.columns") if options.as_of is None else "fail"
        raw = options.gate is not None and options.gate.rules.quarantine
        # Repeats only if another writer has changed the topic's types in the meantime.
        while True:
            log, mapped = self.log, source
            with tables.door(self.name), tables.source_door():
                if mapping:
                    mapped = apply_mapping(source, mapping, log.types, raw=raw, ignore_unknown=policy == "ignore")
                request, types = parse_with_drift(mapped, log.types, policy, raw=raw)
            wider = replace(log, types=types)
            request = resolve_changes(wider, request)
            if options.gate is not None:
                options.gate.log = wider
            if types == log.types:
                return request, captured
            added = self._add_columns(wider, request, options, captured, now)
            captured = append.capture_end(self.log, replace(options, epoch=captured.end.epoch), self._end)
            if self.types == types:
                notice = f"Added to the topic under unknown.columns=add: {added}."
                return replace(request, warnings={**request.warnings, notice: 0}), captured

    def _add_columns(
        self, wider: TopicLog, request: Request, options: AppendOptions, captured: CapturedEnd, now: int
    ) -> str:
        """Validate a request against wider types, then widen the topic. Return the new columns as text."""
        log, value = self.log, wider.types.value
        added = ", ".join(f"{'.'.join(change.path[1:])} {change.kind}" for change in plan(log.types.value, value))
        try:
            flat_columns(log.types.key, frames.declared(self.spark, ddl(value), what="value"))
        except InvalidConfig as error:
            raise InvalidRequest(
                f"Cannot add {added}: {error} Nothing was written. Rename, cast or drop the column with select."
            ) from error
        append.validate(wider, request, options, captured.end, now)
        self._ready()
        try:
            if self.types == log.types:
                configure.widen(log, value, now=now)
        except InvalidConfig:
            self._ready()
            if self.types == log.types:
                raise
        self._end = None
        self._ready()
        require_same_settings(log)
        return added

    def load(
        self,
        source: str | Sequence[str],
        *,
        format: str | None = None,
        delimiter: str = ",",
        encoding: str = "utf-8",
        null: str | None = None,
        identity: str | InputIdentity,
        chunk: int = 1_000_000,
        tell: Callable[[int, int], None] = lambda done, total: None,
        problems: int = 20,
        select: str | Sequence[str] | None = None,
        where: str | None = None,
        delete_when: str | None = None,
    ) -> Loaded:
        """Write large ordered files in chunks. An interrupted load resumes and writes each record exactly once.

        The files are read once and cached in memory or on local disk. Each chunk is one commit.

        Args:
            source: A path or a list of paths.
            format: As in `append`.
            delimiter: As in `append`.
            encoding: As in `append`.
            null: As in `append`.
            identity: Identifies the input across attempts, for example by name, size and digest. The result of
                `inputs.identity.of_files` also detects files that change while they are read.
            chunk: Records per commit.
            tell: Called with (records done, total records) after each chunk.
            problems: The number of invalid records that an error lists.
            select: As in `append`. Use the same mapping in every attempt.
            where: As in `append`.
            delete_when: As in `append`.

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
        captured, now = CapturedEnd(self._ready(), cached=False), self.clock()
        opened = open_input(self.spark, source, FileOptions(format, CsvOptions(delimiter, encoding, null)), self.types)
        gate = self._append_gate(whole=True, now=now)
        with translate_mapping_errors(mapping):
            options = AppendOptions(problems=problems, gate=gate)
            request, _ = self._parse_and_evolve(opened, mapping, options, captured, now)
            self._end = None
            loaded = bulk.load(
                self.log,
                self.name,
                request,
                identity=identity,
                chunk=chunk,
                now=now,
                tell=tell,
                problems=problems,
                gate=gate,
            )
        if gate is not None and gate.verdict is not None and loaded.version is not None:
            loaded = replace(loaded, run=gate.recorded(loaded.version), warnings=gate.verdict.warnings())
        LOGGER.info(
            "%s: loaded %d records in %d chunks at %s", self.name, loaded.records, loaded.chunks, loaded.offsets
        )
        return replace(loaded, warnings={**request.warnings, **loaded.warnings})
