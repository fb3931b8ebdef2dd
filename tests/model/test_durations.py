"""The durations that users write, and Delta's intervals."""

import datetime

import pytest

from lakelog.errors import InvalidRequest
from lakelog.model.durations import FOREVER, parse_delta_interval_ms, parse_duration_ms

DAY = 86_400_000


@pytest.mark.parametrize(
    ("duration", "ms"),
    [
        (None, None),
        (5, 5),
        ("90 days", 90 * DAY),
        (" 1 Week", 7 * DAY),
        ("12 hours", DAY // 2),
        ("3 minutes", 180_000),
        ("5 min", 300_000),
        ("30 seconds", 30_000),
        ("0.5s", 500),
        ("1.5h", 5_400_000),
        ("2d", 2 * DAY),
        ("Forever ", FOREVER),
        (datetime.timedelta(days=2), 2 * DAY),
    ],
)
def test_durations(duration, ms):
    assert parse_duration_ms(duration) == ms


@pytest.mark.parametrize("wrong", ["1 month", "5m", "5 ms", "90", "days", "", "-1s", -1, datetime.timedelta(days=-1)])
def test_invalid_durations(wrong):
    with pytest.raises(InvalidRequest, match="^--wait="):
        parse_duration_ms(wrong, what="--wait")


@pytest.mark.parametrize(
    ("interval", "ms"),
    [
        ("interval 86400 seconds", DAY),
        ("interval 90 days", 90 * DAY),
        ("interval 1 week", 7 * DAY),
        ("INTERVAL 2 Days 1 hour", 176_400_000),
        ("3 minutes", 180_000),
        ("interval 1 week -1 day", 6 * DAY),
        ("interval 1.1 seconds", 1100),
        ("interval 1 microsecond", 1),
        ("interval 0 months 3 days", 3 * DAY),
        ("interval 10 months 3 days", None),
        ("interval 1 month", None),
        ("interval", None),
        ("", None),
        (None, None),
    ],
)
def test_delta_intervals(interval, ms):
    assert parse_delta_interval_ms(interval) == ms
