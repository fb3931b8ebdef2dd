"""End a pytest run on time, whatever its workers are doing."""

import contextlib
import signal

import psutil
import pytest

CLEANUP_SECONDS = 20


class Deadline:
    """A plugin for xdist's main process, which interrupts the run once ``is_reached()`` is true.

    That process runs no tests, so none of them can catch the interruption or replace its timer.
    """

    def __init__(self, is_reached):
        self.is_reached = is_reached
        self.has_interrupted = False

    @pytest.hookimpl(wrapper=True)
    def pytest_runtestloop(self):
        signal.signal(signal.SIGALRM, self.interrupt_if_reached)
        signal.setitimer(signal.ITIMER_REAL, 1, 1)
        try:
            return (yield)
        finally:
            signal.setitimer(signal.ITIMER_REAL, 0)
            if self.has_interrupted:
                stop_workers()

    def interrupt_if_reached(self, *_):
        if self.is_reached():
            self.has_interrupted = True
            raise pytest.Session.Interrupted("the time limit is reached")


def stop_workers():
    """Interrupt the workers, so that their fixtures stop their servers. Then kill what is left of their processes."""
    main = psutil.Process()
    workers = main.children()
    descendants = main.children(recursive=True)
    send_signal(workers, signal.SIGINT)
    psutil.wait_procs(workers, timeout=CLEANUP_SECONDS)
    send_signal({*descendants, *main.children(recursive=True)}, signal.SIGKILL)


def send_signal(processes, number):
    for process in processes:
        with contextlib.suppress(psutil.NoSuchProcess):
            process.send_signal(number)
