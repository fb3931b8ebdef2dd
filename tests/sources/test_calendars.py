"""Old dates are the same with and without Spark, whichever calendar the session prefers."""

import datetime

import pytest

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.storage.statement import override_conf
from tests.sources.test_native_files import write

DAYS = [datetime.date(1, 1, 1), datetime.date(1500, 3, 1)]
LEGACY = {f"spark.sql.parquet.datetimeRebaseModeIn{side}": "LEGACY" for side in ("Read", "Write")}


@pytest.mark.long
def test_a_legacy_session_shifts_only_the_dates_that_spark_would(lake, spark, tmp_path):
    topic = lake.create_topic("t", key="id INT", value="day DATE")
    native = Lake(lake.root).topic("t")
    native.append([{"id": number, "day": day} for number, day in enumerate(DAYS)])
    source = write(tmp_path / "in", "a.parquet", id=[2], day=DAYS[:1])
    with override_conf(spark, LEGACY):
        source.append(get_context(topic))
        topic.merge()
    # The file has no mark of its calendar, so the session's setting applies to it.
    assert [row["day"] for row in native.latest().toArrow().sort_by("id").to_pylist()] == [
        *DAYS,
        datetime.date(1, 1, 3),
    ]
