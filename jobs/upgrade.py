"""Convert a lake to the current storage format, like ``lakelog lake upgrade``.

Usage: ``python jobs/upgrade.py --config /etc/lakelog/lakelog.toml``
"""

import sys
from collections.abc import Sequence

from lakelog.job.entry import run


def main(argv: Sequence[str] | None = None) -> int:
    """Run the job, print one line of JSON and return the exit code. ``--help`` lists the parameters."""
    return run("upgrade", argv)


if __name__ == "__main__":
    sys.exit(main())
