"""A run costs what its changes cost: no step of it handles more rows for a larger table."""

import os

import pyarrow
import pytest
from pyarrow import parquet

from lakelog.model import topic_defaults
from lakelog.model.config import ALL_VECTORS
from lakelog.run import steps
from tests.scale.growth import find_growth, require_listed

pytestmark = [pytest.mark.long, pytest.mark.classic("Spark Connect has no stage metrics")]
ROWS = 4000
DAY_MS = 86_400_000
# The first load's segment closes after a week, and the next run could clean it.
DAYS = (1, 8, 9)
UPDATES = 40
INSERTS = 10
DELETES = 2
SETTINGS = dict(topic_defaults.INIT)


def deliver(folder, day, keys, deleted=()):
    columns = {"id": list(keys), "rev": [day] * len(keys), "_tombstone": [key in deleted for key in keys]}
    path = folder / f"{day:02}.parquet"
    parquet.write_table(pyarrow.table(columns), path)
    os.utime(path, (1e9 + day, 1e9 + day))


@pytest.mark.parametrize("settings", [pytest.param(ALL_VECTORS, id="vectors"), pytest.param({}, id="init")])
def test_no_step_of_a_run_grows_with_the_table(spark, tmp_path, monkeypatch, settings):
    def play(bed):
        def measure(name, step):
            def measured(*arguments):
                with bed.measure(name):
                    return step(*arguments)

            return measured

        inbox = bed.folder / "in"
        inbox.mkdir()
        topic = {"key": "id BIGINT", "value": "rev BIGINT", "order_by": "rev", "sources": [str(inbox)]}
        config = {"topics": {"t": {**topic, "settings": {**SETTINGS, **settings}}}}
        bed.lake.apply(config)
        deliver(inbox, 0, range(bed.rows))
        bed.lake.run(config)
        expected = dict.fromkeys(range(bed.rows), 0)
        start = bed.clock.now
        with monkeypatch.context() as patch:
            for name, step in steps.STEPS.items():
                patch.setitem(steps.STEPS, name, measure(name, step))
            for number, day in enumerate(DAYS):
                end = bed.rows + number * INSERTS
                keys = range(end - UPDATES, end + INSERTS)
                deliver(inbox, day, keys, deleted=keys[:DELETES])
                expected |= dict.fromkeys(keys, day)
                for key in keys[:DELETES]:
                    del expected[key]
                bed.clock.now = start + day * DAY_MS
                (run,) = bed.lake.run(config)
                done = {step.step for step in run.steps if step.outcome == "done"}
                assert done >= {"append", "merge", "publish", "maintain"}
        published = bed.spark.read.format("delta").load(f"{bed.lake.root}/t/published")
        assert dict(published.select("id", "rev").collect()) == expected

    require_listed(find_growth(spark, tmp_path, monkeypatch, play, ROWS))
