"""Keep internal members out of tab completion and ``help``."""

from __future__ import annotations

from collections.abc import Iterable
from typing import ClassVar


class _Listing(type):
    _INTERNAL: tuple[str, ...]

    def __dir__(cls) -> Iterable[str]:
        return [name for name in super().__dir__() if name not in cls._INTERNAL]


class Discoverable(metaclass=_Listing):
    """A class that does not list the members named in ``_INTERNAL``. They keep working, because they were released."""

    _INTERNAL: ClassVar[tuple[str, ...]] = ()

    def __dir__(self) -> Iterable[str]:
        return [name for name in super().__dir__() if name not in self._INTERNAL]
