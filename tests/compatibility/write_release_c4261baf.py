"""The program that wrote tests/data/release-c4261baf.tar.gz. Run it with release 0.6.0 and an empty FOLDER as argument.

The archive holds a project with two topics. ``orders`` reads a Delta table that still has the events of an erased key.
``customers`` has adopted a table outside the lake, and reads a directory.
"""

import sys
from pathlib import Path

import pyarrow
from deltalake import write_deltalake

from lakelog import Lake, local_session
from tests.compatibility.write_release_5fa898eb import NOW, write_changes

MINUTE_MS = 60_000
ERASED_KEY = 3
EVENT_SCHEMA = pyarrow.schema([("id", "int64"), ("status", "string"), ("revision", "int32"), ("op", "string")])
# A named source keeps its place in the ledger wherever the archive is unpacked.
CONFIG = """root = "./lake"

[topics.orders]
key = "id BIGINT"
value = "status STRING, revision INT"
order_by = "revision"
settings = {"publish.table" = true}
sources = [{table = "./events", name = "events", delete_when = "op = 'D'"}]

[topics.customers]
settings = {"publish.table" = "./customers"}
sources = [{directory = "./in", name = "in", delete_when = "op = 'D'"}]
"""


def write_events(folder, *events):
    """Append one version to the source table of ``orders``."""
    rows = [dict(zip(EVENT_SCHEMA.names, event, strict=True)) for event in events]
    write_deltalake(folder / "events", pyarrow.Table.from_pylist(rows, EVENT_SCHEMA), mode="append")


def write(spark, folder):
    config = folder / "lakelog.toml"
    config.write_text(CONFIG)
    # The clock advances, because only its time tells which loads preceded an erasure of this release.
    now = NOW
    lake = Lake(spark, str(folder / "lake"), clock=lambda: now)

    rows = spark.createDataFrame([(1, "trial", 1), (2, "trial", 1)], "id BIGINT, status STRING, revision INT")
    rows.coalesce(1).write.format("delta").save(str(folder / "customers"))
    lake.adopt("customers", folder / "customers", key_columns="id", order_by="revision")
    write_changes(folder, "1.csv", "1,active,2,U")
    write_events(folder, (1, "new", 1, "I"), (2, "new", 1, "I"), (ERASED_KEY, "new", 1, "I"), (4, "new", 1, "I"))
    lake.apply(config)
    lake.run(config, parallel=1)

    now += MINUTE_MS
    write_events(folder, (1, "paid", 2, "U"), (2, None, 2, "D"), (ERASED_KEY, "paid", 2, "U"))
    lake.run(config, topic="orders")

    now += MINUTE_MS
    assert lake.topic("orders").erase({"id": ERASED_KEY}).was_live

    now += MINUTE_MS
    write_events(folder, (5, "new", 1, "I"))
    lake.run(config, topic="orders")


if __name__ == "__main__":
    write(local_session(), Path(sys.argv[1]).resolve())
