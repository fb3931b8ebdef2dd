"""``lakelog shell``: run SQL and CLI commands in one session, from a terminal or from a script on stdin.

A line that starts with a command name runs that command. SQL ends with ``;``, may span lines, and may be followed by
another statement. Any other line is rejected at once. On a terminal, prompt_toolkit provides line editing, persistent
history, and completion of commands, topics and columns. Ctrl-C cancels the statement and Ctrl-D exits.
"""

from __future__ import annotations

import contextlib
import re
import shlex
import signal
import textwrap
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

from lakelog.cli.console import output
from lakelog.cli.statements import (
    EXIT_COMMANDS,
    SHELL_COMMANDS,
    find_unknown_word,
    is_command,
    match_leading_options,
    split_first_statement,
    split_statements,
)
from lakelog.errors import InvalidRequest, LakelogError, NotReady
from lakelog.model.config import did_you_mean
from lakelog.model.queries import ALLOWED_KEYWORDS, ALLOWED_STATEMENTS, strip_leading_comments
from lakelog.run.interrupt import Signals
from lakelog.storage.local_spark.prerequisites import get_cache_dir

if TYPE_CHECKING:
    from lakelog.api.base_lake import BaseLake

Main = Callable[[Sequence[str], Signals], int]
PROMPT = "lakelog> "
CONTINUATION_PROMPT = "      -> "
ENGINES = ("duckdb", "spark")
SQL_KEYWORDS = (
    "SELECT",
    "FROM",
    "WHERE",
    "GROUP BY",
    "ORDER BY",
    "LIMIT",
    "WITH",
    "JOIN",
    "ON",
    "AS",
    "AND",
    "OR",
    "NOT",
    "NULL",
    "IS",
    "IN",
    "COUNT(*)",
    "SHOW TABLES",
    "DESCRIBE",
    "EXPLAIN",
    "VALUES",
    "DISTINCT",
    "HAVING",
    "DESC",
)
HELP = """COMMAND ...            Run a lakelog command, such as: latest orders --limit 5
SELECT ...;            Run a query. A topic orders has the views orders, orders_deleted, orders_log,
                       orders_fresh and orders_history.
help COMMAND           Show the options of a command.
engine duckdb | spark  Choose the SQL engine and dialect (currently {engine}).
exit                   Leave the shell (or press Ctrl-D).
{verbs}"""


@dataclass
class Shell:
    """A shell session.

    Attributes:
        main: Runs a command line and returns its exit code.
        options: The options passed before every command, such as ``--root`` and ``--json``.
        verbs: The command names, each with its subcommands.
        lake: Opens the lake without Spark, for completion. None if that is not possible.
        engine: The SQL engine, ``duckdb`` or ``spark``.
    """

    main: Main
    options: Sequence[str]
    verbs: Mapping[str, Sequence[str]]
    lake: Callable[[], BaseLake] | None = None
    engine: str = "duckdb"
    _columns: dict[str, list[str]] = field(default_factory=dict)

    def run(self, statement: str) -> int | None:
        """Run a statement and return its exit code, or None to exit the shell."""
        try:
            return self._run(statement)
        except InvalidRequest as error:
            output.print_failure(error, as_json="--json" in [*self.options, *statement.split()])
            return error.exit_code

    def _run(self, statement: str) -> int | None:
        """Dispatch a statement. Raises `InvalidRequest` if it is neither a command nor a query."""
        if statement.strip().rstrip("; ") in ("--help", "-h"):
            statement = "help"
        misplaced = match_leading_options(statement, self.verbs)
        if misplaced is not None:
            raise InvalidRequest(
                f"A line that starts with {misplaced['option']} is an SQL comment. Start the line with"
                f" {misplaced['verb'].lower()} and put the options after it.",
                effect="Nothing was run.",
            )
        text = strip_leading_comments(statement).strip().rstrip(";").strip()
        if not text:
            return 0
        words = text.split()
        first = words[0].lower()
        if first in EXIT_COMMANDS and len(words) == 1:
            return None
        if first in ("help", "?") and len(words) == 1:
            output.print_line(
                HELP.format(engine=self.engine, verbs=textwrap.fill("Commands: " + " ".join(sorted(self.verbs)), 100))
            )
            return 0
        if first == "help":
            return self.main(
                [*self.options, *(word.lower() for word in words[1:]), "--help"], Signals(ends_session=False)
            )
        if first == "engine":
            return self._set_engine(words[1:])
        unknown = find_unknown_word(text, self.verbs)
        if unknown is not None:
            known = [*self.verbs, *SHELL_COMMANDS, *(word.lower() for word in ALLOWED_KEYWORDS)]
            raise InvalidRequest(
                f"{unknown} is not a command or the start of a query.{did_you_mean(unknown.lower(), known)} A query"
                f" starts with {ALLOWED_STATEMENTS}. Type help to list the commands.",
                effect="Nothing was run.",
                name="NOT_A_QUERY",
            )
        try:
            command = [first, *shlex.split(text)[1:]] if is_command(text, self.verbs) else ["sql", "--", text]
        except ValueError as error:
            raise InvalidRequest(f"{error}. Check the command for an unmatched quotation mark.") from error
        if first == "shell":
            raise InvalidRequest("You are already in the shell.")
        if command[0] == "sql":
            # An --engine later in the statement overrides this one.
            command[1:1] = ["--engine", self.engine]
        return self.main([*self.options, *command], Signals(ends_session=False))

    def _set_engine(self, words: Sequence[str]) -> int:
        if len(words) == 1 and words[0].lower() in ENGINES:
            self.engine = words[0].lower()
            return 0
        raise InvalidRequest(f"The engine must be {' or '.join(ENGINES)} (currently {self.engine}).")

    def run_script(self, lines: Iterable[str]) -> int:
        """Run a script. Stop at the first failing statement, print its line number and return its exit code."""
        for number, statement in split_statements(lines, self.verbs, lambda: self.engine):
            code = self.run(statement)
            if code is None:
                break
            if code:
                output.print_message(
                    f"The script stopped at line {number}: {textwrap.shorten(statement, 80, placeholder=' …')}"
                )
                return code
        return 0

    # ---- completion ----

    def list_completions(self, before: str) -> list[str]:
        """Return completions for the text before the cursor: commands, topics, columns or SQL keywords."""
        words = before.split()
        typed = "" if not words or before[-1:].isspace() else re.split(r"[\s(,=.]", before)[-1]
        earlier = words if not typed else words[:-1] if before.split()[-1] == typed else words
        first = words[0].lower() if earlier else ""
        if not earlier:
            choices = [*self.verbs, "engine", "help", "exit", "SELECT", "WITH", "SHOW TABLES", "DESCRIBE"]
        elif first == "engine":
            choices = list(ENGINES)
        elif first in self.verbs and earlier[-1] in ("--format", "--engine"):
            choices = list(output.FORMATS if earlier[-1] == "--format" else ENGINES)
        elif self.verbs.get(first) and len(earlier) == 1:
            choices = list(self.verbs[first])
        elif first in self.verbs:
            choices = self._topics()
        else:
            from lakelog.latest.views import list_available_views

            topics = self._topics()
            views = [name for topic in topics for name in list_available_views(topic, topics)]
            mentioned = [
                topic for topic in topics if re.search(rf"(?<!\w){topic}(_deleted|_fresh|_history)?(?!\w)", before)
            ]
            columns = [name for topic in mentioned or topics[:20] for name in self._list_columns(topic)]
            choices = [*views, *columns, *SQL_KEYWORDS]
        return [choice for choice in dict.fromkeys(choices) if choice.lower().startswith(typed.lower())]

    def _topics(self) -> list[str]:
        if self.lake is None:
            return []
        try:
            return self.lake().topics()
        except LakelogError:
            return []

    def _list_columns(self, topic: str) -> list[str]:
        if self.lake is not None and topic not in self._columns:
            with contextlib.suppress(LakelogError):
                self._columns[topic] = self.lake().topic(topic).columns
        return self._columns.get(topic, [])


def run_interactive(shell: Shell) -> int:
    """Read and run statements from the terminal until Ctrl-D or ``exit``."""
    try:
        from prompt_toolkit import PromptSession
        from prompt_toolkit.completion import Completer, Completion
        from prompt_toolkit.history import FileHistory, InMemoryHistory
    except ImportError as error:
        raise NotReady(
            "The interactive shell needs prompt_toolkit. Run `pip install '.[local]'` in a lakelog checkout, or pass"
            " a script on standard input."
        ) from error

    class ShellCompleter(Completer):
        def get_completions(self, document: Any, complete_event: Any) -> Iterator[Completion]:
            before = document.text_before_cursor
            typed = re.split(r"[\s(,=.]", before)[-1]
            for candidate in shell.list_completions(before):
                yield Completion(candidate, start_position=-len(typed))

    file = get_history_file()
    try:
        file.parent.mkdir(parents=True, exist_ok=True)
        file.touch()
        history: Any = FileHistory(str(file))
    except OSError:
        # The cache directory is not writable.
        history = InMemoryHistory()
    session: Any = PromptSession(history=history, completer=ShellCompleter(), complete_while_typing=False)
    output.print_message(
        f"Enter a command, or SQL ending with ; (engine: {shell.engine}). Type help for more. Tab completes."
    )
    text = ""
    # Handle a Ctrl-C that arrives just after a statement ends.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    while True:
        try:
            try:
                text += session.prompt(CONTINUATION_PROMPT if text else PROMPT) + "\n"
            except EOFError:
                return 0
            # Pasted text may contain several lines and statements.
            while text and (parts := split_first_statement(text, shell.verbs, shell.engine)) is not None:
                _, statement, text = parts
                if statement and shell.run(statement) is None:
                    return 0
        except KeyboardInterrupt:
            text = ""


def get_history_file() -> Path:
    """Return the path of the shell history file."""
    return get_cache_dir() / "shell_history"
