"""The parts of an error's message, and additions to it."""

import pytest

from lakelog.errors import InvalidRequest, NotFound, extend_message


@pytest.mark.parametrize(
    ("message", "parts"),
    [
        ("No key. Nothing was written. Add one.", ("No key.", "Nothing was written.", "Add one.")),
        ("No key. Nothing was changed.", ("No key.", "Nothing was changed.", "")),
        ("No key. Add one.", ("No key. Add one.", "", "")),
    ],
)
def test_message_has_a_problem_an_effect_and_a_fix(message, parts):
    error = InvalidRequest(message)

    assert (error.problem, error.effect, error.fix) == parts


def test_extended_error_keeps_its_name_and_details():
    error = NotFound("No file.", files=["a"])

    extend_message(error, before="orders:", after="Two files were appended.")

    assert error.to_dict() == {
        "error": "NOT_FOUND",
        "message": "orders: No file. Two files were appended.",
        "retry": False,
        "files": ["a"],
    }
