"""Divide the cases of a test between the tiers, and name the tests that every sample includes."""

from fnmatch import fnmatch

import pytest

# The compatibility tests and the budgets of Spark jobs.
PROMISES = ("tests/compatibility/*", "tests/api/test_job_counts.py", "tests/*_costs.py")


def guards_promise(test):
    """Return whether a test, given by its id or its file, is among the `PROMISES`."""
    return any(fnmatch(test.partition("::")[0], pattern) for pattern in PROMISES)


def mark_long(*cases):
    """Return parameters that run only in the long tier."""
    return [pytest.param(case, marks=pytest.mark.long) for case in cases]


def keep_in_default(cases, *kept):
    """Return the cases as parameters, of which only ``kept`` run in the default tier."""
    assert set(kept) <= set(cases)
    return [*kept, *mark_long(*(case for case in cases if case not in kept))]
