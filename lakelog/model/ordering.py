"""The ordering rule, which decides the latest record of a key.

The record with the greatest (has_version, version, offset) wins, so a versioned record beats an unversioned one
(KIP-280). With ``tombstone.unversioned=win_by_offset``, an unversioned tombstone is a *barrier*: it discards all
earlier records of its key. The tuple then starts with the offset of the key's last barrier.

This is a total order, so the winner does not depend on how the log is batched or in which order batches are merged.
The same `OrderingRule` ranks records within a batch and against the latest table.
"""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass
from typing import TYPE_CHECKING

from lakelog.errors import InvalidConfig
from lakelog.model.config import TopicConfig

if TYPE_CHECKING:
    from pyspark.sql import Column
    from pyspark.sql.types import DataType

UNORDERABLE = ("map", "variant", "interval")


@dataclass(frozen=True)
class OrderingRule:
    """A topic's effective compaction strategy, its version header or columns, and its unversioned-delete policy."""

    strategy: str
    header: str = ""
    encoding: str = "int64"
    columns: tuple[str, ...] = ()
    unversioned: str = "lose"

    @classmethod
    def from_config(cls, config: TopicConfig) -> OrderingRule:
        """Build the rule from a configuration. ``header`` with a blank header name falls back to ``offset``."""
        strategy = config.text("compaction.strategy")
        if strategy == "header" and config.text("compaction.strategy.header").strip():
            return cls(
                "header",
                header=config.text("compaction.strategy.header"),
                encoding=config.text("compaction.header.encoding"),
                unversioned=config.text("tombstone.unversioned"),
            )
        if strategy == "column":
            columns = tuple(
                name.strip() for name in config.text("compaction.strategy.column").split(",") if name.strip()
            )
            return cls("column", columns=columns, unversioned=config.text("tombstone.unversioned"))
        return cls("timestamp" if strategy == "timestamp" else "offset")

    @classmethod
    def from_json(cls, text: str) -> OrderingRule:
        """Parse the output of `to_json`."""
        stored = json.loads(text)
        return cls(**{**stored, "columns": tuple(stored.get("columns", ()))})

    def to_json(self) -> str:
        """Serialize the rule. The latest table stores the rule it was built with in its control rows."""
        return json.dumps(asdict(self), sort_keys=True)

    def __str__(self) -> str:
        """Format the rule: ``offset``, ``timestamp``, ``header(seq)`` or ``column(updated_at, revision)``."""
        source = self.header or ", ".join(self.columns)
        return f"{self.strategy}({source})" if source else self.strategy

    @property
    def versioned(self) -> bool:
        """Whether the rule compares versions. With the ``offset`` strategy, no record can be late."""
        return self.strategy != "offset"

    @property
    def barriers(self) -> bool:
        """Whether a delete without a version is a barrier."""
        return self.strategy in ("header", "column") and self.unversioned == "win_by_offset"

    def version_type(self, value: DataType) -> DataType:
        """Return the type of the latest table's ``version`` column for a given value type.

        Raises:
            InvalidConfig: A version column is missing from the value type or is not orderable.
        """
        from pyspark.sql.types import LongType, StructField, StructType, TimestampType

        if self.strategy == "timestamp":
            return TimestampType()
        if self.strategy != "column":
            return LongType()
        fields = [_get_orderable_type(name, value) for name in self.columns]
        if len(fields) == 1:
            return fields[0]
        return StructType([StructField(f"v{index}", data_type) for index, data_type in enumerate(fields)])

    def version(self) -> Column:
        """Extract a log record's version from ``timestamp``, ``headers`` or ``value``. NULL means unversioned."""
        from pyspark.sql import functions as F

        if self.strategy == "timestamp":
            return F.col("timestamp")
        if self.strategy == "header":
            return _decode_version(_select_last_header(self.header), self.encoding)
        if self.strategy == "column":
            fields = [F.col("value").getField(name) for name in self.columns]
            if len(fields) == 1:
                return fields[0]
            all_null = fields[0].isNull()
            for field in fields[1:]:
                all_null = all_null & field.isNull()
            return F.when(~all_null, F.struct(*[field.alias(f"v{index}") for index, field in enumerate(fields)]))
        return F.lit(None).cast("bigint")

    def invalid_version(self) -> Column:
        """Test for a version header that is NULL, empty or malformed. Such a record counts as unversioned."""
        from pyspark.sql import functions as F

        if self.strategy != "header":
            return F.lit(False)
        present = F.exists(F.coalesce(F.col("headers"), F.array()), lambda header: header["key"] == F.lit(self.header))
        return present & self.version().isNull()

    def rank(self, row: str = "", *, barrier: Column | None = None) -> Column:
        """Build the sort key for the records of one key. The record with the greatest rank is the latest.

        Args:
            row: The table alias that qualifies ``version`` and ``offset``.
            barrier: The offset of the key's last barrier, or -1. Used only if the rule has barriers.
        """
        from pyspark.sql import functions as F

        prefix = f"{row}." if row else ""
        version, offset = F.col(f"{prefix}version"), F.col(f"{prefix}offset")
        fields = [version.isNotNull().alias("has_version"), version.alias("version"), offset.alias("offset")]
        if not self.versioned:
            return offset
        if self.barriers:
            return F.struct((barrier if barrier is not None else F.lit(-1).cast("bigint")).alias("barrier"), *fields)
        return F.struct(*fields)


def _get_orderable_type(name: str, value: DataType) -> DataType:
    from pyspark.sql.types import StructType

    if not isinstance(value, StructType) or name not in value.names:
        available = f"its fields are {', '.join(value.names)}" if isinstance(value, StructType) else "it has no fields"
        raise InvalidConfig(f"compaction.strategy.column: the value has no field {name!r}; {available}.")
    data_type = value[name].dataType
    if _is_unorderable(data_type):
        raise InvalidConfig(
            f"compaction.strategy.column: {name} is {data_type.simpleString()}, which is not orderable."
        )
    return data_type


def _is_unorderable(data_type: DataType) -> bool:
    """Return whether a type is or contains a type that cannot be ordered."""
    from pyspark.sql.types import ArrayType, StructType

    if isinstance(data_type, StructType):
        return any(_is_unorderable(field.dataType) for field in data_type.fields)
    return (
        _is_unorderable(data_type.elementType)
        if isinstance(data_type, ArrayType)
        else data_type.simpleString().startswith(UNORDERABLE)
    )


def _select_last_header(name: str) -> Column:
    """Select the value of the last header with this exact, case-sensitive name, or NULL if there is none."""
    from pyspark.sql import functions as F

    matching = F.filter(F.coalesce(F.col("headers"), F.array()), lambda header: header["key"] == F.lit(name))
    return F.try_element_at(matching, F.lit(-1))["value"]


def _decode_version(data: Column, encoding: str) -> Column:
    """Decode a header value as a signed 64-bit version, or NULL if it is malformed."""
    from pyspark.sql import functions as F

    if encoding == "text":
        text = data.cast("string")
        return F.when(text.rlike(r"\A[+-]?[0-9]{1,19}\z"), text.try_cast("bigint"))
    if encoding == "varlong":
        return _decode_varlong(data)
    digits = F.hex(data)
    # conv() parses 16 hex digits as an unsigned 64-bit number. A negative target base makes the result signed.
    return F.when(F.octet_length(data) == 8, F.conv(digits, 16, -10).cast("bigint"))


def _decode_varlong(data: Column) -> Column:
    """Decode Kafka's zigzag varlong: 1 to 10 bytes of 7 bits, low bits first, with a continuation bit."""
    from pyspark.sql import functions as F

    size = F.octet_length(data)

    def byte_at(index: Column) -> Column:
        return F.conv(F.hex(F.substring(data, index + 1, 1)), 16, 10).cast("bigint")

    indexes = F.sequence(F.lit(0), size - 1)
    well_formed = F.forall(indexes, lambda index: (byte_at(index) >= 128) == (index < size - 1)) & (
        (size < 10) | (byte_at(F.lit(9)) <= 1)
    )
    raw = F.aggregate(
        indexes,
        F.lit(0).cast("bigint"),
        lambda total, index: total.bitwiseOR(
            F.call_function("shiftleft", byte_at(index).bitwiseAND(F.lit(127)), index * 7)
        ),
    )
    zigzag = F.call_function("shiftrightunsigned", raw, F.lit(1)).bitwiseXOR(-(raw.bitwiseAND(F.lit(1))))
    return F.when((size >= 1) & (size <= 10), F.when(well_formed, zigzag))
