"""Send source files inside each pickled UDF, for which PySpark has no call.

``addArtifact`` would not do. A name can be added to a session only once, a reused Python worker keeps the module that
it has imported first, and over Spark Connect a clone of the session lacks what is added later. With the files in the
UDF, each query has the code with which it was built.

Affects: PySpark 4.0 to 4.2.
"""

from __future__ import annotations

import contextlib
import pickle
import zlib
from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

from lakelog.storage.workarounds import udf_importer


class ModuleFile(NamedTuple):
    """A module's path on the driver, and its content."""

    path: str
    source: bytes

    @property
    def is_package(self) -> bool:
        """Whether it may have submodules."""
        return self.path.endswith("__init__.py")


class _Parcel:
    """Unpickles as the UDF, after making the files importable."""

    def __init__(self, files: Mapping[str, ModuleFile], pickled: bytes) -> None:
        self._packed = zlib.compress(pickle.dumps({name: tuple(file) for name, file in sorted(files.items())}))
        self._pickled = pickled

    def __reduce__(self) -> tuple[Any, ...]:
        return udf_importer.load_udf, (self._packed, self._pickled)


@contextlib.contextmanager
def attach_files(
    collect_files: Callable[[bytes], Mapping[str, ModuleFile]],
    while_pickling: Callable[[], contextlib.AbstractContextManager[None]],
) -> Iterator[None]:
    """Give each UDF that is pickled in a block the modules that ``collect_files`` finds for its pickle.

    Each is pickled inside ``while_pickling``. This applies to all threads, so two blocks must not overlap unless one
    contains the other.
    """
    from pyspark import cloudpickle
    from pyspark.serializers import CloudPickleSerializer

    serializer: Any = CloudPickleSerializer
    original = serializer.dumps

    def dumps(self: Any, value: object) -> Any:
        with while_pickling():
            pickled = original(self, value)
        files = collect_files(pickled)
        return original(self, _Parcel(files, pickled)) if files else pickled

    # Executors may not have lakelog installed.
    cloudpickle.register_pickle_by_value(udf_importer)  # type: ignore[no-untyped-call]
    serializer.dumps = dumps
    try:
        yield
    finally:
        serializer.dumps = original
