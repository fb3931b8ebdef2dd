"""The program that wrote tests/data/release-97cc68f5.tar.gz. Run it with release 0.9.0 and an empty FOLDER as argument.

The archive holds the tables of a catalog schema. The topic ``members`` follows the table ``bronze``, whose rows have
their own flag. It has soft deletes, a history table and deletion vectors. That release sorted its tables on each of the
first two days. The last run came an hour later, so the rows that it replaced are only hidden by deletion vectors.

For the trials of that release, see write_release_8613c0c6.py.
"""

import sys
from pathlib import Path

from lakelog import Lake, local_session
from tests.compatibility.write_release_5fa898eb import NOW

SCHEMA = "release_97cc68f5"
BRONZE = f"{SCHEMA}.bronze"
HOUR_MS = 3_600_000
DAY_MS = 24 * HOUR_MS
LAST_RUN = NOW + DAY_MS + HOUR_MS


def send(spark, *rows):
    """Append rows of id, plan, a day in January 2023, and the flag to the source."""
    batch = spark.sql(
        "SELECT id, plan, make_timestamp(2023, 1, day, 0, 0, 0, 'UTC') AS changed_at, is_deleted"
        f" FROM VALUES {', '.join(map(str, rows))} AS t(id, plan, day, is_deleted)"
    )
    batch.coalesce(1).write.format("delta").mode("append").saveAsTable(BRONZE)


def run(spark, now):
    """Make the calls of the project's job, and return the run."""
    lake = Lake(spark, SCHEMA, clock=lambda: now)
    configuration = lake.init(
        "members",
        BRONZE,
        key_columns="id",
        order_by="changed_at",
        delete_when="is_deleted",
        soft_delete="is_deleted",
        history=True,
        deletion_vectors=True,
    )
    (result,) = lake.run(configuration)
    return result


def write(spark, folder):
    spark.sql(f"CREATE SCHEMA {SCHEMA} LOCATION '{folder / 'tables'}'")
    send(spark, *[(key, "basic", 1, False) for key in range(1, 6)])
    run(spark, NOW)
    send(spark, (1, "plus", 3, False), (2, "closed", 3, True))
    run(spark, NOW + DAY_MS)
    send(spark, (3, "plus", 5, False))
    run(spark, LAST_RUN)


if __name__ == "__main__":
    write(local_session(), Path(sys.argv[1]).resolve())
