"""Upgrade a lake, and list the changed rules of the sources that its configuration declares."""

from __future__ import annotations

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.decorator import operation
from lakelog.api.binding.lake_context import LakeContext
from lakelog.api.operations.topics.upgrading import upgrade_lake
from lakelog.errors import InvalidConfig, NotReady
from lakelog.model.results import Upgraded
from lakelog.project.differences import require_applied
from lakelog.project.settings import Settings
from lakelog.sources.databases.config import REPLICA_OF
from lakelog.sources.upgrade import describe_changes


@operation
def upgrade_project(context: LakeContext, settings: Settings, *, dry_run: bool) -> Upgraded:
    """Upgrade the lake. See `Lake.upgrade`."""

    def describe_sources(topic: TopicContext) -> list[str] | None:
        if topic.name in settings.sources:
            return describe_changes(topic, settings.sources[topic.name]) + _describe_differences(settings, topic)
        database = settings.databases.get(topic.config.text(REPLICA_OF).partition("/")[0])
        if database is None:
            return None
        return describe_changes(topic, [] if database.stream is None else [database.stream])

    return upgrade_lake(context, describe_sources, dry_run=dry_run)


def _describe_differences(settings: Settings, topic: TopicContext) -> list[str]:
    """Describe how a topic differs from its declaration. Earlier releases ran it as the lake defines it."""
    try:
        require_applied(settings, topic, lambda: LakeContext.open(topic.session, topic.root))
    except InvalidConfig as error:
        return [f"apply: a run now stops, because {error.problem} {error.fix}"]
    except NotReady:
        # Only Spark can tell whether other types matter.
        return [f"apply: a run now stops if the types or the order differ from {settings.origin}, which they may."]
    return []
