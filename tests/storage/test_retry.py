"""Backoff, logging and error handling of retries."""

from unittest.mock import Mock

import pytest

from lakelog.errors import TABLE_LOCKED, Conflict, Damaged
from lakelog.model import retry


@pytest.fixture
def delays(monkeypatch):
    recorded = []
    monkeypatch.setattr(retry, "sleep", recorded.append)
    return recorded


def exhaust(attempts):
    """Fail every attempt. Return the number of retries before each, and the error."""
    retries = []
    with pytest.raises(Conflict) as caught:
        while attempts.start_next():
            retries.append(attempts.retries)
    return retries, caught.value


def test_running_out_raises(delays):
    _, error = exhaust(retry.Attempts("orders", "could not roll the log", "Nothing was changed.", limit=3))

    assert str(error) == "orders: could not roll the log after 3 commit conflicts. Nothing was changed."


def test_running_out_raises_the_given_error(delays):
    moved = Conflict("moved", name="LOG_MOVED")

    assert exhaust(retry.Attempts("orders", error=moved))[1] is moved


def test_error_of_an_earlier_attempt_is_forgotten(delays):
    attempts = retry.Attempts("orders", limit=2)
    attempts.start_next()
    attempts.retry_after(Conflict("first"))

    assert "gave up after 2" in str(exhaust(attempts)[1])


def test_first_attempt_is_immediate_and_silent(delays, caplog):
    assert retry.retry_on_conflict("orders", lambda: 7) == 7
    assert delays == caplog.messages == []


def test_delay_doubles_up_to_the_cap(delays, monkeypatch):
    monkeypatch.setattr(retry.SystemRandom, "random", lambda self: 0.5)

    assert exhaust(retry.Attempts("orders", limit=8))[0] == list(range(8))
    assert delays == [0.125, 0.25, 0.5, 1, 2, 2, 2]


def test_delays_are_jittered(delays):
    exhaust(retry.Attempts("orders"))

    assert len(set(delays)) == retry.MAX_ATTEMPTS - 1
    assert all(0 <= delay <= retry.MAX_DELAY for delay in delays)


def test_each_retry_is_logged_with_its_reason(delays, caplog):
    exhaust(retry.Attempts("100%s", limit=3, reason="the log changed"))

    assert [(record.levelname, record.retry_attempt, record.getMessage()) for record in caplog.records] == [
        ("WARNING", 2, "100%s: the log changed; attempt 2 of 3"),
        ("WARNING", 3, "100%s: the log changed; attempt 3 of 3"),
    ]


def test_conflict_is_retried_until_success(delays):
    write = Mock(side_effect=[Conflict("first"), Conflict("second"), 7])

    assert retry.retry_on_conflict("orders", write, 3) == 7
    assert len(delays) == 2


def test_last_conflict_propagates(delays):
    with pytest.raises(Conflict, match="second"):
        retry.retry_on_conflict("orders", Mock(side_effect=[Conflict("first"), Conflict("second"), 7]), 2)
    assert len(delays) == 1


@pytest.mark.parametrize("error", [Conflict("timed out", name=TABLE_LOCKED), Damaged("corrupt")])
def test_other_errors_are_not_retried(delays, error):
    with pytest.raises(type(error), match=str(error)):
        retry.retry_on_conflict("orders", Mock(side_effect=[error, 7]))
    assert delays == []
