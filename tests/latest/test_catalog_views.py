"""A topic's views follow the topic, keep what their users attached, and let filters skip files."""

import re
import uuid
from decimal import Decimal

import pytest

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.api.operations.topics.lifecycle import delete_topic
from lakelog.model.names import TableRef
from lakelog.sources.jdbc.rebuild import rebuild_topic
from lakelog.storage import table_properties, tables
from lakelog.storage.deltars.table import Table
from lakelog.storage.statistics import STATS_COLUMNS

pytestmark = pytest.mark.long

BY_REV = {"compaction.strategy": "column", "compaction.strategy.column": "rev"}


@pytest.fixture
def shop(spark):
    schema = f"shop_{uuid.uuid4().hex[:8]}"
    spark.sql(f"CREATE SCHEMA {schema}")
    yield Lake(spark, schema)
    spark.sql(f"DROP SCHEMA {schema} CASCADE")


def attach(spark, view):
    spark.sql(f"ALTER VIEW {view} SET TBLPROPERTIES ('comment' = 'Ask Ann', 'team' = 'finance')")


def assert_attached(spark, view):
    assert spark.catalog.getTable(view).description == "Ask Ann"
    assert dict(spark.sql(f"SHOW TBLPROPERTIES {view}").collect())["team"] == "finance"


def test_views_follow_a_widening_and_keep_what_users_attached(spark, shop):
    topic = shop.create_topic("t", key="id INT", value='price INT COMMENT "It\'s net", rev INT', settings=BY_REV)
    views = [f"{shop.root}.t{suffix}" for suffix in ("", "_fresh", "_history")]
    mine = f"{shop.root}.mine"
    spark.sql(f"CREATE OR REPLACE VIEW {views[0]} (id COMMENT 'From the shop', price) AS SELECT 1 AS id, 2 AS price")
    spark.sql(f"CREATE VIEW {mine} AS SELECT price FROM {views[0]}")
    for view in views:
        attach(spark, view)
    # Earlier releases set no property.
    spark.sql(f"ALTER VIEW {views[2]} UNSET TBLPROPERTIES ('lakelog.view')")

    warning = topic.configure(value="price DECIMAL(12,2), rev INT COMMENT 'Revision'").warnings["value"]
    topic.append([{"id": 1, "price": "10.75", "rev": 1}])
    topic.merge()

    for view in views:
        assert_attached(spark, view)
        assert spark.table(view).first().price == Decimal("10.75")
        assert [row.comment for row in spark.sql(f"DESCRIBE {view}").collect()[1:3]] == ["It's net", "Revision"]
    assert spark.sql(f"DESCRIBE {views[0]}").first().comment == "From the shop"
    assert spark.table(mine).first().price == 10
    spark.sql(re.search(r"run (ALTER .*)\.", warning)[1].replace("name", mine))
    assert spark.table(mine).first().price == Decimal("10.75")
    assert [len(spark.table(views[0]).filter(f"rev > {rev}").inputFiles()) for rev in (0, 1)] == [1, 0]


def test_views_outlast_a_rebuild_and_a_replacement(spark, shop):
    history, foreign = f"{shop.root}.t_history", f"{shop.root}.t_fresh"
    spark.sql(f"CREATE VIEW {foreign} AS SELECT 1 AS mine")
    topic = shop.create_topic("t", key="id INT", value="rev INT")
    topic.append([{"id": 1, "rev": 7}])
    topic.merge()
    attach(spark, history)
    topic.configure(BY_REV)
    with pytest.raises(Exception, match="needs a rebuild"):
        spark.table(history).collect()
    topic.merge(rebuild=True)
    assert spark.table(history).first()["_valid_from"] == 7

    delete_topic(get_context(shop), "t", dry_run=False, is_replaced=True)
    shop.create_topic("t", key="code STRING", value="rev INT")
    assert_attached(spark, history)
    assert (spark.table(history).columns[0], spark.table(foreign).columns) == ("code", ["mine"])


def test_views_outlast_a_replicas_renamed_column(spark, shop):
    topic = shop.create_topic("t", key="id INT", value="price INT COMMENT 'Net, in $'")
    topic.append([{"id": 1, "price": 7}])
    views = [f"{shop.root}.t", f"{shop.root}.t_history"]
    for view in views:
        attach(spark, view)
    rebuild_topic(get_context(topic), renamed={"price": "cost"}, retyped={}, reason="price was renamed", section="[t]")
    for view in views:
        assert_attached(spark, view)
        assert spark.table(view).first().cost == 7


def test_a_wide_table_has_statistics_for_its_times_but_no_more_text(spark, lake):
    texts = ", ".join(f"c{index} STRING" for index in range(35))
    config = {**BY_REV, "compaction.strategy.column": "rev,c34", "publish.table": True}
    config["publish.time.column"] = "_published_at"
    topic = lake.create_topic("t", key="id INT", value=f"flag BOOLEAN, {texts}, rev INT", settings=config)
    topic.append([{"id": 1, "c34": "ann@example.com", "rev": 1}])
    version = topic.merge().version
    published = TableRef(path=topic.publish().table)
    rows = tables.read(spark, published)
    for condition in ("id > 1", "rev > 1", "_published_at < '2000-01-01'"):
        assert rows.filter(condition).inputFiles() == []
    topic.append([{"id": 2, "rev": 1}])
    topic.restore(version)
    for table in (published, topic.silver):
        listed = Table(table).properties[STATS_COLUMNS]
        assert "rev" in listed and "c34" not in listed

    tables.overwrite(rows.select("id", "rev"), published, partitioned_by=())
    assert table_properties.read(spark, published)[STATS_COLUMNS] == "`id`,`rev`"
