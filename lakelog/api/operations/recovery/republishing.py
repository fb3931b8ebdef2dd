"""End a restore or revert as a run ends: audit the latest table, and publish it if it passes."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace

from lakelog.api.binding.context import TopicContext
from lakelog.api.operations.publishing import publish_audited
from lakelog.errors import Conflict, InvalidRequest, LakelogError, extend_message
from lakelog.latest.views import find_reader_view
from lakelog.model.loads import Reverted
from lakelog.model.results import Restored
from lakelog.model.text import hints_for_topic
from lakelog.storage.local_spark.crashes import translate_crashes


def check_option(publish: object) -> None:
    """Reject a ``publish`` that is no flag, such as the text ``"false"`` from a notebook's widget."""
    if not isinstance(publish, bool):
        raise InvalidRequest(f"publish must be True or False, got {publish!r}.", effect="Nothing was changed.")


def conclude[Change: (Restored, Reverted)](context: TopicContext, change: Change, *, publish: bool) -> Change:
    """Publish the change of one topic. See `conclude_all`."""
    return conclude_all([(context, change)], publish=publish)[0]


def conclude_all[Change: (Restored, Reverted)](
    changes: Sequence[tuple[TopicContext, Change]], *, publish: bool
) -> list[Change]:
    """Publish each changed topic. One that fails its audit does not hold up the others.

    A repeated change is published too, because the first attempt may have ended before its publish.

    Raises:
        LakelogError: A publish failed. The changes stand, and are the error's ``results``.
    """
    results = []
    errors = []
    for context, change in changes:
        result = replace(change, view=change.view or find_reader_view(context.log))
        try:
            if publish and not result.dry_run:
                with hints_for_topic(context.name), translate_crashes():
                    result = replace(result, published=publish_audited(context))
        except LakelogError as error:
            extend_message(
                error,
                after=f"The change to {context.name} is complete, but its published table still has the earlier rows.",
            )
            result = replace(result, publish_error=error.to_dict())
            error.details = {**error.details, "change": result.to_dict()}
            errors.append(error)
        results.append(result)
    if not errors:
        return results
    # Schedulers often ignore a conflict, so it must not hide another error.
    worst = min(errors, key=lambda error: isinstance(error, Conflict))
    if len(errors) > 1:
        failed = [result.topic for result in results if result.publish_error]
        extend_message(worst, after=f"Publishing failed for: {', '.join(failed)}.")
    worst.results = results
    raise worst


def capture[Change: (Restored, Reverted)](
    change: Callable[[], Sequence[Change]],
) -> tuple[Sequence[Change], LakelogError | None]:
    """Make a change, and return its results with the error of a failed publish, so that both can be printed."""
    try:
        return change(), None
    except LakelogError as error:
        if not error.results:
            raise
        return error.results, error
