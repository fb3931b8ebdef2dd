"""Permanently erase keys and their history, without asking for confirmation.

Usage: ``python jobs/erase.py --root /data/lake --topic orders --keys requests.csv``
"""

import sys
from collections.abc import Sequence

from lakelog.job.entry import run


def main(argv: Sequence[str] | None = None) -> int:
    """Run the job, print one line of JSON and return the exit code. ``--help`` lists the parameters."""
    return run("erase", argv)


if __name__ == "__main__":
    sys.exit(main())
