"""The ``lakelog`` command."""

from __future__ import annotations

import signal
import sys


def command() -> int:
    """Run the ``lakelog`` command. A Ctrl-C during the imports is reported like any later one."""
    try:
        from lakelog.cli.main import main
    except KeyboardInterrupt:
        from lakelog.cli.console import output
        from lakelog.run.interrupt import Interrupted

        stopped = Interrupted(signal.SIGINT)
        output.print_failure(stopped, as_json="--json" in sys.argv)
        return stopped.exit_code
    return main()
