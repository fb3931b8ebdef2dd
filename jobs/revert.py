"""Undo a load and keep the later ones, then audit and publish, without asking for confirmation.

Usage: ``python jobs/revert.py --root /data/lake --topic orders --load 2026-05-06.csv``
"""

import sys
from collections.abc import Sequence

from lakelog.job.entry import run


def main(argv: Sequence[str] | None = None) -> int:
    """Run the job, print one line of JSON and return the exit code. ``--help`` lists the parameters."""
    return run("revert", argv)


if __name__ == "__main__":
    sys.exit(main())
