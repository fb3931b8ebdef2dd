"""The program that wrote tests/data/upgraded-8a4dbb1.tar.gz. Run it with an empty FOLDER as argument.

Tests without Spark cannot upgrade a lake, so this archive has the upgraded lake of write_release_8a4dbb1.py. It keeps
that release's rules for maintenance and cleaning, so that a run without new input has nothing to do.
"""

import sys
from pathlib import Path

from lakelog import local_session
from lakelog.model.config import LONG_MAX
from tests.compatibility.release_8a4dbb1 import ARCHIVE
from tests.compatibility.upgrading import open_upgraded
from tests.compatibility.write_release_8a4dbb1 import NOW
from tests.tables import unpack_lake


def write(spark, folder):
    unpack_lake(ARCHIVE, folder)
    lake = open_upgraded(spark, folder / "lake", clock=lambda: NOW)
    lake.configure({"maintenance.interval.ms": 0, "log.cleaner.max.compaction.lag.ms": LONG_MAX})


if __name__ == "__main__":
    write(local_session(), Path(sys.argv[1]).resolve())
