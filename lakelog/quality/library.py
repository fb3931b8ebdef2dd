"""Guard the use of Great Expectations, which is optional and keeps state for the whole process."""

from __future__ import annotations

import contextlib
import logging
import os
import threading
import warnings
from collections.abc import Iterator
from typing import Any

from lakelog.errors import InvalidConfig, NotReady

# These loggers print several kilobytes for each check that raises. The finding already contains the error.
NOISY_LOGGERS = (
    "great_expectations.validator.metrics_calculator",
    "great_expectations.validator.validator",
    "great_expectations.expectations.expectation",
    "great_expectations.core.suite_parameters",
)
# Great Expectations' current context and parser, the warning filters and the log levels all belong to the process.
_lock = threading.RLock()


def _require_library() -> None:
    """Raise `NotReady` unless Great Expectations 1 is installed.

    On a Python that it does not support yet, ``pip install great-expectations`` falls back to a release before 1.0.
    """
    fix = "Run `pip install '.[quality]'` in a lakelog checkout, with Python 3.12 to 3.14."
    try:
        import great_expectations
    except ImportError as error:
        raise NotReady(f"great-expectations is not installed. {fix}") from error
    if great_expectations.__version__.startswith("0."):
        raise NotReady(f"great-expectations {great_expectations.__version__} is too old for lakelog's suites. {fix}")


@contextlib.contextmanager
def use_library() -> Iterator[None]:
    """Let one thread at a time use Great Expectations, without Python warnings and its noisy loggers.

    Raises:
        NotReady: Great Expectations is missing or too old.
    """
    os.environ.setdefault("GX_ANALYTICS_ENABLED", "false")
    with _lock, warnings.catch_warnings(), contextlib.ExitStack() as levels:
        warnings.simplefilter("ignore")
        for logger in map(logging.getLogger, NOISY_LOGGERS):
            levels.callback(logger.setLevel, logger.level)
            logger.setLevel(logging.CRITICAL)
        _require_library()
        yield


def evaluate_expression(expression: str, values: dict[str, Any]) -> Any:
    """Evaluate the expression of a ``$PARAMETER`` to a JSON value, or raise `InvalidConfig`."""
    with use_library():
        from great_expectations.core.suite_parameters import parse_suite_parameter
        from great_expectations.exceptions import SuiteParameterError

        try:
            return parse_suite_parameter(expression, values)
        except SuiteParameterError as error:
            raise InvalidConfig(
                f"the parameter {expression!r} has no value: {' '.join(str(error).split())}."
            ) from error
