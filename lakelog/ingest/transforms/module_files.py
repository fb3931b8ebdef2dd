"""Find the source files that a pickled UDF may import on an executor. Nothing here imports them."""

from __future__ import annotations

import ast
import contextlib
import functools
import importlib.util
import os
import re
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

from lakelog.storage.workarounds.udf_files import ModuleFile

# A short string in a pickle that may be the name of a module: that of a function, or one that its code imports.
PICKLED_NAME = re.compile(rb"\x8c.([A-Za-z_][\w.]*)\x94", re.DOTALL)
NEVER_SHIPPED = ("lakelog", "pyspark", "__main__", "__init__")


def find_root(name: str) -> str | None:
    """Return the entry of the import path that has a module's package, or None for a module without a file."""
    members = getattr(sys.modules.get(name.partition(".")[0]), "__dict__", {})
    place = next(iter(members.get("__path__") or ()), None) or members.get("__file__")
    return os.path.dirname(place) if isinstance(place, str) else None


def collect_files(root: str, pickled: bytes) -> dict[str, ModuleFile]:
    """Return the modules of a folder that a pickle names, and those that they import, also inside functions."""
    try:
        packages = {entry.removesuffix(".py") for entry in os.listdir(root)}
    except OSError:
        return {}
    # A file such as json.py does not replace the module that the driver has under its name.
    packages = {name for name in packages if name not in sys.modules or find_root(name) == root} - {*NEVER_SHIPPED}
    pending = [name.decode() for name in set(PICKLED_NAME.findall(pickled))]
    files: dict[str, ModuleFile] = {}
    while pending:
        name = pending.pop()
        if name.partition(".")[0] in packages and name not in files and (file := _read_module(root, name)):
            files[name] = file
            pending += [*_list_parents(name), *_list_imports(name, file)]
    for package in {parent for module in files for parent in _list_parents(module)} - files.keys():
        # A package needs no __init__.py.
        files[package] = ModuleFile(os.path.join(root, *package.split("."), "__init__.py"), b"")
    return files


def _list_parents(name: str) -> Iterator[str]:
    while name := name.rpartition(".")[0]:
        yield name


def _read_module(root: str, name: str) -> ModuleFile | None:
    place = os.path.join(root, *name.split("."))
    for path in (os.path.join(place, "__init__.py"), f"{place}.py"):
        with contextlib.suppress(OSError):
            return ModuleFile(path, Path(path).read_bytes())
    return None


@functools.lru_cache(maxsize=256)
def _list_imports(name: str, file: ModuleFile) -> Iterable[str]:
    """List the names that a module imports. Some are not modules, but their members."""
    package = name if file.is_package else name.rpartition(".")[0]
    names = []
    # The executor reports an invalid file or import, if it ever gets there.
    with contextlib.suppress(SyntaxError, ValueError):
        for node in ast.walk(ast.parse(file.source)):
            if isinstance(node, ast.Import):
                names += [alias.name for alias in node.names]
            elif isinstance(node, ast.ImportFrom) and node.level <= len(package.split(".") if package else ()):
                module = importlib.util.resolve_name("." * node.level + (node.module or ""), package)
                names += [module, *(f"{module}.{alias.name}" for alias in node.names)]
    return tuple(names)
