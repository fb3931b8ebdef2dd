"""The questions and messages of ``lakelog init``."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import replace
from typing import Any

import typer

from lakelog.cli.console import output
from lakelog.cli.console.context import CommandContext
from lakelog.setup.guesses import Doubt
from lakelog.setup.init import NONE, Choices
from lakelog.setup.topic_setup import Dialog, SetupRequest, format_columns
from lakelog.sources.sample import Sample

QUESTIONS = {
    "key_columns": "Which columns identify a row?",
    "order_by": "Which column says which change of a row is the newest? With none, the last to arrive wins.",
    "delete_when": "Which SQL condition marks a row as deleted?",
}


class TerminalDialog(Dialog):
    """Prints to stderr, and asks if there is a terminal."""

    def __init__(self, call: CommandContext) -> None:
        self._call = call

    def inform(self, text: str) -> None:
        """Print a message."""
        output.print_message(text)

    def report(self, text: str) -> None:
        """Print a message."""
        output.print_message(text)

    def warn(self, text: str) -> None:
        """Print a warning."""
        output.print_message(f"Warning: {text}")

    def confirm_deletion(self, text: str) -> None:
        """Ask for confirmation, unless --yes gives it."""
        self._call.confirm(f"{text} Continue")

    def offer(self, text: str) -> bool | None:
        """Ask a question whose default is yes."""
        return typer.confirm(text, True, err=True) if self._call.will_prompt else None

    def choose(self, text: str, choices: Sequence[str], *, default: int | None) -> int | None:
        """List numbered choices, and ask for a number."""
        if not self._call.will_prompt:
            return None
        numbers = [str(index + 1) for index in range(len(choices))]
        for number, choice in zip(numbers, choices, strict=True):
            self.inform(f"{number}. {choice}")
        answer = None
        while answer not in numbers:
            answer = typer.prompt(text, default=None if default is None else numbers[default], err=True)
        return numbers.index(answer)

    def show_progress(self, text: str) -> AbstractContextManager[object]:
        """Show a spinner."""
        return output.show_spinner(text)

    def ask(
        self, request: SetupRequest, sample: Sample, proposals: Mapping[str, Any], doubts: Mapping[str, Doubt]
    ) -> Choices | None:
        """Prompt for each open choice, with its proposal as the default. A choice with a doubt has no default."""
        if not self._call.will_prompt:
            return None
        given = request.choices
        needs_key = not (given.key_columns or sample.key_columns)
        unsettled = [name for name in QUESTIONS if (needs_key if name == "key_columns" else vars(given)[name] is None)]
        if unsettled:
            self.inform(f"Columns: {format_columns(sample)}")
        defaults = {"order_by": NONE, "delete_when": NONE, **proposals, **dict.fromkeys(doubts)}
        for doubt in doubts.values():
            self.inform(f"{doubt.reason} Candidates: {'; '.join(doubt.candidates)}")
        answers = {name: typer.prompt(QUESTIONS[name], default=defaults.get(name), err=True) for name in unsettled}
        return replace(given, **answers)
