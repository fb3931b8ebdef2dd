"""The tiers of tests, and a pytest plugin that gives each test its marks, its time limit and its turn."""

from fnmatch import fnmatch

import pytest

# As in pyproject.toml.
DEFAULT_TIER = "not integration and not long and not soak"
# What `pytest --ci` runs.
CI_SET = f"required or ({DEFAULT_TIER})"
# The compatibility tests and the job budget of each operation. Every test in these files is marked `required`.
PROMISES = ("tests/compatibility/*", "tests/api/test_job_counts.py")
# Seconds per test. The first tier that a test belongs to applies.
TIME_LIMITS = {"soak": 6 * 3600, "long": 3600, "integration": 3600}
# Seconds for a slow test of CI's set. One that hangs must leave time for the others.
REQUIRED_TIME_LIMIT = 1500
SHARED_SPARK = "spark"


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


def require_in_ci(cases, *required):
    """Return the cases of a slow test as parameters, of which CI runs only ``required``."""
    assert all(case in cases for case in required)
    return [pytest.param(case, marks=[pytest.mark.required] if case in required else []) for case in cases]


def find_tier(item):
    """Return the one tier that a test counts in: that of its slowest mark, or else ``default`` or ``fast``."""
    needs_java = "spark" in item.fixturenames or item.get_closest_marker("java")
    return next(filter(item.get_closest_marker, TIME_LIMITS), "default" if needs_java else "fast")


def choose_group(item):
    """Return the name that a test shares with those that must go to the same worker, or None.

    A file's tests share fixtures, so they stay together. The default tier gives all its Spark tests to one worker,
    because warming up a second JVM takes minutes of CPU. A slow test that is marked ``required``, such as a
    generated sequence, needs no shared fixture, so in CI's set any worker may take it.
    """
    selection = item.config.option.markexpr
    tier = find_tier(item)
    if tier == "default" and selection in (DEFAULT_TIER, CI_SET):
        return SHARED_SPARK
    is_marked = tier in TIME_LIMITS and item.get_closest_marker("required") and not guards_promise(item.nodeid)
    if is_marked and selection in ("required", CI_SET):
        return None
    return item.nodeid.partition("::")[0]


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items):
    """Add the marks that follow from a test's file and fixtures, before ``-m`` selects by them."""
    for item in items:
        tier = find_tier(item)
        if tier == "fast":
            item.add_marker(pytest.mark.fast)
        if guards_promise(item.nodeid):
            item.add_marker(pytest.mark.required)
        if tier in TIME_LIMITS:
            seconds = REQUIRED_TIME_LIMIT if item.get_closest_marker("required") else TIME_LIMITS[tier]
            item.add_marker(pytest.mark.timeout(seconds))
        if group := choose_group(item):
            item.add_marker(pytest.mark.xdist_group(group))


@pytest.hookimpl(tryfirst=True)
def pytest_collection_finish(session):
    """Start the slowest work first, so that the workers end together.

    That is the default tier's Spark tests, then the files with a JVM of their own, then the other files with Spark.
    """
    shared = [item for item in session.items if choose_group(item) == SHARED_SPARK]
    others = [item for item in session.items if choose_group(item) != SHARED_SPARK]
    with_own_jvm = {item.path for item in others if item.get_closest_marker("integration")}
    with_spark = {item.path for item in others if find_tier(item) != "fast"}
    others.sort(key=lambda item: (item.path not in with_own_jvm, item.path not in with_spark))
    session.items[:] = shared + others
