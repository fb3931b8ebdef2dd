"""Load Protobuf schemas from a descriptor file, or from the texts that a Schema Registry returns."""

from __future__ import annotations

import base64
import importlib
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

from lakelog.errors import InvalidConfig, NotReady
from lakelog.ingest.messages.protobuf_reader import ProtobufReader

COMPILE = "protoc --include_imports --descriptor_set_out=FILE.desc FILE.proto"
# Schemas import the files under these folders without including them. The values are their Python packages.
STANDARD_PACKAGES = {
    "google/protobuf": "google.protobuf",
    "google/type": "google.type",
    "confluent": "confluent_kafka.schema_registry.confluent",
    "confluent/type": "confluent_kafka.schema_registry.confluent.type",
    "confluent/types": "confluent_kafka.schema_registry.confluent.types",
}


def load_reader(text: str, where: str, *, framed: bool, truncates: bool = False) -> ProtobufReader:
    """Return the reader for ``FILE#MESSAGE``, or for ``FILE`` if its last schema declares one message type.

    Raises:
        InvalidConfig: The file is not a descriptor set, or the message type is missing or ambiguous.
        NotReady: protobuf is not installed.
    """
    descriptors = _import_descriptors()
    from google.protobuf.message import DecodeError

    file, name = text.rsplit("#", 1) if "#" in Path(text).name else (text, "")
    try:
        files = descriptors.FileDescriptorSet.FromString(Path(file).read_bytes()).file
    except OSError as error:
        raise InvalidConfig(f"{where}: {file} cannot be read: {error.strerror}.", setting=where) from error
    except DecodeError:
        files = []
    if not files:
        raise InvalidConfig(f"{where}: {file} is not a descriptor file. Create one with `{COMPILE}`.", setting=where)
    candidates = [f"{files[-1].package}.{message.name}".lstrip(".") for message in files[-1].message_type]
    try:
        if not name and len(candidates) != 1:
            raise KeyError(name)
        return _build_reader(files, framed=framed, name=name or candidates[0], truncates=truncates)
    except KeyError:
        problem = f"has no message type {name}" if name else f"has {len(candidates)} message types"
        raise InvalidConfig(
            f"{where}: {file} {problem}. Name one, as in protobuf:FILE#TYPE. Types: {', '.join(candidates)}.",
            setting=where,
        ) from None
    except ValueError as error:
        raise InvalidConfig(
            f"{where}: {file} is invalid: {error}. Create it with `{COMPILE}`.", setting=where
        ) from None


def build_registered_reader(texts: Sequence[str], imports: Sequence[str], *, truncates: bool) -> ProtobufReader:
    """Return the reader for the last of ``texts``. The others are its references, and ``imports`` are their names.

    Raises:
        ValueError: A text is not a descriptor in base64, or the schema is invalid.
        NotReady: protobuf is not installed.
    """
    descriptors = _import_descriptors()
    from google.protobuf.message import DecodeError

    try:
        files = [descriptors.FileDescriptorProto.FromString(base64.b64decode(text, validate=True)) for text in texts]
    except (ValueError, DecodeError):
        raise ValueError(
            "the registry does not return it as a serialized descriptor; use the format protobuf:FILE"
        ) from None
    # A registry names a file after its subject, not after the path under which others import it.
    for file, name in zip(files, [*imports, "registered schema"], strict=True):
        file.name = name
    return _build_reader(files, framed=True, name=None, truncates=truncates)


def _build_reader(files: Iterable[Any], *, framed: bool, name: str | None, truncates: bool) -> ProtobufReader:
    given: dict[str, Any] = {}
    for file in files:
        if given.setdefault(file.name, file) != file:
            raise ValueError(f"it has two versions of {file.name}")
    ordered: dict[str, bytes] = {}

    def add(path: str, importers: tuple[str, ...]) -> None:
        if path in importers:
            raise ValueError(f"{path} imports itself")
        if path not in ordered:
            file = given[path] if path in given else _load_standard_file(path)
            for dependency in file.dependency:
                add(dependency, (*importers, path))
            ordered[path] = file.SerializeToString()

    for path in given:
        add(path, ())
    reader = ProtobufReader(list(ordered.values()), framed=framed, name=name, truncates=truncates)
    try:
        reader.build_class()
    except (TypeError, IndexError) as error:
        raise ValueError(str(error).splitlines()[0][:200]) from None
    return reader


def _load_standard_file(path: str) -> Any:
    folder, _, name = path.removesuffix(".proto").rpartition("/")
    try:
        module = importlib.import_module(f"{STANDARD_PACKAGES[folder]}.{name}_pb2")
    except (KeyError, ImportError):
        raise ValueError(f"it imports {path}, which is missing") from None
    file = _import_descriptors().FileDescriptorProto.FromString(module.DESCRIPTOR.serialized_pb)
    file.name = path
    return file


def _import_descriptors() -> Any:
    try:
        from google.protobuf import descriptor_pb2
    except ImportError as error:
        raise NotReady(
            "protobuf is not installed, and the format protobuf requires it. Run `pip install '.[protobuf]'` in a"
            " lakelog checkout."
        ) from error
    return descriptor_pb2
