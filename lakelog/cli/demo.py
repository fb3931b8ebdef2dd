"""``lakelog demo``: a guided tour on the change history of a public git repository (requests).

Each record is one change to one file. The key is the path, the value identifies the commit and the content, and a
tombstone is a deletion. Records are in the order in which they entered the repository. Their ``timestamp`` is the
author date, so some arrive out of order. Every step runs a CLI command exactly as shown.
"""

from __future__ import annotations

import contextlib
import gzip
import os
import shlex
import sys
import tempfile
import textwrap
from collections.abc import Callable, Iterator, Sequence
from importlib import resources
from pathlib import Path

from lakelog.cli.console import output
from lakelog.errors import InvalidRequest, LakelogError
from lakelog.job.settings import CONFIG_FILE

# Record 979 changes requests/sessions.py. It was authored two days before record 964, which changes the same file.
LATE = 979
PARTS = {"2011.ndjson": slice(0, LATE), "late.ndjson": slice(LATE, LATE + 1), "2012-2026.ndjson": slice(LATE + 1, None)}
VALUE = "commit STRING, blob STRING, mode STRING"
ONE_FILE = "SELECT key, left(commit, 8) AS commit, _timestamp, _offset FROM files WHERE key = 'requests/sessions.py'"
FOLDERS = "SELECT split(key, '/')[0] AS name, count(*) AS files FROM files GROUP BY 1 ORDER BY files DESC, name LIMIT 5"
DELETED_FILES = (
    "SELECT key, left(commit, 8) AS deleted_by, _timestamp FROM files_deleted ORDER BY _timestamp DESC LIMIT 3"
)
FILE_COUNT = "SELECT count(*) AS files FROM files"

# A JVM that runs for a minute spends most of it on JIT compilation. Use only the fast compiler.
FAST_JIT_OPTION = "-XX:TieredStopAtLevel=1"

STEPS: Sequence[tuple[str, Sequence[Sequence[str]]]] = (
    (
        "A topic is a log plus a table of the latest record per key. Here the key is a file path, and the record with"
        " the highest timestamp wins, regardless of arrival order.",
        [
            [
                "topic",
                "create",
                "files",
                "--key",
                "STRING",
                "--value",
                VALUE,
                "--config",
                "compaction.strategy=timestamp",
            ]
        ],
    ),
    (
        "Append the first year of the history to the log, and merge the log into the table.",
        [["append", "files", "2011.ndjson"], ["merge", "files"]],
    ),
    ("Query with SQL: which directories have the most files?", [["sql", FOLDERS]]),
    (
        "Out of order: this change to requests/sessions.py is older than the one in the table, but arrives later. It is"
        " appended like any record. The merge counts it as late and leaves the row unchanged.",
        [["sql", ONE_FILE], ["append", "files", "late.ndjson"], ["merge", "files"], ["sql", ONE_FILE]],
    ),
    ("Load the remaining fourteen years.", [["append", "files", "2012-2026.ndjson"], ["merge", "files"]]),
    (
        "Tombstones: a deleted file disappears from `files`. `files_deleted` shows it with the tombstone's value.",
        [["sql", FILE_COUNT], ["sql", DELETED_FILES]],
    ),
    ("Time travel: every merge creates a version that you can query.", [["sql", FILE_COUNT, "--at", "1"]]),
    ("Check the topic's status.", [["status", "files"]]),
)
# Suggested next commands. None of them starts Spark.
NEXT_COMMANDS: Sequence[Sequence[str]] = (
    [
        "sql",
        "--engine",
        "duckdb",
        "SELECT key, count(*) AS changes FROM files_log GROUP BY key ORDER BY changes DESC LIMIT 5",
    ],
    ["read", "files", "--offset", "978", "--limit", "3"],
    ["latest", "files", "--at", "1", "--limit", "5"],
    ["topic", "describe", "files"],
)


def run(main: Callable[[Sequence[str]], int], *, folder: Path | None = None) -> None:
    """Run the demo.

    Args:
        main: Runs a command line and returns its exit code.
        folder: A new or empty working directory. None creates a temporary one, which is kept.

    Raises:
        InvalidRequest: The directory is not empty.
        LakelogError: A step failed. The step has already printed its own error.
    """
    directory = Path(folder or tempfile.mkdtemp(prefix="lakelog-demo-")).absolute()
    directory.mkdir(parents=True, exist_ok=True)
    if any(directory.iterdir()):
        raise InvalidRequest(f"{directory} is not empty. Pass a new or empty directory to --into.")
    total = unpack(directory)
    print_paragraph(
        f"Wrote {total:,} changes to the files of a public git repository (requests, 2011 to 2026) as NDJSON records in"
        f" {directory}. The {CONFIG_FILE} next to them sets the lake root. Starting Spark…"
    )
    output.print_line(f"\n$ cd {shlex.quote(str(directory))}")
    with enter_directory(directory):
        for number, (explanation, commands) in enumerate(STEPS, start=1):
            output.print_line("")
            print_paragraph(f"{number}. {explanation}")
            for command in commands:
                output.print_line(f"\n$ {format_command('lakelog', command)}")
                if code := main(command):
                    raise LakelogError(
                        f"The demo stopped: `{format_command('lakelog', command)}` ended with exit code {code}.",
                        name="DEMO",
                    )
    output.print_line("")
    print_paragraph(
        f"The lake is stored as plain Delta tables in {directory / 'lake'}."
        f" Remove {directory} when you are done. Try next:"
    )
    output.print_line(f"\n  cd {shlex.quote(str(directory))}")
    for command in NEXT_COMMANDS:
        output.print_line("  " + format_command(find_program(), command))


def unpack(folder: Path) -> int:
    """Write the bundled records as NDJSON files, plus a lakelog.toml. Return the number of records."""
    packed = resources.files("lakelog").joinpath("data/records.ndjson.gz").read_bytes()
    lines = gzip.decompress(packed).decode("utf-8").splitlines(keepends=True)
    for name, part in PARTS.items():
        (folder / name).write_text("".join(lines[part]), encoding="utf-8")
    (folder / CONFIG_FILE).write_text('root = "./lake"\n', encoding="utf-8")
    return len(lines)


def print_paragraph(text: str) -> None:
    """Print a paragraph wrapped to 100 columns."""
    output.print_line(textwrap.fill(text, 100))


def format_command(name: str, command: Sequence[str]) -> str:
    """Format a command for a POSIX shell, preferring double quotes for arguments that contain single quotes."""
    return " ".join(
        f'"{word}"' if "'" in word and not set(word) & set('"$`\\!') else shlex.quote(word) for word in [name, *command]
    )


def find_program() -> str:
    """Return the path of the running CLI, so that suggested commands work from any directory."""
    called = Path(sys.argv[0])
    return str(called.absolute()) if called.name == "lakelog" and called.exists() else "lakelog"


@contextlib.contextmanager
def enter_directory(folder: Path) -> Iterator[None]:
    """Run the block in a directory, using only its lakelog.toml, with JVM options for short runs."""
    previous_directory = Path.cwd()
    saved = {
        name: os.environ.pop(name)
        for name in ("LAKELOG_ROOT", "LAKELOG_CONFIG", "JDK_JAVA_OPTIONS")
        if name in os.environ
    }
    os.environ["JDK_JAVA_OPTIONS"] = f"{saved.get('JDK_JAVA_OPTIONS', '')} {FAST_JIT_OPTION}".strip()
    os.chdir(folder)
    try:
        yield
    finally:
        os.chdir(previous_directory)
        del os.environ["JDK_JAVA_OPTIONS"]
        os.environ.update(saved)
