"""A project from ``init`` with every kind of table, a compacted history, and backups from several moments."""

from __future__ import annotations

import shlex
import shutil
from pathlib import Path

import pytest
from deltalake import DeltaTable

from lakelog import Lake
from lakelog.cli.main import main

# The published amounts by key, in the backup "yesterday" and at the end.
YESTERDAY = {1: 11, 2: 20, 3: 30, 4: 40}
TODAY = {1: 11, 2: 22, 4: 40, 6: 60}
FIRST_DAY = ["1,10,1,U", "2,20,1,U", "3,30,1,U", "4,40,1,U", "5,50,1,U"]
LAST_DAY = ["2,22,4,U", "3,30,4,D", "6,60,4,U"]


def deliver(folder: Path, name: str, rows: list[str]) -> None:
    """Archive the loaded files, and deliver the next."""
    shutil.rmtree(folder / "in", ignore_errors=True)
    (folder / "in").mkdir()
    (folder / "in" / name).write_text("\n".join(["id,amount,seq,op", *rows, ""]))


def build_shop(spark, folder: Path) -> None:
    """Build the project in an empty folder. Its source has an absolute path, so that a copy of the rest still runs."""

    def run(command: str) -> None:
        assert main(["--yes", *shlex.split(command)]) == 0, command

    def back_up(name: str) -> None:
        shutil.copytree(folder / "lake", folder / "backups" / name)

    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(folder)
        deliver(folder, "1.csv", FIRST_DAY)
        run("""init orders ./in --key-columns id --order-by seq --delete-when "op = 'D'" """)
        run("run orders")
        orders = Lake(spark, str(folder / "lake")).topic("orders")
        deliver(folder, "2.csv", ["1,11,2,U"])
        run("run orders")
        orders.roll()
        assert orders.clean(force=True).records == 1
        back_up("before the erasure")
        orders.erase({"id": 5})
        deliver(folder, "3.csv", ["4,999,3,U", "9,999,3,U"])
        run("run orders")
        back_up("before the revert")
        run("revert orders 3.csv")
        back_up("after the revert")
        orders.snapshot("monday")
        orders.commit("readers", orders.position())
        orders.check()
        orders.export(folder / "export", snapshot="monday")
        for delta_log in folder.glob("lake/*/*/_delta_log"):
            if not any(delta_log.glob("*.checkpoint.parquet")):
                DeltaTable(delta_log.parent).create_checkpoint()
        back_up("yesterday")
        deliver(folder, "4.csv", LAST_DAY)
        run("run orders")
        (folder / "in" / "4.csv").unlink()
    config = folder / "lakelog.toml"
    config.write_text(config.read_text().replace('"./in"', f'"{folder}/in"'))
