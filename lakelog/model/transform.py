"""A source's transform: the user's PySpark function, through which its rows pass. Nothing here imports it."""

from __future__ import annotations

import datetime
import hashlib
import json
import os
from collections.abc import Callable, Mapping
from dataclasses import asdict, dataclass, field
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.errors import InvalidConfig
from lakelog.model.toml_tables import SettingType

if TYPE_CHECKING:
    from pyspark.sql import DataFrame
    from pyspark.sql.types import DataType

Function = Callable[..., "DataFrame"]
TRANSFORM = "transform"
TRANSFORM_ARGS = "transform_args"
INPUT_TYPES = "input_types"
# `Transform.parse` checks the values.
TRANSFORM_SETTINGS: dict[str, SettingType] = {TRANSFORM: object, TRANSFORM_ARGS: dict, INPUT_TYPES: dict}
# The parameters that lakelog fills if a function requires them.
DELIVERY = "delivery"
SPARK = "spark"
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
        arguments: Its keyword arguments. They may be secrets, so only their digest is ever stored or shown.
    """

    function: str | Function
    folder: str = ""
    input_types: Mapping[str, str] = field(default_factory=dict, hash=False)
    arguments: Mapping[str, Any] = field(default_factory=dict, hash=False, repr=False)

    @classmethod
    def parse(cls, settings: Mapping[str, Any], where: str, folder: Any) -> Transform | None:
        """Return the transform in a source's settings, if there is one. Raises `InvalidConfig` if it is malformed."""
        function = settings.get(TRANSFORM)
        types = settings.get(INPUT_TYPES, {})
        arguments = settings.get(TRANSFORM_ARGS, {})
        if function is None:
            for name in filter(settings.get, (TRANSFORM_ARGS, INPUT_TYPES)):
                raise InvalidConfig(
                    f"{where}.{name} applies only to a source with a {TRANSFORM}.",
                    fix=f"Name the function, or remove {name}.",
                    setting=f"{where}.{name}",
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
        _check_argument(arguments, f"{where}.{TRANSFORM_ARGS}")
        return cls(function, os.path.abspath(folder or ""), dict(types), dict(arguments))

    def describe_settings(self) -> dict[str, Any]:
        """Return the settings with a name in place of a callable, and a digest in place of the arguments."""
        arguments = {TRANSFORM_ARGS: digest_arguments(self.arguments)} if self.arguments else {}
        return {TRANSFORM: str(self), INPUT_TYPES: dict(self.input_types), **arguments}

    def __str__(self) -> str:
        if isinstance(self.function, str):
            return self.function
        function = unwrap_function(self.function)
        return f"{function.__module__}:{function.__qualname__}"


@dataclass(frozen=True)
class Delivery:
    """Where the rows of one call of a transform come from. A function gets it as its required parameter ``delivery``.

    Attributes:
        topic: The name of the topic that is being loaded.
        name: The file's name without its folders, such as ``day1.csv``. For a dump in parts it is their pattern, such
            as ``day1/*``, for a table's version ``bronze@v7``, and for Kafka ``kafka://HOST:PORT/TOPIC``.
        path: The full path of that file, pattern or version. None for Kafka.
        time: When the file or its newest part was last modified, or the version committed, in UTC. None for Kafka.
        version: The version of a Delta table. None for other sources.

    Example::

        def clean(df, delivery):
            return df.withColumn("file", F.lit(delivery.name))
    """

    topic: str
    name: str
    path: str | None = None
    time: datetime.datetime | None = None
    version: int | None = None

    def __reduce__(self) -> tuple[Any, ...]:
        # A UDF may refer to it, and executors may not have lakelog installed.
        return SimpleNamespace, (), asdict(self)


# Returns the delivery of the rows with some ``src``, or of a call without rows for None.
Describe = Callable[[str | None], Delivery]


class Returned(NamedTuple):
    """The rows that a transform got and returned, and those of its columns that the mapping only passes on."""

    rows_in: int
    rows_out: int
    columns: Mapping[str, DataType]


@dataclass(frozen=True)
class Deliveries:
    """An input that has to pass through a transform, one file, table version or Kafka batch at a time.

    Attributes:
        records: Files, messages, or a DataFrame in which each row names its delivery as its file.
        describe: Tells the function about a delivery.
        is_dump: The files are the parts of one delivery.
        name: The name of a DataFrame's only delivery, which saves reading it to find out.
        may_split: The caller answers `MustSplit` by appending fewer deliveries at a time.
        max_rows: Read only a sample of this size.
        as_tombstones: Only the keys of the messages are wanted, so each that identifies a row counts as a tombstone.
        keep_rows: Selects the rows of the result that are to be appended.
        keeps_keys: Removed rows bypass the function, so it must leave the key unchanged.
        removed: The columns of such rows from which the key is computed. They belong to the delivery ``name``.
        on_result: Is told of the result each time that it has been computed.
    """

    records: Any
    transform: Transform
    describe: Describe
    is_dump: bool = False
    name: str | None = None
    may_split: bool = False
    max_rows: int | None = None
    as_tombstones: bool = False
    keep_rows: Function | None = None
    keeps_keys: bool = False
    removed: DataFrame | None = None
    on_result: Callable[[Returned], None] | None = None


def to_time(ms: int) -> datetime.datetime:
    """Convert epoch milliseconds to the time of a `Delivery`."""
    return datetime.datetime.fromtimestamp(ms / 1000, datetime.UTC)


def digest_arguments(arguments: Mapping[str, Any]) -> str:
    """Return a digest that changes with any of a transform's arguments, but not with their order."""
    # The order within a table may matter, as in a list of renamings.
    return hashlib.sha256(json.dumps(sorted(arguments.items()), default=repr).encode()).hexdigest()[:16]


def unwrap_function(function: Any) -> Any:
    """Return what defines a callable: the function of a partial, the class of an object, or the function itself."""
    inner = getattr(function, "func", function)
    return inner if hasattr(inner, "__qualname__") else type(inner)


def _check_argument(value: object, setting: str) -> None:
    """Reject a value for which no digest could tell whether it has changed."""
    if isinstance(value, Mapping) and all(isinstance(name, str) for name in value):
        for name, item in value.items():
            _check_argument(item, f"{setting}.{name}")
    elif isinstance(value, (list, tuple)):
        for index, item in enumerate(value):
            _check_argument(item, f"{setting}[{index}]")
    elif not isinstance(value, (str, int, float, datetime.date, datetime.time, type(None))):
        kind = "a dict whose keys are not all text" if isinstance(value, Mapping) else f"a {type(value).__name__}"
        raise InvalidConfig(
            f"{setting} is {kind}, but must be text, a number, a boolean, a date, or a list or table of these.",
            fix="Bind any other value to the function with functools.partial.",
            setting=setting,
        )


def _is_reference(text: object) -> bool:
    if not isinstance(text, str):
        return False
    module, _, name = text.partition(":")
    return not module.endswith(".py") and all(part.isidentifier() for part in f"{module}.{name}".split("."))
