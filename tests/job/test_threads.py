"""Topics that run in threads leave the process and its session as they found them, and stop with the caller."""

import _thread
import logging
import threading
import warnings
from pathlib import Path

import pytest

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.lake import notebook
from lakelog.quality import engine, library
from lakelog.run import engines, steps
from lakelog.run.engines import Engines
from lakelog.run.preparation import RunOptions
from lakelog.run.steps import StepResult
from lakelog.storage import own_session
from lakelog.storage.statement import override_conf
from tests.quality.folders import stock, write
from tests.tables import unpack_lake


def test_no_step_starts_after_a_notebook_is_interrupted(tmp_path, monkeypatch):
    unpack_lake(Path(__file__).parent.parent / "data" / "upgraded-8a4dbb1.tar.gz", tmp_path)
    config = tmp_path / "lakelog.toml"
    config.write_text("[topics.orders]\n[topics.prices]\n[topics.shop]\n")
    both_merge = threading.Barrier(2, action=_thread.interrupt_main, timeout=30)
    has_returned = threading.Event()
    threads = []
    published = []

    def merge(work, progress):
        threads.append(threading.current_thread())
        both_merge.wait()
        has_returned.wait(30)
        return StepResult("nothing")

    for name in list(steps.STEPS):
        monkeypatch.setitem(steps.STEPS, name, lambda work, progress: StepResult("nothing"))
    monkeypatch.setitem(steps.STEPS, "merge", merge)
    monkeypatch.setitem(steps.STEPS, "publish", lambda work, progress: published.append(work.reader.name))
    monkeypatch.setattr(engines, "SHUTDOWN_TIMEOUT_SECONDS", 0)

    with pytest.raises(KeyboardInterrupt):
        notebook.run(
            Lake(str(tmp_path / "lake")), config, RunOptions(parallel=2, root=str(tmp_path / "lake")), stop=None
        )
    has_returned.set()
    for thread in threads:
        thread.join(30)

    assert (len(threads), published) == (2, [])


def test_overlapping_checks_restore_the_warning_filters_and_log_levels(monkeypatch):
    logger = logging.getLogger(library.NOISY_LOGGERS[0])
    before = list(warnings.filters), logger.level
    second = threading.Thread(target=engine.validate_checks, args=(["second"],))
    second_is_inside = threading.Event()
    first_has_ended = threading.Event()

    def overlap(checks):
        if checks == ["first"]:
            second.start()
            second_is_inside.wait(0.2)
        else:
            second_is_inside.set()
            first_has_ended.wait(30)

    monkeypatch.setattr(engine, "_build_expectations", overlap)
    engine.validate_checks(["first"])
    first_has_ended.set()
    second.join(30)

    assert (warnings.filters, logger.level) == before


@pytest.mark.long
@pytest.mark.classic("Spark Connect has an active session for each thread")
def test_threads_neither_keep_a_temporary_setting_nor_displace_the_active_session(spark, lake):
    shared = Engines.of(get_context(lake))
    shared.parallel = 2
    seen = []

    def work(own, item):
        clone = own.start_spark().spark
        clone.createDataFrame([], "id INT")
        seen.append(clone.conf.get("lakelog.test.setting", None))

    with own_session.open_scope(), override_conf(lake.spark, {"lakelog.test.setting": "temporary"}):
        shared.for_each("ab", work)

    assert seen == [None, None]
    assert type(spark).active() is spark


@pytest.mark.long
def test_each_thread_has_a_session_of_its_own(lake):
    shared = Engines.of(get_context(lake))
    both_work = threading.Barrier(2, timeout=60)
    sessions = set()
    shared.begin_run(2)
    shared.for_each("ab", lambda own, item: (sessions.add(own.start_spark().spark), both_work.wait()))
    assert len(sessions - {lake.spark}) == 2


@pytest.mark.long
def test_topics_that_are_audited_at_once_get_their_own_verdicts(lake, tmp_path):
    config = tmp_path / "lakelog.toml"
    config.write_text("[topics.low]\n[topics.high]\n")
    for name, value, limit in (("low", 1, 5), ("high", 10, 50)):
        rule = stock("expect_column_max_to_be_between", column="value", min_value=value, max_value=limit)
        suites = write(tmp_path / "suites", name, table=[rule])
        topic = lake.create_topic(name, key="INT", value="INT", settings={"quality.suites": suites})
        topic.append([{"key": 1, "value": value}])

    reports = lake.run(config, parallel=2)

    checks = [step for report in reports for step in report.steps if step.step == "check"]
    assert [step.report["outcome"] for step in checks] == ["passed", "passed"]
