"""The Spark jobs, tasks and round trips of a stock session, over Spark Connect and in a catalog."""

import math

import pytest

from benchmarks.remote import Orders, serve
from lakelog.storage import commit_cache
from lakelog.storage.commits import LAST_COMMIT

SET_BY_DELTA = (LAST_COMMIT, "spark.sql.parquet.fieldId.read.enabled", "spark.sql.parquet.fieldId.write.enabled")
BUDGETS = {
    "first load": {"jobs": 66, "tasks": 216},
    "changes": {"jobs": 45, "tasks": 170, "round_trips": 200},
    "nothing new": {"jobs": 9, "tasks": 33, "round_trips": 60},
    "restore": {"jobs": 85, "round_trips": 300},
}


@pytest.mark.long
@pytest.mark.classic("counts jobs in the JVM")
def test_runs_stay_within_their_budgets_and_leave_the_session_as_it_was(spark, tmp_path, monkeypatch):
    monkeypatch.setattr(commit_cache, "TRUST_SECONDS", math.inf)
    costs = {}

    def measure(case, work):
        def work_and_compare_settings(client):
            before = client.conf.getAll
            work(client)
            assert {name: value for name, value in client.conf.getAll.items() if name not in SET_BY_DELTA} == before

        costs[case] = server.measure(work_and_compare_settings)

    with serve(spark) as server:
        orders = Orders(server, tmp_path)
        measure("first load", orders.run)
        server.measure(orders.run)
        orders.deliver()
        measure("changes", orders.run)
        measure("nothing new", orders.run)
        assert orders.report.is_idle
        measure("restore", orders.restore)
        with server.connect() as client:
            assert orders.read_versions(client) == orders.versions
            assert set(orders.read_versions(client, "orders").values()) == {0}
            client.sql(f"DROP SCHEMA {orders.schema} CASCADE")

    print(costs)
    exceeded = {
        (case, name): getattr(costs[case], name)
        for case, budget in BUDGETS.items()
        for name, limit in budget.items()
        if getattr(costs[case], name) > limit
    }
    assert exceeded == {}
