"""Source conventions that ruff and import-linter cannot check."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).parent.parent.parent
BANNED_CALLS = {
    "get_type_hints": "inspect.signature with eval_str: Python 3.10 wraps what has the default None in another Optional, options are lost",
    "_jvm": "the public DataFrame and SQL API (Spark Connect has no JVM)",
    "_jsc": "the public DataFrame and SQL API (Spark Connect has no JVM)",
    "_jdf": "the public DataFrame and SQL API (Spark Connect has no JVM)",
    "_jsparkSession": "the public DataFrame and SQL API (Spark Connect has no JVM)",
    "_jconf": "spark.conf (Spark Connect has no JVM)",
    "rdd": "the DataFrame API",
    "sparkContext": "the session, or a setting of local_session",
    "cache": "delta.py's staging on disk, which is removed again",
    "persist": "delta.py's staging on disk, which is removed again",
    "foreach": "the DataFrame API, or collect a bounded result",
    "foreachPartition": "the DataFrame API, or collect a bounded result",
    "accumulator": "observe, or a figure of the commit",
    "newSession": "the session that lakelog was given (Spark Connect has no other)",
    "setLogLevel": "log4j2.properties, as in session.py",
    "setJobGroup": "spark.addTag, which Spark Connect knows too",
    "registerTempTable": "createOrReplaceTempView, under a name of its own",
    "createGlobalTempView": "createOrReplaceTempView, in the session of the caller",
    "createOrReplaceGlobalTempView": "createOrReplaceTempView, in the session of the caller",
    "toPandas": "show.frame, or collect a bounded result",
}
# What only a session of this machine has, in the files that may know it.
CLASSIC = {("delta.stopping", "sparkContext"), ("delta.stopping", "_jvm"), ("delta.session", "_jvm")}
BANNED_OPTIONS = {"inferSchema": "the types the topic declares", "mergeSchema": "Topic.configure(value=…)"}
# Of files that are read, not of tables that are written.
OF_READERS = {("formats.parquet", "mergeSchema")}
# Words within a text: paths that serverless sessions do not have.
BANNED_WORDS = {
    "dbfs:": "a volume: /Volumes/catalog/schema/volume",
    "/dbfs/": "a volume: /Volumes/catalog/schema/volume",
}
# Arguments by name.
BANNED_KEYWORDS = {
    "processingTime": "trigger(availableNow=True): serverless streams know no other",
    "continuous": "trigger(availableNow=True)",
}
# Who may change a setting of the session, and goes on where it does not let itself be told.
SETTERS = ("delta.statement", "delta.commits", "delta.session")
BANNED_NAMES = ("utils", "util", "helpers", "common", "base", "core", "manager", "misc")
# Addresses of registries and paths of a machine, in pieces so that this file does not hold them.
FOREIGN = [
    "pypi" + ".org",
    "pythonhosted" + ".org",
    "repo1" + ".maven",
    "repo.maven" + ".apache",
    "maven" + ".org",
    "/" + "work/",
    "/" + "root/",
]


def modules() -> Iterator[tuple[Path, ast.Module]]:
    for path in [*sorted((ROOT / "lakelog").glob("**/*.py")), *sorted((ROOT / "jobs").glob("*.py"))]:
        yield path, ast.parse(path.read_text(encoding="utf-8"))


def place(path: Path) -> str:
    """A file's name below lakelog/, dotted."""
    return (
        ".".join(path.relative_to(ROOT / "lakelog").with_suffix("").parts)
        if "lakelog" in path.relative_to(ROOT).parts
        else path.stem
    )


def is_setting(node: ast.AST) -> bool:
    """Whether a node is ``….conf.set`` or ``….conf.unset``."""
    return (
        isinstance(node, ast.Attribute)
        and node.attr in ("set", "unset")
        and isinstance(node.value, ast.Attribute)
        and node.value.attr == "conf"
    )


def test_banned_calls_are_not_made() -> None:
    wrong = []
    for path, tree in modules():
        for node in ast.walk(tree):
            where = f"{path.name}:{getattr(node, 'lineno', 0)}"
            if (
                isinstance(node, ast.Attribute)
                and node.attr in BANNED_CALLS
                and (place(path), node.attr) not in CLASSIC
            ):
                wrong.append(f"{where} .{node.attr}: use {BANNED_CALLS[node.attr]}")
            elif is_setting(node) and place(path) not in SETTERS:
                wrong.append(
                    f"{where} conf.set: use statement.during, which goes on where the session refuses (serverless)"
                )
            elif isinstance(node, ast.keyword) and node.arg in BANNED_KEYWORDS:
                wrong.append(f"{path.name}:{node.value.lineno} {node.arg}: use {BANNED_KEYWORDS[node.arg]}")
            elif (
                isinstance(node, ast.Constant)
                and isinstance(node.value, str)
                and any(word in node.value for word in BANNED_WORDS)
            ):
                wrong += [
                    f"{where} {word}: use {instead}" for word, instead in BANNED_WORDS.items() if word in node.value
                ]
            elif (
                isinstance(node, ast.Constant)
                and node.value in BANNED_OPTIONS
                and (place(path), node.value) not in OF_READERS
            ):
                wrong.append(f"{where} {node.value}: use {BANNED_OPTIONS[str(node.value)]}")
    assert not wrong, "\n".join(wrong)


def test_modules_are_called_by_what_they_are() -> None:
    for path, _ in modules():
        assert path.stem not in BANNED_NAMES, f"{path.name}: a function lives with the noun it serves"


def test_jobs_hold_no_logic_and_are_in_the_schedule() -> None:
    schedule = (ROOT / "jobs" / "README.md").read_text(encoding="utf-8")
    for path, tree in modules():
        if path.parent.name == "jobs":
            functions = [node.name for node in ast.walk(tree) if isinstance(node, ast.FunctionDef)]
            assert functions == ["main"], f"{path.name}: logic belongs to topic.py"
            assert f"`{path.name}`" in schedule


def test_nothing_speaks_of_this_machine_or_of_a_registry() -> None:
    wrong = []
    for path in sorted(ROOT.rglob("*")):
        inside = path.relative_to(ROOT).parts
        if (
            path.suffix in {".py", ".md", ".toml", ".json", ".yml", ""}
            and path.is_file()
            and not re.match(r"\.(?!ci)|build|dist", inside[0])
        ):
            text = path.read_text(encoding="utf-8", errors="replace")
            wrong += [f"{'/'.join(inside)}: {word}" for word in FOREIGN if word in text]
    assert not wrong, "\n".join(wrong)
