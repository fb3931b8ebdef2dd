"""Validation of public arguments, so that a wrong type does not surface as an error from Python or Spark."""

from __future__ import annotations

import numbers
from collections.abc import Mapping
from typing import Any

from lakelog.errors import NOTHING_WRITTEN, InvalidConfig, InvalidRequest
from lakelog.model.text import choose_hint


def is_int(value: object) -> bool:
    """Return whether a value is an integer. numpy integers count; booleans do not."""
    return isinstance(value, numbers.Integral) and not isinstance(value, bool)


def is_text(value: object) -> bool:
    """Return whether a value is an encodable string. A command line that is not UTF-8 yields lone surrogates."""
    if not isinstance(value, str):
        return False
    try:
        value.encode()
    except UnicodeEncodeError:
        return False
    return True


def validate_int(name: str, value: object, *, least: int | None = None, needed: bool = False) -> None:
    """Raise `InvalidRequest` unless the argument is an integer of at least ``least``, or None and not ``needed``."""
    if (value is not None or needed) and (not is_int(value) or (least is not None and int(value) < least)):  # type: ignore[call-overload]
        argument = choose_hint(f"{name}=", f"--{name.replace('_', '-')} ")
        raise InvalidRequest(
            f"{argument}{value!r}: must be an integer{'' if least is None else f', at least {least}'}."
        )


def validate_share(name: str, value: object) -> None:
    """Raise `InvalidRequest` unless the argument is a number above 0 and at most 1."""
    if isinstance(value, bool) or not isinstance(value, numbers.Real) or not 0 < float(value) <= 1:
        raise InvalidRequest(f"{name}={value!r}: must be a share of the keys, above 0 and at most 1.")


def validate_text(name: str, value: object) -> None:
    """Raise `InvalidRequest` unless the argument is a string."""
    if not isinstance(value, str):
        raise InvalidRequest(f"{name}={value!r}: must be a string.")


def validate_offsets(name: str, value: object) -> None:
    """Raise `InvalidRequest` unless the argument is None or maps partitions to offsets."""
    if value is not None and not (isinstance(value, Mapping) and all(map(is_int, (*value, *value.values())))):
        raise InvalidRequest(
            f"{name}={value!r}: must be a dict of partition to offset, such as {{0: 120}}.", effect=NOTHING_WRITTEN
        )


def validate_settings(value: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the caller's settings, or raise `InvalidConfig` if they are not a mapping."""
    if not isinstance(value, Mapping):
        raise InvalidConfig(
            f"Settings must be a dict of name to value, such as {{'retention.ms': 604800000}}, not {value!r}."
        )
    return value


def require_partition(topic: str, partition: object, partitions: int) -> None:
    """Raise `InvalidRequest` unless a topic with that many partitions has ``partition``."""
    if isinstance(partition, bool) or not isinstance(partition, int) or not 0 <= partition < partitions:
        raise InvalidRequest(f"{topic}: there is no partition {partition!r}; partitions are 0 to {partitions - 1}.")
