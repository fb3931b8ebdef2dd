"""The program that wrote tests/data/release-8d7f0c85.tar.gz. Run it with 0.10.0 and an empty FOLDER as argument.

The archive holds a project with three topics:

- ``init`` set up ``orders``, with a history and soft deletes. A key was erased.
- ``members`` is a hand-written section, with soft deletes and files that have dates but no ordering column.
- ``init`` set up ``accounts`` from a Delta table, with ``removed_rows = "delete"``.

A file is waiting for each of the first two. The folder ``tables`` has a catalog schema with the two trials of
write_release_8613c0c6.py, both in progress.
"""

import os
import shlex
import sys
from pathlib import Path

import pyarrow
from deltalake import write_deltalake

from lakelog import Lake, local_session
from lakelog.cli.main import main
from tests.compatibility import write_release_8613c0c6
from tests.compatibility.write_release_5fa898eb import NOW, write_changes

MINUTE_MS = 60_000
ERASED_KEY = 3
MEMBERS = """
[topics.members]
key = "id BIGINT"
value = "plan STRING"
settings = {"publish.table" = true, "soft.delete.column" = "gone"}
sources = [{directory = "./members", name = "members", delete_when = "gone = 'true'"}]
"""


def write_members(folder, day, *rows, header="id,plan,gone"):
    (folder / "members").mkdir(exist_ok=True)
    (folder / "members" / f"members_2023-11-{day:02}.csv").write_text("".join(f"{row}\n" for row in (header, *rows)))


def write_accounts(folder, *rows):
    accounts = pyarrow.Table.from_pylist([{"id": key, "status": status} for key, status in rows])
    write_deltalake(folder / "accounts", accounts, mode="append", configuration={"delta.enableChangeDataFeed": "true"})


def write(spark, folder):
    os.chdir(folder)
    write_changes(folder, "1.csv", "1,new,1,I", "2,new,1,I", f"{ERASED_KEY},new,1,I", "4,new,1,I", "9,,1,D")
    write_members(folder, 1, "1,basic,false", "2,basic,false", "3,basic,false")
    write_accounts(folder, (1, "open"), (2, "open"), (3, "open"))
    orders = "orders ./in --order-by revision --delete-when \"op = 'D'\" --history --soft-delete is_deleted"
    for options in (orders, "accounts ./accounts --order-by none"):
        assert main(shlex.split(f"init {options} --key-columns id --yes")) == 0
    # A named source keeps its place in the ledger wherever the archive is unpacked.
    config = folder / "lakelog.toml"
    text = config.read_text().replace("{directory", '{name = "in", directory')
    config.write_text(text.replace("{table", '{name = "accounts", table') + MEMBERS)
    now = NOW
    lake = Lake(spark, str(folder / "lake"), clock=lambda: now)
    lake.apply(config)
    lake.run(config, parallel=1)

    now += MINUTE_MS
    write_changes(folder, "2.csv", "1,paid,2,U", "2,,2,D", f"{ERASED_KEY},paid,2,U")
    write_members(folder, 3, "1,plus,false", "2,closed,true")
    for topic in ("orders", "members"):
        lake.run(config, topic=topic)

    now += MINUTE_MS
    assert lake.topic("orders").erase({"id": ERASED_KEY}).was_live
    write_changes(folder, "3.csv", "4,paid,3,U", "5,new,1,I")
    write_members(folder, 4, "4,basic,false")

    write_release_8613c0c6.write(spark, folder)


if __name__ == "__main__":
    write(local_session(), Path(sys.argv[1]).resolve())
