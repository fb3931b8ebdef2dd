"""A run publishes after its audit, and only what passed it."""

from __future__ import annotations

import json

import pytest

from lakelog.job import entry
from lakelog.project.settings import load
from tests.job.runs import run
from tests.publishing.tables import create_published, put, read_published

RULE = {"type": "expect_rows_to_satisfy", "kwargs": {"name": "has_email", "expression": "email != 'bad'"}}


@pytest.mark.long
@pytest.mark.required
def test_a_failed_audit_holds_the_publish_back(lake, tmp_path):
    customers, metrics = create_published(lake), tmp_path / "metrics.prom"
    (tmp_path / "suites" / "customers").mkdir(parents=True)
    suite = {"name": "table", "expectations": [{**RULE, "description": "No bad email"}]}
    (tmp_path / "suites" / "customers" / "table.json").write_text(json.dumps(suite))
    customers.configure({"quality.suites": str(tmp_path / "suites")})

    put(customers, k1="bad", k2="b2")
    failed = run(lake, "customers", metrics=metrics)
    assert (failed.exit_code, failed.step("publish"), failed.published["state"]) == (3, None, "behind")
    assert f'lakelog_publish_lag_records{{root="{lake.root}",topic="customers"}} 2.0' in metrics.read_text()

    put(customers, k1="good")
    passed = run(lake, "customers")
    assert [step.step for step in passed.steps][-3:] == ["check", "publish", "clean"], passed.error
    assert (passed.counts["published"], passed.published["state"]) == (2, "current")
    assert read_published(customers)[:2] == [(1, "good"), (2, "b2")]


@pytest.mark.long
@pytest.mark.classic("counts jobs in the JVM")
def test_an_idle_publish_starts_no_spark_job(lake, spark):
    customers, scheduler = create_published(lake), spark._jsc.sc().dagScheduler()
    before = scheduler.numTotalJobs()
    assert customers.publish().version is None
    assert scheduler.numTotalJobs() == before


@pytest.mark.long
def test_the_job_publishes_the_topics_that_have_a_table(lake, capsys):
    customers = create_published(lake)
    customers.configure({"publish.table": False})
    assert entry.run("publish", ["--root", lake.root, "--all"]) == 0
    assert json.loads(capsys.readouterr().out)["published"] == []
    customers.configure({"publish.table": True})
    assert entry.run("publish", ["--root", lake.root, "--all"]) == 0
    assert [result["version"] for result in json.loads(capsys.readouterr().out)["published"]] == [None]


def test_a_relative_path_in_lakelog_toml_starts_at_the_file(tmp_path):
    file = tmp_path / "lakelog.toml"
    file.write_text(
        'root = "./lake"\n[topics.a.settings]\npublish.table = "./out/a"\n[topics.b.settings]\npublish.table = true'
    )
    topics = load(config=str(file)).select_topics(None)
    assert topics["a"].settings["publish.table"] == str(tmp_path / "out" / "a")
    assert topics["b"].settings["publish.table"].lower() == "true"
