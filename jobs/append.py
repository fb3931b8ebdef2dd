"""Append the given files, or new data from the topic's sources, exactly once.

Usage: ``python jobs/append.py --root /data/lake --topic orders FILE...``
"""

import sys
from collections.abc import Sequence

from lakelog.job.entry import run


def main(argv: Sequence[str] | None = None) -> int:
    """Run the job, print one line of JSON and return the exit code. ``--help`` lists the parameters."""
    return run("append", argv)


if __name__ == "__main__":
    sys.exit(main())
