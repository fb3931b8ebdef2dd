"""Inputs for commands that run in their own process."""

from __future__ import annotations

from pathlib import Path

import pyarrow
from deltalake import write_deltalake

from lakelog.storage.table_properties import FORMAT, FORMAT_VERSION

NO_SPARK = """
import sys
from lakelog.storage import session
def started(*a, **k): raise SystemExit("Spark was started")
from lakelog.project import settings
settings.local_session = started
from lakelog.cli.console import root
from lakelog.cli.main import main
if sys.argv[1] == "nobody":
    import os
    del sys.argv[1]
    # Import everything before dropping privileges: the checkout may be readable only by its owner.
    import deltalake
    import duckdb
    import pyarrow
    try:
        main(sys.argv[1:])
    except SystemExit:
        pass
    os.setgroups([])
    os.setgid(65534)
    os.setuid(65534)
code = main(sys.argv[1:])
sys.exit("pyspark was imported" if "pyspark" in sys.modules else code)
"""


def empty(lake: Path) -> None:
    """Create a lake without topics, without Spark."""
    write_deltalake(lake / "_lakelog" / "runs", pyarrow.table({"run_id": ["none"]}))
    commit = lake / "_lakelog" / "runs" / "_delta_log" / f"{0:020}.json"
    commit.write_text(
        commit.read_text().replace('"configuration":{}', f'"configuration":{{"{FORMAT}":"{FORMAT_VERSION}"}}')
    )
