"""Parsing of ``--expected-offset``."""

from __future__ import annotations

import pytest

from lakelog import InvalidRequest
from lakelog.cli.records import _parse_offsets


def test_duplicate_partition_is_rejected() -> None:
    assert _parse_offsets(["0:5", "1:7"]) == {0: 5, 1: 7}
    for second in ("0:7", "0:5", "00:7"):
        with pytest.raises(InvalidRequest, match="partition 0 twice"):
            _parse_offsets(["0:5", second])
