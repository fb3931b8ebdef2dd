"""A source's transform: the user's PySpark function, through which its rows pass. Nothing here imports it."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from lakelog.errors import InvalidConfig
from lakelog.model.toml_tables import SettingType

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

Function = Callable[["DataFrame"], "DataFrame"]
TRANSFORM = "transform"
INPUT_TYPES = "input_types"
# `Transform.parse` checks the values.
TRANSFORM_SETTINGS: dict[str, SettingType] = {TRANSFORM: object, INPUT_TYPES: dict}
# The column that tells from which Kafka message a row comes.
POSITION = "_position"
# The header of a quarantined record that never reached the function.
UNTRANSFORMED = "lakelog.untransformed"


@dataclass(frozen=True)
class Transform:
    """A function from a DataFrame to a DataFrame.

    Attributes:
        function: The function, or its name as ``module:function``.
        folder: Where its module is sought first.
        input_types: The SQL type in which the function gets each column.
    """

    function: str | Function
    folder: str = ""
    input_types: Mapping[str, str] = field(default_factory=dict, hash=False)

    @classmethod
    def parse(cls, settings: Mapping[str, Any], where: str, folder: Any) -> Transform | None:
        """Return the transform in a source's settings, if there is one. Raises `InvalidConfig` if it is malformed."""
        function = settings.get(TRANSFORM)
        types = settings.get(INPUT_TYPES, {})
        if function is None:
            if types:
                raise InvalidConfig(
                    f"{where}.{INPUT_TYPES} applies only to a source with a {TRANSFORM}.",
                    fix="Name the function, or remove the types.",
                    setting=f"{where}.{INPUT_TYPES}",
                )
            return None
        if not (callable(function) or _is_reference(function)):
            raise InvalidConfig(
                f"{where}.{TRANSFORM} must name a function as MODULE:FUNCTION, got {function!r:.80}.",
                fix="For the function clean in silver.py, write silver:clean.",
                setting=f"{where}.{TRANSFORM}",
            )
        for name, text in types.items():
            if not (isinstance(text, str) and text.strip()):
                setting = f"{where}.{INPUT_TYPES}.{name}"
                raise InvalidConfig(f"{setting} must be a SQL type, such as STRING, got {text!r}.", setting=setting)
        return cls(function, os.path.abspath(folder or ""), dict(types))

    def describe_settings(self) -> dict[str, Any]:
        """Return the settings with a name in place of a callable."""
        return {TRANSFORM: str(self), INPUT_TYPES: dict(self.input_types)}

    def __str__(self) -> str:
        if isinstance(self.function, str):
            return self.function
        function = unwrap_function(self.function)
        return f"{function.__module__}:{function.__qualname__}"


@dataclass(frozen=True)
class Deliveries:
    """An input that has to pass through a transform, one file, table version or Kafka batch at a time.

    Attributes:
        records: Files, messages, or a DataFrame in which each row names its delivery as its file.
        is_dump: The files are the parts of one delivery.
        name: The name of a DataFrame's only delivery, which saves reading it to find out.
        may_split: The caller answers `MustSplit` by appending fewer deliveries at a time.
        max_rows: Read only a sample of this size.
        as_tombstones: Only the keys of the messages are wanted, so each that identifies a row counts as a tombstone.
        keep_rows: Selects the rows of the result that are to be appended.
        keeps_keys: Removed rows bypass the function, so it must leave the key unchanged.
        removed: The columns of such rows from which the key is computed. They belong to the delivery ``name``.
    """

    records: Any
    transform: Transform
    is_dump: bool = False
    name: str | None = None
    may_split: bool = False
    max_rows: int | None = None
    as_tombstones: bool = False
    keep_rows: Function | None = None
    keeps_keys: bool = False
    removed: DataFrame | None = None


def unwrap_function(function: Any) -> Any:
    """Return what defines a callable: the function of a partial, the class of an object, or the function itself."""
    inner = getattr(function, "func", function)
    return inner if hasattr(inner, "__qualname__") else type(inner)


def _is_reference(text: object) -> bool:
    if not isinstance(text, str):
        return False
    module, _, name = text.partition(":")
    return not module.endswith(".py") and all(part.isidentifier() for part in f"{module}.{name}".split("."))
