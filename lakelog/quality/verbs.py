"""The data quality methods of `Topic`."""

from __future__ import annotations

import datetime
import logging
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from lakelog.errors import InvalidRequest
from lakelog.inputs.sources import FileOptions
from lakelog.log.append import AppendOptions
from lakelog.log.rows import RECORD_COLUMNS
from lakelog.log.tail import LogEnd
from lakelog.model.config import did_you_mean
from lakelog.model.topic_log import TopicLog
from lakelog.quality import audit, folder, pages, profile, quarantine, requeue, verdicts
from lakelog.quality.gate import AppendGate
from lakelog.quality.merge_gate import Acceptance, MergeGate
from lakelog.quality.requeue import Mending
from lakelog.quality.selection import Fix, Selection
from lakelog.quality_results import Dropped, Initialized, Requeued, Verdict
from lakelog.results import Appended

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

LOGGER = logging.getLogger("lakelog")
Time = datetime.datetime | None


class QualityVerbs:
    """The methods of `Topic` for expectations, verdicts and the quarantine."""

    name: str
    clock: Callable[[], int]

    if TYPE_CHECKING:

        @property
        def log(self) -> TopicLog: ...  # noqa: D102 - implemented by Topic
        def refresh(self) -> None: ...  # noqa: D102
        def _ready(self, *, pin: bool = False) -> LogEnd: ...
        def _append(self, source: Any, how: FileOptions, options: AppendOptions) -> Appended: ...

    # ---- the gates ----

    def _append_gate(self, *, whole: bool, now: int, named: bool = False) -> AppendGate | None:
        """Create the append gate, or return None if the topic has no append suite."""
        suite = folder.gating(self.log, "append")
        return None if suite is None else AppendGate(self.log, suite, now, whole=whole, named=named)

    def _merge_gate(self, acceptance: Acceptance | None, *, now: int) -> MergeGate | None:
        """Create the merge gate, or return None if the topic has no merge suite."""
        suite = folder.gating(self.log, "merge")
        return None if suite is None else MergeGate(self.log, suite, now, acceptance)

    # ---- the audit ----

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
        self.refresh()
        verdict = audit.audit(self.log, now=self.clock())
        LOGGER.info("%s: audit of version %s: %s", self.name, verdict.version, verdict.outcome)
        if page is not None:
            self.write_page(page)
        return verdict

    def verdicts(self, *, door: str | None = None, limit: int = 100) -> list[Verdict]:
        """List the verdicts of the topic's gates and audits, newest first, with a finding for each rule.

        Args:
            door: The validation stage: ``append``, ``merge`` or ``table``. None selects all three.
            limit: The maximum number of verdicts.

        Cost: at most one small Spark job.
        """
        self.refresh()
        return verdicts.runs(self.log, door=door, limit=limit)

    def write_page(self, path: str) -> None:
        """Write the 100 most recent verdicts to a self-contained HTML page that works offline.

        Args:
            path: A local file.

        Raises:
            InvalidRequest: The file cannot be written.

        Cost: at most one small Spark job.
        """
        pages.write(path, self.name, self.verdicts())

    def init_suites(self, path: str | None = None) -> Initialized:
        """Generate starter suites from the topic's schema and a profile of its latest table.

        Existing files are kept. If a stage would have too many rules, the lowest-priority ones are omitted.

        Args:
            path: A local directory. Defaults to the ``quality.suites`` setting.

        Returns:
            The files written and kept, the profile, and the names of omitted rules.

        Raises:
            InvalidRequest: No directory is given or configured, or it is not local and writable.
            InvalidConfig: An existing default suite is invalid.

        Cost: one Spark job over the latest table, plus one per low-cardinality string column.
        """
        self.refresh()
        target = path or self.log.config.text("quality.suites").strip()
        if not target:
            raise InvalidRequest(f"{self.name}: no folder was given for the suites. Pass one, or set quality.suites.")
        return profile.write(self.log, target, now=self.clock())

    # ---- the quarantine ----

    def quarantined(
        self,
        *,
        rule: str | None = None,
        key: Any = None,
        source: str | None = None,
        token: str | None = None,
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
        self.refresh()
        selection = Selection(rule=rule, key=key, source=source, token=token, since=since, until=until)
        rows = quarantine.as_read(selection.of(quarantine.rows(self.log, closed=closed), self.log.types.key))
        return rows.select(*RECORD_COLUMNS, *quarantine.ABOUT, *(("outcome", "closed_at", "note") if closed else ()))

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
            source: Only records with this ``source`` in `quarantined`, such as a file or a restore.
            token: Only records from the append with this idempotency token.
            fix: SQL expressions by target column: a key or value field, ``_timestamp``, ``_headers``, ``_tombstone``
                or ``_partition``. Expressions can reference all of these and ``_raw``.
            corrected: Replacement records in any form that `append` accepts. Supply one per selected record, in the
                order of ``lakelog quarantine list``.
            overwrite: Allow overwriting newer records of the same keys.
            dry_run: Only report the record count and the keys that would be overwritten.

        Returns:
            The record count, the new offsets and the overwritten keys.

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
        selection = Selection(rule, key, partition, first, end, source, token)
        correction = Mending(Fix(fix or {}), corrected)
        self._ready()
        log = self.log

        def select_rows() -> DataFrame:
            return selection.of(quarantine.rows(log), log.types.key)

        if dry_run:
            return self._would_requeue(select_rows(), correction, rule)
        count, offsets, keys = requeue.requeue(
            log, select_rows, correction, self._requeued, overwrite=overwrite, now=self.clock
        )
        if not count:
            self._require_known(rule)
        LOGGER.info("%s: requeued %d records at %s", self.name, count, offsets)
        return Requeued(self.name, count, dict(offsets), False, keys)

    def _require_known(self, rule: str | None) -> None:
        """Reject a rule name that matches no record but looks like a misspelling of one that does."""
        if rule is None or not quarantine.exists(self.log):
            return
        violated = quarantine.broken_rules(self.log)
        hint = "" if rule in violated else did_you_mean(rule, violated)
        if hint:
            raise InvalidRequest(
                f"{self.name}: no quarantined record violated {rule!r}.{hint} Violated rules: {', '.join(violated)}."
            )

    def _would_requeue(self, rows: DataFrame, correction: Mending, rule: str | None) -> Requeued:
        """Compute the result of a dry run."""
        log, count = self.log, rows.count()
        if not count:
            self._require_known(rule)
        keys = requeue.would_overwrite(log, rows, correction, self._ready(pin=True), now=self.clock()) if count else []
        return Requeued(self.name, count, {}, True, keys)

    def _requeued(self, source: Any, options: AppendOptions) -> Appended:
        """Append requeued records. Only row rules without ``mostly`` apply, because this is not a regular batch."""
        gate = None if source == [] else self._append_gate(whole=True, now=self.clock())
        if gate is not None:
            gate.requeue = True
            gate.suite = replace(
                gate.suite, checks=tuple(check for check in gate.suite.row_checks if check.mostly >= 1)
            )
        return self._append(source, FileOptions(), replace(options, gate=gate))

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
            source: Only records with this ``source`` in `quarantined`.
            token: Only records from the append with this idempotency token.
            dry_run: Only count the records.

        Returns:
            The number of dropped records and the reason.

        Raises:
            InvalidRequest: The reason is empty.

        Cost: one MERGE. `maintain` removes the content from storage after Delta's retention period.
        """
        if not reason.strip():
            raise InvalidRequest(f"{self.name}: dropping records requires a reason, which is stored with them.")
        selection = Selection(rule, key, partition, first, end, source, token)
        if dry_run:
            self.refresh()
        else:
            self._ready()
        log = self.log

        def select_rows() -> DataFrame:
            return selection.of(quarantine.rows(log), log.types.key)

        count = (
            select_rows().count()
            if dry_run
            else requeue.drop(log, select_rows, reason.strip(), self._requeued, now=self.clock)
        )
        if not count:
            self._require_known(rule)
        elif not dry_run:
            LOGGER.info("%s: dropped %d quarantined records: %s", self.name, count, reason)
        return Dropped(self.name, count, reason.strip(), dry_run)
