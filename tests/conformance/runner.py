"""Run cases through the public API. Compatible cases share a topic, each in its own partitions."""

from __future__ import annotations

import itertools
import warnings
from typing import TYPE_CHECKING, Any

import pytest

from lakelog import Lake
from lakelog.api.operations.compaction import cleaning
from lakelog.errors import LakelogError
from tests.conformance import support
from tests.conformance.case_run import CaseRun, stringify_keys
from tests.conformance.cases import START, Case, Step
from tests.conformance.checker import Checker
from tests.conformance.script import NumberedStep, Script, build_script
from tests.conformance.topic_state import StateReader
from tests.conftest import Clock

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from lakelog import Cleaned, Topic

MAX_PARTITIONS = 120
_names = itertools.count(1)


def _get_snapshot_name(snapshot: Any) -> str:
    """Return a snapshot's name or ID."""
    return snapshot if isinstance(snapshot, str) else str(snapshot.name or snapshot.id)


def run(spark: SparkSession, root: str, cases: list[Case]) -> dict[str, list[str]]:
    """Run cases in as few topics as possible, and return the failures by case ID."""
    groups: dict[str, list[Script]] = {}
    for case in cases:
        case_script = build_script(case)
        groups.setdefault(case_script.signature, []).append(case_script)
    outcome: dict[str, list[str]] = {}
    for scripts in groups.values():
        while scripts:
            partitions, taken = 0, 0
            for case_script in scripts:
                if taken and partitions + case_script.case.partitions > MAX_PARTITIONS:
                    break
                partitions, taken = partitions + case_script.case.partitions, taken + 1
            outcome |= _run_together(spark, root, scripts[:taken])
            scripts = scripts[taken:]
    return outcome


def _run_together(spark: SparkSession, root: str, scripts: list[Script]) -> dict[str, list[str]]:
    try:
        return Group(spark, root, scripts).run()
    except (LakelogError, AssertionError) as error:
        # A shared step failed. Run each case separately to find the cause.
        if len(scripts) == 1:
            return {scripts[0].case.id: [f"unexpected error: {type(error).__name__}: {error}"]}
        results = {
            key: value for case_script in scripts for key, value in _run_together(spark, root, [case_script]).items()
        }
        if any(results.values()):
            return results
        return {key: [f"fails only in a shared topic: {type(error).__name__}: {error}"] for key in results}


class Group:
    """Cases with the same signature, which run in lockstep in one topic."""

    def __init__(self, spark: SparkSession, root: str, scripts: list[Script]) -> None:
        self.clock = Clock(START)
        self.lake = Lake(spark, root, clock=self.clock)
        self.case_runs: list[CaseRun] = []
        partitions = 0
        for case_script in scripts:
            self.case_runs.append(CaseRun(case_script, partitions))
            partitions += case_script.case.partitions
        first = scripts[0].case
        # The cases assume Kafka's default, and lakelog's own is 30 days.
        config = {"max.compaction.lag.ms": 2**63 - 1, **first.topic}
        with warnings.catch_warnings(record=True) as warned:
            warnings.simplefilter("always")
            self.topic: Topic = self.lake.create_topic(f"c{next(_names)}", partitions=partitions, settings=config)
        self.reader = StateReader(self.lake, self.topic.name)
        self.checker = Checker(self.lake, self.topic, self.reader, self._config, self._expect_error)
        self.merged: dict[str, int] = {}
        self.snapshots: dict[str, Any] = {}
        if first.warns is not None:
            settings = set(self.topic.config.warnings())
            if settings != set(first.warns) or not all(
                any(name in str(warning.message) for warning in warned) for name in first.warns
            ):
                self.case_runs[0].fail(
                    0,
                    "warnings at creation",
                    list(first.warns),
                    sorted(settings) + [str(warning.message) for warning in warned],
                )

    def run(self) -> dict[str, list[str]]:
        """Run all steps and return the failures by case ID."""
        exact = self.case_runs[0].case.exact
        for index in range(len(self.case_runs[0].script.phases)):
            phases = [(case_run, case_run.script.phases[index]) for case_run in self.case_runs]
            self._run_event(phases[0][1].event, [(case_run, phase.step) for case_run, phase in phases])
            for round_index in range(max(len(phase.rounds) for _, phase in phases)):
                rounds = [
                    (case_run, phase.rounds[round_index])
                    for case_run, phase in phases
                    if round_index < len(phase.rounds)
                ]
                self._run_appends(
                    [(case_run, case_round.append) for case_run, case_round in rounds if case_round.append]
                )
                if round_index and not exact:
                    self.topic.merge()
                if any(case_round.merge_again for _, case_round in rounds):
                    self.topic.merge()
                self.checker.run([(case_run, check) for case_run, case_round in rounds for check in case_round.checks])
        return {case_run.case.id: case_run.failures for case_run in self.case_runs}

    def _run_event(self, event: tuple[str, Any] | None, steps: list[tuple[CaseRun, NumberedStep | None]]) -> None:
        if event is None:
            return
        do, arguments = event
        if do == "now":
            self.clock.now = arguments
            return
        handlers = {
            "merge": lambda: self._merge(arguments),
            "configure": lambda: self.topic.configure(arguments["config"]),
            "rebuild": lambda: self._rebuild(arguments),
            "roll": lambda: self.topic.roll(),
            "clean": lambda: self._clean(arguments),
            "delete_records": lambda: self.topic.delete_records(
                self.case_runs[0].base + arguments.get("partition", 0), arguments.get("offset", -1)
            ),
            **self._build_snapshot_handlers(arguments),
        }
        expect = steps[0][1][1].get("expect", {}) if steps[0][1] else {}
        if "error" in expect:
            for case_run, step in steps:
                if step:
                    self._expect_error(case_run, step, handlers[do])
            return
        result = handlers[do]()
        for case_run, step in steps:
            if step and expect:
                self._check_result(case_run, step[0], do, expect, result)

    def _clean(self, arguments: dict[str, Any]) -> Cleaned:
        """Clean, and leave idle segments open if a case depends on that."""
        with pytest.MonkeyPatch.context() as patch:
            if any(case_run.case.id in support.OPEN_SEGMENT_CASES for case_run in self.case_runs):
                patch.setattr(cleaning, "is_old", lambda tail, roll_ms, now: False)
            return self.topic.clean(force=arguments.get("force", False))

    def _merge(self, arguments: dict[str, Any]) -> None:
        """Merge, and record the table version if the step has a label."""
        self.topic.merge()
        if "as" in arguments:
            self.merged[arguments["as"]] = self.topic.status().silver_version

    def _build_snapshot_handlers(self, arguments: dict[str, Any]) -> dict[str, Any]:
        """Return the handlers of snapshot steps. Cases with these steps do not share a topic."""

        def snapshot() -> Any:
            result = self.topic.snapshot(arguments.get("name"), at=self.merged.get(arguments.get("at", "")))
            for handle in ("as", "name"):
                if handle in arguments:
                    self.snapshots[arguments[handle]] = result
            return result

        def resolve(field: str) -> Any:
            return self.snapshots.get(arguments[field], arguments[field])

        return {
            "snapshot": snapshot,
            "snapshots": lambda: self.topic.snapshots(),
            "load": lambda: self.reader.load_snapshot(resolve("at")),
            "expire_snapshots": lambda: self.topic.expire_snapshots(),
            "truncate_log": lambda: self.topic.truncate(_get_snapshot_name(resolve("to"))),
            "restore": lambda: self.topic.restore(resolve("to"), log=arguments.get("log", "truncate")),
        }

    def _check_result(self, case_run: CaseRun, number: int, do: str, expect: dict[str, Any], result: Any) -> None:
        """Check the result of a topic-wide step."""
        fields: dict[str, Any] = {}
        if do == "snapshot":
            fields = {
                "ends": stringify_keys(result.ends),
                "epoch": result.epoch - support.FIRST_EPOCH,
                "created": result.created,
            }
        elif do == "snapshots":
            fields = {
                "ids": [
                    {"ends": stringify_keys(snapshot.ends), "epoch": snapshot.epoch - support.FIRST_EPOCH}
                    for snapshot in result
                ]
            }
        elif do == "load":
            for expected, actual in result.select_partitions(case_run.base, case_run.case.partitions).compare(
                "latest", expect["latest"]
            ):
                case_run.fail(number, "rows of the snapshot", expected, actual)
            return
        for name, expected in expect.items():
            if fields.get(name) != expected:
                case_run.fail(number, f"{do}: {name}", expected, fields.get(name))

    def _rebuild(self, arguments: dict[str, Any]) -> None:
        if arguments.get("config"):
            self.topic.configure(arguments["config"])
        self.topic.merge(rebuild=True)

    def _run_appends(self, appends: list[tuple[CaseRun, NumberedStep]]) -> None:
        """Combine the valid appends into one request, then run each invalid append separately."""
        valid = [(case_run, step) for case_run, step in appends if "error" not in step[1].get("expect", {})]
        if valid:
            result = self._append(
                [record for case_run, (_, step) in valid for record in self._build_records(case_run, step)],
                valid[0][1][1],
            )
            next_offsets = {partition: first for partition, (first, _) in result.offsets.items()}
            for case_run, (number, step) in valid:
                offsets = []
                for record in step["records"]:
                    partition = case_run.base + record.get("partition", 0)
                    offsets.append(next_offsets[partition])
                    next_offsets[partition] += 1
                expected = step.get("expect", {}).get("offsets")
                if expected is not None and expected != offsets:
                    case_run.fail(number, "offsets of the records", expected, offsets)
        for case_run, step in appends:
            if "error" in step[1].get("expect", {}):
                self._expect_error(
                    case_run,
                    step,
                    lambda case_run=case_run, step=step: self._append(self._build_records(case_run, step[1]), step[1]),
                )

    def _append(self, records: list[dict[str, Any]], step: Step) -> Any:
        options: dict[str, Any] = {}
        if "token" in step:
            options["token"] = step["token"]
        if "epoch" in step:
            options["epoch"] = step["epoch"] + support.FIRST_EPOCH
        return self.topic.append(records, **options)

    def _build_records(self, case_run: CaseRun, step: Step) -> list[dict[str, Any]]:
        records = []
        for raw in step["records"]:
            record = {"key": raw["key"], "value": raw["value"], "partition": case_run.base + raw.get("partition", 0)}
            record |= {name: raw[name] for name in ("timestamp", "tombstone") if name in raw}
            if "headers" in raw:
                record["headers"] = [
                    [name, None if value is None else {"hex": value}] for name, value in raw["headers"]
                ]
            if "expected" in raw:
                record["expected_offset"] = raw["expected"]
            records.append(record)
        return records

    def _expect_error(self, case_run: CaseRun, numbered: NumberedStep, action: Any) -> None:
        """Check that a step raises the expected error and changes no table or setting."""
        number, step = numbered
        expect = step["expect"]
        before, config = self.reader.versions(), self._config()
        try:
            result = action()
        except LakelogError as error:
            if error.name != expect["error"]:
                case_run.fail(number, "error", expect["error"], f"{error.name}: {error}")
            for name in ("records", "expected", "actual", "record", "duplicate_of"):
                if name in expect and getattr(error, name, "missing") != expect[name]:
                    case_run.fail(number, f"error's {name}", expect[name], getattr(error, name, "missing"))
            if "partition" in expect and getattr(error, "partition", -1) - case_run.base != expect["partition"]:
                case_run.fail(
                    number, "error's partition", expect["partition"], getattr(error, "partition", -1) - case_run.base
                )
        else:
            case_run.fail(number, "error", expect["error"], result)
        if self.reader.versions() != before:
            case_run.fail(number, "table versions after the error", before, self.reader.versions())
        if self._config() != config:
            case_run.fail(number, "configuration after the error", config, self._config())

    def _config(self) -> dict[str, Any]:
        return {setting["name"]: setting["value"] for setting in self.topic.describe().config}
