"""Find the Markdown pages and parse their examples. docs/contributing.md describes the conventions."""

import re
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).parent.parent.parent
PAGES = [
    "README.md",
    "CHANGELOG.md",
    "jobs/README.md",
    "expectations/README.md",
    *sorted(path.relative_to(ROOT).as_posix() for path in (ROOT / "docs").rglob("*.md")),
]
FENCE = re.compile(r"^(?:<!-- (?P<mark>[^\n]*?) -->\n)?```(?P<language>\w*)\n(?P<text>.*?)^```$", re.S | re.M)


@dataclass(frozen=True)
class Block:
    """A fenced block. `mark` is the HTML comment above it, and `start` is the index of its text in the page."""

    language: str
    mark: str
    text: str
    start: int

    @property
    def runnable(self):
        exempt = self.mark.startswith(("not run: ", "file: ", "after: "))
        return self.language in ("python", "console") and not exempt


def read_page(page):
    return (ROOT / page).read_text(encoding="utf-8")


def parse_blocks(text):
    return [
        Block(match["language"], match["mark"] or "", match["text"], match.start("text"))
        for match in FENCE.finditer(text)
    ]


def find_block(page, mark):
    """Return the first block of the page that has the given mark."""
    return next(block for block in parse_blocks(read_page(page)) if block.mark == mark)


def split_commands(text):
    """Split a console block into (command, output) pairs. A trailing backslash continues a command."""
    return re.findall(r"^\$ ((?:.*\\\n)*.*)\n((?:(?!\$ ).*\n)*)", text, re.M)


def matches(expected, actual):
    """Compare outputs, ignoring trailing spaces. `…` matches within a line, and on its own any lines but warnings."""
    patterns = [
        r"(?:(?!Warning).*\n)+" if line == "…" else ".*".join(map(re.escape, line.rstrip().split("…"))) + r"\n"
        for line in expected.strip().splitlines()
    ]
    text = "".join(f"{line.rstrip()}\n" for line in actual.strip().splitlines())
    return re.fullmatch("".join(patterns), text) is not None
