"""The parts of an error's message, and additions to it."""

import pickle
import signal

import pytest

from lakelog.errors import (
    NOTHING_WRITTEN,
    ExpectedOffsetMismatch,
    InvalidRecords,
    InvalidRequest,
    NotFound,
    Refused,
    edit_message,
    extend_message,
)
from lakelog.run.interrupt import Interrupted


def test_quoted_value_is_not_taken_for_a_part():
    error = InvalidRequest("The key is 'a. Nothing was written. b'.")

    assert (error.problem, error.effect, error.fix) == ("The key is 'a. Nothing was written. b'.", "", "")


def test_extended_error_keeps_its_name_and_details():
    error = NotFound("No file.", files=["a"])

    extend_message(error, before="orders:", after="Two files were appended.")

    assert error.to_dict() == {
        "error": "NOT_FOUND",
        "message": "orders: No file. Two files were appended.",
        "retry": False,
        "files": ["a"],
    }


@pytest.mark.parametrize("effect", ["", "The first file was appended."])
@pytest.mark.parametrize("fix", ["", "Add one."])
def test_message_is_joined_from_its_parts(effect, fix):
    error = Refused("No key.", effect=effect, fix=fix, expected=1)

    for each in (error, pickle.loads(pickle.dumps(error))):
        assert (each.problem, each.effect, each.fix) == ("No key.", effect, fix)
        assert str(each).split() == f"No key. {effect} {fix}".split()
        assert each.details == {"expected": 1, "actual": None}


def test_parts_follow_changes_to_the_message():
    error = InvalidRequest("TOPIC has no key.", effect=NOTHING_WRITTEN, fix="Alter TOPIC.")

    extend_message(error, before="Line 3:", after="Then retry.")
    edit_message(error, lambda message: message.replace("TOPIC", "orders"))

    assert str(error) == "Line 3: orders has no key. Nothing was written. Alter orders. Then retry."
    assert (error.problem, error.fix) == ("Line 3: orders has no key.", "Alter orders. Then retry.")


@pytest.mark.parametrize(
    "error",
    [
        InvalidRecords("Too large.", name="MESSAGE_TOO_LARGE", problems=[{"record": 1, "reason": "x"}], count=1),
        ExpectedOffsetMismatch("Moved.", partition=0, record=1, expected=2, actual=3, duplicate_of=None, fix="Read."),
        Interrupted(signal.SIGTERM),
    ],
)
def test_error_with_its_own_arguments_can_leave_a_worker_process(error):
    copied = pickle.loads(pickle.dumps(error))

    assert (type(copied), str(copied), vars(copied)) == (type(error), str(error), vars(error))
