"""A pytest plugin that prints every thread's stack just before a test reaches its own time limit.

pytest-timeout then ends the worker process, whose output is lost. pytest's ``faulthandler_timeout`` is the same for all
tests, so it would also print the stacks of a slow test that passes.
"""

import faulthandler
import os

import pytest

STDERR = pytest.StashKey[int]()


def pytest_configure(config):
    config.stash[STDERR] = os.dup(2)


@pytest.hookimpl(tryfirst=True)
def pytest_timeout_set_timer(item, settings):
    faulthandler.dump_traceback_later(0.99 * settings.timeout, file=item.config.stash[STDERR])


@pytest.hookimpl(tryfirst=True)
def pytest_timeout_cancel_timer():
    faulthandler.cancel_dump_traceback_later()
