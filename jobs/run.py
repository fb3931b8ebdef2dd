"""Append from a topic's sources, merge, snapshot, check, publish and clean, like ``lakelog run``.

Usage: ``python jobs/run.py --root /data/lake --topic orders``
"""

import sys
from collections.abc import Sequence

from lakelog.job.entry import run


def main(argv: Sequence[str] | None = None) -> int:
    """Run the job, print one line of JSON and return the exit code. ``--help`` lists the parameters."""
    return run("run", argv)


if __name__ == "__main__":
    sys.exit(main())
