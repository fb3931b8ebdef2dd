"""Maintenance with nothing to do starts next to no work, also under Spark's default settings."""

import pytest

from lakelog.api.binding.access import get_context
from lakelog.api.operations.snapshots import maintain_topic
from lakelog.maintenance.hidden_rows import may_have_hidden_rows
from lakelog.storage import history, own_session, tables
from tests.publishing.tables import create_published, put
from tests.scale.metrics import record_stages
from tests.sessions import create_session

CREATE = ("CREATE TABLE", {}, {})
FILL = ("WRITE", {"mode": "Overwrite", "partitionBy": "[]"}, {"numFiles": "1"})
REWRITE = ("MERGE", {}, {"numTargetDeletionVectorsAdded": "0"})
HIDE = ("MERGE", {}, {"numTargetDeletionVectorsAdded": "1"})
PURGE = ("REORG", {"predicate": "[]"}, {})


def build_history(*commits, first=0):
    rows = [
        {"version": version, "readVersion": version - 1, "operation": name}
        | {"operationParameters": parameters, "operationMetrics": metrics}
        for version, (name, parameters, metrics) in enumerate(commits, first)
    ]
    return rows[::-1]


@pytest.mark.parametrize(
    ("commits", "expected"),
    [
        (build_history(CREATE, FILL, REWRITE, ("VACUUM END", None, None)), False),
        (build_history(CREATE, FILL, HIDE, REWRITE), True),
        (build_history(CREATE, FILL, HIDE, PURGE, REWRITE), False),
        (build_history(CREATE, FILL, HIDE, ("REORG", {"predicate": '["day = 1"]'}, {})), True),
        (build_history(CREATE, ("WRITE", {"mode": "Overwrite", "predicate": "offset > 1"}, {})), True),
        (build_history(CREATE, ("RESTORE", {}, {})), True),
        (build_history(("CLONE", {}, {})), True),
        (build_history(REWRITE, first=7), True),
    ],
)
def test_recent_commits_can_rule_out_hidden_rows(commits, expected):
    assert may_have_hidden_rows(commits, is_clustered=False) == expected


def test_a_purge_proves_nothing_beside_another_commit_or_in_a_clustered_table():
    commits = build_history(CREATE, HIDE, PURGE)
    assert may_have_hidden_rows(commits, is_clustered=True)
    commits[0]["readVersion"] = 0
    assert may_have_hidden_rows(commits, is_clustered=False)


@pytest.mark.long
@pytest.mark.classic("counts stages in the JVM")
def test_a_tiny_topic_needs_no_job_and_a_vacuum_few_tasks(lake, spark):
    customers = create_published(lake)
    put(customers, k1="a2", k2=None)
    customers.publish()
    # After an append without Spark, Delta first has to replay the log.
    tables.read_detail(spark, customers.bronze)
    with record_stages(spark.sparkContext) as stages, own_session.run_operation(spark):
        assert maintain_topic(get_context(customers), is_vacuum_due=False).files == {}
    assert list(stages) == []

    session = create_session(spark)
    session.conf.set("spark.sql.shuffle.partitions", "200")
    with record_stages(spark.sparkContext) as stages, own_session.run_operation(session):
        history.vacuum(own_session.resolve(session), customers.silver)
    assert 0 < sum(map(len, stages.values())) < 100
