"""Turn Avro and Protobuf messages, and messages framed by a Schema Registry serializer, into JSON text.

A framed message identifies its writer schema with a zero byte and a 4-byte id, or with a one byte and a 16-byte GUID.
The identifier is in the Kafka header ``__key_schema_id`` or ``__value_schema_id`` if there is one, and otherwise at the
start of the payload. An Avro message is never read with a schema other than the one it identifies. Protobuf numbers its
fields, so a descriptor file reads messages of any id.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from lakelog.errors import NOTHING_WRITTEN, InvalidConfig, InvalidRequest
from lakelog.ingest.files.tasks import ship_modules
from lakelog.ingest.messages import avro, avro_reader, protobuf, protobuf_reader, schema_registry
from lakelog.ingest.messages.avro_reader import AvroReader
from lakelog.ingest.messages.protobuf_reader import ProtobufReader
from lakelog.ingest.messages.schema_registry import RegisteredSchema, SchemaRegistry
from lakelog.ingest.messages.values import NANOSECOND_OPTION
from lakelog.model.spark_functions import F

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame

OPTIONS = schema_registry.OPTIONS
# The formats that are not text.
BINARY_FORMATS = ("avro", "protobuf")
Reader = AvroReader | ProtobufReader
ID_LENGTH = 5
GUID_LENGTH = 17
# Stands in for every schema id.
ANY_ID = "*"
# Bounds the requests to the registry when unframed binary data is mistaken for schema ids.
MAX_SCHEMAS_PER_BATCH = 1000


def is_option(name: str) -> bool:
    """Return whether a key of the ``decode`` mapping is a Schema Registry option."""
    return name.startswith(schema_registry.PREFIX)


def validate(decode: Mapping[str, str], where: str) -> None:
    """Check the registry options and the schema file lists of a ``decode`` mapping, without any I/O.

    Raises:
        InvalidConfig: An option or a list is malformed, or a binary format has neither schema files nor a registry.
    """
    options = {name: text for name, text in decode.items() if is_option(name)}
    if options:
        schema_registry.validate_options(options, where)
    for side in ("key", "value"):
        form, _, files = decode.get(side, "").partition(":")
        if form == "protobuf" and not files and not options:
            raise InvalidConfig(
                f"{where}.{side}: protobuf needs a descriptor file or a Schema Registry. Use protobuf:FILE, or set"
                f" {schema_registry.URL}.",
                setting=f"{where}.{side}",
            )
        if (files and form != "protobuf") or (form == "avro" and not options):
            avro.parse_file_list(files, f"{where}.{side}")
    if options and "key" not in decode and "value" not in decode:
        raise InvalidConfig(
            f'{where}: {schema_registry.URL} is set, but nothing is decoded. Add a format, such as value = "avro".',
            setting=where,
        )


def build_readers(decode: Mapping[str, str], where: str) -> dict[str, WireReader]:
    """Return a reader for each side (``key``, ``value``) that has schema files or uses the registry.

    Raises:
        InvalidConfig: See `validate`; or a schema file or a reference to a secret cannot be read.
        NotReady: fastavro or protobuf is not installed.
    """
    validate(decode, where)
    options = {name: text for name, text in decode.items() if is_option(name)}
    registry = SchemaRegistry(options, where) if options else None
    truncates = decode.get(NANOSECOND_OPTION) == "truncate"
    readers = {}
    for side in ("key", "value"):
        form, _, files = decode.get(side, "").partition(":")
        if files and form == "protobuf":
            plain, framed = (
                protobuf.load_reader(files, f"{where}.{side}", framed=flag, truncates=truncates)
                for flag in (False, True)
            )
            readers[side] = WireReader(form, {avro.UNFRAMED: plain, ANY_ID: framed})
        elif files:
            readers[side] = WireReader(form, avro.load_readers(files, f"{where}.{side}", connect=form == "debezium"))
        elif form and registry:
            readers[side] = WireReader(form, registry=registry, truncates=truncates)
    return readers


@dataclass(frozen=True)
class WireReader:
    """Converts one side of messages to JSON, with schemas from ``files`` (by id) or from a ``registry``.

    With ``truncates``, a registered Protobuf schema's timestamps are cut to microseconds.
    """

    form: str
    files: Mapping[str, Reader] = field(default_factory=dict)
    registry: SchemaRegistry | None = None
    truncates: bool = False

    def to_json(self, rows: DataFrame, side: str) -> Column:
        """Return a STRUCT of ``json`` and ``problem``. One of them is set, or neither if the side is NULL.

        Raises:
            InvalidRequest: The batch has more than `MAX_SCHEMAS_PER_BATCH` schema ids.
            LakelogError: See `SchemaRegistry.fetch`.

        Cost: With a registry, one Spark job reads the messages to find their schema ids. Binary formats are decoded
        by Python workers, Avro about a tenth as fast as Spark reads JSON.
        """
        data = F.col(side).cast("binary")
        schema_id, payload = _split_frame(rows, side)
        if ANY_ID in self.files:
            # Protobuf has no field 0, so no message starts with a magic byte.
            choice = F.when(schema_id.isNull(), avro.UNFRAMED).otherwise(ANY_ID)
            return _read_binary(choice, F.when(schema_id.isNull(), data).otherwise(payload), self.files)
        if avro.UNFRAMED in self.files:
            return _read_binary(F.lit(avro.UNFRAMED), data, self.files)
        result = F.when(data.isNull(), _build_result())
        if self.form in BINARY_FORMATS:
            unframed = _build_result(
                problem="has no schema id (a zero byte and a 4-byte id) at its start or in a header"
            )
        else:
            # JSON never starts with a magic byte, so plain and framed messages can share a topic.
            unframed = _build_result(json=data)
        result = result.when(schema_id.isNull(), unframed)
        readers = dict(self.files)
        if self.registry is None:
            unknown = f", which has no schema file (configured ids: {', '.join(sorted(readers, key=int))})"
        else:
            unknown = f", which is not in the Schema Registry at {self.registry.url}"
            uses = _collect_schema_ids(rows.filter(data.isNotNull()), schema_id, side)
            for identifier, schema in self.registry.fetch(uses, serialized=self.form == "protobuf").items():
                if schema.schema_type == "JSON":
                    result = result.when(schema_id == identifier, _build_result(json=payload))
                    continue
                try:
                    readers[identifier] = self._build_reader(schema)
                except ValueError as error:
                    problem = f"was written with schema {identifier}, which cannot be used: {error}"
                    result = result.when(schema_id == identifier, _build_result(problem=problem))
        if readers:
            result = result.when(schema_id.isin(list(readers)), _read_binary(schema_id, payload, readers))
        return result.otherwise(
            _build_result(problem=F.concat(F.lit("was written with schema "), schema_id, F.lit(unknown)))
        )

    def _build_reader(self, schema: RegisteredSchema) -> Reader:
        """Return the reader for a registered schema, or raise `ValueError`."""
        if schema.problem:
            raise ValueError(schema.problem)
        if schema.schema_type == "AVRO":
            return avro.build_reader(schema.texts, framed=True, connect=self.form == "debezium")
        if schema.schema_type != "PROTOBUF":
            raise ValueError(f"it is {schema.schema_type}, and only Avro, Protobuf and JSON are supported")
        if self.form != "protobuf":
            raise ValueError(f"it is PROTOBUF, which only the format protobuf reads, not {self.form}")
        return protobuf.build_registered_reader(schema.texts, schema.imports, truncates=self.truncates)


def _build_result(json: Column | None = None, problem: Column | str | None = None) -> Column:
    return F.struct(F.lit(json).cast("string").alias("json"), F.lit(problem).cast("string").alias("problem"))


def _split_frame(rows: DataFrame, side: str) -> tuple[Column, Column]:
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


def _collect_schema_ids(rows: DataFrame, schema_id: Column, side: str) -> list[tuple[str, str | None]]:
    """Return the schema ids, each with the subject that Confluent's serializers derive from the Kafka topic."""
    subject = F.concat("topic", F.lit(f"-{side}")) if "topic" in rows.columns else F.lit(None).cast("string")
    uses = rows.select(schema_id.alias("id"), subject.alias("subject")).dropna(subset="id")
    distinct = uses.distinct().limit(MAX_SCHEMAS_PER_BATCH + 1).collect()
    if len(distinct) > MAX_SCHEMAS_PER_BATCH:
        raise InvalidRequest(
            f"The {side}s of this batch have more than {MAX_SCHEMAS_PER_BATCH:,} schema ids.",
            effect=NOTHING_WRITTEN,
            fix="Check that a Schema Registry serializer wrote them; if so, use smaller batches (max_offsets).",
        )
    return [(row["id"], row["subject"]) for row in distinct]


def _read_binary(schema_id: Column, payload: Column, readers: Mapping[str, Reader]) -> Column:
    ship_modules(avro_reader.__name__, protobuf_reader.__name__)
    # Spark calls a Python UDF for every row, even inside a CASE branch that the row does not take.
    read = F.udf(
        lambda key, data: readers[key].read(data) if data is not None and key in readers else (None, None),
        "json STRING, problem STRING",
    )
    # Non-deterministic, so that the optimizer does not repeat the call for each use of the result.
    return read.asNondeterministic()(schema_id, payload)
