"""Helpers for the scheduler recipe tests: read recipe files, and find and parse the job calls in shell commands."""

from __future__ import annotations

import re
import shlex
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from ruamel.yaml import YAML

from lakelog.job.commands.parameters import parse

ROOT = Path(__file__).parent.parent.parent
JOBS = ROOT / "jobs"
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))
SCHEDULED = {"run", "maintain"}
RECIPES = SCHEDULED | {"restore"}
ALERT = "oncall@example.com"
DAY = "2026-05-06"
# The five-field schedule syntax shared by cron, Airflow and Kubernetes.
CRON = re.compile(r"([\d*,/-]+) ([\d*,/-]+) ([\d*,/-]+) ([\d*,/-]+) ([\d*,/-]+)")
QUARTZ = re.compile(r"[\d,*/-]+ [\d,*/-]+ [\d,*/-]+ [\d,*/?L-]+ [\d,*/A-Z-]+ [\dA-Z,*/?#L-]+( [\d,*/-]+)?")


def documents(path: Path) -> list[Any]:
    return list(YAML(typ="safe", pure=True).load_all(path.read_text(encoding="utf-8")))


def pin(name: str, extra: str) -> str:
    """Return the minimum version of a requirement of an extra."""
    (requirement,) = [
        candidate
        for candidate in PROJECT["project"]["optional-dependencies"][extra]
        if re.match(rf"{name}\b", candidate)
    ]
    version = re.search(r">=([\d.]+)", requirement)
    assert version
    return version[1]


def calls(command: str) -> Iterator[list[str]]:
    """Yield the job name and arguments of each job call in a shell command."""
    words = shlex.split(re.sub(r"\$\(date -u \+%F\)", DAY, command))
    for index, word in enumerate(words):
        if " " in word and "jobs/" in word:
            yield from calls(word)
        elif match := re.fullmatch(r"(?:.*/|\$)?(?:jobs|JOBS)/(\w+)\.py", word):
            rest = words[index + 1 :]
            stop = next((at for at, argument in enumerate(rest) if re.match(r">|\d>|\||;|&", argument)), len(rest))
            yield [match[1], *rest[:stop]]


def parsed(command: str) -> list[Any]:
    """Parse a command's job calls with the real parser, and check that no placeholder is left."""
    parsed_calls = [parse(call) for call in calls(command)]
    assert parsed_calls, f"no job is called: {command}"
    for parsed_call in parsed_calls:
        texts = [
            text
            for value in vars(parsed_call).values()
            for text in (value if isinstance(value, list) else [value])
            if isinstance(text, str)
        ]
        assert not [text for text in texts if re.search(r"[{}%]|\$\(", text)], f"{texts} of {command}"
    return parsed_calls


def takes_all(call: Any) -> bool:
    """Return whether a scheduled call covers every topic."""
    return call.verb not in SCHEDULED or call.all
