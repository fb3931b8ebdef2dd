"""lakelog's errors, grouped by what the caller should do next.

::

    LakelogError                    exit  next step
    ├── Invalid                        2  correct the call, the configuration or the records
    │   ├── InvalidConfig                 INVALID_CONFIG
    │   ├── InvalidRequest                INVALID_REQUEST
    │   ├── InvalidRecords                INVALID_RECORD, INVALID_TIMESTAMP, MESSAGE_TOO_LARGE
    │   └── NotReady                      NOT_READY: Java, the jars or an extra are missing
    ├── GateFailed                     3  correct the data (GATE_FAILED) or the suite (GATE_BROKEN)
    ├── Refused                        4  read the state again: RULE_CHANGED, SOURCE_CHANGED, LOG_MIRRORED, ...
    │   ├── ExpectedOffsetMismatch        EXPECTED_OFFSET_MISMATCH
    │   ├── VersionMismatch               VERSION_MISMATCH
    │   ├── FencedEpoch                   FENCED_EPOCH
    │   └── LogIncomplete                 LOG_INCOMPLETE
    ├── NotFound                       5  check the name; the error lists what exists
    │   ├── TopicNotFound                 UNKNOWN_TOPIC
    │   └── OffsetOutOfRange              OFFSET_OUT_OF_RANGE
    ├── Conflict                      75  retry
    └── Damaged                       70  inspect the table: DAMAGED, OUTCOME_UNKNOWN

A rejected request changes no table of the topic, with two exceptions, both `Damaged`: a source that lost records during
an append (the error names the commit to revert), and an append whose outcome is unknown. ``name`` is Kafka's error name
where one fits. Names are stable; messages are not. Add a class only if a caller would handle it differently.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any

# Name of the `NotReady` raised when delta-rs cannot read a table that Spark can.
UNSUPPORTED_FEATURE = "UNSUPPORTED_FEATURE"
# Name of the `Damaged` raised when an append failed and the log cannot be read to see whether it committed.
OUTCOME_UNKNOWN = "OUTCOME_UNKNOWN"
# Error name for a lock timeout. Callers do not retry it, because that would repeat the wait.
TABLE_LOCKED = "TABLE_LOCKED"
# Name of the `InvalidRequest` raised when the catalog forbids a statement.
CATALOG_RESTRICTED = "CATALOG_RESTRICTED"
# The most common effect of an error.
NOTHING_WRITTEN = "Nothing was written."


class LakelogError(Exception):
    """Base class with ``name``, ``exit_code`` (for the CLI and the jobs), ``retryable`` and ``details``.

    The message consists of the `problem`, the `effect` and the `fix`, in this order.
    """

    name = "LAKELOG_ERROR"
    exit_code = 1
    retryable = False
    # The results of the work that was complete before the error, such as a restore whose publish failed.
    results: Sequence[Any] = ()

    def __init__(
        self, message: str, *, name: str | None = None, effect: str = "", fix: str = "", **details: Any
    ) -> None:
        super().__init__()
        if name is not None:
            self.name = name
        self.details: Mapping[str, Any] = details
        self._set_parts(message, effect, fix)

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle the state. By default, the constructor would get only the message, and some subclasses need more."""
        return _create_error, (type(self), self.args), vars(self)

    def _set_parts(self, problem: str, effect: str, fix: str) -> None:
        self._problem = problem
        self._effect = effect
        self._fix = fix
        self.args = (join_sentences(problem, effect, fix),)

    @property
    def problem(self) -> str:
        """What is wrong: the message up to its effect or fix, or all of it if it states neither."""
        return self._problem

    @property
    def effect(self) -> str:
        """The sentence that says what was written, usually nothing, or an empty string."""
        return self._effect

    @property
    def fix(self) -> str:
        """What the message advises, or an empty string."""
        return self._fix

    def to_dict(self) -> dict[str, Any]:
        """Return the error as ``--json`` and the jobs print it."""
        return {"error": self.name, "message": str(self), "retry": self.retryable, **self.details}


def _create_error(kind: type[LakelogError], args: tuple[Any, ...]) -> LakelogError:
    return kind.__new__(kind, *args)


def edit_message(error: LakelogError, edit: Callable[[str], str]) -> None:
    """Replace text, such as a secret, in an error's message. It keeps its class, details and traceback."""
    error._set_parts(edit(error.problem), edit(error.effect), edit(error.fix))


def extend_message(error: LakelogError, *, before: str = "", first_fix: str = "", after: str = "") -> None:
    """Put what a caller knows, such as the work already done, before an error's message or its fix, or after both."""
    error._set_parts(join_sentences(before, error.problem), error.effect, join_sentences(first_fix, error.fix, after))


def join_sentences(*sentences: str) -> str:
    """Join the parts of a message, skipping empty ones."""
    return " ".join(filter(None, sentences))


class Invalid(LakelogError):
    """The call, the configuration or the records are wrong."""

    name = "INVALID_REQUEST"
    exit_code = 2


class InvalidConfig(Invalid):
    """A setting is unknown, has an invalid value, conflicts with another, or can no longer be changed."""

    name = "INVALID_CONFIG"


class InvalidRequest(Invalid):
    """An argument of the call is wrong."""


class InvalidRecords(Invalid):
    """The batch was rejected because it contains invalid records.

    ``records`` lists the positions of the first ones (20 by default), ``problems`` adds a reason to each, and ``count``
    is their total number.
    """

    name = "INVALID_RECORD"

    def __init__(
        self,
        message: str,
        *,
        name: str = "INVALID_RECORD",
        problems: Sequence[Mapping[str, Any]],
        count: int,
        effect: str = "",
        fix: str = "",
    ) -> None:
        records = [problem["record"] for problem in problems]
        super().__init__(
            message, name=name, effect=effect, fix=fix, records=records, count=count, problems=list(problems)
        )
        self.records = records
        self.problems = list(problems)
        self.count = count


class NotReady(Invalid):
    """Java, the Delta jars or a Python extra is missing or unusable. ``lakelog doctor`` checks all of them."""

    name = "NOT_READY"


class GateFailed(LakelogError):
    """The topic's expectations rejected the records or could not be evaluated."""

    name = "GATE_FAILED"
    exit_code = 3


class Refused(LakelogError):
    """A precondition does not hold; see ``expected`` and ``actual``. Read the state again before retrying."""

    name = "REFUSED"
    exit_code = 4

    def __init__(
        self, message: str, *, name: str | None = None, expected: Any = None, actual: Any = None, **details: Any
    ) -> None:
        super().__init__(message, name=name, expected=expected, actual=actual, **details)
        self.expected = expected
        self.actual = actual


class ExpectedOffsetMismatch(Refused):
    """The log does not end at the expected offset (KIP-27). No part of the request was written."""

    name = "EXPECTED_OFFSET_MISMATCH"

    def __init__(
        self,
        message: str,
        *,
        partition: int,
        record: int,
        expected: int,
        actual: int,
        duplicate_of: int | None,
        effect: str = "",
        fix: str = "",
    ) -> None:
        super().__init__(
            message,
            effect=effect,
            fix=fix,
            expected=expected,
            actual=actual,
            partition=partition,
            record=record,
            duplicate_of=duplicate_of,
        )
        self.partition = partition
        self.record = record
        self.duplicate_of = duplicate_of


class VersionMismatch(Refused):
    """The latest table is not at the expected version."""

    name = "VERSION_MISMATCH"


class FencedEpoch(Refused):
    """The caller's epoch is older than the topic's: the log was restored or repaired."""

    name = "FENCED_EPOCH"


class LogIncomplete(Refused):
    """The log no longer holds every record that the operation would need."""

    name = "LOG_INCOMPLETE"


class NotFound(LakelogError):
    """The named object does not exist. ``existing`` lists the ones that do."""

    name = "NOT_FOUND"
    exit_code = 5


class TopicNotFound(NotFound):
    """No such topic in the lake."""

    name = "UNKNOWN_TOPIC"


class OffsetOutOfRange(NotFound):
    """A read below the log start or beyond the log end."""

    name = "OFFSET_OUT_OF_RANGE"


class Conflict(LakelogError):
    """The operation kept conflicting with other writers. Retry later."""

    name = "CONFLICT"
    exit_code = 75
    retryable = True


class LakelogWarning(UserWarning):
    """Something needs attention, although the operation continued. The base class of lakelog's warnings.

    ``subject`` is the topic or setting that the warning is about, if it names one.
    """

    subject: str | None = None


class IncompleteHistoryWarning(LakelogWarning):
    """Records were removed from the log, so a topic's history may lack earlier values."""


class Damaged(LakelogError):
    """A table is corrupt or was changed outside lakelog. Inspect it before continuing."""

    name = "DAMAGED"
    exit_code = 70


def build_needs_spark_error(operation: str, root: str) -> NotReady:
    """Build the error for an operation that needs Spark, called on a `Lake` without a session."""
    return NotReady(
        f"{operation} needs Spark, and this Lake was opened without a session.",
        fix=f"Use Lake(local_session(), {root!r}), or pass your cluster's session.",
        name="NEEDS_SPARK",
    )
