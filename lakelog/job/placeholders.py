"""Fill in the topic name in commands that messages suggest, such as ``lakelog merge TOPIC --rebuild``."""

from __future__ import annotations

import re

from lakelog.errors import LakelogError, edit_message

# TOPIC counts only as a command's first argument, so `kafka://HOST:PORT/TOPIC` and quoted values stay as they are.
TOPIC_PLACEHOLDER = re.compile(r"\b(?P<command>lakelog(?: [a-z][a-z-]*){1,2}) TOPIC\b")


def fill_topic(text: str, topic: str | None) -> str:
    """Replace the TOPIC placeholder of each ``lakelog ...`` command in a message, if the topic is known."""
    return TOPIC_PLACEHOLDER.sub(lambda match: f"{match['command']} {topic}", text) if topic else text


def fill_topic_in_error(error: LakelogError, topic: str | None) -> LakelogError:
    """Fill in the topic name in an error's message and problems. Modify the error in place and return it."""
    edit_message(error, lambda message: fill_topic(message, topic))
    problems = [
        {**problem, "reason": fill_topic(problem["reason"], topic)} for problem in error.details.get("problems", ())
    ]
    if problems:
        error.details = {**error.details, "problems": problems}
    return error
