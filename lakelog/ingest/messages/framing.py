"""Separate a Schema Registry serializer's identifier of the writer schema from the payload, in Spark and in Python.

The identifier is a zero byte and a 4-byte id, or a one byte and a 16-byte GUID. It is in the Kafka header
``__key_schema_id`` or ``__value_schema_id`` if there is one, and otherwise at the start of the payload.
"""

from __future__ import annotations

import uuid
from collections.abc import Iterable
from typing import TYPE_CHECKING, NamedTuple

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.model.spark_functions import F

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame

ID_LENGTH = 5
GUID_LENGTH = 17
# Bounds the requests to the registry when unframed binary data is mistaken for schema ids.
MAX_SCHEMAS_PER_BATCH = 1000
# Enough of a payload for the indexes that name a Protobuf message type.
HEAD_LENGTH = 8


class SchemaUse(NamedTuple):
    """A schema that some messages were written with.

    Attributes:
        subject: The subject that Confluent's serializers derive from the Kafka topic, if that is known.
        heads: The lowest and the highest start of those messages' payloads.
    """

    schema_id: str
    subject: str | None
    heads: tuple[bytes, ...] = (b"",)


class Framed(NamedTuple):
    """A key or a value (``data``), with its schema id or GUID if it has one, and the payload that follows."""

    data: bytes
    schema_id: str | None
    payload: bytes


def split_bytes(data: bytes, header: bytes | None = None) -> Framed:
    """Separate the schema id from one key or value of a sample, as `split_frame` does in Spark."""
    prefix = data if header is None else header
    joined = (header or b"") + data
    if len(prefix) >= ID_LENGTH and prefix[0] == 0 and prefix[1] < 128:
        return Framed(data, str(int.from_bytes(prefix[1:ID_LENGTH], "big")), joined[ID_LENGTH:])
    if len(prefix) >= GUID_LENGTH and prefix[0] == 1:
        return Framed(data, str(uuid.UUID(bytes=prefix[1:GUID_LENGTH])), joined[GUID_LENGTH:])
    return Framed(data, None, data)


def list_uses(sample: Iterable[Framed], subject: str) -> list[SchemaUse]:
    """List the schemas of a sample, as `collect_uses` does in Spark."""
    heads: dict[str, list[bytes]] = {}
    for item in sample:
        if item.schema_id is not None:
            heads.setdefault(item.schema_id, []).append(item.payload[:HEAD_LENGTH])
    uses = [SchemaUse(schema_id, subject, (min(found), max(found))) for schema_id, found in heads.items()]
    return uses[:MAX_SCHEMAS_PER_BATCH]


def split_frame(rows: DataFrame, side: str) -> tuple[Column, Column]:
    """Return the schema id or GUID as text (NULL for an unframed message), and the payload without it."""
    data = F.col(side).cast("binary")
    header = F.lit(None).cast("binary")
    if "headers" in rows.columns:
        matches = F.filter("headers", lambda entry: entry["key"] == f"__{side}_schema_id")
        header = F.try_element_at(matches, F.lit(-1))["value"]
    prefix = F.lower(F.hex(F.substring(F.coalesce(header, data), 1, GUID_LENGTH)))
    # Ids are non-negative 32-bit integers.
    has_id = prefix.rlike("^00[0-7].{7}")
    guid = "^01(.{8})(.{4})(.{4})(.{4})(.{12})$"
    schema_id = F.when(has_id, F.conv(F.substring(prefix, 3, 8), 16, 10))
    schema_id = schema_id.when(prefix.rlike(guid), F.regexp_replace(prefix, guid, "$1-$2-$3-$4-$5"))
    # In a header too, the id of a Protobuf schema is followed by the indexes of the message type.
    framed = F.when(header.isNotNull(), F.concat(header, data)).otherwise(data)
    return schema_id, F.substr(framed, F.when(has_id, ID_LENGTH).otherwise(GUID_LENGTH) + 1)


def collect_uses(rows: DataFrame, side: str) -> list[SchemaUse]:
    """Find the schemas of the keys or the values, in one Spark job.

    Raises:
        InvalidRequest: The batch has more than `MAX_SCHEMAS_PER_BATCH` schema ids.
    """
    schema_id, payload = split_frame(rows, side)
    subject = F.concat("topic", F.lit(f"-{side}")) if "topic" in rows.columns else F.lit(None).cast("string")
    head = F.substring(payload, 1, HEAD_LENGTH)
    uses = rows.select(schema_id.alias("id"), subject.alias("subject"), head.alias("head"))
    groups = uses.dropna(subset=["id", "head"]).groupBy("id", "subject").agg(F.min("head"), F.max("head"))
    distinct = groups.limit(MAX_SCHEMAS_PER_BATCH + 1).collect()
    if len(distinct) > MAX_SCHEMAS_PER_BATCH:
        raise InvalidRequest(
            f"The {side}s of this batch have more than {MAX_SCHEMAS_PER_BATCH:,} schema ids.",
            effect=NOTHING_WRITTEN,
            fix="Check that a Schema Registry serializer wrote them; if so, use smaller batches (max_offsets).",
        )
    return [SchemaUse(row["id"], row["subject"], tuple(map(bytes, row[2:]))) for row in distinct]
