"""The trials that releases 0.8.0, 0.9.0 and 0.10.0 started can switch, if they do what the old job does.

See write_release_8613c0c6.py for their history.
"""

from pathlib import Path

import pytest

from lakelog import GateFailed
from tests.adoption.shop import read_rows, read_version
from tests.compatibility.upgrading import open_upgraded
from tests.compatibility.write_release_5fa898eb import NOW
from tests.compatibility.write_release_8613c0c6 import PRODUCTION, SCHEMA, adopt, merge_by_hand, send
from tests.tables import unpack_lake

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")]

DATA = Path(__file__).parent.parent / "data"
ARCHIVES = {
    "0.8.0": DATA / "release-8613c0c6.tar.gz",
    "0.9.0": DATA / "release-97cc68f5-trials.tar.gz",
    "0.10.0": DATA / "release-8d7f0c85.tar.gz",
}
# An hour after the archive's last run, and before any maintenance is due.
UPGRADED_AT = NOW + 3_600_000
MASKED = "***@example.com"


@pytest.fixture(params=ARCHIVES)
def lake(request, spark, tmp_path):
    unpack_lake(ARCHIVES[request.param], tmp_path)
    spark.sql(f"CREATE SCHEMA {SCHEMA} LOCATION '{tmp_path / 'tables'}'")
    # The folder _lakelog holds only lock files.
    for table in (tmp_path / "tables").glob("[a-z]*"):
        spark.sql(f"CREATE TABLE {SCHEMA}.{table.name} USING delta LOCATION '{table}'")
    yield open_upgraded(spark, SCHEMA, clock=lambda: UPGRADED_AT)
    spark.sql(f"DROP SCHEMA {SCHEMA} CASCADE")


def test_only_the_trial_with_the_old_jobs_function_switches(spark, lake):
    merge_by_hand(send(spark, (7, 70, 1, "I")))
    send(spark, (5, 52, 2, "U"))
    before = read_rows(spark, PRODUCTION)
    version = read_version(spark, PRODUCTION)

    with pytest.raises(GateFailed, match=r"differ for 4 keys, in mail\b") as caught:
        adopt(lake, "careless", correct=True)
    assert (caught.value.name, read_version(spark, PRODUCTION)) == ("SOURCE_DIFFERS", version)

    switched = adopt(lake, "orders", correct=True)
    assert (switched.corrected, switched.kept, switched.applied) == (1, 1, 1)
    rows = read_rows(spark, PRODUCTION)
    assert {key: row for key, row in rows.items() if key not in (2, 5)} == {key: before[key] for key in (1, 3, 6, 7)}
    assert (rows[2][:3], rows[5][:3]) == ((25, 5, MASKED), (52, 2, MASKED))

    send(spark, (1, 11, 3, "D"), (8, 80, 1, "I"))
    lake.run(switched.configuration)
    later = read_rows(spark, PRODUCTION)
    assert later.pop(8)[:3] == (80, 1, MASKED)
    assert later == {key: row for key, row in rows.items() if key != 1}
    assert lake.topic("orders").verify().problems == []
