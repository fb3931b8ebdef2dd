"""Load Avro schemas, including the files listed in a ``decode`` setting."""

from __future__ import annotations

import importlib.util
from collections.abc import Sequence
from pathlib import Path

from lakelog.errors import InvalidConfig, NotReady
from lakelog.ingest.messages.avro_reader import AvroReader

# Stands in for the schema id of messages that carry none.
UNFRAMED = ""


def parse_file_list(text: str, where: str) -> list[tuple[str, str]]:
    """Split ``FILE`` or ``7=FILE;9=FILE`` into pairs of schema id and file.

    Raises:
        InvalidConfig: A file is missing from an entry, or an id is not a number.
    """
    files = []
    for entry in text.split(";"):
        head, equals, tail = (part.strip() for part in entry.partition("="))
        if head.isdecimal() and tail:
            files.append((str(int(head)), tail))
        elif head and not equals:
            files.append((UNFRAMED, head))
        else:
            invalid = f", got {entry!r}" if entry else ""
            raise InvalidConfig(
                f"{where}: avro needs a schema file or a Schema Registry{invalid}. Use avro:FILE, list a file for each"
                " schema id (avro:7=FILE;9=FILE), or set schema.registry.url.",
                setting=where,
            )
    return files


def load_readers(text: str, where: str, *, connect: bool = False) -> dict[str, AvroReader]:
    """Read a list of schema files and return their readers by schema id.

    A file without an id defines named types for the files after it. If no file has an id, the last one is the schema
    of all messages, under the key `UNFRAMED`.

    Raises:
        InvalidConfig: A file cannot be read, or is not an Avro schema.
        NotReady: fastavro is missing or too old.
    """
    readers = {}
    shared: list[str] = []
    for schema_id, file in parse_file_list(text, where):
        try:
            schemas = [*shared, Path(file).read_text(encoding="utf-8")]
            readers[schema_id] = build_reader(schemas, framed=schema_id != UNFRAMED, connect=connect)
        except OSError as error:
            raise InvalidConfig(f"{where}: {file} cannot be read: {error.strerror}.", setting=where) from error
        except ValueError as error:
            raise InvalidConfig(
                f"{where}: {file} is not a valid Avro schema: {error}. If it uses types from another file, list that"
                " file first: avro:TYPES;FILE.",
                setting=where,
            ) from error
        if schema_id == UNFRAMED:
            shared = schemas
    return {schema_id: reader for schema_id, reader in readers.items() if schema_id != UNFRAMED} or readers


def build_reader(schemas: Sequence[str], *, framed: bool, connect: bool) -> AvroReader:
    """Create an `AvroReader`.

    Raises:
        ValueError: A schema is invalid.
        NotReady: fastavro is missing or too old.
    """
    fix = "Run `pip install '.[avro]'` in a lakelog checkout."
    if importlib.util.find_spec("fastavro") is None:
        raise NotReady(f"fastavro is not installed, and Avro requires it. {fix}")
    import fastavro

    # A platform may bring its own. An older one changes the values of some unions when it resolves a schema.
    if fastavro.__version_info__ < (1, 15):
        raise NotReady(f"Avro requires fastavro 1.15 or later, but this is {fastavro.__version__}. {fix}")
    try:
        return AvroReader(schemas, framed=framed, connect=connect)
    except Exception as error:
        raise ValueError(f"{type(error).__name__}: {error}".splitlines()[0][:200]) from error
