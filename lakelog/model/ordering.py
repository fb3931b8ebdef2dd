"""The ordering rule, which decides the latest record of a key.

The record with the greatest (has_version, version, offset) wins, so a versioned record beats an unversioned one
(KIP-280). With ``tombstone.unversioned=win_by_offset``, an unversioned tombstone is a *barrier*: it discards all
earlier records of its key. The tuple then starts with the offset of the key's last barrier.

This is a total order, so the winner does not depend on how the log is batched or in which order batches are merged.
The same `OrderingRule` ranks records within a batch and against the latest table.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import TYPE_CHECKING, Any

from lakelog.errors import NOTHING_WRITTEN, InvalidConfig
from lakelog.model.config import TopicConfig
from lakelog.model.names import quote_identifier
from lakelog.model.spark_functions import F

if TYPE_CHECKING:
    from pyspark.sql import Column
    from pyspark.sql.types import DataType

UNORDERABLE = ("map", "variant", "interval")


def build_barrier_sql(row: str = "") -> str:
    """Return `OrderingRule.is_barrier` as SQL for Spark and DuckDB, for a rule with barriers. ``row`` is an alias."""
    prefix = f"{row}." if row else ""
    return f"({prefix}tombstone AND {prefix}version IS NULL)"


def is_higher_version(version: Column, other: Column) -> Column:
    """Test whether a version beats another, whatever the records' offsets. Any version beats NULL."""
    return version.isNotNull() & (other.isNull() | (version > other))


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
            columns = tuple(config.names("compaction.strategy.column"))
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
        return F.expr(self.version_sql())

    def version_sql(self) -> str:
        """Return `version` as Spark SQL."""
        if self.strategy == "timestamp":
            return "`timestamp`"
        if self.strategy == "header":
            return _decode_version(_select_last_header(self.header), self.encoding)
        if self.strategy == "column":
            fields = [f"value.{quote_identifier(name)}" for name in self.columns]
            if len(fields) == 1:
                return fields[0]
            any_set = " OR ".join(f"{field} IS NOT NULL" for field in fields)
            members = ", ".join(f"'v{index}', {field}" for index, field in enumerate(fields))
            return f"CASE WHEN {any_set} THEN named_struct({members}) END"
        return "CAST(NULL AS BIGINT)"

    def invalid_version(self) -> Column:
        """Test for a version header that is NULL, empty or malformed. Such a record counts as unversioned."""
        if self.strategy != "header":
            return F.lit(False)
        present = F.exists(F.coalesce(F.col("headers"), F.array()), lambda header: header["key"] == F.lit(self.header))
        return present & self.version().isNull()

    def uses_create_time(self, config: TopicConfig) -> bool:
        """Return whether a record's version is the timestamp that its producer gave it."""
        return self.strategy == "timestamp" and config.text("message.timestamp.type") == "CreateTime"

    def follows_arrival(self, config: TopicConfig) -> bool:
        """Return whether the record appended last always wins: by its offset, or by the time of its append."""
        return self.strategy in ("offset", "timestamp") and not self.uses_create_time(config)

    def is_barrier(self, version: Column | None = None) -> Column:
        """Test whether a row discards its key's earlier records. ``version`` defaults to that of a log record."""
        if not self.barriers:
            return F.lit(False)
        return F.col("tombstone") & (self.version() if version is None else version).isNull()

    def rank(self, row: str = "", *, barrier: Column | None = None) -> Column:
        """Build the sort key for the records of one key. The record with the greatest rank is the latest.

        Args:
            row: The table alias that qualifies ``version`` and ``offset``.
            barrier: The offset of the key's last barrier, or -1. Used only if the rule has barriers.
        """
        prefix = f"{row}." if row else ""
        version = F.col(f"{prefix}version")
        offset = F.col(f"{prefix}offset")
        fields = [version.isNotNull().alias("has_version"), version.alias("version"), offset.alias("offset")]
        if not self.versioned:
            return offset
        if self.barriers:
            return F.struct((barrier if barrier is not None else F.lit(-1).cast("bigint")).alias("barrier"), *fields)
        return F.struct(*fields)


def add_order_by(settings: Mapping[str, Any], order_by: str | Sequence[str] | None) -> dict[str, Any]:
    """Return a topic's settings with those that ``order_by`` stands for. It is a list of columns, or their names.

    Raises:
        InvalidConfig: ``order_by`` is not a list of names, or the settings choose another ordering.
    """
    listed = order_by.split(",") if isinstance(order_by, str) else order_by or ()
    if not isinstance(listed, Sequence) or not all(isinstance(name, str) for name in listed):
        raise InvalidConfig(f"order_by is {order_by!r}. Give a column, or a list of columns.", setting="order_by")
    columns = ",".join(name.strip() for name in listed if name.strip())
    ordering = {"compaction.strategy": "column", "compaction.strategy.column": columns} if columns else {}
    for name, value in ordering.items():
        if settings.get(name, value) != value:
            raise InvalidConfig(
                f"Ordering by {columns} contradicts {name}={settings[name]}.",
                effect=NOTHING_WRITTEN,
                fix="Remove one of them.",
                setting=name,
            )
    return {**ordering, **settings}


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


def _select_last_header(name: str) -> str:
    """Select the value of the last header with this exact, case-sensitive name, or NULL if there is none."""
    # No parser setting or variable substitution can alter a hexadecimal literal.
    return f"try_element_at(filter(headers, header -> header.key = CAST(X'{name.encode().hex()}' AS STRING)), -1).value"


def _decode_version(data: str, encoding: str) -> str:
    """Decode a header value as a signed 64-bit version, or NULL if it is malformed."""
    if encoding == "text":
        text = f"CAST({data} AS STRING)"
        return f"CASE WHEN {text} RLIKE '(?s)^[+-]?[0-9]{{1,19}}(?!.)' THEN try_cast({text} AS BIGINT) END"
    if encoding == "varlong":
        return _decode_varlong(data)
    # conv() parses 16 hex digits as an unsigned 64-bit number. A negative target base makes the result signed.
    return f"CASE WHEN octet_length({data}) = 8 THEN CAST(conv(hex({data}), 16, -10) AS BIGINT) END"


def _decode_varlong(data: str) -> str:
    """Decode Kafka's zigzag varlong: 1 to 10 bytes of 7 bits, low bits first, with a continuation bit."""
    well_formed = "^(([89A-F].){0,8}[0-7].|([89A-F].){9}0[01])$"
    byte = f"CAST(conv(hex(substring({data}, i + 1, 1)), 16, 10) AS BIGINT)"
    return (
        f"CASE WHEN hex({data}) RLIKE '{well_formed}' THEN aggregate(sequence(0, octet_length({data}) - 1), 0L,"
        f" (raw, i) -> raw | shiftleft({byte} & 127, i * 7), raw -> shiftrightunsigned(raw, 1) ^ -(raw & 1)) END"
    )
