"""Compare topics with their source tables over JDBC, or one topic with a Delta table.

Usage: ``python jobs/compare.py --config /etc/lakelog.toml --all``
"""

import sys
from collections.abc import Sequence

from lakelog.job.entry import run


def main(argv: Sequence[str] | None = None) -> int:
    """Run the job, print one line of JSON and return the exit code. ``--help`` lists the parameters."""
    return run("compare", argv)


if __name__ == "__main__":
    sys.exit(main())
