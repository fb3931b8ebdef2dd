"""Divide the cases of a test between the default tier and the long one."""

import pytest


def mark_long(*cases):
    """Return parameters that run only in the long tier."""
    return [pytest.param(case, marks=pytest.mark.long) for case in cases]


def keep_in_default(cases, *kept):
    """Return the cases as parameters, of which only ``kept`` run in the default tier."""
    assert set(kept) <= set(cases)
    return [*kept, *mark_long(*(case for case in cases if case not in kept))]
