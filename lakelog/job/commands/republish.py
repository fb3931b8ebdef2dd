"""Report a revert or restore together with the publish that follows it."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from lakelog.errors import LakelogError
from lakelog.job.commands.each_topic import TopicOutcomes
from lakelog.model.text import hints_for_topic
from lakelog.storage import own_session
from lakelog.storage.local_spark.crashes import translate_crashes

if TYPE_CHECKING:
    from lakelog.api.base_lake import BaseLake
    from lakelog.model.loads import Reverted
    from lakelog.model.results import Published, Restored


@dataclass(frozen=True)
class Republished:
    """A revert or restore, and the publish that followed it or the ``error`` that prevented one."""

    change: Reverted | Restored
    published: Published | None = None
    error: LakelogError | None = None

    def to_dict(self) -> dict[str, Any]:
        """Return the JSON report of the change, with ``published`` and ``publish_error``."""
        return {
            **self.change.to_dict(),
            "published": self.published and self.published.to_dict(),
            "publish_error": self.error and self.error.to_dict(),
        }


def republish(lake: BaseLake, change: Reverted | Restored) -> Republished:
    """Bring the topic's published table up to date, if it has one. An error is returned, because the change stands."""
    from lakelog.api.operations.recovery.republishing import publish_change

    try:
        with hints_for_topic(change.topic), translate_crashes():
            with own_session.run_operation(lake._context.session):
                return Republished(change, publish_change(lake.topic(change.topic)._context))
    except LakelogError as error:
        return Republished(change, error=error)


def find_worst_error(results: Iterable[Republished]) -> LakelogError | None:
    """Return the error that decides the exit code."""
    return TopicOutcomes(errors={result.change.topic: result.error for result in results if result.error}).worst
