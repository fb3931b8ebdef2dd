"""What a check of an append is, and how a writer runs a list of them.

The list itself is `CHECKS` in ``api/operations/appending/checklist.py``, above the features that it draws on.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, NamedTuple

from lakelog.ingest.request import RecordSource, Request
from lakelog.latest.erasure.erased import Erasure
from lakelog.log.append import AppendOptions
from lakelog.log.ledger import SourceToken
from lakelog.metadata.tail import LogEnd
from lakelog.model.mapping import RowMapping
from lakelog.model.topic_log import TopicLog

if TYPE_CHECKING:
    from lakelog.ingest.inputs.tabular import TabularInput
    from lakelog.ingest.staging.spark import Batch
    from lakelog.ingest.values.native_records import Record

# Derives the records to append from the parsed ones and the topic's rows at a log end, given the current time. It
# returns the same request if the records do not depend on those rows.
Rewrite = Callable[[TopicLog, Request, LogEnd, int], Request]
NO_MAPPING = RowMapping()


@dataclass(frozen=True)
class Input:
    """What the caller gave to an append. The native writer has only records, and leaves all of this empty.

    Attributes:
        paths: The files, directories or patterns that were named.
        rewrite: The caller's own step, such as a sync's comparison.
    """

    opened: TabularInput | RecordSource | None = None
    mapping: RowMapping = NO_MAPPING
    paths: Sequence[str] = ()
    rewrite: Rewrite | None = None


@dataclass(frozen=True, kw_only=True)
class Attempt:
    """What the checks know about one attempt to append.

    Attributes:
        log: The topic with the types of the records.
        stored: The topic with the types of its rows. It differs from ``log`` while columns are about to be added,
            because every check also runs before that. A check reads the topic's tables through this one.
        properties: The log's table properties.
        end: The log end on which the attempt builds.
        erasures: The erased keys at ``end``.
        parsed: The records before any check. None in the native writer.
    """

    log: TopicLog
    stored: TopicLog
    properties: Mapping[str, str]
    end: LogEnd
    erasures: Sequence[Erasure]
    options: AppendOptions
    now: int
    input: Input = Input()
    parsed: Request | None = None

    @property
    def source_token(self) -> SourceToken | None:
        """The token, if the records come from a configured source."""
        return self.options.token if isinstance(self.options.token, SourceToken) else None


@dataclass(frozen=True, kw_only=True)
class AppendCheck:
    """One comparison of an append's records with what the topic has. It may warn, raise, or change the records.

    Attributes:
        applies: Tells whether an attempt needs the check. It runs no Spark job.
        on_records: With Spark, checks the records before they are staged, and returns those to append.
        on_batch: With Spark, checks the staged batch, and returns warnings.
        on_commit: Sees the log end just before the commit, and raises LOG_MOVED to start the append again. It also
            runs if the check did not apply, because that may have changed.
        natively: Without Spark, checks records in memory, and returns warnings. If None, the check needs Spark.
        new_properties: Returns the properties that the log needs before the native writer commits these records.
        needs_spark: Returns why an attempt needs Spark for this check, as a clause about the topic, or None.
        pins_log: The records that it returns are right only at the attempt's log end, so they commit only there.
    """

    name: str
    applies: Callable[[Attempt], bool]
    on_records: Callable[[Attempt, Request], Request] = lambda attempt, request: request
    on_batch: Callable[[Attempt, Batch], Mapping[str, int]] = lambda attempt, batch: {}
    on_commit: Callable[[Attempt, LogEnd], None] = lambda attempt, current: None
    natively: Callable[[Attempt, Sequence[Record]], Mapping[str, int]] | None = None
    new_properties: Callable[[Attempt, Sequence[Record]], Mapping[str, str]] = lambda attempt, records: {}
    needs_spark: Callable[[Attempt], str | None] = lambda attempt: None
    pins_log: bool = False


class Checked(NamedTuple):
    """The records that the checks have left, and the conditions under which those may be committed."""

    request: Request
    options: AppendOptions


@dataclass(frozen=True)
class Checklist:
    """Checks in the order in which they run."""

    checks: tuple[AppendCheck, ...]

    def without(self, *skipped: AppendCheck) -> Checklist:
        """Return the list without the checks that a caller names."""
        return Checklist(tuple(check for check in self.checks if check not in skipped))

    def check_records(self, attempt: Attempt, request: Request) -> Checked:
        """Pass parsed records through each check that applies."""
        options = attempt.options
        for check in self._select(attempt):
            checked = check.on_records(attempt, request)
            if check.pins_log and checked is not request:
                options = replace(options, as_of=attempt.end)
            request = checked

        def require_current(current: LogEnd) -> None:
            for check in self.checks:
                check.on_commit(attempt, current)

        return Checked(request, replace(options, require_current=require_current))

    def check_batch(self, attempt: Attempt, batch: Batch) -> dict[str, int]:
        """Return the warnings for a staged batch."""
        warnings: dict[str, int] = {}
        for check in self._select(attempt):
            warnings |= check.on_batch(attempt, batch)
        return warnings

    def explain_need_for_spark(self, attempt: Attempt) -> str | None:
        """Return why `check_natively` would miss a check that applies, or None."""
        for check in self._select(attempt):
            if reason := check.needs_spark(attempt):
                return reason
            if check.natively is None:
                return f"which needs the check {check.name}"
        return None

    def check_natively(self, attempt: Attempt, records: Sequence[Record]) -> dict[str, int]:
        """Return the warnings for records in memory. The caller has asked `explain_need_for_spark`."""
        warnings: dict[str, int] = {}
        for check in self._select(attempt):
            if check.natively is not None:
                warnings |= check.natively(attempt, records)
        return warnings

    def find_new_properties(self, attempt: Attempt, records: Sequence[Record]) -> dict[str, str]:
        """Return the properties that records in memory need, so that later appends are checked against them."""
        properties: dict[str, str] = {}
        for check in self._select(attempt):
            properties |= check.new_properties(attempt, records)
        return properties

    def _select(self, attempt: Attempt) -> Iterator[AppendCheck]:
        return (check for check in self.checks if check.applies(attempt))
