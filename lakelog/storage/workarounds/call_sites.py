"""Keep PySpark from recording where in lakelog's code each column was built.

It does so for its error messages, at ten calls to the JVM for each column, which is over a third of all calls in a run.
The setting that turns it off is read only once, for the whole process, so it would also affect the user's own code.

Affects: PySpark 4.0 to 4.3.
"""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import Any


@functools.cache
def skip_call_sites(when: Callable[[], bool]) -> None:
    """Make PySpark record no call sites while a condition holds. Safe to repeat."""
    from pyspark.errors import utils

    module: Any = utils
    is_enabled = getattr(module, "is_debugging_enabled", None)
    if is_enabled is not None:
        module.is_debugging_enabled = lambda: not when() and is_enabled()
