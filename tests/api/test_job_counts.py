"""The number of Spark jobs that each operation starts, with the settings of `local_session`."""

import pytest

from lakelog.storage.local_tables import READER_VARIABLE
from lakelog.storage.statement import override_conf

USER_SETTINGS = {"spark.sql.adaptive.enabled": "true", "spark.sql.shuffle.partitions": "2"}
BUDGETS = {
    "auto": {"append": 4, "merge": 16, "snapshot": 8, "status": 0, "clean": 25, "restore": 45},
    # Two thirds of what release 13ed25d starts.
    "spark": {"snapshot": 9, "status": 10, "restore": 84},
}


@pytest.mark.classic("counts jobs in the JVM")
@pytest.mark.parametrize("reader", ["auto", "spark"])
@pytest.mark.long
def test_operations_stay_within_their_job_budgets(spark, lake, reader, monkeypatch):
    scheduler, jobs = spark._jsc.sc().dagScheduler(), {}

    def count_jobs(name, operation):
        with override_conf(spark, USER_SETTINGS), monkeypatch.context() as patch:
            patch.setenv(READER_VARIABLE, reader)
            before = scheduler.numTotalJobs()
            result = operation()
            jobs[name] = scheduler.numTotalJobs() - before
        return result

    def batch(first):
        return spark.range(first, first + 1000).selectExpr("string(id) AS key", f"{first} AS value")

    topic = lake.create_topic("counts", key="STRING", value="INT")
    topic.append(batch(0))
    topic.snapshot("first")
    assert count_jobs("append", lambda: topic.append(batch(500))).records == 1000
    merged = count_jobs("merge", topic.merge)
    assert (merged.inserted, merged.updated) == (500, 500)
    assert count_jobs("snapshot", lambda: topic.snapshot("second")).ends == {0: 2000}
    assert count_jobs("status", topic.status).live == 1500
    topic.append(batch(1000))
    topic.merge()
    assert count_jobs("restore", lambda: topic.restore("second")).leaving == {0: (2000, 3000)}
    assert count_jobs("clean", lambda: topic.clean(force=True)).records == 500
    status = topic.status()
    assert (status.records, status.live, status.epoch) == (1500, 1500, 1)
    print(jobs)
    assert {name: jobs[name] for name, budget in BUDGETS[reader].items() if jobs[name] > budget} == {}
