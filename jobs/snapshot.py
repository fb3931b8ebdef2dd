"""Take a snapshot of a topic.

Usage: ``python jobs/snapshot.py --root /data/lake --topic orders --name friday --keep "90 days"``
"""

import sys
from collections.abc import Sequence

from lakelog.job.entry import run


def main(argv: Sequence[str] | None = None) -> int:
    """Run the job, print one line of JSON and return the exit code. ``--help`` lists the parameters."""
    return run("snapshot", argv)


if __name__ == "__main__":
    sys.exit(main())
