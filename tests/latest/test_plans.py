"""The choice among plans, the fallback to a plain one, and the self-test's duty to take them all."""

import ast
from pathlib import Path
from types import SimpleNamespace

import pytest
from pyspark.errors import AnalysisException

import lakelog
from lakelog import Conflict, Lake, NotReady
from lakelog.api.binding.access import get_context
from lakelog.job.commands.self_test_plans import ROUNDS
from lakelog.latest import plans
from lakelog.latest.plans import Plan, Written
from lakelog.model.warning import record_warnings
from lakelog.publishing import changes
from lakelog.storage import session_conf, tables
from tests.printed import run_printed
from tests.table_sizes import set_table_size

UNSUPPORTED = "[DELTA_UNSUPPORTED_EXPRESSION_CHECK_CONSTRAINT] Found get in a CHECK constraint."
COMMITS = {"tables.replace", "tables.merge", "tables.overwrite", "replace_on.replace_matches"}
# Each function that commits rows for a merge, a publish or a revert, with the plans that reach it.
STATEMENTS = {
    "latest/small_merge.py:commit": {Plan.OVERWRITE_SMALL},
    "latest/upsert.py:_replace": {Plan.FIRST_LOAD, Plan.OVERWRITE_RANGE, Plan.REPLACE_OFFSETS},
    "latest/upsert.py:commit_by_keys": {Plan.REPLACE_KEYS},
    "latest/upsert.py:commit_by_merge": {Plan.MERGE, Plan.MERGE_FILTERED},
    "publishing/writing.py:_fill": {Plan.PUBLISH_FILL},
    "publishing/writing.py:_run_merge": {Plan.PUBLISH_SMALL, Plan.PUBLISH_MERGE, Plan.PUBLISH_FILTERED},
    "recovery/revert/changes.py:_commit_by_offsets": {Plan.REVERT_OFFSETS},
    "recovery/revert/changes.py:_commit_by_merge": {Plan.REVERT_MERGE},
}
# These have one plain statement each, which does not depend on the size of the table.
WITHOUT_CHOICE = {
    "latest/erasure/erased.py:delete_erased",
    "latest/rebuild.py:_commit_table",
    "latest/rebuild.py:_delete_control_rows",
    "latest/upsert.py:write_progress",
    "publishing/rewrite.py:rewrite",
    "publishing/writing.py:_delete_duplicates",
}


def fake_log(plan="auto"):
    return SimpleNamespace(name="t", spark=None, config=SimpleNamespace(text={"merge.plan": plan}.get))


@pytest.fixture
def settings(monkeypatch):
    """The settings of a session that does not exist."""
    values = {}
    monkeypatch.setattr(session_conf, "read", lambda spark, name: values.get(name))
    return values


def test_the_self_test_forces_every_plan():
    assert {plan for one in ROUNDS for plan in one.plans} == set(Plan)


def test_every_commit_statement_has_a_plan():
    """A new statement needs a `Plan`, and so a round of the self-test."""
    root = Path(lakelog.__file__).parent
    found = {
        f"{path.relative_to(root)}:{function.name}"
        for package in ("latest", "publishing", "recovery/revert")
        for path in (root / package).rglob("*.py")
        for function in ast.walk(ast.parse(path.read_text(encoding="utf-8")))
        if isinstance(function, ast.FunctionDef)
        and any(isinstance(node, ast.Call) and ast.unparse(node.func) in COMMITS for node in ast.walk(function))
    }
    assert found == {*STATEMENTS, *WITHOUT_CHOICE}


def test_plain_rules_out_the_cheaper_plans_even_if_forced(settings):
    with plans.force_plans(set(Plan)):
        assert {plan for plan in Plan if plans.choose(fake_log("plain"), plan)} == plans.PLAIN_PLANS
    assert plans.PLAIN_PLANS.isdisjoint(plans.LARGE_LITERAL_PLANS)


@pytest.mark.parametrize(
    ("name", "value", "is_native"),
    [
        ("spark.plugins", "com.example.Metrics,org.apache.spark.CometPlugin", True),
        ("spark.plugins", "org.apache.gluten.GlutenPlugin", True),
        ("spark.databricks.photon.enabled", "true", True),
        ("spark.databricks.photon.enabled", "false", False),
        ("spark.databricks.clusterUsageTags.runtimeEngine", "PHOTON", True),
        ("spark.databricks.clusterUsageTags.runtimeEngine", "STANDARD", False),
        ("spark.sql.extensions", "io.delta.sql.DeltaSparkSessionExtension", False),
    ],
)
def test_a_native_engine_gets_no_large_literal(settings, name, value, is_native):
    settings[name] = value
    avoided = {plan for plan in Plan if not plans.choose(fake_log(), plan)}
    assert avoided == (plans.LARGE_LITERAL_PLANS if is_native else set())


@pytest.mark.parametrize(("value", "is_native"), [("TRUE", True), ("true", True), ("FALSE", False), ("", False)])
def test_serverless_compute_has_a_native_engine(settings, monkeypatch, value, is_native):
    monkeypatch.setenv("IS_SERVERLESS", value)
    avoided = {plan for plan in Plan if not plans.choose(fake_log(), plan)}
    assert avoided == (plans.LARGE_LITERAL_PLANS if is_native else set())


def run_failing_step(error, *, history=(), is_plain_failing=False):
    """Run a step whose cheaper plan raises an error, on a table at version 3. Return the plans and warnings."""
    log = fake_log()
    commits = [{"version": version, "operation": name} for version, name in enumerate(["WRITE", *history], 3)]

    def step():
        if plans.choose(log, Plan.REPLACE_OFFSETS) or is_plain_failing:
            raise error
        plans.record(Plan.MERGE)

    warnings = []
    with pytest.MonkeyPatch.context() as patch, record_warnings(warnings), plans.trace_plans() as trace:
        patch.setattr(tables, "read_history", lambda spark, table, limit: commits[::-1])
        try:
            plans.run_with_fallback(log, step, writes=Written("latest", 3))
        except Exception as raised:
            assert raised is error
    return trace.plans, warnings


def translate(original):
    error = NotReady("The catalog does not allow it.")
    error.__cause__ = original
    return error


@pytest.mark.parametrize("history", [(), ("SET TBLPROPERTIES", "ADD COLUMNS")])
@pytest.mark.parametrize(
    "error",
    [
        AnalysisException(UNSUPPORTED),
        AnalysisException("[UNRESOLVED_ROUTINE] Cannot resolve routine `getbit`."),
        translate(AnalysisException("[UC_COMMAND_NOT_SUPPORTED] No.")),
    ],
)
def test_a_rejected_statement_is_repeated_plainly(settings, error, history):
    taken, (warning,) = run_failing_step(error, history=history)
    assert taken == [Plan.REPLACE_OFFSETS, Plan.MERGE]
    assert "does not support the replaceWhere by offsets" in warning and "merge.plan" in warning


@pytest.mark.parametrize(
    ("error", "history"),
    [
        (AnalysisException(UNSUPPORTED), ("WRITE",)),
        (AnalysisException(UNSUPPORTED), ("MERGE", "SET TBLPROPERTIES")),
        (RuntimeError("[DELTA_POST_COMMIT_HOOK_FAILED] Caused by [UNSUPPORTED_FEATURE]"), ()),
        (ConnectionError("The connection was lost."), ()),
        (Conflict("Another writer committed first."), ()),
    ],
)
def test_an_error_that_may_follow_a_commit_never_falls_back(settings, error, history):
    assert run_failing_step(error, history=history) == ([Plan.REPLACE_OFFSETS], [])


def test_an_error_of_both_plans_is_not_blamed_on_the_cheaper(settings):
    assert run_failing_step(AnalysisException(UNSUPPORTED), is_plain_failing=True) == ([Plan.REPLACE_OFFSETS], [])


@pytest.fixture
def published(lake):
    """A published topic with deletion vectors, and a writer that needs no Spark."""
    config = {"publish.table": True, "deletion.vectors": True, "publish.deletion.vectors": True}
    topic = lake.create_topic("t", key="id INT", value="rev INT", order_by="rev", settings=config)
    writer = Lake(lake.root, clock=lake.clock).topic("t")
    writer.append([{"id": key, "rev": 1} for key in (1, 2, 3)])
    topic.merge()
    topic.publish()
    return topic, writer


def read_published(topic):
    return dict(topic.spark.read.format("delta").load(f"{get_context(topic).log.root}/t/published").collect())


@pytest.mark.long
def test_steps_that_delta_rejects_fall_back_and_the_advice_works(published, cli, monkeypatch):
    topic, writer = published
    set_table_size(monkeypatch, "large")
    # Delta really rejects the first of these in a replaceWhere, and Spark has no such function as the second.
    monkeypatch.setattr("lakelog.latest.upsert.build_offset_filter", lambda *_: "unix_millis(merged_at) > 0")
    monkeypatch.setattr("lakelog.recovery.revert.changes.build_offset_filter", lambda *_: "no_such_function(offset)")
    monkeypatch.setattr(changes, "build_bitmap_filter", lambda column, numbers: f"no_such_function({column})")
    wrong = writer.append([{"id": 1, "rev": 2}, {"id": 4, "rev": 1}])

    with plans.trace_plans() as trace:
        merged = cli(["--root", get_context(topic).log.root, "merge", "t"])
        topic.publish()
        assert read_published(topic) == {1: 2, 2: 1, 3: 1, 4: 1}
        topic.revert(wrong, publish=False)
    rejected = [plan for fallback in trace.fallbacks for plan in fallback.plans]
    assert rejected == [Plan.REPLACE_OFFSETS, Plan.PUBLISH_FILTERED, Plan.REVERT_OFFSETS]
    assert "DELTA_UNSUPPORTED_EXPRESSION_CHECK_CONSTRAINT" in merged.err

    run_printed(cli, merged.err, "configure")
    topic.refresh()
    writer.append([{"id": 2, "rev": 2}])
    with plans.trace_plans() as trace:
        topic.merge()
        topic.publish()
    assert read_published(topic) == {1: 1, 2: 2, 3: 1}
    assert set(trace.plans) <= plans.PLAIN_PLANS and not trace.fallbacks


@pytest.mark.long
def test_a_row_count_is_no_proof_of_a_commit(published, monkeypatch):
    topic, _ = published
    run_merge = tables._run_merge
    monkeypatch.setattr(tables, "_run_merge", lambda *arguments, **options: run_merge(*arguments, **options) or True)
    nothing = topic.spark.range(1)
    assert tables.merge(nothing, topic.silver, on="t.offset = s.id + 99", clauses="WHEN MATCHED THEN DELETE") is None
