"""Import a transform, and send its code to executors that do not have its files."""

from __future__ import annotations

import contextlib
import functools
import importlib
import os
import sys
import sysconfig
import threading
from collections.abc import Iterator
from importlib.machinery import PathFinder
from pathlib import Path
from typing import Any, NamedTuple

from lakelog.errors import NOTHING_WRITTEN, InvalidConfig
from lakelog.ingest.transforms.failures import is_installed, translate_code_errors
from lakelog.ingest.transforms.module_files import collect_files, find_root
from lakelog.model.config import did_you_mean
from lakelog.model.transform import TRANSFORM, Function, Transform, unwrap_function
from lakelog.storage.workarounds.udf_files import ModuleFile, attach_files


class _Imported(NamedTuple):
    folder: str
    file: str | None
    content: bytes | None


# The import path is global, and the functions of two topics may use one name for a temporary view.
_lock = threading.RLock()
# The modules that were imported from beside a configuration, by name.
_imported: dict[str, _Imported] = {}


@contextlib.contextmanager
def load_function(transform: Transform) -> Iterator[Function]:
    """Yield the function. In the block, Spark sends the user's modules along with each UDF that uses them.

    Raises:
        InvalidConfig: There is no such module or function.
        InvalidRequest: Importing the module raised an exception.
    """
    with _lock, contextlib.ExitStack() as cleanup:
        function = transform.function
        module = function.partition(":")[0] if isinstance(function, str) else unwrap_function(function).__module__
        # Importing the module may already pickle a UDF.
        collect = functools.partial(_collect_own_files, transform, module)
        cleanup.enter_context(attach_files(collect, functools.partial(_pickle_by_value, transform, module)))
        if isinstance(function, str):
            cleanup.enter_context(_search_first(transform.folder))
            function = _find_function(transform, _import_module(transform, module), function.partition(":")[2])
        cleanup.enter_context(_pickle_by_value(transform, module))
        yield function


@contextlib.contextmanager
def _search_first(folder: str) -> Iterator[None]:
    """Put a folder on the import path. Modules from another configuration, or edited since, are imported again."""
    if any(item.folder != folder or _read_file(item.file) != item.content for item in _imported.values()):
        while _imported:
            sys.modules.pop(_imported.popitem()[0], None)
    foreign = set(sys.modules) - _imported.keys()
    skipped_bytecode = sys.dont_write_bytecode
    # Cached bytecode would hide an edit that keeps the file's size and second.
    sys.dont_write_bytecode = True
    sys.path.insert(0, folder)
    sys.path_importer_cache.pop(folder, None)
    try:
        yield
    finally:
        for name in set(sys.modules) - foreign - _imported.keys():
            if name.partition(".")[0] not in foreign and find_root(name) == folder:
                file = getattr(sys.modules[name], "__file__", None)
                _imported[name] = _Imported(folder, file, _read_file(file))
        sys.dont_write_bytecode = skipped_bytecode
        with contextlib.suppress(ValueError):
            sys.path.remove(folder)


def _read_file(file: str | None) -> bytes | None:
    with contextlib.suppress(OSError):
        return Path(file).read_bytes() if file else None
    return None


def _import_module(transform: Transform, name: str) -> object:
    package = name.partition(".")[0]
    beside = PathFinder.find_spec(package, [transform.folder])
    if beside and beside.origin and package in sys.modules:
        if os.path.realpath(find_root(package) or os.sep) != os.path.realpath(transform.folder):
            raise _reject(transform, f"Python has another module named {package}.", f"Rename {beside.origin}.")
    with translate_code_errors(transform):
        try:
            return importlib.import_module(name)
        except ModuleNotFoundError as error:
            if not f"{name}.".startswith(f"{error.name}."):
                raise
    fix = f"Put {name.replace('.', '/')}.py in {transform.folder}, or install its package."
    raise _reject(transform, f"There is no module {name}.", fix)


def _find_function(transform: Transform, module: object, name: str) -> Function:
    function: Any = functools.reduce(lambda owner, part: getattr(owner, part, None), name.split("."), module)
    if not callable(function):
        known = [item for item, value in vars(module).items() if callable(value)]
        problem = f"{getattr(module, '__file__', None) or module} has no function {name}.{did_you_mean(name, known)}"
        raise _reject(transform, problem, "Name a function that takes a DataFrame and returns one.")
    found: Function = function
    return found


def _reject(transform: Transform, problem: str, fix: str) -> InvalidConfig:
    return InvalidConfig(
        f"The transform {transform} cannot be imported. {problem}", effect=NOTHING_WRITTEN, fix=fix, setting=TRANSFORM
    )


def _find_own_root(transform: Transform, module: str) -> str | None:
    """Return the folder whose modules go to the executors. These need their own copy of an installed package."""
    root = find_root(module) or transform.folder
    return None if is_installed(root) or root == sysconfig.get_path("stdlib") else root


def _collect_own_files(transform: Transform, module: str, pickled: bytes) -> dict[str, ModuleFile]:
    root = _find_own_root(transform, module)
    return collect_files(root, pickled) if root else {}


@contextlib.contextmanager
def _pickle_by_value(transform: Transform, own_module: str) -> Iterator[None]:
    """Spare executors the import of a folder's modules where that is possible, because one may start a session.

    They need the files for the rest, such as a function under ``lru_cache`` or an import inside a UDF.
    """
    from pyspark import cloudpickle

    root = _find_own_root(transform, own_module)
    pickler: Any = cloudpickle.cloudpickle
    skipped = {"lakelog", "__main__", *pickler.list_registry_pickle_by_value()}
    modules = [
        module
        for name, module in sys.modules.copy().items()
        if root and "." not in name and name not in skipped and find_root(name) == root and module.__name__ == name
    ]
    with contextlib.ExitStack() as cleanup:
        for module in modules:
            pickler.register_pickle_by_value(module)
            cleanup.callback(pickler.unregister_pickle_by_value, module)
        yield
