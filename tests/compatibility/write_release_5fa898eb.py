"""The program that wrote tests/data/release-5fa898eb.tar.gz. Run it with that release and an empty FOLDER as argument.

The archive holds a lake with two published topics, its lakelog.toml, and the directory that one was loaded from.
"""

import sys
from pathlib import Path

from lakelog import Lake, local_session

NOW = 1_700_000_000_000
# A named source keeps its place in the ledger wherever the archive is unpacked.
CONFIG = """root = "./lake"

[topics.orders]
key = "id BIGINT"
value = "status STRING, revision INT"
settings = {"compaction.strategy" = "column", "compaction.strategy.column" = "revision", "publish.table" = true}
sources = [{directory = "./in", name = "in", delete_when = "op = 'D'"}]
"""


def write_changes(folder, name, *rows):
    (folder / "in").mkdir(exist_ok=True)
    (folder / "in" / name).write_text("".join(f"{row}\n" for row in ("id,status,revision,op", *rows)))


def write(spark, folder):
    config = folder / "lakelog.toml"
    config.write_text(CONFIG)
    lake = Lake(spark, str(folder / "lake"), clock=lambda: NOW)
    lake.apply(config)
    write_changes(folder, "1.csv", "1,new,1,I", "2,new,1,I", "3,new,1,I", "4,new,1,I")
    lake.run(config)
    write_changes(folder, "2.csv", "1,BAD,2,U", "4,BAD,2,U")
    lake.run(config)
    write_changes(folder, "3.csv", "1,paid,3,U", "2,,3,D")
    lake.run(config)
    orders = lake.topic("orders")
    orders.revert("2.csv")
    orders.publish()
    # This change is merged, but not published.
    orders.append([{"id": 3, "status": "paid", "revision": 2}])
    orders.merge()

    table = folder / "lake" / "people" / "published"
    rows = spark.createDataFrame([(1, "Ada", "uk"), (2, "Max", "de")], "id INT, name STRING, country STRING")
    rows.coalesce(1).write.format("delta").partitionBy("country").save(str(table))
    lake.adopt("people", table, key_columns="id")
    # The same table, by a name that moves with the lake.
    lake.topic("people").configure({"publish.table": True})


if __name__ == "__main__":
    write(local_session(), Path(sys.argv[1]))
