"""Topics as declared in ``lakelog.toml``, and the result of applying the declarations."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from lakelog.model.config import INFERRED, TopicConfig
from lakelog.model.input_settings import ALL_COLUMNS
from lakelog.model.results import Result
from lakelog.model.results.databases import DatabaseReport

CREATE = "create"
UPDATE = "update"
NONE = "none"
BACKFILL = "backfill"
INVALID = "invalid"


@dataclass(frozen=True)
class TopicDeclaration:
    """The declared properties of a topic. None means that a property is not declared.

    Attributes:
        follows_types: A source widens any column along with its own, as a database does.
        describe_sources: Returns the properties in which a new topic remembers its sources.
    """

    key: str | None = None
    value: str | None = None
    partitions: int | None = None
    settings: Mapping[str, Any] = field(default_factory=dict)
    follows_types: bool = False
    describe_sources: Callable[[], Mapping[str, str]] = field(default=dict, compare=False, repr=False)

    def list_inferred(self, settings: TopicConfig) -> list[str]:
        """List the columns that input may have widened, in the form of ``inferred.columns``."""
        return [ALL_COLUMNS] if self.follows_types else settings.names(INFERRED)


@dataclass(frozen=True)
class TopicChange(Result):
    """What applying a declaration does to a topic.

    Attributes:
        action: ``create``, ``update`` or ``none``. A dry run also has ``backfill`` and ``invalid``.
        changes: Each changed property or setting, with the values ``from`` (None if it was not set) and ``to``.
        kept: The topic's settings and value fields that the declaration omits.
        backfill: The changes that only a backfill gives the rows that are already loaded.
        errors: Why ``apply`` or the next run would fail. Only a dry run has some.
    """

    topic: str
    action: str
    changes: Mapping[str, Mapping[str, str | None]]
    kept: list[str]
    warnings: list[str]
    backfill: list[str] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class Applied(Result):
    """The result of ``lakelog apply``, with one entry per declared topic and one per database."""

    root: str
    dry_run: bool
    topics: list[TopicChange]
    databases: list[DatabaseReport] = field(default_factory=list)
