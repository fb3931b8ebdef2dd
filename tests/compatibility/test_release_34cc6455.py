"""A project of release 0.7.0 continues in its catalog, with its adopted table and its views.

See write_release_34cc6455.py for the project's history.
"""

import json
from pathlib import Path

import pytest

from lakelog import Lake
from lakelog.model.names import quote_literal
from lakelog.storage.catalog_views import read_mark
from tests.compatibility.write_release_5fa898eb import NOW
from tests.compatibility.write_release_34cc6455 import BRONZE, PRODUCTION, SCHEMA, SETTINGS, USER_COMMENT, adopt
from tests.sources.table.bronze import list_warnings
from tests.tables import unpack_lake

pytestmark = pytest.mark.long

ARCHIVE = Path(__file__).parent.parent / "data" / "release-34cc6455.tar.gz"
# An hour after the archive's last run, and before any maintenance is due.
UPGRADED_AT = NOW + 3_600_000
ORDERS = [(2, "new"), (3, "new"), (4, "new"), (5, "paid")]


@pytest.fixture
def lake(spark, tmp_path):
    unpack_lake(ARCHIVE, tmp_path)
    spark.sql(f"CREATE SCHEMA {SCHEMA} LOCATION '{tmp_path / 'tables'}'")
    # The folder _lakelog holds only lock files.
    for table in (tmp_path / "tables").glob("[a-z]*"):
        spark.sql(f"CREATE TABLE {SCHEMA}.{table.name} USING delta LOCATION '{table}'")
    for name, view in json.loads((tmp_path / "views.json").read_text()).items():
        spark.sql(f"CREATE VIEW {name} COMMENT {quote_literal(view['comment'])} AS {view['query']}")
    yield Lake(spark, SCHEMA, clock=lambda: UPGRADED_AT)
    spark.sql(f"DROP SCHEMA {SCHEMA} CASCADE")


def list_statuses(rows):
    return sorted((row.id, row.status) for row in rows.collect())


def run_orders(lake, configuration):
    """Run the topic, and return the warnings of its source."""
    (run,) = lake.run(configuration)
    (appended,) = (step.report for step in run.steps if step.step == "append")
    return list_warnings(appended["sources"][0]["batches"])


def test_opens_without_damage(spark, lake):
    orders = lake.topic("orders")
    assert lake.topics() == ["orders"]
    assert list_statuses(orders.latest()) == list_statuses(spark.table(PRODUCTION)) == ORDERS
    assert [load.position for load in orders.loads()[:2]] == ["version 2", "version 1"]
    assert orders.status().published.state == "current"
    assert orders.verify().problems == []


def test_guessed_delete_holds_because_the_source_has_had_an_update(spark, lake):
    lake.upgrade()
    configuration = adopt(lake, settings=SETTINGS)
    (source,) = configuration["topics"]["orders"]["sources"]
    assert source["removed_rows"] == "delete"

    spark.sql(f"DELETE FROM {BRONZE} WHERE id = 2")
    assert run_orders(lake, configuration) == []
    assert list_statuses(spark.table(PRODUCTION)) == ORDERS[1:]

    spark.sql(f"DELETE FROM {BRONZE} WHERE id = 4")
    spark.sql(f"INSERT INTO {BRONZE} VALUES (6, 'new', TIMESTAMP'2023-03-01')")
    assert run_orders(lake, adopt(lake, settings=SETTINGS, removed_rows="delete")) == []
    published = spark.table(PRODUCTION).select("id", "status", "channel").collect()
    assert sorted(published) == [(3, "new", "store"), (5, "paid", "store"), (6, "new", "web")]


def test_views_work_before_and_after_the_upgrade(spark, lake):
    live = f"{SCHEMA}.orders"
    history = f"{live}_history"
    in_january = "_valid_from <= '2023-01-15' AND (_is_current OR '2023-01-15' < _valid_to)"

    def check_views(*, ids_in_january, unmerged):
        assert list_statuses(spark.table(live)) == ORDERS
        assert list_statuses(spark.table(f"{live}_fresh")) == ORDERS + unmerged
        assert [row.id for row in spark.table(f"{live}_deleted").collect()] == [1]
        assert {row.key.id for row in spark.table(f"{live}_log").collect()} == {1, 2, 3, 4, 5, *dict(unmerged)}
        assert list_statuses(spark.table(history).filter(in_january)) == [(key, "new") for key in ids_in_january]

    # That release's view gives the deleted key an empty period.
    check_views(ids_in_january=[2, 3, 4, 5], unmerged=[])
    lake.upgrade()
    lake.topic("orders").append([{"id": 6, "status": "new", "updated_at": "2023-03-01T00:00:00Z"}])
    check_views(ids_in_january=[1, 2, 3, 4, 5], unmerged=[(6, "new")])
    assert spark.catalog.getTable(history).description == USER_COMMENT
    assert [read_mark(spark, view) for view in (live, f"{live}_fresh", history)] == ["live", "fresh", "history"]
