"""Turn binary messages, and messages framed by a Schema Registry serializer, into JSON text.

An Avro message is always decoded with the writer schema that it identifies (see `framing`). Protobuf numbers its
fields, so a descriptor file reads messages of any id.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from lakelog.errors import InvalidConfig
from lakelog.ingest.messages import (
    avro,
    avro_schemas,
    json_schemas,
    logical_types,
    protobuf,
    protobuf_schemas,
    schema_registry,
)
from lakelog.ingest.messages.avro_reader import AvroReader
from lakelog.ingest.messages.framing import Framed, SchemaUse, collect_uses, split_frame
from lakelog.ingest.messages.logical_types import LogicalReader
from lakelog.ingest.messages.options import READ_LOGICAL_TYPES, USE_LATEST
from lakelog.ingest.messages.primitives import PRIMITIVE_FORMATS, PrimitiveReader
from lakelog.ingest.messages.protobuf_reader import ProtobufReader
from lakelog.ingest.messages.schema_registry import RegisteredSchema, SchemaRegistry
from lakelog.ingest.messages.shapes import VOID, Shape
from lakelog.ingest.messages.spark_decoder import ship_decoder
from lakelog.ingest.messages.stated import StatedSchema, combine_schemas
from lakelog.ingest.messages.values import NANOSECOND_OPTION
from lakelog.model.hazards import Hazard
from lakelog.model.hints import spell_option
from lakelog.model.input_settings import ENCODED_COLUMN
from lakelog.model.spark_functions import F

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame

OPTIONS = schema_registry.OPTIONS
# The formats that are not text.
BINARY_FORMATS = ("avro", "protobuf", *PRIMITIVE_FORMATS)
Reader = AvroReader | ProtobufReader | PrimitiveReader
# Stands in for every schema id.
ANY_ID = "*"
NO_SCHEMA_ID = "has no schema id (a zero byte and a 4-byte id) at its start or in a header"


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
    """Return a reader for each side (``key``, ``value``) that is binary, has schema files or uses the registry.

    Raises:
        InvalidConfig: See `validate`; or a schema file or a reference to a secret cannot be read.
        NotReady: fastavro or protobuf is not installed.
    """
    validate(decode, where)
    options = {name: text for name, text in decode.items() if is_option(name)}
    registry = SchemaRegistry(options, where) if options else None
    truncates = decode.get(NANOSECOND_OPTION) == "truncate"
    reads_logical = {"true": True, "false": False}.get(decode.get(READ_LOGICAL_TYPES, ""))
    readers = {}
    for side in ("key", "value"):
        form, _, files = decode.get(side, "").partition(":")
        # A change event describes its row as it was then, so it is never resolved.
        resolves = decode.get(USE_LATEST) == "true" and form != "debezium"
        if form in PRIMITIVE_FORMATS:
            readers[side] = WireReader(form, {avro.UNFRAMED: PrimitiveReader(form)})
        elif files and form == "protobuf":
            plain, framed = (
                protobuf.load_reader(files, f"{where}.{side}", framed=flag, truncates=truncates)
                for flag in (False, True)
            )
            readers[side] = WireReader(form, {avro.UNFRAMED: plain, ANY_ID: framed})
        elif files:
            loaded = avro.load_readers(files, f"{where}.{side}", connect=form == "debezium")
            readers[side] = WireReader(form, loaded, resolves=resolves, reads_logical=reads_logical)
        elif form and registry:
            readers[side] = WireReader(
                form, registry=registry, truncates=truncates, resolves=resolves, reads_logical=reads_logical
            )
    return readers


@dataclass
class BatchSchemas:
    """The schemas of a batch, by id.

    Attributes:
        readers: The readers of the binary schemas.
        json_schemas: The text of each JSON Schema.
        problems: The problem of each message that was written with an unusable schema.
    """

    readers: dict[str, Reader]
    json_schemas: dict[str, str] = field(default_factory=dict)
    problems: dict[str, str] = field(default_factory=dict)

    def describe_connect_schemas(self) -> dict[str, StatedSchema]:
        """Describe the schemas that Kafka Connect wrote, unless their reader passes the Connect schema on itself."""
        stated = {schema_id: json_schemas.describe_schema(text) for schema_id, text in self.json_schemas.items()}
        for schema_id, reader in self.readers.items():
            if isinstance(reader, AvroReader):
                stated[schema_id] = avro_schemas.describe_schema(reader)
        return {schema_id: schema for schema_id, schema in stated.items() if schema.is_from_connect}


@dataclass(frozen=True)
class WireReader:
    """Converts one side of messages to JSON, with schemas from ``files`` (by id) or from a ``registry``.

    With ``truncates``, a registered Protobuf schema's timestamps are cut to microseconds. With ``resolves``, Avro
    records get the fields of the latest schema. The methods' ``columns`` are the topic's; see `avro_schemas.resolve`.
    ``reads_logical`` is the option ``logical.types``, or None if it is not set. See `find_encoded`.
    """

    form: str
    files: Mapping[str, Reader] = field(default_factory=dict)
    registry: SchemaRegistry | None = None
    truncates: bool = False
    resolves: bool = False
    reads_logical: bool | None = None

    def find_uses(self, rows: DataFrame, side: str) -> list[SchemaUse]:
        """Find the schemas to fetch for a batch. With a registry, this takes one Spark job."""
        return [] if self.registry is None else collect_uses(rows, side)

    def to_json(
        self, rows: DataFrame, side: str, uses: Sequence[SchemaUse] | None = None, columns: Shape = VOID
    ) -> Column:
        """Return a STRUCT of ``json`` and ``problem``. One of them is set, or neither if the side is NULL.

        Raises:
            LakelogError: See `collect_uses` and `SchemaRegistry.fetch`.

        Cost: `find_uses`, unless ``uses`` is its result. Binary formats are decoded by Python workers, Avro about a
        tenth as fast as Spark reads JSON.
        """
        schemas = self._load(self.find_uses(rows, side) if uses is None else uses, columns)
        readers = self._add_logical_readers(schemas)
        prefixes = self._build_prefixes(schemas)
        data = F.col(side).cast("binary")
        schema_id, payload = split_frame(rows, side)
        if ANY_ID in self.files:
            # Protobuf has no field 0, so no message starts with a magic byte.
            choice = F.when(schema_id.isNull(), avro.UNFRAMED).otherwise(ANY_ID)
            return _read_binary(choice, F.when(schema_id.isNull(), data).otherwise(payload), self.files)
        if avro.UNFRAMED in self.files:
            return _read_binary(F.lit(avro.UNFRAMED), data, readers)
        result = F.when(data.isNull(), _build_result())
        if self.form in BINARY_FORMATS:
            unframed = _build_result(problem=NO_SCHEMA_ID)
        else:
            # JSON never starts with a magic byte, so plain and framed messages can share a topic.
            unframed = _build_result(json=data)
        result = result.when(schema_id.isNull(), unframed)
        for identifier, prefix in prefixes.items():
            wrapped = F.concat(F.lit(prefix), payload.cast("string"), F.lit("}"))
            result = result.when(schema_id == identifier, _build_result(json=wrapped))
        if plain := [identifier for identifier in schemas.json_schemas if identifier not in readers]:
            result = result.when(schema_id.isin(plain), _build_result(json=payload))
        for identifier, problem in schemas.problems.items():
            result = result.when(schema_id == identifier, _build_result(problem=problem))
        if readers:
            result = result.when(schema_id.isin(list(readers)), _read_binary(schema_id, payload, readers))
        unknown = F.concat(F.lit("was written with schema "), schema_id, F.lit(self._explain_unknown_id()))
        return result.otherwise(_build_result(problem=unknown))

    def read_sample(self, sample: Sequence[Framed], uses: Sequence[SchemaUse]) -> list[tuple[bytes | None, str | None]]:
        """Return the JSON or the problem of each sampled key or value, as `to_json` does in Spark."""
        schemas = self._load(uses, VOID)
        readers = self._add_logical_readers(schemas)
        prefixes = self._build_prefixes(schemas)

        def read(item: Framed) -> tuple[bytes | None, str | None]:
            if item.schema_id is not None and (reader := readers.get(item.schema_id) or readers.get(ANY_ID)):
                text, problem = reader.read(item.payload)
            elif avro.UNFRAMED in readers:
                text, problem = readers[avro.UNFRAMED].read(item.data)
            elif item.schema_id is None:
                return (None, NO_SCHEMA_ID) if self.form in BINARY_FORMATS else (item.data, None)
            elif item.schema_id in prefixes:
                return prefixes[item.schema_id].encode() + item.payload + b"}", None
            elif item.schema_id in schemas.json_schemas:
                return item.payload, None
            else:
                unknown = f"was written with schema {item.schema_id}{self._explain_unknown_id()}"
                return None, schemas.problems.get(item.schema_id, unknown)
            return None if text is None else text.encode(), problem

        return list(map(read, sample))

    def describe(self, uses: Sequence[SchemaUse], columns: Shape = VOID) -> StatedSchema:
        """Return what the schemas of a batch state about its JSON."""
        schemas = self._load(uses, columns)
        stated = list(map(json_schemas.describe_schema, schemas.json_schemas.values()))
        heads = {use.schema_id: use.heads for use in uses}
        for schema_id, reader in schemas.readers.items():
            if isinstance(reader, AvroReader):
                stated.append(avro_schemas.describe_schema(reader))
            elif isinstance(reader, ProtobufReader):
                stated += [protobuf_schemas.describe_schema(reader, head) for head in heads.get(schema_id, [b""])]
            else:
                stated.append(StatedSchema(reader.form))
        return combine_schemas(map(logical_types.state_decoded, stated) if self._decodes_logical else stated)

    def find_encoded(self, uses: Sequence[SchemaUse], columns: Shape, referenced: Collection[str]) -> Hazard | None:
        """Return a hazard if ``logical.types`` is not set, and the topic may hold or expect encoded values.

        Decoding would mix both forms in one column, and give a key a second row.
        """
        if self.reads_logical is not None:
            return None
        stated = combine_schemas(self._load(uses, columns).describe_connect_schemas().values())
        names = logical_types.list_encoded_columns(stated, columns, referenced, is_change=self.form == "debezium")
        if not names:
            return None
        return Hazard(
            f"Kafka Connect encodes {', '.join(names)}: decimals and bytes in base64, and dates and times as numbers."
            " The topic's types or its mapping may rely on that form, but this load would decode them.",
            kind=ENCODED_COLUMN,
            fix=f"To keep the encoded values, set the decode option {READ_LOGICAL_TYPES}=false. If the topic has none,"
            f" set it to true. To convert a topic that has some, repeat init with {spell_option('replace')}.",
            always_stops=True,
        )

    @property
    def _decodes_logical(self) -> bool:
        return self.reads_logical is not False

    def _add_logical_readers(self, schemas: BatchSchemas) -> dict[str, Reader | LogicalReader]:
        """Return the readers of a batch, with a `LogicalReader` for each schema of rows that needs one."""
        readers: dict[str, Reader | LogicalReader] = dict(schemas.readers)
        if self._decodes_logical and self.form != "debezium":
            for schema_id, stated in schemas.describe_connect_schemas().items():
                if stated.encoded:
                    readers[schema_id] = LogicalReader(
                        stated, readers[schema_id].read if schema_id in readers else None
                    )
        return readers

    def _build_prefixes(self, schemas: BatchSchemas) -> dict[str, str]:
        """Return, by schema id, the text that puts its Connect schema before the JSON of a change event."""
        if not self._decodes_logical or self.form != "debezium":
            return {}
        return {
            schema_id: f'{{"schema":{logical_types.format_connect_schema(stated)},"payload":'
            for schema_id, stated in schemas.describe_connect_schemas().items()
        }

    def _explain_unknown_id(self) -> str:
        if self.registry is None:
            return f", which has no schema file (configured ids: {', '.join(sorted(self.files, key=int))})"
        return f", which is not in the Schema Registry at {self.registry.url}"

    def _load(self, uses: Sequence[SchemaUse], columns: Shape) -> BatchSchemas:
        schemas = BatchSchemas(dict(self.files))
        if self.registry is not None:
            fetched = self.registry.fetch([use[:2] for use in uses], serialized=self.form == "protobuf")
            for schema_id in sorted(fetched, key=_rank_id):
                if fetched[schema_id].schema_type == "JSON":
                    schemas.json_schemas[schema_id] = fetched[schema_id].texts[-1]
                    continue
                try:
                    schemas.readers[schema_id] = self._build_reader(fetched[schema_id])
                except ValueError as error:
                    schemas.problems[schema_id] = f"was written with schema {schema_id}, which cannot be used: {error}"
        if self.resolves:
            writers = {name: reader for name, reader in schemas.readers.items() if isinstance(reader, AvroReader)}
            newest_first = [writers[name] for name in sorted(writers, key=_rank_id, reverse=True)]
            subjects = {use.schema_id: use.subject for use in uses}
            for schema_id, writer in writers.items():
                schemas.readers[schema_id] = self._resolve(writer, subjects.get(schema_id), newest_first, columns)
        return schemas

    def _resolve(
        self, writer: AvroReader, subject: str | None, known: Sequence[AvroReader], columns: Shape
    ) -> AvroReader:
        """Resolve a record to the latest version in its subject, or else to its first version among ``known``.

        The order of ``known`` is only a guess from the ids, so a field that such a version lacks is not dropped.
        """
        record = avro_schemas.find_record(writer.schemas)
        if record is None:
            return writer
        for candidates, is_guess in ((self._fetch_latest(subject, record["name"]), False), (iter(known), True)):
            for candidate in candidates:
                latest = avro_schemas.find_record(candidate.schemas)
                if latest is not None and avro_schemas.is_same_record(record, latest):
                    return avro_schemas.resolve(writer, candidate.schemas, columns, keeps_removed=is_guess)
        return writer

    def _fetch_latest(self, subject: str | None, record: str) -> Iterator[AvroReader]:
        """Yield the latest Avro schema of the subject that each of Confluent's three naming strategies would use."""
        if self.registry is None:
            return
        for name in [subject, f"{subject.rpartition('-')[0]}-{record}", record] if subject else [record]:
            schema = self.registry.fetch_latest(name)
            if schema is not None and schema.schema_type == "AVRO":
                with contextlib.suppress(ValueError):
                    yield avro.build_reader(schema.texts, framed=True, connect=False)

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


def _rank_id(schema_id: str) -> tuple[int, str]:
    """Return a key that sorts ids as numbers, and so from old to new."""
    return len(schema_id), schema_id


def _build_result(json: Column | None = None, problem: Column | str | None = None) -> Column:
    return F.struct(F.lit(json).cast("string").alias("json"), F.lit(problem).cast("string").alias("problem"))


def _read_binary(schema_id: Column, payload: Column, readers: Mapping[str, Reader | LogicalReader]) -> Column:
    ship_decoder()
    # Spark calls a Python UDF for every row, even inside a CASE branch that the row does not take.
    read = F.udf(
        lambda key, data: readers[key].read(data) if data is not None and key in readers else (None, None),
        "json STRING, problem STRING",
    )
    # Non-deterministic, so that the optimizer does not repeat the call for each use of the result.
    return read.asNondeterministic()(schema_id, payload)
