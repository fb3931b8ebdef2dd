"""Restore a topic to a snapshot, then audit and publish it, without asking for confirmation.

Usage: ``python jobs/restore.py --root /data/lake --topic orders --to friday``
"""

import sys
from collections.abc import Sequence

from lakelog.job.entry import run


def main(argv: Sequence[str] | None = None) -> int:
    """Run the job, print one line of JSON and return the exit code. ``--help`` lists the parameters."""
    return run("restore", argv)


if __name__ == "__main__":
    sys.exit(main())
