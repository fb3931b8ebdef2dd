"""Source conventions that ruff and import-linter cannot check."""

from __future__ import annotations

import ast
import re

from tests.conventions.modules import ROOT, get_module_name, parse_modules

BANNED_CALLS = {
    "get_type_hints": "inspect.signature with eval_str (Python 3.10 adds an Optional that hides CLI options)",
    "_jvm": "the public DataFrame and SQL API (Spark Connect has no JVM)",
    "_jsc": "the public DataFrame and SQL API (Spark Connect has no JVM)",
    "_jdf": "the public DataFrame and SQL API (Spark Connect has no JVM)",
    "_jsparkSession": "the public DataFrame and SQL API (Spark Connect has no JVM)",
    "_jconf": "spark.conf (Spark Connect has no JVM)",
    "rdd": "the DataFrame API",
    "sparkContext": "the session, or a setting of local_session",
    "cache": "temporary staging on disk",
    "persist": "temporary staging on disk",
    "foreach": "the DataFrame API, or collect a bounded result",
    "foreachPartition": "the DataFrame API, or collect a bounded result",
    "accumulator": "a commit metric",
    "newSession": "the caller's session (Spark Connect has no newSession)",
    "setLogLevel": "log4j2.properties, as in local_spark/startup.py",
    "setJobGroup": "spark.addTag, which Spark Connect supports",
    "registerTempTable": "createOrReplaceTempView with a unique name",
    "createGlobalTempView": "createOrReplaceTempView in the caller's session",
    "createOrReplaceGlobalTempView": "createOrReplaceTempView in the caller's session",
    "toPandas": "show.frame, or collect a bounded result",
}
# Exceptions for the modules that first check for a classic session.
CLASSIC = {
    ("storage.activity", "sparkContext"),
    ("storage.activity", "_jsc"),
    ("storage.checkpoint_scope", "_jdf"),
    ("storage.checkpoint_scope", "rdd"),
    ("storage.frames", "createGlobalTempView"),
    ("storage.stopping", "sparkContext"),
    ("storage.stopping", "_jvm"),
    ("storage.session", "_jvm"),
    ("sources.kafka.compaction", "_jvm"),
    ("storage.local_spark.class_path", "_jvm"),
    ("storage.local_spark.startup", "_jvm"),
    ("storage.session", "_jsparkSession"),
    ("storage.object_store", "sparkContext"),
}
BANNED_OPTIONS = {"inferSchema": "the types the topic declares", "mergeSchema": "Topic.configure(value=…)"}
# Exceptions for reading input files.
ALLOWED_READ_OPTIONS = {("ingest.files.parquet", "mergeSchema")}
# Paths that serverless sessions do not support.
BANNED_WORDS = {
    "dbfs:": "a volume: /Volumes/catalog/schema/volume",
    "/dbfs/": "a volume: /Volumes/catalog/schema/volume",
}
# Keyword arguments.
BANNED_KEYWORDS = {
    "processingTime": "trigger(availableNow=True), the only trigger on serverless compute",
    "continuous": "trigger(availableNow=True)",
}
# Modules that may change session settings, because they tolerate a session that rejects the change.
SETTERS = ("storage.conf_requests", "storage.session", "storage.redaction")
BANNED_NAMES = ("utils", "util", "helpers", "common", "base", "core", "manager", "misc")
# Registry hosts and machine-specific paths, split so that this file does not match them.
BANNED_LOCATIONS = [
    "pypi" + ".org",
    "pythonhosted" + ".org",
    "repo1" + ".maven",
    "repo.maven" + ".apache",
    "maven" + ".org",
    "/" + "work/",
    "/" + "root/",
]


def is_conf_change(node: ast.AST) -> bool:
    """Return whether a node is ``conf.set`` or ``conf.unset``."""
    return (
        isinstance(node, ast.Attribute)
        and node.attr in ("set", "unset")
        and isinstance(node.value, ast.Attribute)
        and node.value.attr == "conf"
    )


def test_no_banned_calls() -> None:
    violations = []
    for path, tree in parse_modules():
        for node in ast.walk(tree):
            location = f"{path.name}:{getattr(node, 'lineno', 0)}"
            if (
                isinstance(node, ast.Attribute)
                and node.attr in BANNED_CALLS
                and ast.unparse(node) != "functools.cache"
                and (get_module_name(path), node.attr) not in CLASSIC
            ):
                violations.append(f"{location} .{node.attr}: use {BANNED_CALLS[node.attr]}")
            elif is_conf_change(node) and get_module_name(path) not in SETTERS:
                violations.append(
                    f"{location} conf.set: use `statement.override_conf`, which tolerates serverless restrictions"
                )
            elif isinstance(node, ast.keyword) and node.arg in BANNED_KEYWORDS:
                violations.append(f"{path.name}:{node.value.lineno} {node.arg}: use {BANNED_KEYWORDS[node.arg]}")
            elif (
                isinstance(node, ast.Constant)
                and isinstance(node.value, str)
                and any(word in node.value for word in BANNED_WORDS)
            ):
                violations += [
                    f"{location} {word}: use {alternative}"
                    for word, alternative in BANNED_WORDS.items()
                    if word in node.value
                ]
            elif (
                isinstance(node, ast.Constant)
                and node.value in BANNED_OPTIONS
                and (get_module_name(path), node.value) not in ALLOWED_READ_OPTIONS
            ):
                violations.append(f"{location} {node.value}: use {BANNED_OPTIONS[str(node.value)]}")
    assert not violations, "\n".join(violations)


def test_no_generic_module_names() -> None:
    for path, _ in parse_modules():
        assert path.stem not in BANNED_NAMES, f"{path.name}: name the module after its purpose"


def test_jobs_are_thin_and_documented() -> None:
    schedule = (ROOT / "jobs" / "README.md").read_text(encoding="utf-8")
    for path, tree in parse_modules():
        if path.parent.name == "jobs":
            functions = [node.name for node in ast.walk(tree) if isinstance(node, ast.FunctionDef)]
            assert functions == ["main"], f"{path.name}: logic belongs to topic.py"
            assert f"`{path.name}`" in schedule


def test_no_local_paths_or_registry_hosts() -> None:
    violations = []
    for path in sorted(ROOT.rglob("*")):
        parts = path.relative_to(ROOT).parts
        if (
            path.suffix in {".py", ".md", ".toml", ".json", ".yml", ""}
            and path.is_file()
            and not re.match(r"\.(?!ci)|build|dist", parts[0])
        ):
            text = path.read_text(encoding="utf-8", errors="replace")
            violations += [f"{'/'.join(parts)}: {word}" for word in BANNED_LOCATIONS if word in text]
    assert not violations, "\n".join(violations)
