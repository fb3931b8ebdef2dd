"""Select rows by key, with conditions that let Spark and delta-rs skip files and row groups."""

from __future__ import annotations

import datetime
import operator
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from decimal import Decimal
from functools import cached_property, reduce
from itertools import islice
from typing import TYPE_CHECKING, Any

from lakelog.errors import InvalidRequest
from lakelog.ingest.values.native import parse_key
from lakelog.latest.decimal_bounds import widen_bound
from lakelog.model import delta_types
from lakelog.model.delta_types import DeltaType
from lakelog.model.equality import make_hashable
from lakelog.model.names import quote_identifier
from lakelog.storage.deltars.arrow_types import to_arrow_type
from lakelog.storage.deltars.dialect import build_field_sql
from lakelog.storage.deltars.rows import EPOCH, column_to_python

if TYPE_CHECKING:
    import pyarrow
    from pyarrow.compute import Expression
    from pyspark.sql.types import DataType

# Each key becomes a literal in the query. For more keys, a join is faster.
MAX_KEYS = 10_000
# Statistics ignore NaN and distinguish -0.0 from 0.0, so they cannot be used for these types.
FLOATING_POINT = ("float", "double")


@dataclass(frozen=True)
class KeyFilter:
    """A set of keys. Timestamps and dates are microseconds and days since 1970, and a STRUCT is a dict."""

    key_type: DeltaType
    keys: Sequence[Any]

    @classmethod
    def parse(cls, keys: Iterable[Any], key_type: DataType | DeltaType) -> KeyFilter:
        """Parse keys with the rules of an append. A key with one field may be given as that field's value.

        Raises:
            InvalidRequest: ``keys`` is not a collection or is too large, or a key does not match the key type.
        """
        if isinstance(keys, (str, bytes, bytearray, Mapping)) or not isinstance(keys, Iterable):
            raise InvalidRequest(f"keys={keys!r}: pass a list of keys. For a single key, use get().")
        listed = list(islice(keys, MAX_KEYS + 1))
        if len(listed) > MAX_KEYS:
            raise InvalidRequest(f"A lookup takes at most {MAX_KEYS:,} keys. For more, join with the latest table.")
        data_type = key_type if isinstance(key_type, DeltaType) else delta_types.from_json(key_type.json())
        if len(data_type.fields) == 1:
            listed = [key if key is None or isinstance(key, Mapping) else {data_type.names[0]: key} for key in listed]
        return cls(data_type, [parse_key(key, data_type) for key in listed])

    def to_spark_sql(self) -> str:
        """Build the Spark condition that ``key`` is one of the keys."""
        condition = self._build_field_conditions(spark=True)
        if self._is_exact:
            return condition
        # Inside an array, values compare as they do in a join, and the condition is not pushed down.
        keys = ", ".join(f"array({_format_literal(key, self.key_type, spark=True)})" for key in self.keys)
        return f"{condition} AND array(key) IN ({keys})"

    def to_datafusion_sql(self) -> str:
        """Build a DataFusion condition that matches all the keys. Pass the result through `filter_rows`."""
        return self._build_field_conditions(spark=False)

    def to_arrow_expression(self) -> Expression:
        """Build a pyarrow condition that matches all the keys. Pass the result through `filter_rows`."""
        import pyarrow
        from pyarrow import compute

        conditions = [compute.field("key").is_valid()]
        for path, data_type, values in _list_fields(("key",), self.key_type, self.keys):
            field = compute.field(*path)
            arrow_type = to_arrow_type(data_type)
            # Use OR, because pyarrow may not skip row groups for a long IN list.
            alternatives = [
                field.is_null() if value is None else field == pyarrow.scalar(value, arrow_type)
                for value in set(values)
            ]
            conditions.append(reduce(operator.or_, alternatives, compute.scalar(False)))
        return reduce(operator.and_, conditions)

    def filter_rows(self, rows: pyarrow.RecordBatch) -> pyarrow.RecordBatch:
        """Drop the rows that `to_datafusion_sql` matches although they have another key."""
        if self._is_exact or not rows.num_rows:
            return rows
        return rows.filter([key in self._key_set for key in self._list_hashable(rows.column("key"))])

    @cached_property
    def _key_set(self) -> set[Any]:
        import pyarrow

        return set(self._list_hashable(pyarrow.array(self.keys, to_arrow_type(self.key_type))))

    def _list_hashable(self, keys: pyarrow.Array) -> list[Any]:
        return [make_hashable(key) for key in column_to_python(keys, self.key_type)]

    @property
    def _is_exact(self) -> bool:
        """Whether the conditions on single fields match no other key."""
        types = [field.dataType for field in self.key_type.fields] or [self.key_type]
        simple = all(data_type.word not in ("struct", *FLOATING_POINT) for data_type in types)
        return not self.keys or (simple and 1 in (len(types), len(self.keys)))

    def _build_field_conditions(self, *, spark: bool) -> str:
        if not self.keys:
            return "false"
        fields = _list_fields(("key",), self.key_type, self.keys)
        return " AND ".join(_build_condition(*field, spark=spark) for field in fields) or "true"


def _list_fields(
    path: tuple[str, ...], data_type: DeltaType, values: Sequence[Any]
) -> Iterator[tuple[tuple[str, ...], DeltaType, Sequence[Any]]]:
    """Yield the path, type and values of each atomic field. No engine skips data by comparing STRUCTs."""
    if data_type.word == "struct":
        for field in data_type.fields:
            field_values = [None if value is None else value[field.name] for value in values]
            yield from _list_fields((*path, field.name), field.dataType, field_values)
    elif data_type.word not in FLOATING_POINT:
        yield path, data_type, values


def _build_condition(path: Sequence[str], data_type: DeltaType, values: Sequence[Any], *, spark: bool) -> str:
    column = ".".join([path[0], *map(quote_identifier, path[1:])]) if spark else reduce(build_field_sql, path)
    ordered = sorted(set(values) - {None})
    literals = [_format_literal(value, data_type, spark=spark) for value in ordered]
    alternatives = [f"{column} IN ({', '.join(literals)})"] if literals else []
    if data_type.word == "decimal" and any(_widen(value, data_type, upper=True) != value for value in ordered):
        signs = ([value for value in ordered if value < 0], [value for value in ordered if value >= 0])
        alternatives = [_build_long_decimals(column, data_type, same, spark=spark) for same in signs if same]
    if None in values:
        alternatives.append(f"{column} IS NULL")
    return f"({' OR '.join(alternatives)})"


def _widen(value: Decimal, data_type: DeltaType, *, upper: bool) -> Decimal | None:
    precision, scale = map(int, re.findall(r"\d+", data_type.simpleString()))
    return widen_bound(value, precision, scale, upper=upper)


def _build_long_decimals(column: str, data_type: DeltaType, values: Sequence[Decimal], *, spark: bool) -> str:
    """Match sorted decimals of one sign. Only a safe range skips files, because the exact test is not pushed down."""
    bounds = {">=": _widen(values[0], data_type, upper=False), "<=": _widen(values[-1], data_type, upper=True)}
    conditions = [
        f"{column} {comparison} {_format_literal(bound, data_type, spark=spark)}"
        for comparison, bound in [*bounds.items(), ("<" if values[0] < 0 else ">=", Decimal(0))]
        if bound is not None
    ]
    if spark:
        # Spark's abs rounds to 34 digits.
        arrays = ", ".join(f"array({_format_literal(value, data_type, spark=True)})" for value in values)
        return f"({' AND '.join(conditions)} AND array({column}) IN ({arrays}))"
    magnitudes = ", ".join(_format_literal(value.copy_abs(), data_type, spark=spark) for value in values)
    return f"({' AND '.join(conditions)} AND abs({column}) IN ({magnitudes}))"


def _format_literal(value: Any, data_type: DeltaType, *, spark: bool) -> str:
    """Format a value as SQL. Strings are hexadecimal, so that no escaping rule or variable substitution applies."""
    if value is None:
        return "NULL"
    if data_type.word == "struct":
        fields = (
            f"{_format_literal(value[field.name], field.dataType, spark=spark)} AS {quote_identifier(field.name)}"
            for field in data_type.fields
        )
        return f"struct({', '.join(fields)})"
    if data_type.word == "string":
        return f"CAST(X'{value.encode().hex()}' AS STRING)"
    if data_type.word == "binary":
        return f"X'{value.hex()}'"
    if data_type.word.startswith("timestamp"):
        zoned = data_type.word == "timestamp"
        if not spark:
            zone = 'Some("UTC")' if zoned else "None"
            return f"arrow_cast({value}, 'Timestamp(Microsecond, {zone})')"
        time = (EPOCH + datetime.timedelta(microseconds=value)).isoformat()
        return f"timestamp_micros({value})" if zoned else f"TIMESTAMP_NTZ '{time}'"
    if data_type.word == "date":
        value = EPOCH.date() + datetime.timedelta(days=value)
    return f"CAST('{format(value, 'f') if data_type.word == 'decimal' else value}' AS {data_type.simpleString()})"
