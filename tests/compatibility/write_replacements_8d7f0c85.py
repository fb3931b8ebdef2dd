"""The program that wrote tests/data/replacements-8d7f0c85.tar.gz. Run it with 0.10.0 and an empty FOLDER as argument.

Three topics loaded 1.csv and 2.csv, and 1.csv was archived. Then ``init --replace`` gave ``qty`` another type:

- ``unloaded`` was replaced, and has not run since. A key was erased meanwhile.
- ``applied`` and ``repeated`` were deleted, and a kill came before their successors were created.
"""

import contextlib
import os
import shlex
import sys
from pathlib import Path
from unittest.mock import patch

from lakelog import Lake, local_session
from lakelog.cli.main import main

INTERRUPTED = ("applied", "repeated")
TOPICS = ("unloaded", *INTERRUPTED)
ERASED_KEY = 4
OPTIONS = "./in --key-columns id --order-by none --yes"
REPLACE = f"{OPTIONS} --replace --types 'qty DOUBLE'"


def write(spark, folder):
    os.chdir(folder)
    Path("in").mkdir()
    Path("in/1.csv").write_text("id,qty\n1,10\n2,20\n")
    Path("in/2.csv").write_text(f"id,qty\n2,21\n3,30\n{ERASED_KEY},40\n")
    for topic in TOPICS:
        assert main(shlex.split(f"init {topic} {OPTIONS}")) == 0
    lake = Lake(spark, str(folder / "lake"))
    lake.run(folder / "lakelog.toml", parallel=1)
    Path("in/1.csv").unlink()

    assert main(shlex.split(f"init unloaded {REPLACE}")) == 0
    lake.topic("unloaded").erase({"id": ERASED_KEY})
    for topic in INTERRUPTED:
        with patch("lakelog.maintenance.create.create_log", side_effect=SystemExit), contextlib.suppress(SystemExit):
            main(shlex.split(f"init {topic} {REPLACE}"))
    assert lake.topics() == ["unloaded"]


if __name__ == "__main__":
    write(local_session(), Path(sys.argv[1]).resolve())
