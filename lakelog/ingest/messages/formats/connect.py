"""Rows that Kafka Connect's ``JsonConverter`` has wrapped in ``schema`` and ``payload``. Runs on executors."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, ClassVar

from lakelog.ingest.messages.debezium.values import DATES, DebeziumConverters
from lakelog.ingest.messages.events import NO_SCHEMA, ChangeEvent, Schema
from lakelog.ingest.messages.formats.plain import PlainFormat
from lakelog.ingest.messages.parsing import split_schema
from lakelog.ingest.messages.shapes import LOGICAL_TYPES
from lakelog.ingest.messages.stated import FieldPath, StatedSchema
from lakelog.ingest.messages.values import MessageConverters
from lakelog.ingest.values.converter import Converter, Field, Mismatch
from lakelog.ingest.values.scalars import MICROS_PER_DAY
from lakelog.model.changes import CHANGE


class ConnectFormat(PlainFormat):
    """The payload is the row, and the schema says how its decimals, bytes, dates and times are encoded."""

    # Connect's timestamp is an instant. Only Debezium uses it for times without a zone.
    logical_types: ClassVar[Mapping[str, str]] = {
        **LOGICAL_TYPES,
        "org.apache.kafka.connect.data.Timestamp": "timestamp",
    }

    def read(self, key: Any, value: Any) -> list[ChangeEvent]:
        """Return the message as one event."""
        key, key_schema = split_schema(key)
        row, schema = split_schema(value)
        return [ChangeEvent(CHANGE, row=row, key=key, schema=schema, key_schema=key_schema)]

    def create_converters(self, side: str, schema: Schema) -> MessageConverters:
        """Return converters that unwrap Connect's encodings, if the message has a schema."""
        return (ConnectConverters if schema else MessageConverters)(self.options, self.warn)


class ConnectConverters(DebeziumConverters):
    """Converts the values of any connector."""

    def build_map(self, field: Field) -> Converter:
        """Also accept a list of pairs, which Connect writes if the keys are not strings."""
        convert = super().build_map(field)

        def convert_map(value: Any) -> Any:
            try:
                entries = dict(value) if type(value) is list else value
            except TypeError:
                raise Mismatch from None
            return convert(entries)

        return convert_map

    def build_time(self, field: Field) -> Converter:
        """Also read a date into a column that has been widened to a timestamp."""
        from pyspark.sql.types import DateType

        if field.schema.get("name") not in DATES or field.data_type == DateType():
            return super().build_time(field)
        count_days = super().build_time(field._replace(data_type=DateType()))
        return lambda value: count_days(value) * MICROS_PER_DAY


def collect_comments(schema: Schema, stated: StatedSchema, path: FieldPath = ()) -> None:
    """Add the documentation of a Connect schema's fields, at every depth, to ``stated``."""
    for field in schema.get("fields", ()):
        stated.add_comment((*path, field["field"]), field.get("doc"))
        collect_comments(field, stated, (*path, field["field"]))
    for name, step in (("items", "element"), ("values", "value")):
        if inner := schema.get(name, NO_SCHEMA):
            collect_comments(inner, stated, (*path, step))
