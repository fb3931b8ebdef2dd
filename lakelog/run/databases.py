"""Turn the ``[databases]`` of lakelog.toml into topics and sources, for ``run``, ``apply`` and ``compare``."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace

from lakelog.api.binding.lake_context import LakeContext
from lakelog.api.operations.topics.declarations import apply_declarations, plan_declarations, require_applicable
from lakelog.errors import InvalidConfig, LakelogError, NotFound
from lakelog.model.declarations import Applied, TopicDeclaration
from lakelog.project.after import require_known
from lakelog.project.settings import Settings
from lakelog.run.engines import Engines
from lakelog.sources.databases.planning import DatabasePlan, read_owners
from lakelog.sources.jdbc import rebuild


def list_plans(settings: Settings, engines: Engines, only: Collection[str] | None = None) -> list[DatabasePlan]:
    """Return a plan that has not read anything yet for each database, or for those that feed the ``only`` topics."""
    if not settings.databases:
        return []
    owners = read_owners(engines.cheapest, engines.open_topic)
    wanted = settings.databases if only is None else {owners.get(name, "").partition("/")[0] for name in only}
    return [
        DatabasePlan(database, engines, owners, settings.topics, settings.defaults)
        for name, database in settings.databases.items()
        if name in wanted
    ]


def prepare_databases(
    settings: Settings,
    engines: Engines,
    only: Collection[str] | None = None,
    say: Callable[[str], None] = lambda text: None,
    *,
    writes: bool = True,
) -> tuple[Settings, list[DatabasePlan]]:
    """Create the topics of new tables, and return settings that have the sources of all the databases' topics.

    With ``only``, nothing is created, and the result has just those of the databases' topics. An interrupted
    rebuild is finished first. If that fails, only its own topic does.
    """
    unfinished = {}
    if writes and settings.databases and rebuild.list_interrupted(engines.cheapest):
        unfinished = rebuild.finish_interrupted(engines.start_spark(), engines.list_running_elsewhere)
    # Such a topic may not exist at present, so no database would claim it.
    for name in only or ():
        if error := rebuild.find_failure(name, unfinished):
            raise error
    plans = list_plans(settings, engines, only)
    sources = dict(settings.sources)
    for plan in plans:
        prepared = plan.prepare(
            only, lambda table, topic: say(f"{topic}: created for {table}"), writes=writes, unfinished=unfinished
        )
        sources |= {topic: (source,) for topic, source in prepared.items() if not settings.has_own_sources(topic)}
    return replace(settings, sources=sources), plans


def apply_settings(lake: LakeContext, settings: Settings, topic: str | None, *, dry_run: bool) -> Applied:
    """Create or update the declared topics and those of the databases, or only one of them.

    Raises:
        InvalidConfig: A declaration cannot be applied, or a dry run finds that a run would fail. The error of a dry run
            has the plan as its only result.
    """
    if not settings.databases:
        _require_lookups(lake, settings, settings.topics, topic)
    if not settings.databases or topic in settings.topics:
        return _apply(lake, settings, settings.select_topics(topic), dry_run=dry_run)
    engines = Engines.of(lake)
    unfinished = {} if dry_run else rebuild.finish_interrupted(lake, engines.list_running_elsewhere)
    if error := next(iter(unfinished.values()), None) if topic is None else rebuild.find_failure(topic, unfinished):
        raise error
    plans = list_plans(settings, engines)
    declarations = dict(settings.topics)
    for plan in plans:
        plan.discover()
        declarations |= plan.declarations
    if not any(plan.error for plan in plans):
        _require_lookups(lake, settings, declarations, topic)
    if topic is not None:
        if topic not in declarations:
            raise InvalidConfig(f"{settings.lookup(topic).missing} No table of its databases has that topic either.")
        declarations = {topic: declarations[topic]}
    return _apply(lake, settings, declarations, dry_run=dry_run, databases=plans)


def _apply(
    lake: LakeContext,
    settings: Settings,
    declarations: Mapping[str, TopicDeclaration],
    *,
    dry_run: bool,
    databases: Sequence[DatabasePlan] = (),
) -> Applied:
    from lakelog.project.plan import complete_plan, note_stale_rows

    reports = [plan.build_report() for plan in databases]
    if not dry_run:
        changes = apply_declarations(lake, declarations, dry_run=False).topics
        return Applied(lake.root, False, [note_stale_rows(lake, settings, change) for change in changes], reports)
    planned = Applied(lake.root, True, complete_plan(lake, settings, plan_declarations(lake, declarations)), reports)
    try:
        require_applicable(planned.topics)
        for plan in databases:
            if plan.error is not None:
                raise plan.error
    except LakelogError as error:
        error.results = [planned]
        raise
    return planned


def _require_lookups(lake: LakeContext, settings: Settings, declared: Collection[str], only: str | None) -> None:
    """Check the names in ``after``. The lake is read only if one of them is not ``declared``."""
    for topic, lookups in settings.after.items():
        if only in (None, topic) and not set(lookups) <= set(declared):
            known = list(declared)
            with contextlib.suppress(NotFound):
                known += lake.list_topics()
            require_known(topic, lookups, known)
