"""Make runs skip a topic until it is resumed.

Usage: ``python jobs/pause.py --root /data/lake --topic orders --reason "the export is wrong"``
"""

import sys
from collections.abc import Sequence

from lakelog.job.entry import run


def main(argv: Sequence[str] | None = None) -> int:
    """Run the job, print one line of JSON and return the exit code. ``--help`` lists the parameters."""
    return run("pause", argv)


if __name__ == "__main__":
    sys.exit(main())
