"""End a restore or revert as a run ends: audit the latest table, and publish it if it passes."""

from __future__ import annotations

from dataclasses import replace

from lakelog.api.binding.context import TopicContext
from lakelog.api.operations.publishing import publish_audited
from lakelog.errors import InvalidRequest, LakelogError, extend_message
from lakelog.latest.views import find_reader_view
from lakelog.model.loads import Reverted
from lakelog.model.results import Published, Restored
from lakelog.model.warning import warn
from lakelog.publishing import state
from lakelog.storage.local_spark.crashes import translate_crashes


def check_option(publish: object) -> None:
    """Reject a ``publish`` that is no flag, such as the text ``"false"`` from a notebook's widget."""
    if publish is not None and not isinstance(publish, bool):
        raise InvalidRequest(f"publish must be True or False, got {publish!r}.", effect="Nothing was changed.")


def publish_change(context: TopicContext) -> Published | None:
    """Bring the published table up to date, if the topic has one. An error says that the change stands."""
    try:
        with translate_crashes():
            return publish_audited(context)
    except LakelogError as error:
        extend_message(
            error,
            after=f"The change to {context.name} is complete, but its published table still has the earlier rows.",
        )
        raise


def conclude[Change: (Restored, Reverted)](context: TopicContext, change: Change, *, publish: bool | None) -> Change:
    """Publish a change, or warn of a stale published table if ``publish`` is None. Without one, name the view."""
    change = replace(change, view=change.view or find_reader_view(context.log))
    if change.dry_run:
        return change
    if publish:
        try:
            return replace(change, published=publish_change(context))
        except LakelogError as error:
            error.details = {**error.details, "change": change.to_dict()}
            raise
    if publish is None and (due := state.list_due(context.log)):
        warn(
            f"readers of {' and '.join(map(str, due))} still see the earlier rows, until the next run. To audit"
            " and publish now, repeat the call with publish=True.",
            subject=context.name,
        )
    return change
