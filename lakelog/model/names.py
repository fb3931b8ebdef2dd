"""Table references, root and topic name validation, and SQL quoting."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from lakelog.errors import InvalidRequest

TOPIC_NAME = re.compile(r"[a-z][a-z0-9_]*\Z")
RESERVED_SUFFIXES = ("_bronze", "_silver", "_quarantine", "_deleted", "_log", "_fresh")


def quote_identifier(name: str) -> str:
    """Quote a name as a single SQL identifier."""
    return "`" + name.replace("`", "``") + "`"


def quote_schema(root: str) -> str:
    """Quote each part of a catalog schema name."""
    return ".".join(map(quote_identifier, root.split(".")))


def format_sql_list(numbers: Iterable[int]) -> str:
    """Format integers as a comma-separated SQL list."""
    return ", ".join(map(str, numbers))


def quote_literal(text: str) -> str:
    """Quote a string as a SQL literal, for statements that do not accept parameters."""
    # Spark would replace ${name} by a variable, even inside a literal.
    return "'" + text.replace("\\", "\\\\").replace("'", "\\'").replace("${", "\\u0024{") + "'"


def format_properties(properties: Mapping[str, str]) -> str:
    """Format the TBLPROPERTIES clause of a statement."""
    pairs = ", ".join(f"{quote_literal(name)} = {quote_literal(text)}" for name, text in sorted(properties.items()))
    return f"TBLPROPERTIES ({pairs})"


def format_json_key(text: str) -> str:
    """Format a JSON-encoded key for display by stripping the ``{"key": ...}`` wrapper and quotes."""
    inside = text.removeprefix('{"key":').removesuffix("}") if text.startswith('{"key":') else text
    return inside.strip('"')


def check_topic_name(name: str) -> None:
    """Raise `InvalidRequest` if a name is not valid in every catalog or could clash with another topic's tables."""
    if not isinstance(name, str) or not TOPIC_NAME.match(name) or len(name) > 200:
        raise InvalidRequest(
            f"{name!r} is not a valid topic name. Use up to 200 lower-case letters, digits and underscores,"
            " starting with a letter.",
            name="INVALID_TOPIC",
        )
    suffix = next((suffix for suffix in RESERVED_SUFFIXES if name.endswith(suffix)), None)
    if suffix or name.startswith("lakelog_"):
        raise InvalidRequest(
            f"{name!r} is not a valid topic name: {suffix or 'lakelog_'} is reserved for lakelog's own tables.",
            name="INVALID_TOPIC",
        )


def check_root(root: str) -> None:
    """Raise `InvalidRequest` if a root is neither a path nor a catalog schema name."""
    if not root or ("/" not in root and not all(re.fullmatch(r"\w[\w-]*", part) for part in root.split("."))):
        raise InvalidRequest(
            f"{root!r} is not a valid root.",
            fix="Use a path that contains a / (./lake, /data/lake, s3a://bucket/lake)"
            " or a catalog schema such as main.lakelog.",
        )
    if re.match(r"(?i)file:(?!///|/(?!/))", root):
        path = root[len("file:") :]
        if path.startswith("//"):
            # What follows file:// is a host name, but the user probably meant a directory.
            path = re.sub(r"^/localhost(?=/)", "", path[1:])
            path = path[1:] if path.startswith(("/.", "/~")) else path
        hint = f" Or omit the scheme: {path}." if "/" in path[1:] or root.startswith("file://localhost/") else ""
        raise InvalidRequest(
            f"{root!r} is not a valid root.",
            fix=f"A file: URI needs an absolute local path, such as file:/data/lake or file:///data/lake.{hint}",
        )


def get_scheme(location: str) -> str:
    """Return a URI's scheme, such as ``s3a``, or "" for a plain path."""
    match = re.match(r"([A-Za-z][A-Za-z0-9+.-]*)://", location)
    return match[1] if match else ""


def resolve_root(root: str, folder: str | os.PathLike[str] = "") -> str:
    """Resolve a root against ``folder`` or the working directory. URIs and catalog schemas are unchanged."""
    if "/" not in root or re.match(r"[A-Za-z][A-Za-z0-9+.-]*:", root):
        return root
    return os.path.abspath(os.path.join(folder, os.path.expanduser(root)))


def resolve_folder(folder: str, base: str | os.PathLike[str] = "") -> str:
    """Resolve a directory against ``base`` or the working directory. Unlike a root, a bare name is a path."""
    if re.match(r"[A-Za-z][A-Za-z0-9+.-]+:", folder):
        return folder
    return resolve_root(folder if "/" in folder else f"./{folder}", base)


def to_local_path(location: str) -> str | None:
    """Return the path of a plain or ``file:`` location, or None for any other scheme.

    Whether Spark resolves the path on this machine depends on the session. See `location.resolve_local_path`.
    """
    path = re.sub(r"^file:(//)?(?=/)", "", location)
    return None if re.match(r"[A-Za-z][A-Za-z0-9+.-]+:", path) else path


def strip_file_scheme(location: str) -> str:
    """Strip a leading ``file:`` scheme for display."""
    return re.sub("^file:/+", "/", location)


@dataclass(frozen=True)
class TableRef:
    """A reference to a Delta table, by either path or catalog name. One is never derived from the other.

    A table outside the lake's layout names its ``lock`` file, which must be in a directory ``_lakelog/locks``.
    """

    path: str | None = None
    name: tuple[str, ...] = ()
    lock: str | None = field(default=None, compare=False, repr=False)

    @classmethod
    def of(cls, root: str, topic: str, table: str) -> TableRef:
        """Refer to a topic's table: ``root/topic/table`` under a path, or ``root.topic_table`` in a catalog."""
        if "/" in root:
            return cls(path=f"{root.rstrip('/') or '/'}/{topic}/{table}")
        prefix = "lakelog" if topic == "_lakelog" else topic
        return cls(name=(*root.split("."), f"{prefix}_{table}"))

    def sql(self) -> str:
        """Return the quoted SQL identifier."""
        if self.path is not None:
            return f"delta.{quote_identifier(self.path)}"
        return ".".join(quote_identifier(part) for part in self.name)

    def __str__(self) -> str:
        """Return the path or the unquoted name."""
        return self.path if self.path is not None else ".".join(self.name)


def parse_table_version(name: str) -> int | None:
    """Return the version in a name such as ``/data/bronze@v7``, which a load from a Delta table lists as a file."""
    match = re.search(r"@v(\d+)$", name)
    return int(match[1]) if match else None
