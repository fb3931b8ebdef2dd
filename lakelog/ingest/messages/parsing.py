"""Parse Kafka messages and the lines of message files as JSON. Runs on executors."""

from __future__ import annotations

import contextlib
import json
import re
from collections.abc import Callable
from decimal import Decimal
from typing import Any

from lakelog.ingest.messages.events import NO_SCHEMA, Schema
from lakelog.ingest.messages.values import InvalidMessage

# The fields of a file line that holds a complete message rather than only its value.
LINE_FIELDS = frozenset(("key", "value", "timestamp", "timestampType", "topic", "partition", "offset", "headers"))
# The fields that identify a line of ``kcat -J``.
KCAT_FIELDS = frozenset(("topic", "partition", "offset", "key", "payload"))
REGISTRY_ADVICE = "; it starts like a Schema Registry message, so set the decode option schema.registry.url"
NEXT_OBJECT = re.compile(r"[ \r\n]*(?=\{)")
# A line of kafka-console-consumer with its print.* properties, or of ``kcat -K '\t'``. The key is optional.
CONSOLE_LINE = re.compile(
    rb"(?:(?:Create|LogAppend)Time:(-?\d+)\t|NO_TIMESTAMP\t)?(?:(?:Partition|Offset|Delivery|Epoch):\w+\t)*"
    rb"(?:NO_HEADERS\t)?(?:([^\t]*)\t)?([^\t]*)"
)


class SeveralValues(InvalidMessage):
    """A key or a value consists of several JSON objects, one after the other."""

    def __init__(self, side: str, values: list[Any]) -> None:
        super().__init__(f"{side} is not one JSON value")
        self.side = side
        self.values = values


class JsonParser:
    """Parses the keys or the values of consecutive messages.

    The schema is most of a message and rarely changes, so its text is compared with the previous one, not parsed.
    """

    def __init__(self, side: str) -> None:
        self._side = side
        self._scan = json.JSONDecoder(parse_float=Decimal, parse_constant=int).raw_decode  # int rejects a bare NaN.
        self._prefix = '{"schema":{},"payload":'
        self._schema = NO_SCHEMA
        self._prefix_bytes = self._prefix.encode()
        self._parse_fast = _load_fast_parser()

    def parse(self, data: bytes, scan: Callable[[str, int], tuple[Any, int]] | None = None) -> Any:
        """Parse exactly one JSON value, or raise `InvalidMessage`."""
        if self._parse_fast is not None:
            try:
                if not data.startswith((b'{"schema":', b'{"key":{"schema":')):
                    return self._parse_fast(data)
                if data.startswith(self._prefix_bytes) and data.endswith(b"}"):
                    return {"schema": self._schema, "payload": self._parse_fast(data[len(self._prefix_bytes) : -1])}
            except Exception:
                pass  # The standard parser decides what is invalid, so that errors do not depend on what is installed.
        try:
            text = data.decode().strip()
            document, end = (scan or self.scan)(text, 0)
        except UnicodeDecodeError:
            raise InvalidMessage(f"{self._side} is not UTF-8 text{_advise_registry(data)}") from None
        except (ValueError, ArithmeticError, RecursionError):
            raise InvalidMessage(describe_not_json(self._side, data)) from None
        if end != len(text):
            raise self._explain_rest(text, document, end)
        return document

    def _explain_rest(self, text: str, first: Any, end: int) -> InvalidMessage:
        values = [first]
        with contextlib.suppress(ValueError, ArithmeticError, RecursionError):
            # A tab separates the key from the value in the output of Kafka's tools.
            while start := NEXT_OBJECT.match(text, end):
                value, end = self._scan(text, start.end())
                values.append(value)
        if end == len(text) and type(first) is dict:
            return SeveralValues(self._side, values)
        return InvalidMessage(f"{self._side} is not one JSON value")

    def scan(self, text: str, start: int) -> tuple[Any, int]:
        """Return the JSON value at an index and the index after it."""
        if text.startswith('{"schema":{', start):
            if not text.startswith(self._prefix, start):
                self._schema, end = self._scan(text, start + len('{"schema":'))
                self._prefix = text[start:end] + ',"payload":'
                self._prefix_bytes = self._prefix.encode()
            payload_start = start + len(self._prefix)
            if text.startswith(',"payload":{', payload_start - len(',"payload":')):
                payload, end = self._scan(text, payload_start)
                if text.startswith("}", end):
                    return {"schema": self._schema, "payload": payload}, end + 1
        return self._scan(text, start)


class MessageParser:
    """Parses Kafka messages and file lines.

    With ``raw_keys`` all keys stay bytes, and with ``mixed_keys`` those that are not a JSON object. With
    ``text_keys`` the latter are text.
    """

    def __init__(self, *, raw_keys: bool = False, mixed_keys: bool = False, text_keys: bool = False) -> None:
        self._raw_keys = raw_keys
        self._mixed_keys = mixed_keys
        self._text_keys = text_keys
        self._keys = JsonParser("key")
        self._values = JsonParser("value")

    def parse_message(self, key: bytes | None, value: bytes | None) -> tuple[Any, Any, int | None]:
        """Return the parsed key and value, and no timestamp."""
        parsed_key = key if key is None or self._raw_keys else self._parse_key(key)
        return parsed_key, None if value is None else self._values.parse(value), None

    def _parse_key(self, key: bytes) -> Any:
        if self._mixed_keys and key[:1] != b"{":
            return key
        if self._text_keys and key != b"null" and key.lstrip()[:1] not in (b"{", b"\0", b"\1"):
            with contextlib.suppress(UnicodeDecodeError):
                return key.decode()
        return self._keys.parse(key)

    def parse_line(self, line: bytes) -> tuple[Any, Any, int | None]:
        """Return the key, value and timestamp of a line, which holds a complete message or only its value."""
        try:
            document = self._values.parse(line, self._scan_line)
        except SeveralValues:
            raise
        except InvalidMessage:
            if (match := CONSOLE_LINE.fullmatch(line.rstrip(b"\r\n"))) is None:
                raise
            sides = [None if side in (b"", b"null", b"NULL") else side for side in match.group(2, 3)]
            key, value, _ = self.parse_message(*sides)
            return key, value, int(match[1]) if match[1] else None
        if line.rstrip(b"\r\n").endswith(b"\t"):
            raise InvalidMessage("ends in a tab, so it may be a key or a value; run kcat with -Z to print tombstones")
        if type(document) is dict and document.keys() >= KCAT_FIELDS:
            return self._parse_kcat(document)
        if type(document) is not dict or "value" not in document or not LINE_FIELDS.issuperset(document):
            return None, document, None
        key = document.get("key")
        value = document["value"]
        timestamp = document.get("timestamp")
        # Tools that dump a topic often write the key and value as strings.
        if type(key) is str and key.startswith("{") and not self._raw_keys:
            key = self._keys.parse(key.encode(errors="surrogatepass"))
        if type(value) is str and value.startswith("{"):
            value = self._values.parse(value.encode(errors="surrogatepass"))
        return key, value, timestamp if type(timestamp) is int else None

    def _parse_kcat(self, document: dict[str, Any]) -> tuple[Any, Any, int | None]:
        sides = [document["key"], document["payload"]]
        if "payload_error" in document or any(type(side) not in (str, type(None)) for side in sides):
            raise InvalidMessage("was deserialized by kcat; run kcat -J without -s")
        key, value, _ = self.parse_message(
            *(None if side is None else side.encode(errors="surrogatepass") for side in sides)
        )
        return key, value, document["ts"] if type(document.get("ts")) is int else None

    def _scan_line(self, text: str, start: int) -> tuple[Any, int]:
        """Scan a compact line field by field, so that repeated schemas are skipped there too."""
        if text.startswith('{"key":{"schema":'):
            key, end = self._keys.scan(text, len('{"key":'))
            if text.startswith(',"value":{', end):
                value, end = self._values.scan(text, end + len(',"value":'))
                return {**json.loads('{"key":null' + text[end:]), "key": key, "value": value}, len(text)
        return self._values.scan(text, start)


def _load_fast_parser() -> Callable[[bytes], Any] | None:
    """Return msgspec's parser, which is three times as fast as the standard one, if the executor has it."""
    try:
        import msgspec

        parse = msgspec.json.Decoder(float_hook=Decimal).decode
    except (ImportError, TypeError):  # Old versions have no float_hook.
        return None
    return parse


def describe_not_json(side: str, data: bytes = b"") -> str:
    """Describe the problem of a key or a value that is not JSON."""
    advice = "; for plain text keys, set a format only for the value" if side == "key" else ""
    return f"{side} is not JSON{_advise_registry(data) or advice}"


def _advise_registry(data: bytes) -> str:
    return REGISTRY_ADVICE if len(data) > 5 and data[0] == 0 else ""


def split_schema(document: Any) -> tuple[Any, Schema]:
    """Return the payload and the Connect schema of a parsed key or value."""
    if type(document) is dict and len(document) == 2 and "payload" in document and "schema" in document:
        return document["payload"], document["schema"] or NO_SCHEMA
    return document, NO_SCHEMA


def read_field(document: Any, path: str) -> Any:
    """Return the value at a dotted path, or None."""
    value = document
    for name in path.split("."):
        value = value.get(name) if type(value) is dict else None
    return value
