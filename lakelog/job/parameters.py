"""Parse a job's arguments (``VERB --topic orders …``). Invalid ones raise an error; nothing exits the process."""

from __future__ import annotations

import argparse
from collections.abc import Sequence
from typing import NoReturn

from lakelog.errors import InvalidRequest
from lakelog.ingest.options import INPUT_OPTIONS, InputOption

COMMANDS = (
    "run",
    "append",
    "merge",
    "snapshot",
    "restore",
    "revert",
    "check",
    "publish",
    "clean",
    "maintain",
    "verify",
    "compare",
    "apply",
    "doctor",
)
EVERY_TOPIC = "process every topic of the lake instead of one"
NO_PUBLISH = "do not audit and publish afterwards; the next run does"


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
        command.add_argument("--root", help="the lake (default: LAKELOG_ROOT, then lakelog.toml)")
        command.add_argument("--config", help="path of lakelog.toml (default: the nearest in this or a parent folder)")
        if all:
            selection = command.add_mutually_exclusive_group(required=True)
            selection.add_argument("--topic", type=_require_nonempty, help="the topic name")
            selection.add_argument("--all", action="store_true", help=all)
        elif topic:
            command.add_argument("--topic", required=True, type=_require_nonempty, help="the topic name")
        return command

    run = add_command(
        "run",
        "Run every step that is due: append from sources, merge, snapshot, clean, check, publish, maintain.",
        all="run every topic in lakelog.toml instead of one",
    )
    run.add_argument(
        "--every", type=_require_nonempty, help="keep running, and repeat the run this often, such as '10 seconds'"
    )
    run.add_argument("--report", type=_require_nonempty, help="also write the report to this file")
    run.add_argument("--metrics-file", type=_require_nonempty, help="write metrics for node-exporter to this file")
    run.add_argument(
        "--wait",
        type=_require_nonempty,
        help="how long to wait for another run, such as '10 minutes' (default: exit with 75)",
    )
    run.add_argument("--parallel", type=int, default=1, help="with --all: run up to this many topics at a time")
    run.add_argument(
        "--snapshot", type=_require_nonempty, help="with --all: then snapshot every topic that has none of this name"
    )
    run.add_argument("--keep", type=_require_nonempty, help="how long to keep those snapshots, such as '90 days'")

    _add_append_options(add_command("append", "Append new data from sources, or files as one batch. Safe to repeat."))

    merge = add_command("merge", "Merge new log records into the latest table.", all=EVERY_TOPIC)
    merge.add_argument("--if-due", action="store_true", help="merge only past merge.due.records or merge.due.ms")
    merge.add_argument("--max-records", type=int, help="record limit, rounded up to whole batches")
    merge.add_argument(
        "--rebuild", action="store_true", help="rebuild from the whole log; needed after changing the ordering rule"
    )

    snapshot = add_command(
        "snapshot", "Merge, and take a snapshot of the latest table.", all=f"{EVERY_TOPIC}; needs --name"
    )
    snapshot.add_argument("--name", type=_require_nonempty, help="its name; without one, retention may remove it")
    snapshot.add_argument("--keep", help="how long the name is kept: '90 days', '12 hours', forever")
    snapshot.add_argument("--at", type=_require_nonempty, help="snapshot the state of this time, without merging")
    snapshot.add_argument("--note", help="a description")

    restore = add_command(
        "restore",
        "Restore the topic to a snapshot, then audit and publish it, without asking for confirmation.",
        all="restore every topic to a snapshot name or a time",
    )
    restore.add_argument(
        "--to", required=True, type=_require_nonempty, help="a snapshot's name or id, a table version, or a time"
    )
    restore.add_argument(
        "--log",
        choices=["truncate", "keep"],
        default="truncate",
        help="remove later records from the log, or keep them to be merged again",
    )
    restore.add_argument("--dry-run", action="store_true", help="report what would be done, write nothing")
    restore.add_argument("--no-publish", action="store_true", help=NO_PUBLISH)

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
    revert.add_argument("--dry-run", action="store_true", help="report what would be done, write nothing")
    revert.add_argument("--no-publish", action="store_true", help=NO_PUBLISH)

    check = add_command("check", "Audit the latest table with the topic's expectations.", all=EVERY_TOPIC)
    check.add_argument("--page", help="write the latest quality results to this HTML file")

    publish = add_command(
        "publish", "Update the published table, without an audit.", all="every topic that has a published table"
    )
    publish.add_argument(
        "--overwrite", action="store_true", help="compare all rows, and discard other writers' changes"
    )

    clean = add_command("clean", "Merge, then remove superseded and expired records from the log.", all=EVERY_TOPIC)
    clean.add_argument("--force", action="store_true", help="clean regardless of the dirty ratio")
    clean.add_argument("--max-bytes", type=int, help="maximum bytes of dirty segments to clean")
    clean.add_argument("--dry-run", action="store_true", help="report what would be done, write nothing")

    add_command("maintain", "Optimize and vacuum the tables, preserving retained snapshots.", all=EVERY_TOPIC)

    verify = add_command("verify", "Check the log, and recompute the latest table from it.", all=EVERY_TOPIC)
    verify.add_argument("--sample", type=float, default=1.0, help="the fraction of the keys to recompute")

    compare = add_command(
        "compare", "Compare a topic with its source table over JDBC.", all="every topic that has such a table"
    )
    compare.add_argument("--repair", action="store_true", help="append the differences")
    compare.add_argument("--confirm", action="store_true", help="let the repair exceed sync.max.delete.ratio")
    compare.add_argument("--no-load", action="store_true", help="do not load pending changes first")
    compare.add_argument(
        "--settle", type=float, default=10.0, help="seconds that a change may take to reach the stream"
    )

    doctor = add_command("doctor", "Test each capability on a scratch topic, then remove it.", topic=False)
    doctor.add_argument("--self-test", action="store_true", required=True, help="run the self-test")
    doctor.add_argument("--files-dir", help="a directory for sample files that the job and Spark can both access")
    doctor.set_defaults(topic=None)

    apply = add_command("apply", "Create or update topics to match lakelog.toml. Never deletes.", topic=False)
    apply.add_argument("--topic", type=_require_nonempty, help="the topic name (default: all in lakelog.toml)")
    apply.add_argument("--dry-run", action="store_true", help="report what would be done, write nothing")
    return parser


def _add_append_options(append: Parser) -> None:
    """Add the input, format and mapping options of ``append``."""
    append.add_argument(
        "--from",
        dest="sources",
        action="append",
        type=_require_nonempty,
        metavar="SOURCE",
        help="a directory or kafka://HOST:PORT/TOPIC (default: the sources in lakelog.toml)",
    )
    for option in INPUT_OPTIONS.values():
        _add_input_option(append, option)
    append.add_argument("--token", help="the batch's name (default: derived from file names, sizes and contents)")
    append.add_argument(
        "files",
        nargs="*",
        type=_require_nonempty,
        metavar="FILE",
        help="files to append as one batch, instead of the sources",
    )


def _add_input_option(command: Parser, option: InputOption) -> None:
    if option.kind is bool:
        command.add_argument(option.flag, action="store_true", help=option.help)
        return
    command.add_argument(
        option.flag,
        action="append" if option.kind is list else "store",
        # An empty --decode would mean no decoding. Other empty values are meant, or rejected later.
        type=int if option.kind is int else _require_nonempty if option.name == "decode" else str,
        choices=option.choices or None,
        metavar=option.metavar,
        help=option.help,
    )


def _require_nonempty(text: str) -> str:
    """Reject an empty value, which is what a scheduler passes for an unset parameter."""
    if not text.strip():
        raise argparse.ArgumentTypeError("the value is empty")
    return text
