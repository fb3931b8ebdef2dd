"""Derive what one of a topic's tables has lost from the others.

Usage: ``python jobs/repair.py --root /data/lake --topic orders``
"""

import sys
from collections.abc import Sequence

from lakelog.job.entry import run


def main(argv: Sequence[str] | None = None) -> int:
    """Run the job, print one line of JSON and return the exit code. ``--help`` lists the parameters."""
    return run("repair", argv)


if __name__ == "__main__":
    sys.exit(main())
