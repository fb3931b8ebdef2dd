"""The settings of soft deletes: the column that flags a deleted row in the published table, and that row's values."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.errors import NOTHING_WRITTEN, InvalidConfig
from lakelog.model.hints import spell_option
from lakelog.model.mapping import find_references

if TYPE_CHECKING:
    from pyspark.sql.types import DataType

SETTING = "soft.delete.column"
# Whose values a row gets if the source sets the flag itself.
VALUES = "soft.delete.values"
SOURCE = "source"
STORED = "stored"
# An upgrade sets this for a topic whose earlier rows followed `STORED` without anyone having chosen it.
FAIL = "fail"
CHOICES = (SOURCE, STORED, FAIL)
BOOLEAN = "boolean"
# Spark's names of the types that the column can have. With the last two, it holds the time of the delete.
TYPES = (BOOLEAN, "timestamp", "timestamp_ntz")
# A source's time as seconds, milliseconds, microseconds or nanoseconds since 1970, for any time from 2001 on.
EPOCH = r"^[1-9]\d{9}(\d{3}){0,3}$"


class Flag(NamedTuple):
    """The column's name, and its type, which is one of `TYPES`."""

    name: str
    type_name: str = BOOLEAN

    @classmethod
    def parse(cls, value: object) -> Flag | None:
        """Parse a value of the setting, such as ``gone`` or ``deleted_at TIMESTAMP``. Blank or ``none`` gives None.

        Raises:
            ValueError: The value is invalid.
        """
        text = str(value).strip()
        if text.lower() in ("", "none", "false"):
            return None
        match = re.fullmatch(r"(\w+)(?:\s+(\w+))?", text)
        type_name = (match[2] or BOOLEAN).lower() if match else ""
        if match is None or text.lower() == "true" or type_name not in TYPES:
            raise ValueError(
                "must be a column name of letters, digits and underscores, such as gone. To store the time of the"
                " delete, add TIMESTAMP or TIMESTAMP_NTZ, as in 'deleted_at TIMESTAMP'"
            )
        return cls(match[1], type_name)

    def __str__(self) -> str:
        """Format the column as a value of the setting."""
        return f"{self.name} {self.type_name.upper()}" if self.is_time else self.name

    @property
    def is_time(self) -> bool:
        """Whether the column has the time of the delete, and NULL in a live row."""
        return self.type_name != BOOLEAN

    def is_read_by(self, condition: str | None) -> bool:
        """Return whether a condition reads a column of this name. If ``delete_when`` does, the source sets the flag."""
        return any(path[0].lower() == self.name.lower() for path in find_references(condition))

    def build_spark_type(self) -> DataType:
        """Return the column's type."""
        from pyspark.sql.types import StructType

        return StructType().add(self.name, self.type_name)[0].dataType

    def build_is_set_sql(self, column: str) -> str:
        """Build the condition that a row is flagged, given the SQL for its value in this column."""
        return f"({column} IS NOT NULL)" if self.is_time else f"({column} IS TRUE)"


def normalize(text: str) -> str:
    """Return a value of the setting as it is stored. Raises `ValueError` if it is invalid."""
    return str(Flag.parse(text) or "")


def add_soft_delete(settings: Any, soft_delete: object) -> Any:
    """Return a topic's settings with the one that the option ``soft_delete`` stands for, if that is given.

    Raises:
        InvalidConfig: The option names no column, or the settings name another.
    """
    # The caller rejects settings that are no mapping.
    if soft_delete is None or not isinstance(settings or {}, Mapping):
        return settings
    option = spell_option("soft_delete", soft_delete)
    try:
        if not isinstance(soft_delete, str):
            raise ValueError("must be a column name")
        text = normalize(soft_delete)
    except ValueError as error:
        raise InvalidConfig(f"{option}: {error}.", effect=NOTHING_WRITTEN, setting=SETTING) from error
    # Only a flag without a type takes that of the source's column.
    stated = f"{text} {BOOLEAN.upper()}" if soft_delete.lower().split()[1:] == [BOOLEAN] else text
    combined = {SETTING: stated, **(settings or {})}
    if combined[SETTING] not in (stated, text, soft_delete):
        raise InvalidConfig(
            f"{option} contradicts {SETTING}={combined[SETTING]}.",
            effect=NOTHING_WRITTEN,
            fix="Remove one of them.",
            setting=SETTING,
        )
    return combined
