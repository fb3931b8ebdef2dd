"""`Lake.run`, `Lake.apply` and `Lake.compare`: the commands of the same names, on a lake that is already open."""

from __future__ import annotations

import logging
import os
import threading
from collections.abc import Mapping
from typing import Any

from lakelog.api.base_lake import BaseLake
from lakelog.api.binding.access import get_context
from lakelog.errors import InvalidConfig, LakelogError, extend_message
from lakelog.job.commands.compare import compare_topics
from lakelog.job.commands.flags import BackfillFlags as BackfillFlags
from lakelog.job.commands.flags import CompareFlags as CompareFlags
from lakelog.model.declarations import Applied
from lakelog.model.results import Backfilled, Run, Upgraded
from lakelog.model.results.databases import Compared
from lakelog.model.text import hints_for_config
from lakelog.model.warning import log_warning
from lakelog.project.settings import Settings, load, parse_mapping
from lakelog.project.upgrade import upgrade_project
from lakelog.run.databases import apply_settings
from lakelog.run.preparation import Caller, RunOptions
from lakelog.run.reporting.cycles import Cycle
from lakelog.run.run_all import RunSummary
from lakelog.run.start import list_runs, start_run

Config = str | os.PathLike[str] | Mapping[str, Any] | None


class _PythonCaller(Caller):
    """Keeps the exceptions that ended the runs, so that one can be raised again."""

    def __init__(self, stop: threading.Event | None) -> None:
        super().__init__()
        self._stop = stop
        self.failures: dict[str, tuple[LakelogError, BaseException]] = {}

    def convert_error(self, error: BaseException) -> LakelogError:
        converted = super().convert_error(error)
        self.failures.setdefault(converted.name, (converted, error))
        return converted

    def show_cycle(self, cycle: Cycle) -> None:
        self.failures.clear()
        logger = logging.getLogger("lakelog")
        if line := cycle.describe():
            logger.info("%s", line)
        for name, message in cycle.list_errors():
            log_warning("%s: %s", name, message)

    def should_stop(self) -> bool:
        return self._stop is not None and self._stop.is_set()


def run(lake: BaseLake, config: Config, options: RunOptions, *, stop: threading.Event | None) -> list[Run]:
    """Run one topic or all, and return their reports or raise the most serious failure."""
    _reject_topic_as_config(lake, config)
    caller = _PythonCaller(stop)
    with hints_for_config(is_file=not isinstance(config, Mapping)):
        result = start_run(lambda: _load(lake, config), options, caller, lake=get_context(lake))
    if result.error is None:
        return list_runs(result)
    error, original = caller.failures[result.error["error"]]
    if not isinstance(original, Exception):
        raise original
    if isinstance(result, RunSummary) and "topics" in result.error:
        extend_message(error, before=result.error["message"])
    error.details = {**error.details, "runs": [report.to_dict() for report in list_runs(result)]}
    raise error from (error.__cause__ if original is error else original)


def apply(lake: BaseLake, config: Config, topic: str | None, *, dry_run: bool) -> Applied:
    """Create or update the declared topics."""
    return apply_settings(get_context(lake), _load(lake, config), topic, dry_run=dry_run)


def upgrade(lake: BaseLake, config: Config, *, dry_run: bool) -> Upgraded:
    """Upgrade the lake, and list the changed rules of the declared sources."""
    return upgrade_project(get_context(lake), _load(lake, config), dry_run=dry_run)


def backfill(lake: BaseLake, config: Config, topic: str, flags: BackfillFlags) -> Backfilled:
    """Build a topic again, or undo that."""
    with hints_for_config(is_file=not isinstance(config, Mapping)):
        return flags.backfill(lake, _load(lake, config), topic)


def compare(lake: BaseLake, config: Config, topic: str | None, options: CompareFlags) -> list[Compared]:
    """Compare one topic or all, and return the results or raise the first error other than a difference."""
    _reject_topic_as_config(lake, config)
    outcomes = compare_topics(lake, _load(lake, config), topic, options)
    for error in outcomes.errors.values():
        if error.name != "SOURCE_DIFFERS":
            error.details = {**error.details, "compared": outcomes.to_dict("compared")["compared"]}
            raise error
    return [result for result in outcomes.results if isinstance(result, Compared)]


def _reject_topic_as_config(lake: BaseLake, config: Config) -> None:
    """Catch ``lake.run("orders")``, which is natural for someone who knows ``lakelog run orders``."""
    if isinstance(config, str) and not os.path.isfile(config) and config in lake.topics():
        raise InvalidConfig(
            f"{config} is a topic, but the first argument is the configuration file.",
            fix=f"Pass topic={config!r} instead.",
        )


def _load(lake: BaseLake, config: object) -> Settings:
    """Read a configuration, and tell the lake of its sources."""
    settings = _parse(lake, config)
    get_context(lake).declared_sources.update(settings.sources)
    return settings


def _parse(lake: BaseLake, config: object) -> Settings:
    if isinstance(config, Mapping):
        return parse_mapping(config, lake.root)
    if not isinstance(config, (str, os.PathLike, type(None))):
        raise InvalidConfig(
            f"config is of type {type(config).__name__}.",
            fix="Pass the path of a lakelog.toml, or one mapping in its shape, such as the result of lake.init().",
        )
    return load(root=lake.root, config=None if config is None else os.fspath(config))
