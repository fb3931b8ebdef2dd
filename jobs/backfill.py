"""Build a topic again from ``lakelog.toml`` and switch to it, like ``lakelog backfill``.

Usage: ``python jobs/backfill.py --config /etc/lakelog/lakelog.toml --topic orders``
"""

import sys
from collections.abc import Sequence

from lakelog.job.entry import run


def main(argv: Sequence[str] | None = None) -> int:
    """Run the job, print one line of JSON and return the exit code. ``--help`` lists the parameters."""
    return run("backfill", argv)


if __name__ == "__main__":
    sys.exit(main())
