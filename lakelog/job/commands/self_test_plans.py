"""The part of the self-test that takes every plan of a merge, a publish and a revert.

A table's size normally decides the plan, and a few rows would only ever take the smallest. Each round therefore forces
its plans. It checks that they were taken, that both tables have the right rows, and that the commit's guard fails.
"""

from __future__ import annotations

import contextlib
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from lakelog.api.base_lake import BaseLake
from lakelog.api.binding.access import get_context
from lakelog.job.commands.self_test_steps import (
    BY_REVISION,
    VALUE_TYPE,
    Skipped,
    Step,
    build_default_config,
    build_record,
    expect,
    expect_rows,
)
from lakelog.latest import plans
from lakelog.latest.merge import MergeOptions, StaleMerge, commit_merge, plan_merge
from lakelog.latest.plans import Plan
from lakelog.log import guard
from lakelog.metadata.tail import read_log_end
from lakelog.model.config import ALL_VECTORS
from lakelog.model.names import TableRef
from lakelog.model.results import Appended
from lakelog.publishing.target import DEFAULT_NAME
from lakelog.storage import own_session, replace_on, tables
from lakelog.storage.commits import create_commit_tag
from lakelog.storage.lost_executors import repeat_if_lost

if TYPE_CHECKING:
    from lakelog.api.topic import Topic

UPDATED_KEY = 1
LATE_KEY = 2
# Each load inserts the key with this number plus its revision, and deletes that of the load before.
PASSING_KEYS = 100


class Round(NamedTuple):
    """One change to a scratch topic, and its publish.

    Attributes:
        plans: The plans to force. The round is skipped where the first of them is never taken.
        needs_vectors: Whether only a table with deletion vectors takes that plan.
        reverts: Whether the change is a revert of the last load, and not another load.
    """

    name: str
    plans: tuple[Plan, ...]
    needs_vectors: bool = False
    reverts: bool = False


ROUNDS = (
    Round("first load", (Plan.FIRST_LOAD, Plan.RANK_REPEATED_KEYS, Plan.PUBLISH_FILL)),
    Round("small", (Plan.PUBLISH_SMALL, Plan.COMPARE_IN_ONE_TASK, Plan.OVERWRITE_SMALL)),
    Round("offsets", (Plan.REPLACE_OFFSETS, Plan.NARROW_BY_LITERAL)),
    Round("keys", (Plan.REPLACE_KEYS,), needs_vectors=True),
    Round("key range", (Plan.OVERWRITE_RANGE, Plan.RANK_BY_SHUFFLE)),
    Round("filters", (Plan.MERGE_FILTERED, Plan.PUBLISH_FILTERED), needs_vectors=True),
    Round("plain", (Plan.MERGE, Plan.COMPARE_BY_JOINS, Plan.NARROW_BY_JOIN, Plan.PUBLISH_MERGE)),
    Round("undo", (Plan.TRACE_RESTORE, Plan.REVERT_OFFSETS), reverts=True),
    Round("plain undo", (Plan.REVERT_MERGE, Plan.COMPARE_ALL), reverts=True),
)


class Load(NamedTuple):
    """An append, and the live rows before it."""

    appended: Appended
    rows_before: dict[int, str]


class PlanTest:
    """The rounds for one scratch topic, whose two tables both have deletion vectors or both lack them."""

    topic: Topic

    def __init__(self, lake: BaseLake, name: str, *, has_vectors: bool) -> None:
        self.lake = lake
        self.name = name
        self.has_vectors = has_vectors
        self.published = TableRef.of(lake.root, name, DEFAULT_NAME)
        self.is_started = False
        self.loads: list[Load] = []
        # The live rows that both tables must have.
        self.rows: dict[int, str] = {}

    def list_steps(self, prerequisite: str) -> list[Step]:
        """List the steps in order. The first needs ``prerequisite``, and the others need the first."""
        suffix = " DV" if self.has_vectors else ""
        first, *others = (one for one in ROUNDS if self.has_vectors or not one.needs_vectors)
        loaded = first.name + suffix
        steps = [Step(loaded, partial(self.start, first), prerequisite)]
        steps += [Step(one.name + suffix, partial(self.play, one), loaded) for one in others]
        # The log never has deletion vectors.
        return steps if self.has_vectors else [*steps, Step("log guard", self.check_log_guard, loaded)]

    def start(self, first: Round) -> str:
        """Create the topic, and play its first round. With two partitions, each publish also scans for shared keys."""
        config = build_default_config() | BY_REVISION | dict.fromkeys(ALL_VECTORS, self.has_vectors)
        self.is_started = True
        self.topic = self.lake.create_topic(
            self.name, key="id BIGINT", value=VALUE_TYPE, partitions=2, settings=config | {"publish.table": True}
        )
        return self.play(first)

    def play(self, current: Round) -> str:
        """Change the topic and publish it under a round's plans, and check both tables."""
        with own_session.run_operation(self.lake.spark):
            forced = [plan for plan in current.plans if self._is_used(plan)]
            if current.plans[0] not in forced:
                raise Skipped(f"the {current.plans[0].value} is not used here")
            with plans.force_plans(forced), plans.trace_plans() as trace:
                if current.reverts:
                    self._revert()
                else:
                    self._append()
                    repeat_if_lost(self.name, lambda _: self._merge_twice())
                self.topic.publish()
            expect_rows(self.topic.latest(), self.rows)
            expect_rows(tables.read(self.topic.spark, self.published), self.rows)
        if not trace.fallbacks:
            expect([plan.value for plan in forced if plan not in trace.plans], [])
        return ", ".join(plan.value for plan in dict.fromkeys(trace.plans))

    def check_log_guard(self) -> str:
        """Insert a record at a log end that another append has overtaken."""
        with own_session.run_operation(self.lake.spark):
            log = get_context(self.topic).log
            outdated = read_log_end(log)
            self.topic.append([build_record(LATE_KEY, "late", 0)])
            version = tables.read_latest_version(log.spark, log.table)
            record = tables.read(log.spark, log.table).filter("control IS NULL").limit(1)
            committed = guard.insert(
                log, record, outdated.tails, None, now=self.lake.clock(), count=1, user_metadata=create_commit_tag(None)
            )
            expect((committed, tables.read_latest_version(log.spark, log.table)), (None, version))
        return "an append at an outdated log end failed and wrote nothing"

    def _is_used(self, plan: Plan) -> bool:
        log = get_context(self.topic).log
        return plans.is_allowed(log, plan) and (plan is not Plan.REPLACE_KEYS or replace_on.is_supported(log.spark))

    def _append(self) -> None:
        """Append an update, a late record, a new key and a delete."""
        revision = len(self.loads) + 1
        name = f"revision {revision}"
        new_key = PASSING_KEYS + revision
        records = [
            *([] if self.loads else [build_record(LATE_KEY, "first")]),
            build_record(UPDATED_KEY, name, revision),
            build_record(LATE_KEY, "late", 0),
            build_record(new_key, name, revision),
            build_record(new_key - 1, name, revision) | {"tombstone": True},
        ]
        self.loads.append(Load(self.topic.append(records), self.rows))
        self.rows = {UPDATED_KEY: name, LATE_KEY: "first", new_key: name}

    def _merge_twice(self) -> None:
        """Commit a merge, and then once more as a slower writer would, which the guard must stop."""
        log = get_context(self.topic).log
        merge = plan_merge(log, MergeOptions(), now=self.lake.clock(), known=None)
        with plans.trace_plans() as trace:
            commit_merge(log, merge)
        version = tables.read_latest_version(log.spark, log.silver)
        try:
            # After a commit there is no fallback, so ask for the plain plan that has just been used.
            with plans.force_plans(()) if trace.fallbacks else contextlib.nullcontext():
                commit_merge(log, merge)
        except StaleMerge:
            expect(tables.read_latest_version(log.spark, log.silver), version)
        else:
            raise AssertionError("the guard let an outdated merge commit.")

    def _revert(self) -> None:
        if len(self.loads) < 2:
            raise Skipped("no earlier step left a load to take out")
        load = self.loads.pop()
        self.topic.revert(load.appended, publish=False)
        self.rows = load.rows_before
