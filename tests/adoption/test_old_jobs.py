"""The switch from a job that stamps its rows with the time, and from a table that people have edited."""

import pytest

from lakelog import LakelogError, Refused
from tests.adoption.shop import EVENT_TYPE, read_rows

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")]
THEN = "timestamp'2020-06-01'"


@pytest.fixture
def bronze(spark, tmp_path):
    table = f"delta.`{tmp_path}/bronze`"
    spark.sql(f"CREATE TABLE {table} ({EVENT_TYPE}) USING delta")
    spark.sql(f"INSERT INTO {table} SELECT id, id * 10, 1, 'I', 1 FROM range(1, 6)")
    return table


@pytest.fixture
def options(tmp_path):
    return {
        "table": f"{tmp_path}/orders",
        "source": f"{tmp_path}/bronze",
        "key_columns": "id",
        "order_by": "rev",
        "delete_when": "op = 'D'",
        "select": "*, current_timestamp() AS updated_at",
    }


def test_edits_stay_without_stored_versions_and_a_restore_warns_of_them(spark, lake, bronze, options):
    orders = f"delta.`{options['table']}`"
    spark.sql(f"CREATE TABLE {orders} (ID BIGINT, Qty DECIMAL(9,2), created INT, updated_at TIMESTAMP) USING delta")
    spark.sql(f"INSERT INTO {orders} SELECT id, qty, day, {THEN} FROM {bronze}")
    with pytest.raises(Refused, match="starting_version=2"):
        lake.adopt("orders", **options, trial=True)
    # The old job moves on before the user answers.
    spark.sql(f"INSERT INTO {bronze} VALUES (6, 60, 1, 'I', 2)")
    spark.sql(f"INSERT INTO {orders} VALUES (6, 60, 2, {THEN})")
    lake.adopt("orders", **options, starting_version=3, trial=True)
    lake.topic("orders").snapshot("trial")

    # The job revives order 3. Someone edits 1 and deletes 2. The last version is pending.
    spark.sql(f"INSERT INTO {bronze} VALUES (3, NULL, 7, 'D', 3)")
    spark.sql(f"INSERT INTO {bronze} VALUES (3, 35, 5, 'U', 4)")
    spark.sql(f"UPDATE {orders} SET qty = if(id = 1, -1, 35) WHERE id IN (1, 3)")
    spark.sql(f"DELETE FROM {orders} WHERE id = 2")
    spark.sql(f"INSERT INTO {bronze} VALUES (4, 44, 2, 'U', 5), (5, 55, 2, 'D', 5), (5, 55, 2, 'U', 5)")
    switched = lake.adopt("orders", **options, starting_version=3, correct=True)

    rows = {key: (qty, created, time.year == 2020) for key, (qty, created, time) in read_rows(spark, orders).items()}
    assert rows == {1: (-1, 1, True), 4: (44, 1, False), 6: (60, 2, True)}
    assert (switched.corrected, switched.kept, switched.applied) == (1, 2, 2)
    assert "before the switch" in " ".join(lake.topic("orders").restore("trial", dry_run=True).warnings)


def test_required_column_is_filled_on_insert_only(spark, lake, bronze, options):
    orders = f"delta.`{options['table']}`"
    spark.sql(
        f"CREATE TABLE {orders} (id INT, qty INT, created INT NOT NULL, rev INT, updated_at TIMESTAMP) USING delta"
    )
    spark.sql(f"INSERT INTO {orders} SELECT id, qty, day, rev, {THEN} FROM {bronze}")
    options |= {"starting_version": 2}
    with pytest.raises(LakelogError, match="created"):
        lake.adopt("orders", **options, trial=True)
    options |= {"select": f"{options['select']}, day AS created", "insert_only": "created"}
    lake.adopt("orders", **options, trial=True)

    # The job applies all of this, and so revives order 2. Orders 3 and 5 are then deleted on request.
    spark.sql(f"INSERT INTO {bronze} VALUES (1, 11, 2, 'U', 2), (2, NULL, 7, 'D', 2), (3, 33, 2, 'U', 2)")
    spark.sql(f"INSERT INTO {bronze} VALUES (2, 25, 5, 'U', 3)")
    applied = "(1, 11, 1, 2), (2, 25, 3, 5), (3, 33, 1, 2), (4, 40, 1, 1), (5, 50, 1, 1)"
    spark.sql(
        f"INSERT OVERWRITE {orders} SELECT *, if(col4 > 1, {THEN} + INTERVAL 1 DAY, {THEN}) FROM VALUES {applied}"
    )
    spark.sql(f"DELETE FROM {orders} WHERE id IN (3, 5)")
    before = read_rows(spark, orders)
    switched = lake.adopt("orders", **options, correct=False)
    assert read_rows(spark, orders) == before

    spark.sql(f"INSERT INTO {bronze} VALUES (2, 26, 6, 'U', 4), (6, 60, 1, 'I', 4)")
    lake.run(switched.configuration)
    rows = {key: row[:2] for key, row in read_rows(spark, orders).items()}
    assert rows == {1: (11, 1), 2: (26, 3), 4: (40, 1), 6: (60, 4)}
