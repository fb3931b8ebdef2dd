"""The program that wrote tests/data/release-1167e8dd.tar.gz. Run it with release 0.5.0 and an empty FOLDER as argument.

The archive holds a project that ``init`` set up, with a topic of changes and a topic of dumps.
"""

import os
import shlex
import sys
from pathlib import Path

from lakelog import Lake, local_session
from lakelog.cli.main import main
from tests.compatibility.write_release_5fa898eb import NOW, write_changes


def write_dump(folder, day, counts):
    (folder / "dumps").mkdir(exist_ok=True)
    rows = "".join(f"{key},{count}\n" for key, count in counts.items())
    (folder / "dumps" / f"stock_2023-11-0{day}.csv").write_text("id,qty\n" + rows)


def write(spark, folder):
    os.chdir(folder)
    write_changes(folder, "1.csv", "1,new,1,I", "2,new,1,I", "3,new,1,I", "9,,1,D")
    write_dump(folder, 1, {1: 10, 2: 20, 3: 30, 4: 40})
    for options in ("orders ./in --order-by revision --delete-when \"op = 'D'\"", "stock ./dumps --sync"):
        assert main(shlex.split(f"init {options} --key-columns id --yes")) == 0
    # A named source keeps its place in the ledger wherever the archive is unpacked.
    config = folder / "lakelog.toml"
    config.write_text(config.read_text().replace("{directory", '{name = "in", directory'))
    lake = Lake(spark, str(folder / "lake"), clock=lambda: NOW)
    lake.run(config)
    orders = lake.topic("orders")
    good = orders.status().silver_version

    write_changes(folder, "2.csv", "1,RESTORED,2,U")
    write_dump(folder, 2, {1: 0, 2: 21, 3: 30, 5: 50})
    lake.run(config)
    orders.restore(good)
    (folder / "in" / "2.csv").unlink()

    write_changes(folder, "3.csv", "3,REVERTED,3,U")
    write_changes(folder, "4.csv", "1,paid,4,U", "2,,4,D")
    write_dump(folder, 3, {1: 10, 2: 21, 3: 30, 5: 50})
    lake.run(config)
    orders.revert("3.csv")
    orders.publish()


if __name__ == "__main__":
    write(local_session(), Path(sys.argv[1]).resolve())
