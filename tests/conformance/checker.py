"""Run the read-only steps of cases: expect, read and fetch."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from tests.conformance import support
from tests.conformance.case_run import CaseRun, stringify_keys
from tests.conformance.cases import Step
from tests.conformance.script import NumberedStep
from tests.conformance.topic_state import StateReader, TopicState, collect_log

if TYPE_CHECKING:
    from lakelog import Lake, Topic


@dataclass
class Checker:
    """The read-only checks of the cases that share a topic.

    Attributes:
        lake: The topic's lake.
        topic: The shared topic.
        reader: Captures the topic's state.
        config: Returns the topic's settings.
        expect_error: Runs a step that must raise an error.
    """

    lake: Lake
    topic: Topic
    reader: StateReader
    config: Callable[[], dict[str, Any]]
    expect_error: Callable[[CaseRun, NumberedStep, Callable[[], Any]], None]

    def run(self, checks: list[tuple[CaseRun, NumberedStep]]) -> None:
        """Run read-only steps and record any mismatch on its case."""
        if not checks:
            return
        names = {name for _, (_, step) in checks if step["do"] == "expect" for name in step}
        state = self.reader.capture(names) if names else None
        count_steps: dict[str, list[tuple[CaseRun, NumberedStep]]] = {}
        for case_run, (number, step) in checks:
            if step["do"] == "read":
                self._read(case_run, number, step)
            elif step["do"] == "fetch":
                self._fetch(case_run, number, step)
            elif state is not None:
                self._expect(case_run, number, step, state)
                if "counts" in step:
                    count_steps.setdefault(case_run.case.id, []).append((case_run, (number, step)))
        # Cases with the same signature check the same counts at the same points.
        for steps in zip(*count_steps.values(), strict=True):
            self._check_counts(list(steps))

    def _check_counts(self, steps: list[tuple[CaseRun, NumberedStep]]) -> None:
        """Compare the topic's counts with the sums that its cases expect.

        Raises:
            AssertionError: A sum over several cases differs. The runner then repeats each case in its own topic.
        """
        actual = self.lake.topic(self.topic.name).status().counts
        case_run, (number, first_step) = steps[0]
        for name in first_step["counts"]:
            expected = sum(step["counts"][name] for _, (_, step) in steps)
            if actual.get(name) != expected:
                if len(steps) > 1:
                    raise AssertionError(f"count {name}: expected a total of {expected}, got {actual.get(name)}")
                case_run.fail(number, f"count {name}", expected, actual.get(name))

    def _expect(self, case_run: CaseRun, number: int, step: Step, state: TopicState) -> None:
        case_state = state.select_partitions(case_run.base, case_run.case.partitions)
        for name, expectation in step.items():
            if name not in support.EXPECT_FIELDS or name == "counts":
                continue
            if name == "config":
                actual = {setting: value for setting, value in self.config().items() if setting in expectation}
                if actual != expectation:
                    case_run.fail(number, name, expectation, actual)
                continue
            for expected, actual in case_state.compare(name, expectation):
                case_run.fail(number, name, expected, actual)

    def _fetch(self, case_run: CaseRun, number: int, step: Step) -> None:
        partition = case_run.base + step.get("partition", 0)
        expect = step.get("expect", {})

        def fetch() -> Any:
            return self.topic.fetch(partition, step["offset"], step["epoch"] + support.FIRST_EPOCH)

        if "error" in expect:
            return self.expect_error(case_run, (number, step), fetch)
        result = fetch()
        actual = {
            "answer": result.answer,
            "offset": result.offset,
            "ends": None if result.ends is None else stringify_keys(result.ends),
        }
        actual["epoch"] = None if result.epoch is None else result.epoch - support.FIRST_EPOCH
        for name, expected in expect.items():
            if actual[name] != expected:
                case_run.fail(number, f"fetch: {name}", expected, actual[name])
        return None

    def _read(self, case_run: CaseRun, number: int, step: Step) -> None:
        partition = case_run.base + step.get("partition", 0)
        expect = step.get("expect", {})

        def read() -> Any:
            return collect_log(self.topic.read(partition=partition, offset=step["offset"], limit=step.get("limit")))

        if "error" in expect:
            self.expect_error(case_run, (number, step), read)
            return
        rows = read()
        if "offsets" in expect and [row["offset"] for row in rows] != expect["offsets"]:
            case_run.fail(number, "offsets read", expect["offsets"], [row["offset"] for row in rows])
        for expected, actual in zip(expect.get("records", []), rows, strict=False):
            fields = {name: actual[name] for name in expected if name != "partition"}
            if fields != {name: value for name, value in expected.items() if name != "partition"}:
                case_run.fail(number, "record read", expected, fields)
