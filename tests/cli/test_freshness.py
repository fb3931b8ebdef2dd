"""``status``, its page and the metrics say how far a topic is behind."""

import json
from dataclasses import replace

import pytest

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.cli.console.status import describe_state, format_backlog, format_unpublished
from lakelog.model.config import TopicConfig
from lakelog.model.results import PublishedStatus, TopicStatus
from lakelog.run.reporting.freshness import Freshness, read_freshness
from lakelog.run.reporting.report_files import format_metrics
from lakelog.sources.configured import DirectorySource
from lakelog.sources.kafka.watch import translate_options
from tests.job.idle_lakes import unpack
from tests.job.lazy_runs import deliver
from tests.job.test_metrics import RUN

STATUS = TopicStatus("t", "offset", 0, 0, 0, 0, 0, None, 0, 0, 0, [], {})
BACKLOG = [{"source": "kafka://broker/t", "unit": "message", "count": 11_482}]


@pytest.fixture
def folder(tmp_path, monkeypatch, cli):
    """A lake whose topic ``prices`` has just been run."""
    monkeypatch.chdir(unpack(tmp_path))
    assert cli("run prices").code == 0
    return tmp_path


def test_status_starts_with_the_last_success_and_the_backlog(folder, cli):
    deliver(folder / "in", "1.ndjson", "a")
    deliver(folder / "in", "2.ndjson", "b")
    result = cli("status prices")
    header, _, row, *details = result.out.splitlines()
    assert header.split()[:4] == ["topic", "last", "success", "backlog"]
    assert " s ago " in row and " 2 files " in row and row.endswith("load due")
    assert details[1] == f"prices: the source {folder}/in has 2 files to load."
    assert result.err == ""


def test_failed_run_keeps_the_last_success(folder, cli):
    (folder / "in").rmdir()
    cli("run prices")
    (entry,) = json.loads(cli("status prices --json").out)["topics"]
    assert entry["state"] == "run failed"
    assert entry["freshness"]["last_success_at"] is not None
    assert "there is no such directory" in entry["freshness"]["last_error"]


def test_recorded_backlog_is_shown_without_the_configuration(folder):
    lake = Lake(folder / "lake")
    freshness = read_freshness(get_context(lake), [get_context(lake.topic("prices"))], {})["prices"]
    measured_at = freshness.last_success_at.isoformat()
    assert freshness.backlog == [{"source": f"{folder}/in", "unit": "file", "count": 0, "measured_at": measured_at}]


@pytest.mark.parametrize(
    ("topic", "later_ms", "is_stale"), [("prices", 0, False), ("prices", 3_600_001, True), ("shop", 0, True)]
)
def test_limit_makes_a_topic_stale(folder, monkeypatch, topic, later_ms, is_stale):
    number = TopicConfig.number
    monkeypatch.setattr(
        TopicConfig, "number", lambda self, name: 3_600_000 if "staleness" in name else number(self, name)
    )
    now = Lake(folder / "lake").clock()
    lake = Lake(folder / "lake", clock=lambda: now + later_ms)
    assert read_freshness(get_context(lake), [get_context(lake.topic(topic))], {})[topic].stale == is_stale


@pytest.mark.parametrize(
    ("freshness", "state"),
    [
        (Freshness("done"), "ok"),
        (Freshness("done", backlog=BACKLOG), "load due"),
        (Freshness("done", backlog=BACKLOG, running=True), "loading"),
        (Freshness("done", backlog=BACKLOG, running=True, stale=True), "stale"),
        (Freshness("killed", stale=True), "run killed"),
        (Freshness("interrupted"), "run interrupted"),
    ],
)
def test_states(freshness, state):
    assert describe_state(STATUS, freshness) == state


def test_old_backlog_of_a_source_that_was_not_asked_is_marked(folder):
    now = Lake(folder / "lake").clock()
    lake = Lake(folder / "lake", clock=lambda: now + 3_600_000)
    cells = [
        format_backlog(
            read_freshness(get_context(lake), [get_context(lake.topic("prices"))], {"prices": sources})["prices"]
        )
        for sources in ([], [DirectorySource(str(folder / "in"))])
    ]
    assert cells == ["0 at last run", "0"]


@pytest.mark.parametrize(("records", "text"), [(1200, "1,200 for 90 s"), (0, "changes for 90 s")])
def test_published_lag(records, text):
    assert format_unpublished(PublishedStatus("p", "behind", 1, 1, records, 90_000)) == text


def test_page_shows_the_state_first_and_loads_above_charts(folder, cli):
    deliver(folder / "in", "1.ndjson", "a")
    assert cli("status prices --html page.html").code == 0
    page = (folder / "page.html").read_text()
    marks = ['<span class="badge due">load due</span>', ">1 file<", "<h3>Loads</h3>", "<figure>"]
    positions = [page.index(mark) for mark in marks]
    assert positions == sorted(positions)


def test_metrics_have_the_backlog_and_keep_the_limit():
    metrics = format_metrics(replace(RUN, backlog=BACKLOG, max_staleness_ms=60_000))
    assert 'lakelog_source_backlog{root="/lake",source="kafka://broker/t",topic="t",unit="message"} 11482.0' in metrics
    unstarted = replace(RUN, outcome="failed", steps=[])
    assert 'lakelog_max_staleness_seconds{root="/lake",topic="t"} 60.0' in format_metrics(unstarted, metrics)


def test_kafka_options_are_translated_or_left_to_spark():
    login = 'org.apache.kafka.common.security.scram.ScramLoginModule required username="u" password="p";'
    options = {"kafka.sasl.mechanism": "SCRAM-SHA-512", "kafka.sasl.jaas.config": login, "kafka.fetch.min.bytes": "9"}
    assert translate_options(options) == {"sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "u", "sasl.password": "p"}
    assert translate_options({**options, "kafka.ssl.truststore.location": "/trust.p12"}) is None
