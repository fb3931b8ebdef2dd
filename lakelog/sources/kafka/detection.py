"""Recognize the formats of sampled Kafka messages, for keys and values independently, without Spark.

The majority decides, so that a few bad messages do not change the result.
"""

from __future__ import annotations

import json
import struct
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest.messages import wire
from lakelog.ingest.messages.debezium.envelopes import is_envelope
from lakelog.ingest.messages.decoding import Decoding
from lakelog.ingest.messages.formats import FORMATS
from lakelog.ingest.messages.framing import Framed, list_uses
from lakelog.ingest.messages.options import READ_LOGICAL_TYPES
from lakelog.ingest.messages.parsing import split_schema
from lakelog.ingest.messages.primitives import LAYOUTS, PRIMITIVE_FORMATS
from lakelog.ingest.messages.schema_registry import URL, SchemaRegistry
from lakelog.ingest.messages.stated import StatedSchema
from lakelog.model.hints import spell_option

# About this many messages decide. Each may cost a request to the registry, because a number can look like a schema id.
PROBES = 25
# The integer and the floating-point format of each size.
NUMBER_FORMATS = {2: ("short", None), 4: ("integer", "float"), 8: ("long", "double")}
# Read as a floating-point number, an ordinary integer is far outside this range.
USUAL_MAGNITUDES = (1e-9, 1e15)
NOT_JSON = object()


class Message(NamedTuple):
    """A sampled message."""

    key: Framed | None
    value: Framed | None


class SideTexts(NamedTuple):
    """The keys or the values of a sample: each as JSON or with its problem, and what their schemas state."""

    texts: list[tuple[bytes | None, str | None]]
    stated: StatedSchema


@dataclass(frozen=True)
class Messages:
    """A sample of the Kafka topic ``topic``."""

    topic: str
    items: Sequence[Message]

    def list_side(self, side: str) -> list[Framed]:
        """List the keys or the values that are not null."""
        return [part for message in self.items if (part := getattr(message, side)) is not None]

    def pick_probes(self, side: str) -> Messages:
        """Return about `PROBES` messages that have this side, from all over the sample."""
        items = [message for message in self.items if getattr(message, side) is not None]
        return Messages(self.topic, items[:: max(1, len(items) // PROBES)])

    def read_side(self, side: str, decoding: Decoding) -> SideTexts:
        """Read one side of every message. A side without a format stays as it is."""
        present = self.list_side(side)
        if reader := decoding.readers.get(side):
            uses = list_uses(present, f"{self.topic}-{side}")
            found = SideTexts(reader.read_sample(present, uses), reader.describe(uses))
        else:
            found = SideTexts([(part.data, None) for part in present], StatedSchema())
        texts = iter(found.texts)
        return found._replace(texts=[next(texts) if getattr(item, side) else (None, None) for item in self.items])


def detect_formats(messages: Messages, given: Mapping[str, str], *, unwraps: bool) -> dict[str, str]:
    """Return the user's ``decode`` setting with the formats that read the messages.

    Users name one format for both sides when they mean the values, so only a key format of its own is binding.
    ``unwraps`` allows the formats connect and debezium, which would hide the envelope that a user's ``select`` reads.

    Raises:
        InvalidRequest: The messages need a schema that is not configured.
    """
    options = {name: text for name, text in given.items() if wire.is_option(name)}
    value = _choose_value_format(messages.pick_probes("value"), given.get("value"), options, unwraps=unwraps)
    key = given.get("key")
    name = value.partition(":")[0]
    # The other change formats take the key from the value, or know their own keys.
    if key in (None, given.get("value")) and (name == "debezium" or not FORMATS[name].has_changes):
        key = _choose_key_format(messages.pick_probes("key"), key, options, is_debezium=name == "debezium")
    others = {name: text for name, text in given.items() if name not in ("key", "value")}
    decode = {**({"key": key} if key else {}), "value": value, **others}
    decoding = Decoding.of(decode, "decode")
    if READ_LOGICAL_TYPES in FORMATS[name].own_options and any(
        messages.pick_probes(side).read_side(side, decoding).stated.is_from_connect for side in decoding.readers
    ):
        decode.setdefault(READ_LOGICAL_TYPES, "true")
    return decode


def _choose_value_format(probes: Messages, given: str | None, options: Mapping[str, str], *, unwraps: bool) -> str:
    form = given or "json"
    if form == "json":
        found = _recognize(probes, "value", options)
        if found == "binary":
            raise InvalidRequest(
                f"The values of {probes.topic} are binary, such as {probes.list_side('value')[0].data[:30]!r}.",
                effect=NOTHING_WRITTEN,
                fix=f"Name their schema with {spell_option('decode', 'avro:FILE')} or protobuf:FILE, or keep the bytes"
                f" with {spell_option('decode', 'binary')}.",
            )
        if not (given and found in PRIMITIVE_FORMATS) and (unwraps or found != "connect"):
            form = found
    if unwraps and form in ("json", "connect", "avro"):
        texts = probes.read_side("value", Decoding.of({"value": form, **options}, "decode")).texts
        if is_usual(_is_debezium_event(split_schema(_parse(text))[0]) for text, _ in texts):
            return "debezium"
    return form


def _is_debezium_event(payload: Any) -> bool:
    return type(payload) is dict and payload.keys() >= {"op", "source", "after"} and is_envelope(payload)


def _choose_key_format(
    probes: Messages, given: str | None, options: Mapping[str, str], *, is_debezium: bool
) -> str | None:
    """Return the format of the keys, or None for plain text."""
    keys = probes.list_side("key")
    if not keys:
        return given if is_debezium else None
    if given and ":" in given and not is_usual(_is_text(key.data) for key in keys):
        texts = probes.read_side("key", Decoding.of({"key": given}, "decode")).texts
        if is_usual(text is not None for text, _ in texts):
            return given
    form = _recognize(probes, "key", options)
    is_quoted = form == "json" and is_usual(type(_parse(key.payload)) is str for key in keys)
    if is_debezium and form in ("json", "connect", "avro") and not is_quoted:
        return "debezium"
    return None if form == "string" else form


def _recognize(probes: Messages, side: str, options: Mapping[str, str]) -> str:
    parts = probes.list_side(side)
    uses = list_uses(parts, f"{probes.topic}-{side}")
    is_framed = is_usual(part.schema_id not in (None, "0") for part in parts)
    if is_framed and options:
        schemas = SchemaRegistry(options, "decode").fetch(use[:2] for use in uses)
        kinds = Counter(schemas[part.schema_id].schema_type.lower() for part in parts if part.schema_id in schemas)
        if 2 * kinds.total() >= len(parts):
            return _confirm_schema(probes, side, kinds.most_common(1)[0][0], options)
    if is_usual(_is_text(part.data) for part in parts):
        return _recognize_text([_parse(part.data) for part in parts], side)
    if form := _recognize_number([part.data for part in parts]):
        return form
    if is_framed:
        problem = f"which the registry at {options[URL]} does not have" if options else "but no registry is set"
        raise InvalidRequest(
            f"The {side}s of {probes.topic} have the Schema Registry id {uses[0].schema_id}, {problem}.",
            effect=NOTHING_WRITTEN,
            fix=f"Set the decode option {URL} to the producer's registry. To keep the bytes as they are, set the decode"
            f" option {side} to binary.",
        )
    return "binary"


def _confirm_schema(probes: Messages, side: str, form: str, options: Mapping[str, str]) -> str:
    """Return the format of the schemas, unless the messages are numbers that only start like a schema id.

    ``LongSerializer`` writes 20,000,000 as a zero byte, the id 1 and three more bytes, which that schema cannot read.
    """
    parts = probes.list_side(side)
    number = _recognize_number([part.data for part in parts])
    if number is None or any(part.schema_id and part.payload == part.data for part in parts):
        return form
    texts = probes.read_side(side, Decoding.of({side: form, **options}, "decode")).texts
    readable = sum(_parse(text) is not NOT_JSON for text, _ in texts)
    return form if readable >= 0.9 * len(parts) else number


def _recognize_text(documents: Sequence[Any], side: str) -> str:
    if is_usual(map(_has_connect_schema, documents)):
        return "connect"
    # The key 17 is valid JSON, but the next key may be 17a.
    if side == "key":
        return "json" if is_usual(type(document) in (dict, str) for document in documents) else "string"
    has_objects = any(type(document) is dict for document in documents)
    return "json" if has_objects or is_usual(document is not NOT_JSON for document in documents) else "string"


def _has_connect_schema(document: Any) -> bool:
    payload, schema = split_schema(document)
    return payload is not document and (not schema or (type(schema) is dict and "type" in schema))


def _recognize_number(parts: Sequence[bytes]) -> str | None:
    if all(data in (b"\0", b"\1") for data in parts):
        return "boolean"
    size, count = Counter(map(len, parts)).most_common(1)[0]
    if size not in NUMBER_FORMATS or count < 0.9 * len(parts):
        return None
    whole, fractional = NUMBER_FORMATS[size]
    if fractional is None:
        return whole
    numbers = [abs(struct.unpack(LAYOUTS[fractional], data)[0]) for data in parts if len(data) == size and any(data)]
    low, high = USUAL_MAGNITUDES
    return fractional if numbers and all(low < number < high for number in numbers) else whole


def _is_text(data: bytes) -> bool:
    try:
        return all(character >= " " or character in "\t\r\n" for character in data.decode())
    except UnicodeDecodeError:
        return False


def _parse(data: bytes | None) -> Any:
    try:
        return json.loads((data or b"").decode())
    except (ValueError, RecursionError):
        return NOT_JSON


def is_usual(findings: Iterable[bool]) -> bool:
    """Return whether there are findings, and at least half of them are true."""
    counts = Counter(findings)
    return counts[True] >= max(counts[False], 1)
