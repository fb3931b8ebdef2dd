"""``lakelog demo``: the tutorial's story of late changes, a revert and a suite. Each command runs as it is shown."""

from __future__ import annotations

import contextlib
import importlib.util
import os
import shlex
import sys
import tempfile
import textwrap
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from lakelog.cli.console import output
from lakelog.errors import GateFailed, InvalidRequest, LakelogError
from lakelog.model.hints import quote_argument
from lakelog.project.settings import CONFIG_FILE

# A JVM that runs for a minute spends most of it on JIT compilation. Use only the fast compiler.
FAST_JIT_OPTION = "-XX:TieredStopAtLevel=1"
HEADER = "order_id,status,amount,updated_at,op"
FILES = {
    "day1.csv": (
        "1001,new,19.90,2026-05-04T09:00:00Z,I",
        "1002,new,5.00,2026-05-04T09:30:00Z,I",
        "1003,new,42.00,2026-05-04T10:00:00Z,I",
    ),
    "day2.csv": (
        "1001,shipped,19.90,2026-05-05T16:00:00Z,U",
        "1001,packed,19.90,2026-05-05T11:00:00Z,U",
        "1002,,,2026-05-05T12:00:00Z,D",
    ),
    "day3.csv": ("1003,paid,4200.00,2026-05-06T08:00:00Z,U",),
    "day4.csv": ("1004,new,7.50,2026-05-07T09:00:00Z,I", "1002,paid,5.00,2026-05-04T18:00:00Z,U"),
    "day5.csv": ("1005,new,1250.00,2026-05-08T09:00:00Z,I",),
}
SUITE_FILE = "expectations/orders/append.json"
SUITE = """\
{"name": "orders.append", "expectations": [
  {"type": "expect_column_values_to_not_be_null", "kwargs": {"column": "updated_at"}},
  {"type": "expect_column_values_to_be_between", "kwargs": {"column": "amount", "min_value": 0, "max_value": 1000}},
  {"type": "expect_column_values_to_be_in_set",
   "kwargs": {"column": "status", "value_set": ["new", "paid", "packed", "shipped"]}}
]}
"""
INIT = (
    *("init", "orders", "./in"),
    *("--key-columns", "order_id", "--order-by", "updated_at", "--delete-when", "op = 'D'"),
)
RUN = ("run", "--all")
QUERY = "SELECT order_id, status, amount FROM orders ORDER BY order_id"
READ_WITH_DUCKDB = f"""import duckdb, deltalake
orders = deltalake.DeltaTable("lake/orders/published").scan()
print(duckdb.sql("{QUERY}"))"""


class Step(NamedTuple):
    """What a step says, the texts of its files by path, its commands, and the exit code of the last one."""

    explanation: str
    files: Mapping[str, str]
    commands: Sequence[Sequence[str]]
    exit_code: int = 0


def _format_files(*names: str) -> dict[str, str]:
    return {f"in/{name}": "".join(f"{line}\n" for line in (HEADER, *FILES[name])) for name in names}


STEPS = (
    Step(
        "A shop exports its changed orders every day. On the second day, order 1001 is shipped, its older status"
        " arrives late, and order 1002 is deleted. One command sets up the table.",
        _format_files("day1.csv", "day2.csv"),
        [INIT],
    ),
    Step("A run loads the new files, merges them and publishes the table. Schedule it.", {}, [RUN, ("sql", QUERY)]),
    Step(
        "The third file is bad: its amount is in cents. The fourth is good, but also has a late update of the deleted"
        " order, which must not bring it back.",
        _format_files("day3.csv", "day4.csv"),
        [RUN, ("sql", QUERY)],
    ),
    Step("Take out the bad file. The good one after it stays.", {}, [("revert", "orders", "day3.csv", "--yes")]),
)
SUITE_STEPS = (
    Step(
        "The fifth file is in cents again. This time, a Great Expectations suite stops it, so the run has to fail.",
        {SUITE_FILE: SUITE, **_format_files("day5.csv")},
        [("topic", "configure", "orders", "quality.suites=expectations"), RUN],
        exit_code=GateFailed.exit_code,
    ),
    Step(
        "The shop corrects the file, and the next run loads it.",
        {path: text.replace("1250.00", "12.50") for path, text in _format_files("day5.csv").items()},
        [RUN],
    ),
)
WITHOUT_SUITE = Step(
    "A Great Expectations suite would stop the next bad file. To see that here, install the extra `quality`.", {}, []
)
# Suggested next commands. None of them starts Spark.
NEXT_COMMANDS: Sequence[Sequence[str]] = (
    ("status",),
    ("loads", "orders"),
    ("history", "orders", "1001"),
    ("latest", "orders", "--at", "1"),
)


def run(main: Callable[[Sequence[str]], int], *, folder: Path | None = None) -> None:
    """Run the demo.

    Args:
        main: Runs a command line and returns its exit code.
        folder: A new or empty working directory. None creates a temporary one, which is kept.
    """
    directory = Path(folder or tempfile.mkdtemp(prefix="lakelog-demo-")).absolute()
    directory.mkdir(parents=True, exist_ok=True)
    if any(directory.iterdir()):
        raise InvalidRequest(f"{directory} is not empty. Pass a new or empty directory to --into.")
    steps = [*STEPS, *(SUITE_STEPS if importlib.util.find_spec("great_expectations") else [WITHOUT_SUITE])]
    # Without its own file, the demo would add its topic to a lakelog.toml in a parent directory.
    (directory / CONFIG_FILE).write_text('root = "./lake"\n', encoding="utf-8")
    output.print_line(f"$ cd {shlex.quote(str(directory))}")
    with enter_directory(directory):
        for number, step in enumerate(steps, start=1):
            output.print_line("")
            print_paragraph(f"{number}. {step.explanation}")
            _run_step(main, step)
        output.print_line("")
        print_paragraph(f"{len(steps) + 1}. The result is an ordinary Delta table. DuckDB reads it without lakelog.")
        output.print_line(f"\n{textwrap.indent(READ_WITH_DUCKDB, '>>> ')}")
        exec(READ_WITH_DUCKDB, {})
    print_paragraph(f"Remove {directory} when you are done. Try next:")
    output.print_line(f"\n  cd {shlex.quote(str(directory))}")
    for command in NEXT_COMMANDS:
        output.print_line("  " + format_command(find_program(), command))


def _run_step(main: Callable[[Sequence[str]], int], step: Step) -> None:
    for path, text in step.files.items():
        Path(path).parent.mkdir(parents=True, exist_ok=True)
        Path(path).write_text(text, encoding="utf-8")
        output.print_line(f"\n$ cat {path}\n{text.rstrip()}")
    for command in step.commands:
        output.print_line(f"\n$ {format_command('lakelog', command)}")
        code = main(command)
        if code != (step.exit_code if command is step.commands[-1] else 0):
            raise LakelogError(
                f"The demo stopped: `{format_command('lakelog', command)}` ended with exit code {code}.", name="DEMO"
            )


def print_paragraph(text: str) -> None:
    """Print a paragraph wrapped to 100 columns."""
    output.print_line(textwrap.fill(text, 100))


def format_command(name: str, command: Sequence[str]) -> str:
    """Format a command for a POSIX shell."""
    return " ".join(map(quote_argument, [name, *command]))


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
