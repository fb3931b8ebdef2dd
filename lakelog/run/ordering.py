"""Apply `model.dependencies` to the topics of one run: find the chained topics, and the state of each lookup."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import Any

from lakelog.errors import LakelogError, TopicNotFound
from lakelog.metadata.published_table import list_published
from lakelog.model import dependencies
from lakelog.model.dependencies import HAS_FAILED, IS_MISSING, IS_PAUSED, IS_RUNNING, IS_WAITING
from lakelog.model.names import TableRef
from lakelog.model.results import Run
from lakelog.publishing import target
from lakelog.run.engines import Engines
from lakelog.run.leases import lease, runs_table
from lakelog.run.run import RunRequest
from lakelog.sources.protocol import Source
from lakelog.storage.reader import open_table


def judge_report(report: Mapping[str, Any]) -> str | None:
    """Return why the run in a report has not brought its topic up to date, or None if it has."""
    if error := report.get("error"):
        is_elsewhere = error["error"] in (lease.RUN_IN_PROGRESS, lease.LEASE_LOST)
        return IS_RUNNING if is_elsewhere else HAS_FAILED
    if report.get("pause"):
        return IS_PAUSED
    return IS_WAITING if report.get("waiting_for") else None


def judge_lease(held: lease.Lease | None, now: int) -> str | None:
    """Do what `judge_report` does for the last lease of a topic that is not paused. A killed run has failed."""
    if held is None:
        return None
    if held.is_live(now):
        return IS_RUNNING
    return judge_report({**held.report, "pause": None}) if held.ended else HAS_FAILED


class RunOrder:
    """The order of a run's topics.

    Args:
        held: The topics whose leases the run holds. Only their published tables are looked up.
        resting: The last report of each topic that a continuous run leaves out until its retry.
    """

    def __init__(
        self, engines: Engines, requests: Sequence[RunRequest], held: Collection[str], resting: Mapping[str, Run]
    ) -> None:
        self._engines = engines
        self._requests = {request.name: request for request in requests}
        self._resting = resting
        has_tables = any(source.delta_table for request in requests for source in request.sources)
        self._published = _locate_published(engines, held) if has_tables else []
        chains = {
            request.name: [name for source in request.sources for name in self._list_publishers(source)]
            for request in requests
        }
        after = {request.name: request.after for request in requests}
        self._dependencies = dependencies.add_chains(list(self._requests), after, chains)

    def list_stages(self) -> list[list[RunRequest]]:
        """Return the runs in groups, each of which has to end before the next starts.

        A topic with lookups gets only the input that it has now. Anything later may refer to rows that arrive after
        its lookups have been loaded.
        """
        stages = dependencies.split_into_stages(list(self._requests), self._dependencies)
        return [[self._pin(self._requests[name]) for name in stage] for stage in stages]

    def find_wait(self, request: RunRequest, reports: Mapping[str, Run]) -> dict[str, str]:
        """Return the lookups for which a topic's sources must wait, with the reasons, given the ``reports`` so far."""
        if not (request.after and request.sources):
            return {}
        lookups = dependencies.list_lookups(request.after, self._dependencies)
        return dependencies.select_causes({name: self._judge(name, reports) for name in lookups})

    def _list_publishers(self, source: Source) -> list[str]:
        table = source.delta_table
        return [name for name, published in self._published if table and target.is_same(table, published)]

    def _pin(self, request: RunRequest) -> RunRequest:
        if not request.after:
            return request
        sources = list(request.sources)
        for index, source in enumerate(sources):
            # A chained source is about to get its input. The topic's own run reports why a source cannot be read.
            if not self._list_publishers(source):
                with contextlib.suppress(Exception):
                    sources[index] = source.pin(lambda: self._engines.start_spark().spark)
        return replace(request, sources=sources)

    def _judge(self, name: str, reports: Mapping[str, Run]) -> str | None:
        if report := reports.get(name) or self._resting.get(name):
            return judge_report(report.to_dict())
        try:
            stored = self._read_state(name)
        except TopicNotFound:
            return IS_MISSING
        except LakelogError:
            return HAS_FAILED
        # A topic of this run that has no report yet did not get its lease.
        return IS_RUNNING if name in self._requests else stored

    def _read_state(self, name: str) -> str | None:
        """Judge a topic by what the lake has stored about it."""
        lake = self._engines.cheapest
        if self._engines.open_topic(name).pause is not None:
            return IS_PAUSED
        table = open_table(lake.session, runs_table.get_runs_table(lake.root))
        return judge_lease(lease.read_latest(table, [name]).get(name), lake.clock())


def _locate_published(engines: Engines, names: Collection[str]) -> list[tuple[str, TableRef]]:
    tables = []
    for name in names:
        # The topic's own run reports why it cannot be opened.
        with contextlib.suppress(LakelogError):
            tables += [(name, table) for _, table in list_published(engines.open_topic(name).log)]
    return tables
