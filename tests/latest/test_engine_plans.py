"""A small topic's rows if ``merge.plan=plain``, a native engine or a change data feed rules out its usual plan."""

import pytest

from lakelog import Lake
from lakelog.latest import plans
from lakelog.latest.plans import Plan
from lakelog.model.config import ALL_VECTORS
from lakelog.storage import engines, table_properties
from tests.publishing.tables import get_name

pytestmark = pytest.mark.long

# Each load has revisions by key, negative for a delete. Key 0 is stored with a NULL field.
LOADS = {
    "first": {0: 1, 1: 1, 2: 2, 3: 1},
    "changes": {0: 2, 1: -2, 2: 1, 4: 1},
    "only late": {1: 1, 2: 1},
    "only new": {5: 1},
}
FINAL_ROWS = [(0, 2), (2, 2), (3, 1), (4, 1), (5, 1)]


def play(lake, config, *, has_feed=False):
    """Merge the loads, check the rows, and return the plans of each merge."""
    config = {"silver.buckets": 2, "publish.table": True, **config}
    topic = lake.create_topic("t", key="shop STRING, id INT", value="rev INT", order_by="rev", settings=config)
    if has_feed:
        table_properties.change(lake.spark, topic.silver, {"delta.enableChangeDataFeed": "true"})
    writer = Lake(lake.root, clock=lake.clock).topic("t")
    taken = {}
    for name, revisions in LOADS.items():
        writer.append(
            [
                {"key": {"shop": "a" if key else None, "id": key}, "value": {"rev": abs(rev)}, "tombstone": rev < 0}
                for key, rev in revisions.items()
            ]
        )
        with plans.trace_plans() as trace:
            topic.merge()
        assert not trace.fallbacks
        taken[name] = trace.plans
        if name == "first":
            topic.publish()
    topic.publish()
    assert sorted(topic.latest().select("id", "rev").collect()) == FINAL_ROWS
    assert sorted(lake.spark.table(get_name(topic)).select("id", "rev").collect()) == FINAL_ROWS
    return taken


@pytest.mark.parametrize(("has_vectors", "statement"), [(False, Plan.OVERWRITE_RANGE), (True, Plan.REPLACE_KEYS)])
def test_a_native_engine_commits_a_comparison_in_one_task_without_a_literal(lake, monkeypatch, has_vectors, statement):
    monkeypatch.setattr(engines, "is_native", lambda spark: True)
    taken = play(lake, dict.fromkeys(ALL_VECTORS, has_vectors))
    assert taken["changes"] == [Plan.COMPARE_IN_ONE_TASK, statement]


@pytest.mark.parametrize(
    ("setting", "comparison"), [("plain", Plan.COMPARE_BY_JOINS), ("auto", Plan.COMPARE_IN_ONE_TASK)]
)
def test_a_change_data_feed_gets_a_merge_after_either_comparison(lake, setting, comparison):
    """The second load makes a sort due, which the feed would show as a delete and an insert of every row."""
    taken = play(lake, {"merge.plan": setting}, has_feed=True)
    assert taken["first"] == [comparison, Plan.FIRST_LOAD]
    assert [taken[name] for name in list(LOADS)[1:]] == [[comparison, Plan.MERGE]] * 3
