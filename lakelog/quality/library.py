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


@contextlib.contextmanager
def use_library() -> Iterator[None]:
    """Let one thread at a time use Great Expectations, without Python warnings and its noisy loggers.

    Raises:
        NotReady: Great Expectations is not installed.
    """
    os.environ.setdefault("GX_ANALYTICS_ENABLED", "false")
    with _lock, warnings.catch_warnings(), contextlib.ExitStack() as levels:
        warnings.simplefilter("ignore")
        for logger in map(logging.getLogger, NOISY_LOGGERS):
            levels.callback(logger.setLevel, logger.level)
            logger.setLevel(logging.CRITICAL)
        try:
            import great_expectations  # noqa: F401
        except ImportError as error:
            raise NotReady(
                "great-expectations is not installed. Run `pip install '.[quality]'` in a lakelog checkout."
            ) from error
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
