"""List the values of a command's options as they were given. Its parser keeps only the last of each."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any


def list_given(parameters: Sequence[Any], arguments: Sequence[str], *, is_group: bool = False) -> list[tuple[str, str]]:
    """Return the name and the value of each option that is not repeatable. A flag is true or false.

    With ``is_group``, the list ends at the name of the command, whose own options follow.
    """
    options = [parameter for parameter in parameters if parameter.param_type_name == "option"]
    by_spelling = {spelling: option for option in options for spelling in (*option.opts, *option.secondary_opts)}
    given = []
    words = iter(arguments)
    for word in words:
        if word == "--" or (is_group and not word.startswith("-")):
            break
        spelling, equals, attached = word.partition("=") if word.startswith("--") else (word[:2], word[2:], word[2:])
        if (option := by_spelling.get(spelling)) is None:
            continue
        if option.is_flag:
            value = str(spelling in option.opts)
        else:
            value = attached if equals else next(words, "")
        if not option.multiple:
            given.append((max(option.opts, key=len), value))
    return given
