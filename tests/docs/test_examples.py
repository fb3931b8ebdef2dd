"""Run the examples of each page in an empty directory and compare their output with the page."""

import contextlib
import io
import os
import re
import shlex
import traceback
from dataclasses import dataclass
from pathlib import Path

import pytest

from lakelog.project.settings import Settings
from tests.docs.pages import PAGES, ROOT, matches, parse_blocks, read_page, split_commands
from tests.storage.deltars.commands import list_engine_commands


@dataclass(frozen=True)
class Mismatch:
    """An example that differs from the page. `start` locates the expected output, if an update may replace it."""

    example: str
    expected: str
    actual: str
    start: int | None

    def __str__(self):
        return f"{self.example}\n--- the page shows:\n{self.expected}--- the example printed:\n{self.actual}"


def check_python(block, following, scope):
    has_output = following is not None and following.language == "text" and not following.mark
    expected, start = (following.text, following.start) if has_output else ("", None)
    printed = io.StringIO()
    try:
        with contextlib.redirect_stdout(printed):
            exec(compile(block.text, "<example>", "exec"), scope)
    except Exception:
        yield Mismatch(block.text, expected, traceback.format_exc(limit=-3), None)
    else:
        if not matches(expected, printed.getvalue()):
            yield Mismatch(block.text, expected, printed.getvalue(), start)


def run_command(command, cli):
    """Run `lakelog ...` or `echo '...' | lakelog ...`. Commands documented to need no JVM must not use Spark."""
    words, stdin = shlex.split(command.replace("\\\n", "")), ""
    if words[0] == "echo" and words[2] == "|":
        words, stdin = words[3:], words[1] + "\n"
    assert words[0] == "lakelog", f"console blocks can only run lakelog: {command}"
    with pytest.MonkeyPatch.context() as patch:
        if re.match(rf"({'|'.join(list_engine_commands())})\b(?!.* --(since|follow|engine))", " ".join(words[1:])):
            patch.setattr(Settings, "open_lake", lambda self: pytest.fail(f"`{command}` used Spark"))
        return cli(words[1:], stdin)


def check_console(block, cli):
    start = block.start
    for command, expected in split_commands(block.text):
        start += len(f"$ {command}\n")
        result = run_command(command, cli)
        actual = result.out + result.err
        if bool(result.code) != ("Error (" in expected):
            yield Mismatch(f"$ {command} (exit code {result.code})", expected, actual, None)
        elif not matches(expected, actual):
            yield Mismatch(f"$ {command}", expected, actual, start)
        start += len(expected)


def find_mismatches(text, cli):
    blocks, scope, mismatches = parse_blocks(text), {}, []
    for block, following in zip(blocks, [*blocks[1:], None], strict=True):
        if block.mark.startswith("file: "):
            path = Path(block.mark.removeprefix("file: "))
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(block.text, encoding="utf-8")
        elif block.runnable and block.language == "python":
            mismatches += check_python(block, following, scope)
        elif block.runnable:
            mismatches += check_console(block, cli)
    return mismatches


def replace_outputs(text, mismatches):
    """Put the actual outputs into the page, keeping the lines with `…` that still match."""
    for mismatch in reversed([mismatch for mismatch in mismatches if mismatch.start is not None]):
        patterns = [line for line in mismatch.expected.splitlines() if line.strip("… ")]
        lines = mismatch.actual.replace(str(Path.cwd()), "…").rstrip().splitlines()
        output = "".join(next((old for old in patterns if matches(old, line)), line.rstrip()) + "\n" for line in lines)
        text = text[: mismatch.start] + output + text[mismatch.start + len(mismatch.expected) :]
    return text


@pytest.fixture(autouse=True)
def empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(
    "page",
    [
        pytest.param(page, marks=[] if page == "README.md" else [pytest.mark.long])
        for page in PAGES
        if any(block.runnable for block in parse_blocks(read_page(page)))
    ],
)
def test_page(page, spark, cli):
    text = read_page(page)
    mismatches = find_mismatches(text, cli)
    if mismatches and os.environ.get("LAKELOG_UPDATE_DOCS") and read_page(page) == text:
        (ROOT / page).write_text(replace_outputs(text, mismatches), encoding="utf-8")
    if mismatches:
        pytest.fail("\n".join(map(str, mismatches)), pytrace=False)


@pytest.mark.parametrize(
    "text",
    [
        pytest.param("```python\npass\n```\n```text\n1\n```\n", id="stopped printing"),
        pytest.param("```python\npass\n```\n```text\n…\n```\n", id="stopped printing, with a wildcard"),
        pytest.param("```python\nprint('1\\nWarning: 2')\n```\n```text\n…\n```\n", id="warning hidden by a wildcard"),
        pytest.param("```python\nprint(1)\n```\n", id="output not shown"),
        pytest.param("```python\n1 / 0\n```\n", id="exception"),
        pytest.param("```console\n$ lakelog --version\n```\n", id="command output not shown"),
        pytest.param("```console\n$ lakelog topic list\n…\n```\n", id="error hidden by a wildcard"),
    ],
)
def test_runner_reports_every_wrong_example(text, cli):
    assert len(find_mismatches(text * 2, cli)) == 2


def test_update_replaces_only_wrong_lines(cli):
    page = "```python\nprint('took 3 s\\n2 rows')\n```\n```text\ntook … s\n{} rows\n```\n"
    assert replace_outputs(page.format(1), find_mismatches(page.format(1), cli)) == page.format(2)
