"""An upgrade takes over the derived views of releases up to 0.6.0, which have only a comment to know them by."""

import pytest

from lakelog import Lake
from lakelog.maintenance.upgrade.old_views import FORMER_HISTORY
from lakelog.model.table_comments import DERIVED_MARKER, SIGNATURE, VIEWS
from lakelog.storage.catalog_views import read_mark


@pytest.mark.long
def test_views_with_a_former_comment_are_defined_again(spark, tmp_path):
    schema = "old_views"
    spark.sql(f"CREATE SCHEMA {schema} LOCATION '{tmp_path / 'tables'}'")
    try:
        lake = Lake(spark, schema)
        lake.create_topic("t", key="id INT", value="name STRING")
        comments = {"fresh": DERIVED_MARKER, "history": f"{FORMER_HISTORY.format(topic='t')} {SIGNATURE}"}
        for kind, comment in comments.items():
            spark.sql(f"CREATE OR REPLACE VIEW {schema}.t_{kind} COMMENT '{comment}' AS SELECT 1 AS n")
        lake.upgrade()
        for kind in comments:
            view = f"{schema}.t_{kind}"
            assert (read_mark(spark, view), spark.table(view).columns[:2]) == (kind, ["id", "name"])
            assert spark.catalog.getTable(view).description.startswith(VIEWS[f"_{kind}"].format(topic="t"))
    finally:
        spark.sql(f"DROP SCHEMA {schema} CASCADE")
