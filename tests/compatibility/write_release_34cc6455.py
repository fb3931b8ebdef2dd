"""The program that wrote tests/data/release-34cc6455.tar.gz. Run it with release 0.7.0 and an empty FOLDER as argument.

The archive holds the tables of a catalog schema, and the definitions of its views in ``views.json``. The topic
``orders`` has adopted the table ``production`` through a trial and a switch. Its source ``bronze`` has no repeated
keys, so that release guessed ``removed_rows = "delete"``.
"""

import json
import sys
from pathlib import Path

from lakelog import Lake, local_session
from tests.compatibility.write_release_5fa898eb import NOW

SCHEMA = "release_34cc6455"
BRONZE = f"{SCHEMA}.bronze"
PRODUCTION = f"{SCHEMA}.production"
USER_COMMENT = "Ask Ann"
SETTINGS = {"history.keep": True}


def adopt(lake, **options):
    """Make the call that starts each run of the project's job, and return the configuration."""
    adopted = lake.adopt(
        "orders",
        PRODUCTION,
        source=BRONZE,
        key_columns="id",
        order_by="updated_at",
        **options,
    )
    return adopted.configuration


def save_views(spark, path):
    """Save each view's comment and query. A metastore could not be moved, because it stores absolute paths."""
    views = {}
    for view in spark.sql(f"SHOW VIEWS IN {SCHEMA}").filter("NOT isTemporary").collect():
        name = f"{SCHEMA}.{view.viewName}"
        details = {row.col_name: row.data_type for row in spark.sql(f"DESCRIBE TABLE EXTENDED {name}").collect()}
        views[name] = {"comment": details["Comment"], "query": details["View Text"]}
    path.write_text(json.dumps(views, indent=2))


def write(spark, folder):
    spark.sql(f"CREATE SCHEMA {SCHEMA} LOCATION '{folder / 'tables'}'")
    spark.sql(f"""
        CREATE TABLE {BRONZE} USING delta TBLPROPERTIES (delta.enableChangeDataFeed = true)
        AS SELECT id, 'new' AS status, TIMESTAMP'2023-01-01' AS updated_at FROM range(1, 6, 1, 1)""")
    spark.sql(f"""
        CREATE TABLE {PRODUCTION} (id BIGINT, status STRING, updated_at TIMESTAMP, channel STRING DEFAULT 'web')
        USING delta TBLPROPERTIES (delta.feature.allowColumnDefaults = 'supported')""")
    spark.sql(f"INSERT INTO {PRODUCTION} SELECT *, 'store' FROM {BRONZE}")
    lake = Lake(spark, SCHEMA, clock=lambda: NOW)
    trial = adopt(lake, config=SETTINGS, trial=True)

    for table in (BRONZE, PRODUCTION):
        spark.sql(f"UPDATE {table} SET status = 'paid', updated_at = TIMESTAMP'2023-02-01' WHERE id = 5")
    lake.run(trial)
    switched = adopt(lake, config=SETTINGS)

    spark.sql(f"DELETE FROM {BRONZE} WHERE id = 1")
    lake.run(switched)
    # That release recognized the view by its comment.
    spark.sql(f"ALTER VIEW {SCHEMA}.orders_history SET TBLPROPERTIES ('comment' = '{USER_COMMENT}')")
    save_views(spark, folder / "views.json")


if __name__ == "__main__":
    write(local_session(), Path(sys.argv[1]).resolve())
