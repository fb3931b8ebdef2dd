"""Scheduled runs on a directory: each file is loaded once, each run is reported, and the status page shows them."""

from __future__ import annotations

import json
import random
import re
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from lakelog import Lake
from lakelog.cli.html.overview import read_overview
from lakelog.sources.configured import DirectorySource
from lakelog.storage.local_tables import READER_VARIABLE
from lakelog.storage.reader import SparkReader
from tests.conftest import CliResult, Clock
from tests.job.runs import rows, run
from tests.races.processes import build_environment
from tests.sources.inputs import DAY, keys, write

CYCLES, EVERY = 30, 5.0


def assert_charts(page):
    """Every run merged what it appended, so the merge lag stays at zero and has no chart. The last is of snapshots."""
    titles = re.findall(r"<figcaption>([^<]*) <span>", page)
    assert titles == ["Log end", "Table size", "Log size", "Dirty ratio", "Runs", ""]
    assert page.count("<svg") == len(titles)


@pytest.mark.long
def test_nightly_runs_and_status_page(lake: Lake, clock: Clock, cli: Callable[..., CliResult], tmp_path: Path) -> None:
    """Both engines read the same overview, and the CLI writes the page without Java."""
    topic = lake.create_topic(
        "orders",
        key="STRING",
        value="STRING",
        partitions=2,
        settings={"segment.ms": DAY, "max.snapshot.interval.ms": 2 * DAY},
    )
    source = DirectorySource(str(tmp_path / "in"), sync=False)
    for night in range(3):
        write(tmp_path / "in", f"{night}.ndjson", *(f"k{number}" for number in range(night, night + 9)))
        clock.tick(DAY)
        assert run(lake, "orders", [source]).exit_code == 0
    topic.snapshot("friday", keep="90 days", note="<b>before</b>")
    topic.commit("billing", topic.start())
    assert run(lake, "orders", [DirectorySource(str(tmp_path / "nowhere"))]).exit_code == 5

    native = Lake(None, lake.root, clock=clock)
    by_rust = read_overview(native, {"orders": native.topic("orders").status()})
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv(READER_VARIABLE, "spark")
        by_spark = read_overview(lake, {"orders": topic.status()})
    assert by_rust == by_spark
    shown = by_rust.topics[0]
    assert [run_row["outcome"] for run_row in shown.runs] == ["failed", "done", "done", "done"] and shown.unread == []
    assert {snapshot.name: snapshot.kept for snapshot in shown.snapshots} == {
        shown.snapshots[0].name: False,
        "friday": True,
    }
    assert [(reader.group, reader.behind, reader.holds) for reader in shown.readers] == [("billing", 27, True)]
    for table, points in shown.growth.items():
        assert len(points) > 3 and points[-1][1] == (
            SparkReader(lake.spark, topic.bronze if table == "log" else topic.silver).size()
        ), table

    page = tmp_path / "status.html"
    answer = cli(f"--root {lake.root} status --html {page} --engine native")
    assert (answer.code, answer.out, answer.err) == (0, f"{page}: 1 topic of {lake.root}\n", "")
    text = page.read_text()
    assert_charts(text)
    assert "&lt;b&gt;before&lt;/b&gt;" in text and "NOT_FOUND" in text
    report = json.loads(cli(f"--root {lake.root} status orders --json --html {page}").out)
    assert (report["html"], report["topics"][0]["topic"]) == (str(page), "orders")
    assert cli(f"--root {lake.root} status --html {tmp_path}/nowhere/s.html").code == 2


@pytest.mark.soak
def test_thirty_timer_cycles(lake: Lake, cli: Callable[..., CliResult], tmp_path: Path) -> None:
    """Start one process at a time, as a systemd timer does, while files arrive at random."""
    config = {"max.snapshot.interval.ms": 60_000, "segment.bytes": 4000, "min.cleanable.dirty.ratio": 0.3}
    topic = lake.create_topic("orders", key="STRING", value="STRING", partitions=2, settings=config)
    toml = tmp_path / "lakelog.toml"
    toml.write_text(
        'root = "./lake"\n[session]\nmaster = "local[2]"\nmemory = "1g"\n[topics.orders]\nsources = ["./in"]\n'
    )
    (tmp_path / "in").mkdir()
    over, written, dice = threading.Event(), dict[str, int](), random.Random(7)

    def deliver() -> None:
        while not over.is_set():
            name, count = f"{len(written):05}.ndjson", dice.randrange(1, 200)
            file = write(tmp_path / "in", f"{name}.tmp", *(f"k{dice.randrange(500)}" for _ in range(count)))
            file.rename(tmp_path / "in" / name)
            written[name] = count
            over.wait(dice.uniform(0.2, 3))

    delivering = threading.Thread(target=deliver)
    delivering.start()
    reports = []
    try:
        for cycle in range(CYCLES + 1):
            if cycle == CYCLES:
                # A final run picks up the files that arrived during the previous one.
                over.set()
                delivering.join()
            begun, report = time.monotonic(), tmp_path / f"run-{cycle}.json"
            command = [
                sys.executable,
                "-m",
                "lakelog.cli.main",
                "run",
                "orders",
                "--config",
                str(toml),
                "--json",
                "--quiet",
                "--report",
                str(report),
                "--metrics-file",
                str(tmp_path / "orders.prom"),
            ]
            process = subprocess.run(command, env=build_environment(), capture_output=True, text=True, check=False)
            assert process.returncode == 0, process.stderr
            assert len(process.stdout.splitlines()) == 1 and json.loads(process.stdout) == json.loads(
                report.read_text()
            )
            reports.append(json.loads(process.stdout))
            time.sleep(max(0.0, EVERY - (time.monotonic() - begun)))
    finally:
        over.set()
        delivering.join()
    taken = [
        name
        for report in reports
        for source in report["steps"][0]["report"]["sources"]
        for batch in source["batches"]
        for name in batch["names"]
    ]
    assert taken == sorted(written), "each file once, in the order of names"
    assert sum(report["counts"].get("appended", 0) for report in reports) == sum(written.values())
    assert [report["lease"] for report in reports] == list(range(1, CYCLES + 2))
    assert [row["run_id"] for row in rows(lake)] == [report["run"] for report in reports]
    assert topic.status().unmerged_records == 0 and topic.verify().problems == []
    assert len(set(keys(topic))) == topic.latest().count()
    page = tmp_path / "status.html"
    assert cli(f"--root {lake.root} status --html {page} --engine native").code == 0
    text = page.read_text()
    assert_charts(text)
    assert f"Showing the newest 20 of {CYCLES + 1} runs" in text
