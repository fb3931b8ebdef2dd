"""Parse a job's arguments (``VERB --topic orders …``). Invalid ones raise an error; nothing exits the process."""

from __future__ import annotations

import argparse
from collections.abc import Sequence
from typing import NoReturn

from lakelog.errors import InvalidRequest
from lakelog.job.commands.flags import INPUT_FLAGS, JOB_FLAGS, Flags
from lakelog.job.commands.repeated import StoreLast
from lakelog.model.options import Option

COMMANDS = (
    "run",
    "append",
    "merge",
    "snapshot",
    "restore",
    "revert",
    "pause",
    "resume",
    "check",
    "publish",
    "clean",
    "maintain",
    "erase",
    "verify",
    "repair",
    "compare",
    "apply",
    "backfill",
    "upgrade",
    "doctor",
)
EVERY_TOPIC = "process every topic of the lake instead of one"


class HelpShown(Exception):
    """Raised after ``--help`` has been printed."""


class Parser(argparse.ArgumentParser):
    """A parser that never exits, because Databricks treats any `SystemExit` as a failure."""

    def error(self, message: str) -> NoReturn:
        """Raise `InvalidRequest` with the message and the usage."""
        raise InvalidRequest(f"{message[:1].upper()}{message[1:]}. {' '.join(self.format_usage().split())}")

    def exit(self, status: int = 0, message: str | None = None) -> NoReturn:
        """Raise `HelpShown`. argparse calls this after printing ``--help``."""
        raise HelpShown


def parse(arguments: Sequence[str]) -> argparse.Namespace:
    """Parse a job's arguments. The result always has ``verb`` and ``topic``.

    Raises:
        InvalidRequest: A command or option is unknown, or a value is missing or invalid.
        HelpShown: ``--help`` was given.
    """
    return _build_parser().parse_args(list(arguments))


def _build_parser() -> Parser:
    parser = Parser(
        prog="lakelog-job",
        description="Run one command and print the result as one line of JSON.",
        allow_abbrev=False,
    )
    verbs = parser.add_subparsers(dest="verb", metavar="VERB", required=True, parser_class=Parser)

    def add_command(name: str, summary: str, *, topic: bool = True, all: str = "") -> Parser:
        command = verbs.add_parser(name, help=summary, description=summary, allow_abbrev=False)
        for action in (None, "store"):
            command.register("action", action, StoreLast)
        command.add_argument("--root", help="the lake (default: LAKELOG_ROOT, then lakelog.toml)")
        command.add_argument("--config", help="path of lakelog.toml (default: the nearest in this or a parent folder)")
        command.add_argument("--debug", action="store_true", help="print the log and tracebacks to standard error")
        if all:
            selection = command.add_mutually_exclusive_group(required=True)
            selection.add_argument("--topic", type=_require_nonempty, help="the topic name")
            selection.add_argument("--all", action="store_true", help=all)
        elif topic:
            command.add_argument("--topic", required=True, type=_require_nonempty, help="the topic name")
        for flag in JOB_FLAGS.get(name, Flags).declare():
            _add_flag(command, flag)
        return command

    add_command(
        "run",
        "Run every step that is due: append from sources, merge, snapshot, check, publish, clean, maintain.",
        all="run every topic in lakelog.toml instead of one",
    )
    _add_append_options(add_command("append", "Append new data from sources, or files as one batch. Safe to repeat."))
    add_command("merge", "Merge new log records into the latest table.", all=EVERY_TOPIC)
    add_command("snapshot", "Merge, and take a snapshot of the latest table.", all=f"{EVERY_TOPIC}; needs --name")
    add_command(
        "restore",
        "Restore the topic to a snapshot, then audit and publish it, without asking for confirmation.",
        all="restore every topic to a snapshot name or a time",
    )

    revert = add_command(
        "revert", "Undo a load and keep the later ones, then audit and publish, without asking for confirmation."
    )
    revert.add_argument(
        "--load",
        required=True,
        action="append",
        type=_require_nonempty,
        help="the id of a load, or the name of a loaded file; may be repeated",
    )
    add_command("pause", "Make runs skip the topic until it is resumed.", all=EVERY_TOPIC)
    add_command("resume", "Let runs load a paused topic again.", all=EVERY_TOPIC)
    add_command("check", "Audit the latest table with the topic's expectations.", all=EVERY_TOPIC)
    add_command(
        "publish", "Audit the rows, and update the published table.", all="every topic that has a published table"
    )
    add_command("clean", "Merge, then remove superseded and expired records from the log.", all=EVERY_TOPIC)
    add_command("maintain", "Optimize and vacuum the tables, preserving retained snapshots.", all=EVERY_TOPIC)
    erase = add_command("erase", "Permanently erase keys and their history, without asking for confirmation.")
    erase.add_argument("--key", action="append", type=_require_nonempty, help="a key to erase; may be repeated")
    add_command("verify", "Check the log, and recompute the latest table from it.", all=EVERY_TOPIC)
    add_command("repair", "Derive what one of the topic's tables has lost from the others.", all=EVERY_TOPIC)
    add_command("compare", "Compare a topic with its source table over JDBC.", all="every topic that has such a table")

    doctor = add_command("doctor", "Test each capability on a scratch topic, then remove it.", topic=False)
    doctor.add_argument("--self-test", action="store_true", required=True, help="run the self-test")
    doctor.add_argument("--files-dir", help="a directory for sample files that the job and Spark can both access")
    doctor.set_defaults(topic=None)

    upgrade = add_command("upgrade", "Convert the lake to the current format, and list the changed rules.", topic=False)
    upgrade.set_defaults(topic=None)

    add_command("backfill", "Build the topic again from lakelog.toml and switch to it, without asking.")
    apply = add_command("apply", "Create or update topics to match lakelog.toml. Never deletes.", topic=False)
    apply.add_argument("--topic", type=_require_nonempty, help="the topic name (default: all in lakelog.toml)")
    return parser


def _add_flag(command: Parser, option: Option) -> None:
    if option.kind is bool:
        command.add_argument(option.flag, action="store_true", help=option.help)
        return
    kind = str if option.kind is list else option.kind
    command.add_argument(
        option.flag,
        dest=option.name,
        action="append" if option.kind is list else "store",
        type=_require_nonempty if kind is str and not option.may_be_empty else kind,
        default=option.default,
        choices=option.choices or None,
        required=option.required,
        metavar=option.metavar,
        help=option.help,
    )


def _add_append_options(append: Parser) -> None:
    append.add_argument(
        "--from",
        dest="sources",
        action="append",
        type=_require_nonempty,
        metavar="SOURCE",
        help="a directory or kafka://HOST:PORT/TOPIC (default: the sources in lakelog.toml)",
    )
    for flag in INPUT_FLAGS.values():
        _add_flag(append, flag)
    append.add_argument("--token", help="the batch's name (default: derived from file names, sizes and contents)")
    append.add_argument(
        "files",
        nargs="*",
        type=_require_nonempty,
        metavar="FILE",
        help="files to append as one batch, instead of the sources",
    )


def _require_nonempty(text: str) -> str:
    """Reject an empty value, which is what a scheduler passes for an unset parameter."""
    if not text.strip():
        raise argparse.ArgumentTypeError("the value is empty")
    return text
