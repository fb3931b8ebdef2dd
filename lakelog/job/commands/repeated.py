"""Warn of an option that is given twice with different values, because a parser silently takes the last."""

from __future__ import annotations

import argparse
from collections.abc import Iterable
from typing import Any

from lakelog.model.warning import warn


def warn_of_repeated(given: Iterable[tuple[str, object]]) -> None:
    """Warn once of each option that has several values among these pairs. A value may be a secret, so none is shown."""
    values: dict[str, list[object]] = {}
    for option, value in given:
        values.setdefault(option, []).append(value)
    for option, listed in values.items():
        if any(value != listed[-1] for value in listed):
            warn(f"{option} is given more than once, with different values. Only the last one applies.")


class StoreLast(argparse.Action):
    """The action of a job's option that takes one value."""

    _values: tuple[object, ...] = ()

    def __call__(self, parser: Any, namespace: Any, values: Any, option_string: str | None = None) -> None:
        """Store the value, and compare it with the one before."""
        self._values = (*self._values[-1:], values)
        warn_of_repeated((str(option_string), value) for value in self._values)
        setattr(namespace, self.dest, values)
