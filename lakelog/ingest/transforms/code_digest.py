"""Digest the code of a transform without running it, to notice when it is edited.

The digest covers the function, the definitions and constants of its file that it uses, and likewise those that it
imports from files beside that one, and the source's ``transform_args``. Comments and the rest of the file do not count,
because a job's script often has both the function and the call of ``adopt``, which changes at the switch.
"""

from __future__ import annotations

import ast
import hashlib
import inspect
import linecache
import sys
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path

from lakelog.model.transform import Transform, digest_arguments, unwrap_function

DEFINITIONS = (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)
# The packages whose functions do only what their names say.
KNOWN_PACKAGES = frozenset({"pyspark", "lakelog", *sys.stdlib_module_names})


def digest_code(transform: Transform) -> str | None:
    """Return a digest of the function's code and arguments, or None if it has neither source text nor arguments."""
    parts = sorted({repr(_simplify(node)) for node in _Code().find(transform)})
    if transform.arguments:
        parts.append(digest_arguments(transform.arguments))
    return hashlib.sha256(repr(parts).encode()).hexdigest()[:16] if parts else None


def mentions(transform: Transform, word: str) -> bool:
    """Return whether the code that `digest_code` covers has a word, as a name or in a string."""
    return any(word in ast.dump(node).lower() for node in _Code().find(transform))


def may_mention(transform: Transform, words: Collection[str]) -> bool:
    """Return whether the code has any of these words, or is not all there to tell, as with an installed helper."""
    code = _Code()
    text = " ".join(ast.dump(node).lower() for node in code.find(transform))
    return not text or code.uses_other_package or any(word in text for word in words)


def _find_named(code: _Code, transform: Transform) -> list[ast.AST]:
    module, _, name = str(transform).partition(":")
    file = _locate_module(module, [transform.folder, *sys.path])
    return [] if file is None else list(code.follow(file, {name.partition(".")[0]}))


def _find_given(code: _Code, function: object) -> list[ast.AST]:
    defined = inspect.unwrap(unwrap_function(function))
    file = Path(inspect.getfile(defined))
    if "<" not in defined.__qualname__:
        return list(code.follow(file, {defined.__qualname__.partition(".")[0]}))
    # A lambda or a local function has no name in its file.
    line = getattr(getattr(defined, "__code__", None), "co_firstlineno", 0)
    candidates = [
        node
        for node in ast.walk(code.parse(file))
        if isinstance(node, (ast.Lambda, *DEFINITIONS)) and getattr(node, "name", "<lambda>") == defined.__name__
    ]
    if not candidates:
        return []
    nearest = min(candidates, key=lambda node: abs(node.lineno - line))
    return [nearest, *code.follow(file, _list_read_names(nearest))]


def _locate_module(name: str, folders: Collection[str | Path]) -> Path | None:
    places = [Path(folder, *name.split(".")) for folder in folders]
    files = (file for place in places for file in (place / "__init__.py", Path(f"{place}.py")))
    return next((file for file in files if file.is_file()), None)


class _Code:
    """Follows names to the statements that define them, and visits each statement once."""

    def __init__(self) -> None:
        self._trees: dict[Path, ast.Module] = {}
        self._visited: set[ast.AST] = set()
        self._starred: set[tuple[ast.alias, str]] = set()
        self.uses_other_package = False

    def find(self, transform: Transform) -> list[ast.AST]:
        """List the statements of a transform, or none if they cannot be read."""
        try:
            if isinstance(transform.function, str):
                return _find_named(self, transform)
            return _find_given(self, transform.function)
        except (OSError, SyntaxError, TypeError, ValueError):
            return []

    def parse(self, file: Path) -> ast.Module:
        """Parse a file, or the cell of a notebook, which only `linecache` has."""
        if file not in self._trees:
            text = file.read_bytes() if file.is_file() else "".join(linecache.getlines(str(file)))
            self._trees[file] = ast.parse(text)
        return self._trees[file]

    def follow(self, file: Path, names: Collection[str]) -> Iterator[ast.AST]:
        """Yield the statements of a file that define some names, and those that they depend on."""
        for statement in _list_statements(self.parse(file).body):
            if isinstance(statement, (ast.Import, ast.ImportFrom)):
                yield from self._follow_import(file, statement, names)
            elif statement not in self._visited and not _list_defined_names(statement).isdisjoint(names):
                self._visited.add(statement)
                yield statement
                used = _list_read_names(statement)
                yield from self.follow(file, used)
                for inner in ast.walk(statement):
                    if isinstance(inner, (ast.Import, ast.ImportFrom)):
                        yield from self._follow_import(file, inner, used)

    def _follow_import(
        self, file: Path, statement: ast.Import | ast.ImportFrom, names: Collection[str]
    ) -> Iterator[ast.AST]:
        package = file.parent
        root = next((folder for folder in file.parents if not (folder / "__init__.py").is_file()), package)
        for alias in statement.names:
            if alias.name == "*":
                wanted = [name for name in names if (alias, name) not in self._starred]
                self._starred.update((alias, name) for name in wanted)
            else:
                is_used = (alias.asname or alias.name).partition(".")[0] in names
                wanted = [alias.name] if is_used and alias not in self._visited else []
            if not wanted:
                continue
            self._visited.add(alias)
            module = getattr(statement, "module", None) or ""
            level = getattr(statement, "level", 0)
            folders = [file.parents[level - 1]] if 0 < level <= len(file.parents) else [root]
            if whole := _locate_module(f"{module}.{alias.name}".lstrip("."), folders):
                statements = _list_statements(self.parse(whole).body)
                defined = [name for item in statements for name in _list_defined_names(item)]
                yield from self.follow(whole, defined)
            elif module and (origin := _locate_module(module, folders)):
                yield from self.follow(origin, wanted)
            elif (module or alias.name).partition(".")[0] not in KNOWN_PACKAGES:
                self.uses_other_package = True


def _list_statements(body: Sequence[ast.AST]) -> Iterator[ast.stmt]:
    """Yield the statements that an import runs, also those under ``if``, ``try`` and ``with``."""
    for node in body:
        if isinstance(node, ast.If) and "__name__" in _list_read_names(node.test):
            continue
        if isinstance(node, (ast.If, ast.Try, ast.ExceptHandler, ast.With)):
            yield from _list_statements(list(ast.iter_child_nodes(node)))
        elif isinstance(node, ast.stmt):
            yield node


def _list_defined_names(statement: ast.stmt) -> set[str]:
    if isinstance(statement, DEFINITIONS):
        return {statement.name}
    if not isinstance(statement, (ast.Assign, ast.AnnAssign, ast.AugAssign)):
        return set()
    targets = statement.targets if isinstance(statement, ast.Assign) else [statement.target]
    return {node.id for target in targets for node in ast.walk(target) if isinstance(node, ast.Name)}


def _list_read_names(node: ast.AST) -> set[str]:
    """List the names that code takes from its file, and not from its own arguments and variables."""
    names = [item for item in ast.walk(node) if isinstance(item, ast.Name)]
    own = {item.arg for item in ast.walk(node) if isinstance(item, ast.arg)}
    if isinstance(node, DEFINITIONS):
        own |= {item.id for item in names if isinstance(item.ctx, ast.Store)}
    return {item.id for item in names} - own


def _simplify(node: object) -> object:
    """Reduce a syntax tree to what is the same in every release of Python, which keeps adding empty fields."""
    if isinstance(node, list):
        return list(map(_simplify, node))
    if not isinstance(node, ast.AST):
        return node
    fields = [(name, _simplify(value)) for name, value in ast.iter_fields(node) if value not in (None, [])]
    return type(node).__name__, fields
