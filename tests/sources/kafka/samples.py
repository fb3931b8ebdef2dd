"""Set a topic up from sampled messages and decode them, without Spark."""

import json

import pyarrow
from pyspark.sql.pandas.types import to_arrow_type
from pyspark.sql.types import StructType

from lakelog.ingest.messages.decoder import RECORD_FIELDS, RecordDecoder
from lakelog.ingest.messages.decoding import Decoding
from lakelog.ingest.messages.framing import split_bytes
from lakelog.ingest.messages.options import DecodeOptions
from lakelog.sources.kafka.detection import Message, Messages
from lakelog.sources.kafka.sample_rows import examine
from lakelog.sources.kafka.sampling import KafkaSampler
from lakelog.sources.kafka.source import KafkaSource
from lakelog.sources.sample import Chosen


def build_sample(pairs):
    def frame(side):
        return None if side is None else split_bytes(side if type(side) is bytes else json.dumps(side).encode())

    return Messages("orders", [Message(*map(frame, pair)) for pair in pairs])


def decode_sample(messages, decode, key_type, value_type):
    """Return each message as a row, or else its problem. A delete has only its key."""
    decoding = Decoding.of(decode, "decode")
    decoder = RecordDecoder(decoding.value_format, key_type, value_type, DecodeOptions(decoding.settings), lines=False)
    rows = []
    for key, value in zip(*(messages.read_side(side, decoding).texts for side in ("key", "value")), strict=True):
        (fields,) = decoder.decode(key[0], value[0], key[1] or value[1])
        record = dict(zip(RECORD_FIELDS, fields, strict=True))
        row = {}
        for side, data_type in (("key", key_type), ("value", value_type)):
            row |= pyarrow.array([record[side]], to_arrow_type(data_type, timezone="UTC"))[0].as_py() or {}
        rows.append(record["problem"] or row)
    return rows


class Setup:
    """The ``sample`` of some messages, what it ``added`` to the section, and the ``rows`` that the source gives."""

    def __init__(self, pairs, decode=None, keys=()):
        messages = build_sample(pairs)
        self.sample = examine(messages, decode or {}, keys)
        keys = keys or self.sample.key_columns
        sampler = KafkaSampler(KafkaSource("orders", "broker:9092"), "orders", None)
        self.added = sampler.declare(self.sample, Chosen(keys, (), False, {}))
        schema = self.sample.schema
        self.types = {column.name: column.dataType.simpleString() for column in schema}
        value_type = StructType([column for column in schema if column.name not in keys])
        self.rows = decode_sample(
            messages, self.added.source["decode"], StructType([schema[name] for name in keys]), value_type
        )
