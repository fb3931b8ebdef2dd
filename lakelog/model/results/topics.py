"""The results of describing, deleting, verifying, repairing and upgrading topics."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from lakelog.model.results.result import Result, label_lines


@dataclass(frozen=True)
class TopicDescription(Result):
    """A topic's identity, types and effective configuration, each setting with its origin (topic, lake or default)."""

    _SHOWN = ("topic", "key", "value", "partitions", "rule", "warnings")

    topic: str
    uuid: str
    key: str
    value: str
    partitions: int
    rule: str
    bronze: str
    silver: str
    config: list[dict[str, Any]]
    warnings: dict[str, str]

    def _list_warnings(self) -> list[str]:
        return label_lines(self.topic, self.warnings.values())


@dataclass(frozen=True)
class TopicDeleted(Result):
    """A topic that was deleted, or would be in a dry run, and its tables.

    Attributes:
        published: Its published table, which is left in place with its rows.
        history: Its history table, which is left in place too.
    """

    topic: str
    tables: list[str]
    dry_run: bool
    published: str | None = None
    history: str | None = None


@dataclass(frozen=True)
class Verified(Result):
    """The result of a verification.

    Attributes:
        records: Records compared.
        keys: Keys compared.
        commits: Commits checked.
        problems: The problems found. Empty if the topic is consistent.
        differences: The first keys that differ from the recomputed state, each with partition, key, and the offsets
            ``expected`` and ``found``.
        share: The fraction of keys recomputed. It is 0 if another problem prevented that, or if deletes after every
            snapshot have been removed from an incomplete log.
        base: The snapshot used in place of records that are no longer in the log.
        unproved: Why no key could be recomputed although no problem was found, and what to do.
        warnings: Findings that do not fail the verification, such as a lost snapshot or a key in two partitions.
    """

    topic: str
    records: int
    keys: int
    commits: int
    problems: list[str]
    differences: list[dict[str, Any]] = field(default_factory=list)
    share: float = 1.0
    base: str | None = None
    unproved: str | None = None
    warnings: list[str] = field(default_factory=list)

    @property
    def ok(self) -> bool:
        """Whether no problem was found."""
        return not self.problems

    def _list_warnings(self) -> list[str]:
        return label_lines(self.topic, self.warnings)


@dataclass(frozen=True)
class Repaired(Result):
    """The result of a repair.

    Attributes:
        problems: The problems found. Empty if the topic was consistent.
        done: The steps taken.
        epoch: The log's epoch afterwards.
        ends: The log end offsets afterwards.
        records: The number of records in the log.
        version: The version of the rebuilt latest table.
        dry_run: Nothing was written, and ``done`` lists the steps that a repair would take. If the first of them
            is needed to read the log, ``epoch``, ``ends`` and ``records`` are 0 or empty.
        warnings: The snapshots whose files are lost, which a repair cannot bring back, and what is left for you to do.
        losses: What no table could give back. A repair with losses needs confirmation.
    """

    topic: str
    problems: list[str]
    done: list[str]
    epoch: int
    ends: dict[int, int]
    records: int
    version: int | None
    dry_run: bool = False
    warnings: list[str] = field(default_factory=list)
    losses: list[str] = field(default_factory=list)

    def _list_warnings(self) -> list[str]:
        return label_lines(self.topic, self.warnings)


@dataclass(frozen=True)
class Upgraded(Result):
    """The result of upgrading a lake to ``format``.

    Attributes:
        done: One sentence for each step taken.
        rules: For each topic that had an earlier format, one sentence for each rule that changes.
        warnings: What the upgrade could not read or convert.
    """

    root: str
    format: int
    done: list[str]
    rules: dict[str, list[str]] = field(default_factory=dict)
    dry_run: bool = False
    warnings: list[str] = field(default_factory=list)

    def _list_warnings(self) -> list[str]:
        changed = []
        for topic, rules in self.rules.items():
            changed += label_lines(topic, rules)
        return changed + self.warnings
