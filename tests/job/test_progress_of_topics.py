"""The progress of a run of several topics, with steps that stand in for the real ones and need no Spark."""

import json
import re
import threading
from pathlib import Path

import pytest

from lakelog.errors import InvalidRequest
from lakelog.job import entry
from lakelog.run import steps
from lakelog.run.steps import StepResult
from lakelog.storage import activity
from tests.job.test_progress import on_a_terminal
from tests.tables import unpack_lake

TOPICS = ["orders", "prices", "shop"]
SOURCE = {"source": "in", "kind": "file", "files": 1, "records": 2, "batches": [], "skipped": {}, "waiting": {}}
RUN_ALL = """
import sys, time
from lakelog.cli.main import main
from lakelog.run import steps
from tests.job.test_progress_of_topics import build_steps
steps.STEPS.update(build_steps(lambda topic: time.sleep(1)))
sys.stdout = open(sys.argv[1], "w")
sys.exit(main(["run", "--all", "--parallel", "2"]))
"""


def build_steps(merge):
    """Return steps of which two print a line. Between these two, ``merge`` is called with the topic's name."""

    def run_merge(work, progress):
        merge(work.reader.name)
        return StepResult("nothing")

    return {
        **dict.fromkeys(steps.STEPS, lambda work, progress: StepResult("nothing")),
        "append": lambda work, progress: StepResult("done", {"sources": [SOURCE]}),
        "merge": run_merge,
        "snapshot": lambda work, progress: StepResult("done", {"id": "0@2"}),
    }


def list_steps(text):
    return re.findall(r"(\w+): (append|merge|snapshot): ", text)


def expect_steps(topics):
    return [(topic, step) for topic in topics for step in ("append", "snapshot")]


@pytest.fixture
def set_merge(tmp_path, monkeypatch):
    """Configure three topics, and return a function that sets what their merge does."""
    unpack_lake(Path(__file__).parent.parent / "data" / "upgraded-8a4dbb1.tar.gz", tmp_path)
    (tmp_path / "lakelog.toml").write_text('root = "./lake"\n' + "".join(f"[topics.{name}]\n" for name in TOPICS))
    monkeypatch.chdir(tmp_path)

    def set_steps(merge):
        for name, step in build_steps(merge).items():
            monkeypatch.setitem(steps.STEPS, name, step)

    return set_steps


@pytest.mark.parametrize("fails", [False, True])
def test_lines_keep_their_order_when_the_first_topic_ends_last(set_merge, cli, fails):
    last_has_started = threading.Event()

    def merge(topic):
        if topic == "shop":
            last_has_started.set()
        if topic == "orders":
            assert last_has_started.wait(30)
            if fails:
                raise InvalidRequest("No key.")

    set_merge(merge)
    result = cli("run --all --parallel 2")

    first = [("orders", "append"), ("orders", "merge" if fails else "snapshot")]
    assert list_steps(result.out) == first + expect_steps(TOPICS[1:])
    assert result.code == (2 if fails else 0)
    assert "topics done" not in result.err, "a quick run prints no progress"


@pytest.mark.parametrize("parallel", [1, 2])
def test_a_topic_that_cannot_start_loses_no_lines_of_the_others(set_merge, cli, tmp_path, parallel):
    config = tmp_path / "lakelog.toml"
    config.write_text(config.read_text().replace("[topics.orders]", "[topics.missing]\n[topics.orders]"))
    set_merge(lambda topic: None)

    result = cli(f"run --all --parallel {parallel}")

    assert (result.code, list_steps(result.out)) == (5, expect_steps(TOPICS))


@pytest.mark.parametrize("parallel", ["1", "2"])
@pytest.mark.parametrize("program", ["cli", "job"])
def test_a_log_gets_the_running_steps_and_the_number_of_topics_left(
    set_merge, cli, capsys, monkeypatch, program, parallel
):
    expected = re.compile(r"(?m)^2 of 3 topics done, 1 left, after \d+ s; shop: merging$")
    is_printed = threading.Event()
    print_progress = activity.print_progress

    def print_and_tell(line):
        print_progress(line)
        if expected.match(line):
            is_printed.set()

    monkeypatch.setattr(activity, "LINE_SECONDS", 0.01)
    monkeypatch.setattr(activity, "print_progress", print_and_tell)
    set_merge(lambda topic: topic != "shop" or is_printed.wait(30))

    if program == "cli":
        result = cli(["run", "--all", "--json", "--parallel", parallel])
    else:
        assert entry.run("run", ["--all", "--parallel", parallel]) == 0
        result = capsys.readouterr()

    assert expected.search(result.err)
    assert [run["topic"] for run in json.loads(result.out)["runs"]] == TOPICS


def test_quiet_run_prints_no_progress(set_merge, cli, monkeypatch):
    monkeypatch.setattr(activity, "LINE_SECONDS", 0.001)
    set_merge(lambda topic: None)

    result = cli("run --all --quiet --parallel 2")

    assert (result.code, result.out, result.err) == (0, "", "")


def test_terminal_shows_the_running_topics_and_leaves_a_redirected_output_alone(set_merge, tmp_path):
    shown = on_a_terminal(RUN_ALL, "out.txt")

    for text in ("0 of 3 topics done, 3 left", "orders: merging", "prices: merging", "2 of 3 topics done, 1 left"):
        assert text in shown
    assert list_steps(shown) == []
    assert list_steps((tmp_path / "out.txt").read_text()) == expect_steps(TOPICS)
