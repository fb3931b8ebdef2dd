"""Append small batches to a topic without Spark.

This shares offset assignment, control rows, tokens, name matching and text patterns with the Spark writer. In place of
the guard, it commits exactly the version after the one that it read: under the table lock on a local disk, and with a
conditional put in an object store. On S3, Spark must therefore commit through ``ConditionalLogStore.java``.
"""

from __future__ import annotations

import copy
import functools
import logging
import threading
import uuid
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from typing import Any, NoReturn, cast

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.lake_table import LakeTable
from lakelog.api.operations.appending.checklist import CHECKS
from lakelog.api.operations.appending.hazard_scope import scope_hazards
from lakelog.checks import known_keys, source_times
from lakelog.checks.check import Attempt
from lakelog.errors import NOTHING_WRITTEN, Conflict, NotFound, TopicNotFound, build_needs_spark_error
from lakelog.ingest.columns import list_awaited
from lakelog.ingest.staging.native import NativeBatch, collect_input, stage_input
from lakelog.latest.erasure import erased_keys
from lakelog.latest.erasure.erased import Erasure
from lakelog.log import append, bronze, native_append, state
from lakelog.log.append import AppendOptions
from lakelog.log.native_view import LogView
from lakelog.metadata.pause import stop_if_paused
from lakelog.model.config import INFERRED
from lakelog.model.delta_types import DeltaType
from lakelog.model.mirroring import require_mirror_source
from lakelog.model.results import Appended
from lakelog.model.retry import Attempts
from lakelog.model.topic_log import TopicLog
from lakelog.quality.quarantine import find_used_tokens
from lakelog.quality.suite_loader import load_gate_suite
from lakelog.storage import commit_file, table_properties
from lakelog.storage.deltars.stores import explain_uncoordinated
from lakelog.storage.deltars.table import Table
from lakelog.storage.deltars.writing import commit_properties, find_unsupported_feature
from lakelog.storage.lock import get_lock_path, is_locked, table_lock
from lakelog.storage.reader import select_if_exists


class NativeWriter:
    """One topic's writer. It keeps a `LogView` between appends, and threads may share it."""

    def __init__(self, context: TopicContext) -> None:
        self._context = context
        self._lake_table = LakeTable(None, context.root).table
        self._lake_commit: commit_file.CommitFile | None = None
        self._view: LogView | None = None
        # The erased keys, under the id of the log's state in which they were read.
        self._erasures: dict[str, list[Erasure]] = {}
        self._mutex = threading.RLock()

    @contextmanager
    def current_view(self) -> Iterator[LogView]:
        """Yield a view of the log's latest version, under the current configuration."""
        with self._mutex:
            view = self._view
            self._view = None
            if view is not None and not view.advance():
                view = None
            if view is None or not commit_file.is_current(None, self._lake_table, self._lake_commit):
                # A copy, because the configuration has to match the view's table version.
                context = copy.copy(self._context)
                try:
                    table = view.table if view else Table(context.bronze)
                except NotFound as error:
                    raise TopicNotFound(f"There is no topic {context.name} in {context.root}.") from error
                self._lake_commit = commit_file.find_latest(None, self._lake_table)
                context.apply_properties(table.properties)
                view = view or LogView(context.log, table)
                view.log = context.log
            self._view = view
            yield view

    def append(
        self,
        source: Any,
        options: AppendOptions,
        check: Callable[[TopicLog], None] | None = None,
        *,
        files: Mapping[str, int] | None = None,
    ) -> Appended:
        """Append records in one commit.

        ``check`` can reject the configuration that they would be committed under. ``files`` has the number of records
        that came from each file, in order. Several files are left to Spark if they may have a hazard.
        """
        with scope_hazards(self._context, source, options):
            return self._append(source, options, check, files)

    def _append(
        self,
        source: Any,
        options: AppendOptions,
        check: Callable[[TopicLog], None] | None,
        files: Mapping[str, int] | None,
    ) -> Appended:
        context = self._context
        now = self._context.clock()
        is_local = get_lock_path(None, context.bronze) is not None
        if not is_local and explain_uncoordinated(context.root):
            raise build_needs_spark_error(
                "Appending to an object store, where this writer and Spark cannot exclude each other,", context.root
            )
        with self.current_view() as view:
            if original := _admit(view, options, check, now):
                return original
            self._begin_attempt(view, options, now)
            log = view.log
            options = replace(options, epoch=view.end.epoch)
        logging.getLogger("lakelog").debug("%s: appending with the native writer, without Spark", log.name)
        # Stage outside the table lock, so that other writers get their turn.
        records = collect_input(log, source)
        stage = functools.partial(
            stage_input,
            listed=options.problems,
            look_up=_refuse_hazards if options.is_shared else known_keys.look_up_keys,
            find_unused=known_keys.find_unused_columns,
            file=next(iter(files or ()), ""),
        )
        batch = stage(log, records, now)
        attempts = Attempts(log.table, "the append failed", effect=NOTHING_WRITTEN, limit=bronze.ATTEMPTS)
        while attempts.start_next():
            with table_lock(None, log.table), self.current_view() as view:
                if is_local and not is_locked(log.table):
                    raise build_needs_spark_error("Appending on a file system without locks", log.root)
                if view.log.uuid != log.uuid:
                    raise TopicNotFound(
                        f"{log.table}: the topic was deleted during the append.", effect=NOTHING_WRITTEN
                    )
                if original := _admit(view, options, check, now):
                    return original
                attempt = self._begin_attempt(view, options, now)
                if view.log is not log:
                    log = view.log
                    batch = stage(log, records, now)
                batch = replace(batch, warnings=batch.warnings | CHECKS.check_natively(attempt, batch.rows))
                if options.is_shared and batch.warnings:
                    _refuse_hazards(log)
                if properties := CHECKS.find_new_properties(attempt, batch.rows):
                    # The next attempt sees whether this commit or another writer's has taken the version.
                    commit_properties(view.table, view.end.version + 1, properties)
                    continue
                if files:
                    batch = _add_files(batch, files)
                    source_times.date_records(attempt, batch.rows, files.values())
                if result := _commit(view, batch, options, attempts.retries, now):
                    return result

    def _begin_attempt(self, view: LogView, options: AppendOptions, now: int) -> Attempt:
        """Return what the checks need to know. Raise NEEDS_SPARK if only Spark can check or make this append."""
        log = view.log
        attempt = Attempt(
            log=log,
            stored=log,
            properties=view.table.properties,
            end=view.end,
            erasures=self._read_erasures(view),
            options=options,
            now=now,
        )
        if reason := CHECKS.explain_need_for_spark(attempt) or _explain_unsupported(view, options):
            raise build_needs_spark_error(f"Appending to {log.name}, {reason},", log.root)
        return attempt

    def _read_erasures(self, view: LogView) -> list[Erasure]:
        """Return the erased keys. An erasure changes the log's state, so they are read once for each state."""
        state_id = view.end.tails[0].state.batch
        if state_id not in self._erasures:
            self._erasures = {state_id: erased_keys.read_erasures(view.log, view.end, view.table.properties)}
        return self._erasures[state_id]


def _refuse_hazards(log: TopicLog, keys: object = None) -> NoReturn:
    raise build_needs_spark_error("Finding the hazards of several files", log.root)


def _add_files(batch: NativeBatch, files: Mapping[str, int]) -> NativeBatch:
    """Note in each partition's share how many of its records each file has."""
    origins = [file for file, records in files.items() for _ in range(records)]
    counts = {partition: Counter[str]() for partition in batch.shares}
    for record in batch.rows:
        counts[record.partition][origins[record.number]] += 1
    shares = {at: replace(share, files=tuple(counts[at].items())) for at, share in batch.shares.items()}
    return replace(batch, shares=shares)


def _admit(
    view: LogView, options: AppendOptions, check: Callable[[TopicLog], None] | None, now: int
) -> Appended | None:
    """Check everything that does not depend on the records. Return the original result of a committed token."""
    log = view.log
    token = options.parsed_token
    table_properties.require_writable(log.name, view.table.properties)
    stop_if_paused(log.name, view.table.properties)
    if view.end.intent is not None:
        raise Conflict(
            f"{log.name}: the operation {view.end.intent.operation} is in progress or was interrupted.",
            effect=NOTHING_WRITTEN,
            fix="Retry. If it was interrupted, any write through Spark, such as a merge, completes it.",
        )
    state.require_writable(log, view.end)
    if check is not None:
        check(log)
    if token is not None and (original := view.find_token(token, now)) is not None:
        version = view.find_batch_version(original["batch"])
        return Appended(
            log.name, original["offsets"], version, original["records"], original["batch"], token.text, True, None
        )
    append.check_epoch(log.name, options.epoch, view.end.epoch)
    require_mirror_source(log.name, view.end.tails, None)
    return None


def _explain_unsupported(view: LogView, options: AppendOptions) -> str | None:
    """Return why only Spark can make this append, or None."""
    log = view.log
    token = options.parsed_token
    if log.config.text("unknown.columns") == "ignore" and list_awaited(log.types.value, log.config.names(INFERRED)):
        return f"which would ignore the columns in {INFERRED} that it does not have yet"
    if load_gate_suite(log, "append") is not None:
        return "which has a quality suite for appends"
    if feature := find_unsupported_feature(view.table):
        return f"whose log uses the Delta feature {feature}"
    if view.table.schema["value"].dataType != cast(DeltaType, log.types.value):
        return "whose value type is being changed"
    if options.is_shared and find_used_tokens(log, options.deliveries.values()):
        return "where an earlier attempt quarantined records of these files"
    query = "SELECT 1 AS found FROM t WHERE token = :token LIMIT 1"
    if token is not None and select_if_exists(None, log.quarantine, query, token=token.text):
        return "where an earlier attempt with this token quarantined records"
    return None


def _commit(view: LogView, batch: NativeBatch, options: AppendOptions, attempt: int, now: int) -> Appended | None:
    """Check the expected offsets and commit. Return None after a conflict with a writer that takes no lock."""
    log = view.log
    batch_id = uuid.uuid4().hex
    conditions = append.build_conditions(log, options, lambda: native_append.compute_expected_ends(batch))
    native_append.check_expected_offsets(view, batch, conditions)
    checked = log.config.flag("check.expected.offsets") if options.expected_offset or batch.conditional else None
    if not batch.rows and conditions.token is None:
        return Appended(log.name, {}, None, 0, None, None, False, checked)
    plan = bronze.plan_append(log, view.end, batch.shares, conditions, batch_id=batch_id, attempt=attempt)
    if not native_append.commit(view, batch, plan, batch_id=batch_id, now=now):
        return None
    offsets = {partition: (assignment.start, assignment.end) for partition, assignment in plan.assignments.items()}
    token = None if conditions.token is None else conditions.token.text
    result = Appended(log.name, offsets, view.end.version + 1, len(batch.rows), batch_id, token, False, checked)
    return replace(result, warnings=batch.warnings)
