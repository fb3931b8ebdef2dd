"""The message formats that the Python decoder reads. A new format is one module and one entry in `FORMATS`."""

from __future__ import annotations

from lakelog.ingest.messages.debezium.format import DebeziumFormat
from lakelog.ingest.messages.format import MessageFormat
from lakelog.ingest.messages.formats.canal import CanalFormat
from lakelog.ingest.messages.formats.connect import ConnectFormat
from lakelog.ingest.messages.formats.dms import DmsFormat
from lakelog.ingest.messages.formats.dynamodb import DynamoDbFormat
from lakelog.ingest.messages.formats.maxwell import MaxwellFormat
from lakelog.ingest.messages.formats.mongodb import MongoDbFormat
from lakelog.ingest.messages.formats.ogg import GoldenGateFormat
from lakelog.ingest.messages.formats.plain import PlainFormat
from lakelog.ingest.messages.primitives import PRIMITIVE_FORMATS

FORMATS: dict[str, type[MessageFormat]] = {
    "json": PlainFormat,
    "avro": PlainFormat,
    "protobuf": PlainFormat,
    "connect": ConnectFormat,
    "debezium": DebeziumFormat,
    "mongodb": MongoDbFormat,
    "maxwell": MaxwellFormat,
    "canal": CanalFormat,
    "ogg": GoldenGateFormat,
    "dms": DmsFormat,
    "dynamodb": DynamoDbFormat,
    **dict.fromkeys(PRIMITIVE_FORMATS, PlainFormat),
}
