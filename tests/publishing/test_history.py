"""After each publish, the history table equals the history view."""

from __future__ import annotations

import contextlib
import json

import duckdb
import pytest
from deltalake import DeltaTable

from lakelog import InvalidConfig, Lake, Refused
from lakelog.api.binding.access import get_context
from lakelog.latest import plans as merge_plans
from lakelog.latest.plans import Plan
from lakelog.metadata.published_table import locate_history, resolve
from lakelog.model import delta_types
from lakelog.model.config import TopicConfig
from lakelog.model.results import Published
from lakelog.model.targets import HISTORY
from lakelog.publishing import changes
from tests.job.catalogs import create_schema
from tests.job.runs import run
from tests.platforms.connect_server import connect_to
from tests.publishing.histories import (
    append_changes,
    assert_equals_view,
    create_plans,
    create_published_plans,
    list_periods,
    publish_changes,
    read_table,
)
from tests.publishing.tables import summarize
from tests.serverless import simulate_serverless


def test_the_setting_names_a_table_and_keeps_the_log():
    assert str(resolve(None, "/lake", "plans", "true", HISTORY)) == "/lake/plans/history"
    assert str(resolve(None, "main.sales", "plans", "true", HISTORY)) == "main.sales.plans_periods"
    assert str(resolve(None, "main.sales", "plans", "main.gold.dim_{topic}", HISTORY)) == "main.gold.dim_plans"
    assert not TopicConfig({"publish.history.table": "true"}).cleans_by("compact")
    assert TopicConfig({"publish.history.table": "false"}).cleans_by("compact")


def test_a_result_for_both_tables_survives_a_run_report():
    current = Published("plans", "/lake/plans/published", None, 4)
    history = Published("plans", "/lake/plans/history", 2, 4, inserted=1, method="incremental")
    both = Published.from_dict(json.loads(Published.combine([current, history]).to_json()))
    assert both.split() == [current, history]
    assert both.summarize() == (
        "nothing to publish; /lake/plans/published is up to date;"
        " published to /lake/plans/history, version 2: 1 inserted, 0 updated, 0 deleted"
    )


def test_the_type_of_the_bounds_converts_to_spark():
    from pyspark.sql import types

    nested = types.MapType(types.StringType(), types.ArrayType(types.LongType()))
    bounds = types.StructType().add("v0", types.TimestampNTZType()).add("v1", types.DecimalType(9, 2)).add("v2", nested)
    assert delta_types.to_spark_type(delta_types.from_json(bounds.json())) == bounds


@pytest.mark.long
@pytest.mark.parametrize("platform", ["path", "serverless catalog"])
def test_late_repeated_and_deleting_changes_rewrite_only_their_periods(lake, platform, tmp_path, monkeypatch):
    with contextlib.ExitStack() as stack:
        if platform == "path":
            plans = create_published_plans(lake)
            assert str(locate_history(get_context(plans).log)) == f"{lake.root}/plans/history"
        else:
            monkeypatch.setenv("LAKELOG_METADATA_READER", "spark")
            client = stack.enter_context(connect_to(lake.spark))
            schema = stack.enter_context(create_schema(client))
            stack.enter_context(simulate_serverless(client))
            scratch = (tmp_path / "scratch").as_uri()
            plans = create_plans(Lake(client, schema), current=True, partitions=2, scratch_directory=scratch)
            first = publish_changes(plans, (1, 1, "free"), (1, 5, "pro"), (2, 1, "free"), (3, 2, "team"))
            assert (first.inserted, first.history.inserted, first.history.table) == (3, 4, f"{schema}.plans_periods")
        added = ["_valid_from", "_valid_to", "_is_current", "_period_id"]
        assert read_table(plans).columns == ["id", "plan", "seats", "since", *added]

        # A late change, a redelivery, a delete and a new key.
        result = publish_changes(plans, (1, 3, "team"), (3, 2, "team"), (2, 4, None), (4, 6, "free")).split()[-1]
        assert summarize(result) == ("incremental", 2, 2, 0)
        assert list_periods(plans) == [
            (1, "free", 1, 3),
            (1, "team", 3, 5),
            (1, "pro", 5, None),
            (2, "free", 1, 4),
            (3, "team", 2, None),
            (4, "free", 6, None),
        ]
        assert_equals_view(plans)
        assert plans.status().history.state == "current"
        assert plans.verify().problems == []
        planned = plans.revert(plans.loads()[0].id, dry_run=True)
        assert planned.periods == {"added": 0, "changed": 2, "removed": 2}


@pytest.mark.long
@pytest.mark.classic("counts jobs in the JVM")
def test_a_current_table_is_recognized_without_a_spark_job(lake, spark):
    plans = create_published_plans(lake)
    scheduler = spark._jsc.sc().dagScheduler()
    before = scheduler.numTotalJobs()
    assert plans.publish().version is None
    assert Lake(lake.root).topic("plans").status().history.state == "current"
    assert scheduler.numTotalJobs() == before


@pytest.mark.long
def test_a_key_and_a_value_without_fields_have_periods_between_offsets(lake):
    topic = lake.create_topic("flags", key="STRING", value="STRING", settings={"publish.history.table": True})
    for value in ("on", "off"):
        topic.append([{"key": "dark mode", "value": value}])
        topic.merge()
        result = topic.publish()
    assert summarize(result) == ("incremental", 1, 1, 0)
    rows = read_table(topic).drop("_period_id").orderBy("_valid_from").collect()
    assert rows == [("dark mode", "on", 0, 1, False), ("dark mode", "off", 1, None, True)]


@pytest.mark.long
def test_duckdb_joins_facts_by_key_and_time(lake):
    periods = DeltaTable(create_published_plans(lake).root + "/plans/history").to_pyarrow_table(engine="datafusion")
    connection = duckdb.connect()
    connection.register("periods", periods)
    joined = connection.sql("""
        SELECT f.amount, p.plan
        FROM (VALUES (1, DATE '2024-01-04', 10), (1, DATE '2024-01-05', 20), (3, DATE '2024-01-01', 30))
            AS f(id, day, amount)
        LEFT JOIN periods p ON p.id = f.id AND p._valid_from <= f.day AND (f.day < p._valid_to OR p._valid_to IS NULL)
        ORDER BY f.amount
    """)
    assert joined.fetchall() == [(10, "free"), (20, "pro"), (30, None)]


@pytest.mark.long
def test_each_plan_recomputes_only_the_touched_keys(lake, monkeypatch):
    plans = create_published_plans(lake)
    # The tag hides this change from a publish, so only a recomputation of key 3 would undo it.
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("lakelog.publishing.state.keeps_live_rows", lambda commit: commit["operation"] == "UPDATE")
        lake.spark.sql(f"UPDATE {locate_history(get_context(plans).log).sql()} SET plan = 'planted' WHERE id = 3")
        with merge_plans.trace_plans() as trace:
            publish_changes(plans, (1, 7, "team"))
    monkeypatch.setattr(changes, "MAX_FILTERED_CHANGES", 0)
    with merge_plans.trace_plans() as large:
        publish_changes(plans, (1, 8, "free"))
    plans.configure({"merge.plan": "plain"})
    with merge_plans.trace_plans() as plain:
        publish_changes(plans, (1, 2, "pro"))
    assert Plan.NARROW_BY_LITERAL in trace.plans
    assert Plan.NARROW_BY_JOIN in large.plans
    assert Plan.NARROW_BY_JOIN in plain.plans and set(plain.plans) <= merge_plans.PLAIN_PLANS
    assert [period[1:] for period in list_periods(plans)] == [
        ("free", 1, 2),
        ("pro", 2, 5),
        ("pro", 5, 7),
        ("team", 7, 8),
        ("free", 8, None),
        ("free", 1, None),
        ("planted", 2, None),
    ]
    (problem,) = plans.verify().problems
    assert "history differs from the history view in 1 period" in problem
    assert summarize(plans.publish(overwrite=True)) == ("compare", 0, 1, 0)


@pytest.mark.long
def test_runs_publish_the_audited_history_and_know_when_it_is_behind(lake, tmp_path, cli):
    plans = create_published_plans(lake)
    rule = {"type": "expect_rows_to_satisfy", "kwargs": {"name": "known_plan", "expression": "plan != 'bad'"}}
    (tmp_path / "suites" / "plans").mkdir(parents=True)
    (tmp_path / "suites" / "plans" / "table.json").write_text(json.dumps({"name": "table", "expectations": [rule]}))
    plans.configure({"quality.suites": str(tmp_path / "suites")})
    before = list_periods(plans)

    bad = append_changes(plans, (2, 3, "bad"))
    failed = run(lake, "plans", metrics=tmp_path / "metrics.prom")
    assert (failed.exit_code, failed.published, failed.history["state"]) == (3, None, "behind")
    assert list_periods(plans) == before
    assert (
        f'lakelog_publish_lag_records{{root="{lake.root}",topic="plans"}} 1.0'
        in (tmp_path / "metrics.prom").read_text()
    )
    shown = cli(["--root", lake.root, "status", "plans"]).out
    assert f"the history table {lake.root}/plans/history is 1 record behind" in shown

    plans.revert(bad, publish=False)
    append_changes(plans, (2, 3, "pro"))
    passed = run(lake, "plans")
    assert (passed.counts["published"], passed.history["state"]) == (2, "current"), passed.error
    assert_equals_view(plans)

    plans.configure({"quality.suites": None})
    assert run(lake, "plans").step("publish").outcome == "nothing"
    plans.configure({"history.columns": "seats"})
    assert Lake(lake.root).topic("plans").status().history.state == "behind"
    assert run(lake, "plans").step("publish").outcome == "done"
    assert list_periods(plans) == [(1, "pro", 1, None), (2, "pro", 1, None), (3, "team", 2, None)]


@pytest.mark.long
def test_columns_and_settings_can_change(lake):
    plans = create_published_plans(lake)
    table_id = DeltaTable(f"{lake.root}/plans/history").metadata().id
    plans.configure(value="plan STRING, seats BIGINT, since DATE, region STRING")
    plans.append([{"id": 2, "plan": "pro", "seats": 2**40, "since": "2024-01-09", "region": "eu"}])
    plans.merge()
    plans.publish()
    assert_equals_view(plans)

    plans.configure({"history.names": "_valid_from=start_at,_period_id=plan_key"})
    plans.publish()
    assert_equals_view(plans)
    assert {"start_at", "plan_key"} <= set(read_table(plans).columns)

    # Without an ordering column, the bounds are offsets.
    described = plans.configure({"compaction.strategy": "offset"})
    assert "ids" in described.warnings["publish.history.table"]
    plans.merge(rebuild=True)
    plans.publish()
    assert_equals_view(plans)
    assert dict(read_table(plans).dtypes)["start_at"] == "bigint"
    assert DeltaTable(f"{lake.root}/plans/history").metadata().id == table_id


@pytest.mark.long
@pytest.mark.required
def test_it_can_be_added_later_and_leaves_out_unpublished_columns(lake, tmp_path):
    plans = create_published_plans(
        lake, current=True, history=False, history_keep=True, publish_exclude_columns="seats"
    )
    shared = str(tmp_path / "dim_plans")
    with pytest.raises(InvalidConfig, match="both name"):
        plans.configure({"publish.table": shared, "publish.history.table": shared})
    with pytest.raises(InvalidConfig, match="publish.history.table=true"):
        plans.configure({"publish.history.table": f"{lake.root}/plans/published"})

    plans.configure({"publish.history.table": shared})
    assert plans.status().history.state == "unpublished"
    result = plans.publish()
    assert (result.version, summarize(result.history)) == (None, ("rewrite", 4, 0, 0))
    assert "seats" not in read_table(plans).columns

    plans.configure({"publish.history.table": True, "publish.table": shared})
    with pytest.raises(Refused, match="is the history table of the topic plans"):
        plans.publish(overwrite=True)


@pytest.mark.long
def test_dated_dumps_give_periods_with_an_open_end_and_a_revert_removes_one(lake, tmp_path):
    dumps = tmp_path / "dumps"
    dumps.mkdir()
    (dumps / "plans-2024-01-01.csv").write_text("id,plan\n1,free\n2,team\n")
    settings = {"publish.table": False, "history.open.end": "9999-12-31"}
    config = lake.init("plans", dumps, key_columns="id", order_by="none", sync=True, history=True, settings=settings)
    lake.run(config)
    (dumps / "plans-2024-01-03.csv").write_text("id,plan\n1,wrong\n2,team\n")
    (dumps / "plans-2024-01-05.csv").write_text("id,plan\n1,pro\n2,team\n")
    lake.run(config)
    plans = lake.topic("plans")
    assert list_periods(plans) == [(1, "free", 1, 3), (1, "wrong", 3, 5), (1, "pro", 5, 31), (2, "team", 1, 31)]
    planned = plans.revert("plans-2024-01-03.csv", dry_run=True)
    assert (planned.changed, planned.periods) == (0, {"added": 0, "changed": 1, "removed": 1})
    plans.revert("plans-2024-01-03.csv", publish=True)
    assert list_periods(plans) == [(1, "free", 1, 5), (1, "pro", 5, 31), (2, "team", 1, 31)]


@pytest.mark.long
def test_the_preview_of_a_revert_counts_the_periods_that_later_dumps_keep(lake, tmp_path, cli):
    plans = lake.create_topic("plans", key="id INT", value="plan STRING", settings={"history.time": True})
    plans.configure({"publish.history.table": True})
    for number, lines in {1: "1,a 2,a 3,a 4,a 5,a", 3: "1,b 2,a 5,a", 5: "1,b 2,a 4,a 5,a"}.items():
        path = tmp_path / f"plans-2024-01-0{number}.csv"
        path.write_text("\n".join(["id,plan", *lines.split(), ""]))
        lake.clock.tick(1000)
        plans.sync(str(path), confirm=True)
    plans.merge()
    plans.publish()
    shown = cli(["--root", lake.root, "revert", "plans", "plans-2024-01-03.csv", "--dry-run"]).out
    assert "periods of the history: 1 to add, 3 to change, 2 to remove" in shown
    assert summarize(plans.revert("plans-2024-01-03.csv", publish=True).published) == ("compare", 1, 3, 2)
