"""Audit the latest table and generate expectation suites."""

from __future__ import annotations

import logging

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.decorator import operation
from lakelog.errors import InvalidRequest
from lakelog.model.results import Initialized, Verdict
from lakelog.quality import audit, profile

LOGGER = logging.getLogger("lakelog")


@operation
def audit_topic(context: TopicContext) -> Verdict:
    """Audit the current version of the latest table with the topic's table suite, and record the verdict."""
    context.refresh()
    verdict = audit.audit(context.log, now=context.clock())
    LOGGER.info("%s: audit of version %s: %s", context.name, verdict.version, verdict.outcome)
    return verdict


def init_suites(context: TopicContext, path: str | None) -> Initialized:
    """Generate starter suites from the topic's schema and a profile of its latest table."""
    context.refresh()
    target = path or context.log.config.text("quality.suites").strip()
    if not target:
        raise InvalidRequest(f"{context.name}: no folder was given for the suites. Pass one, or set quality.suites.")
    return profile.write_suites(context.log, target, now=context.clock())
