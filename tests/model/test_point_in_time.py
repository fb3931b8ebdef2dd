"""Parsing versions and timestamps."""

from __future__ import annotations

import pytest

from lakelog import InvalidRequest
from lakelog.model.point_in_time import parse_version_or_time


@pytest.mark.parametrize("text", ["²", "1²", "①", "", "-1"])
def test_non_numeric_version_is_rejected(text: str) -> None:
    with pytest.raises(InvalidRequest, match="not a version"):
        parse_version_or_time(text)


def test_number_is_a_version() -> None:
    assert (parse_version_or_time("0"), parse_version_or_time("12"), parse_version_or_time(3)) == (0, 12, 3)
    assert parse_version_or_time("9" * 20) == int("9" * 20), "an out-of-range version is rejected later, by the table"
