"""Source conventions that ruff and import-linter cannot check."""

from __future__ import annotations

import ast
import re

from tests.conventions.modules import ROOT, get_module_name, parse_modules

BANNED_CALLS = {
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
CLASSIC = {("storage.session", "sparkContext"), ("storage.object_store", "sparkContext")}
WORKAROUNDS = "storage.workarounds."
# Public, despite the underscore: members of named tuples, and the error codes of Kafka's client.
PUBLIC_MEMBERS = {"_asdict", "_fields", "_replace", "_PARTITION_EOF", "_TIMED_OUT", "_TRANSPORT"}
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
SETTERS = ("storage.workarounds.conf_requests", "storage.redaction")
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


def get_member_name(node: ast.AST) -> str:
    """Return the name in ``x.name`` or in a call such as ``getattr(x, "name")``, or else an empty string."""
    if isinstance(node, ast.Call) and getattr(node.func, "id", "") in ("getattr", "hasattr", "setattr"):
        return str(node.args[1].value) if isinstance(node.args[1], ast.Constant) else ""
    return node.attr if isinstance(node, ast.Attribute) else ""


def test_only_workarounds_use_private_members_of_other_libraries() -> None:
    modules = [(path, tree) for path, tree in parse_modules() if not get_module_name(path).startswith(WORKAROUNDS)]
    known = set(PUBLIC_MEMBERS)
    used = {}
    for path, tree in modules:
        for node in ast.walk(tree):
            name = get_member_name(node)
            if isinstance(node, ast.FunctionDef):
                known.add(node.name)
            elif isinstance(node, ast.Attribute) and getattr(node.value, "id", "") in ("self", "cls"):
                known.add(name)
            elif name.startswith("_") and not name.startswith("__"):
                used[name] = f"{path.name}:{node.lineno}"
    assert {name: location for name, location in used.items() if name not in known} == {}


def test_workarounds_name_their_versions() -> None:
    texts = {
        path.name: ast.get_docstring(tree)
        for path, tree in parse_modules()
        if path.parent.name == "workarounds" and path.stem != "__init__"
    }
    assert texts and [name for name, text in texts.items() if "\nAffects: " not in text] == []


def test_public_methods_are_operations() -> None:
    # These only read table properties, or open their operations themselves.
    exempt = {"is_lake", "topics", "topic", "refresh", "describe", "sql"}
    undecorated = {
        method.name
        for _, tree in parse_modules()
        for owner in tree.body
        if isinstance(owner, ast.ClassDef) and owner.name in ("Lake", "BaseLake", "Topic")
        for method in owner.body
        if isinstance(method, ast.FunctionDef) and not method.name.startswith("_") and not method.decorator_list
    }
    assert undecorated == exempt


def test_no_module_uses_the_context_of_another_object() -> None:
    """Only `get_context` leads from a lake or a topic to its context, and the import contracts limit its callers."""
    uses = []
    for path, tree in parse_modules():
        for node in ast.walk(tree):
            is_access = isinstance(node, ast.Attribute) and node.attr == "_context"
            is_lookup = isinstance(node, ast.Call) and any(getattr(arg, "value", "") == "_context" for arg in node.args)
            if is_lookup or (is_access and ast.unparse(node) != "self._context"):
                uses.append(get_module_name(path))
    assert uses == ["api.binding.access"]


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
                and not get_module_name(path).startswith(WORKAROUNDS)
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
