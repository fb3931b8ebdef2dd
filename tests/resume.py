"""A pytest plugin that runs any selection of tests in pieces: ``pytest -m long --resume=FILE --budget=MINUTES``.

FILE gets a line of JSON as each test ends, so a killed run loses only the tests in progress. pytest's ``--stepwise``
stops at the first failure, and ``--last-failed`` does not know which tests have yet to run.
"""

import json
import random
import subprocess
import time
from collections import Counter
from datetime import timedelta
from pathlib import Path

import pytest

from tests.changes import count_changed_lines
from tests.deadline import Deadline
from tests.tiers import guards_promise

# A test has the worst outcome of its setup, call and teardown.
OUTCOMES = ("failed", "skipped", "passed")
# How long a sample with a limit waits for the tests that are in progress when its budget ends.
GRACE_MINUTES = 2


def pytest_addoption(parser):
    group = parser.getgroup("resume", "running tests in pieces")
    group.addoption("--resume", metavar="FILE", help="Record results in FILE, and leave out the tests that it has.")
    group.addoption("--budget", metavar="MINUTES", type=float, help="Start no test after this time. 0 only reports.")
    group.addoption("--limit", metavar="MINUTES", type=float, help="Abandon the tests in progress after this time.")
    group.addoption("--repeat", choices=["failed", "skipped"], help="Run only the tests with this result in FILE.")
    group.addoption("--sample", metavar="SEED", help="Shuffle the files, and pass if the tests that fit the budget do.")
    group.addoption("--since", metavar="COMMIT", help="Start the sample with the packages that changed since COMMIT.")


def pytest_configure(config):
    if config.option.since and not config.option.sample:
        raise pytest.UsageError("--since needs --sample=SEED.")
    if config.option.resume:
        config.pluginmanager.register(Journal(config))
    elif config.option.budget is not None or config.option.limit or config.option.repeat or config.option.sample:
        raise pytest.UsageError("--budget, --limit, --repeat and --sample need --resume=FILE.")


class Journal:
    """With xdist, the workers select tests and watch the time, and the main process records and reports."""

    def __init__(self, config):
        self.options = config.option
        self.file = config.invocation_params.dir / Path(config.option.resume).expanduser()
        self.is_worker = hasattr(config, "workerinput")
        self.selected = None
        self.phases = {}
        self.results = {}
        if self.is_worker:
            self.start = config.workerinput["journal"]
            return
        if self.options.limit:
            if not self.options.numprocesses:
                raise pytest.UsageError("--limit needs worker processes, such as -n 2.")
            config.pluginmanager.register(Deadline(self.must_abandon))
        self.file.parent.mkdir(parents=True, exist_ok=True)
        self.file.touch()
        self.results = {result["test"]: result for result in map(json.loads, self.file.read_text().splitlines())}
        # A worker that replaces a crashed one must select the same tests as the others did.
        self.start = {"time": time.time(), "outcomes": {test: item["outcome"] for test, item in self.results.items()}}
        since = self.options.since
        try:
            self.start["changes"] = dict(count_changed_lines(config.rootpath, since)) if since else {}
        except subprocess.CalledProcessError as error:
            raise pytest.UsageError(f"--since={since}: {error.stderr}") from error

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node):
        node.workerinput["journal"] = self.start

    @pytest.hookimpl(optionalhook=True)
    def pytest_xdist_node_collection_finished(self, ids):
        # A worker reports the exact selection when it ends, but an abandoned one does not.
        self.selected = list(dict.fromkeys([*self.results, *ids]))

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node):
        self.selected = getattr(node, "workeroutput", {}).get("selected", self.selected)

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, config, items):
        self.selected = [item.nodeid for item in items]
        if self.is_worker:
            config.workeroutput["selected"] = self.selected
        config.hook.pytest_deselected(items=[item for item in items if not self.is_due(item)])
        items[:] = filter(self.is_due, items)
        if self.options.sample:
            # A file's tests stay together, because they share fixtures.
            items.sort(key=lambda item: self.draw_place(item.nodeid.partition("::")[0]))

    def draw_place(self, file):
        """Shuffle the files, promises first and then changed code. More changed lines make an early place likelier."""
        lines = sum(count for prefix, count in self.start["changes"].items() if file.startswith(prefix))
        return not guards_promise(file), not lines, random.Random(self.options.sample + file).expovariate(lines or 1)

    def is_due(self, item):
        return self.options.budget != 0 and self.start["outcomes"].get(item.nodeid) == self.options.repeat

    def is_required(self, test):
        return bool(self.options.sample) and guards_promise(test)

    def list_missing_promises(self):
        return [test for test in self.selected or () if test not in self.results and self.is_required(test)]

    def has_passed(self, minutes, grace=0):
        return bool(minutes) and time.time() > self.start["time"] + 60 * (minutes + grace)

    def is_time_up(self):
        return self.has_passed(self.options.budget) or self.has_passed(self.options.limit)

    def must_abandon(self):
        """Return whether to stop the tests in progress. In a sample, only promises get all the time up to the limit."""
        if self.has_passed(self.options.limit):
            return True
        is_overdue = self.options.sample and self.selected and self.has_passed(self.options.budget, GRACE_MINUTES)
        return bool(is_overdue) and not self.list_missing_promises()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item, nextitem):
        result = yield
        if nextitem and self.is_time_up() and not self.is_required(nextitem.nodeid):
            item.session.shouldstop = "the time budget is used up"
        return result

    def pytest_runtest_logreport(self, report):
        if self.is_worker:
            return
        self.phases.setdefault(report.nodeid, []).append(report)
        if report.when in ("setup", "call"):
            return
        phases = self.phases.pop(report.nodeid)
        worst = min(phases, key=lambda phase: OUTCOMES.index(phase.outcome))
        result = {
            "test": report.nodeid,
            "outcome": worst.outcome,
            "seconds": round(sum(phase.duration for phase in phases), 2),
            "reason": worst.longrepr[2] if isinstance(worst.longrepr, tuple) else worst.longreprtext,
        }
        self.results[report.nodeid] = result
        with self.file.open("a") as stream:
            stream.write(json.dumps(result) + "\n")

    def list_results(self, *outcomes):
        results = [self.results[test] for test in self.selected or () if test in self.results]
        return [result for result in results if result["outcome"] in outcomes]

    def count_remaining(self):
        return len(self.selected) - len(self.list_results(*OUTCOMES))

    def pytest_sessionfinish(self, session, exitstatus):
        """Exit with 2 while tests remain, and then with 1 if any of them has failed, in whichever piece."""
        if self.is_worker or not self.selected or exitstatus == pytest.ExitCode.INTERNAL_ERROR:
            return
        if self.count_remaining() and not (self.options.sample and self.is_time_up()):
            session.exitstatus = pytest.ExitCode.INTERRUPTED
        elif self.list_results("failed") or session.testsfailed:
            session.exitstatus = pytest.ExitCode.TESTS_FAILED
        else:
            session.exitstatus = pytest.ExitCode.OK

    def pytest_terminal_summary(self, terminalreporter):
        if not self.selected:
            return
        terminalreporter.section(f"all pieces in {self.file}")
        for reason, count in Counter(result["reason"] for result in self.list_results("skipped")).items():
            terminalreporter.line(f"SKIPPED [{count}] {reason.removeprefix('Skipped: ')}")
        for result in self.list_results("failed"):
            terminalreporter.line(f"FAILED {result['test']}")
        for test in self.list_missing_promises():
            terminalreporter.line(f"NOT RUN, although it guards a promise: {test}")
        counts = ", ".join(f"{len(self.list_results(outcome))} {outcome}" for outcome in OUTCOMES)
        duration = timedelta(seconds=round(sum(result["seconds"] for result in self.list_results(*OUTCOMES))))
        terminalreporter.line(f"{counts}, {self.count_remaining()} to go; the tests took {duration} in total")
