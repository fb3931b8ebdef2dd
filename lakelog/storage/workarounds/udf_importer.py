"""Import the files that came with a UDF. This runs in Python workers, and uses only the standard library.

Affects: PySpark 4.0 to 4.2; see `udf_files`.
"""

from __future__ import annotations

import contextlib
import os
import pickle
import sys
import zlib
from collections.abc import Sequence
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from typing import Any


def load_udf(packed_files: bytes, pickled: bytes) -> Any:
    """Make the files importable in this process, and then unpickle the UDF."""
    files = pickle.loads(zlib.decompress(packed_files))
    # Each UDF brings its own copy of the class.
    finder: Any = next((item for item in sys.meta_path if hasattr(item, "lakelog_files")), None)
    if finder is None:
        finder = _Finder()
        sys.meta_path.insert(0, finder)
    known = finder.lakelog_files
    if any(known.get(name) != file and (name in known or name in sys.modules) for name, file in files.items()):
        # The worker has served other code. A module that is unchanged may still hold parts of one that was edited.
        for name in {*known, *files}:
            sys.modules.pop(name, None)
        known.clear()
    known.update(files)
    return pickle.loads(pickled)


class _Finder:
    """Finds the modules in ``lakelog_files``, which has the path and the content of each."""

    def __init__(self) -> None:
        self.lakelog_files: dict[str, tuple[str, bytes]] = {}

    def find_spec(self, name: str, path: Sequence[str] | None = None, target: object = None) -> ModuleSpec | None:
        if name not in self.lakelog_files:
            return None
        file, source = self.lakelog_files[name]
        own: Any = PathFinder.find_spec(name, path)
        with contextlib.suppress(AttributeError, OSError, TypeError):
            # The worker's own copy may have data files beside it.
            if own.origin != file and own.loader.get_data(own.origin) == source:
                return None
        spec = ModuleSpec(name, _Loader(name, file, source), origin=file)
        spec.has_location = True
        if file.endswith("__init__.py"):
            spec.submodule_search_locations = [os.path.dirname(file)]
        return spec


class _Loader(SourceFileLoader):
    """Compiles a module under its path on the driver, so that errors name the user's file."""

    def __init__(self, name: str, path: str, source: bytes) -> None:
        SourceFileLoader.__init__(self, name, path)
        self._source = source

    def get_code(self, fullname: str) -> Any:
        return self.source_to_code(self._source, self.path)
