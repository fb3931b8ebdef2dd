"""Decode the commits and checkpoints of a Delta log, and encode a checkpoint. No I/O."""

from __future__ import annotations

import base64
import json
import string
import uuid
from collections.abc import Mapping, Sequence
from typing import Any

# One line of a commit, such as ``{"add": {...}}``.
Action = dict[str, Any]
MAP_FIELDS = ("partitionValues", "tags", "configuration", "options")
Z85_TO_BASE85 = str.maketrans(
    string.digits + string.ascii_lowercase + string.ascii_uppercase + ".-:+=^!/*?&<>()[]{}@%$#",
    string.digits + string.ascii_uppercase + string.ascii_lowercase + "!#$%&()*+-;<=>?@^_`{|}~",
)


def decode_lines(content: bytes) -> list[Action] | None:
    """Decode a commit, a checksum file or ``_last_checkpoint``. Return None if it is empty or cut."""
    try:
        actions = [json.loads(line) for line in content.splitlines() if line.strip()]
    except ValueError:
        return None
    return actions if actions and all(isinstance(action, dict) for action in actions) else None


def decode_checkpoint(parts: Sequence[bytes]) -> list[Action] | None:
    """Decode the files of a checkpoint into the actions that a commit would have. Return None if one is corrupt."""
    import pyarrow
    from pyarrow import parquet

    # Parsed statistics can have values that Python cannot represent.
    columns = [f"{action.name}.{field.name}" for action in _build_checkpoint_schema() for field in action.type]
    try:
        tables = [parquet.ParquetFile(pyarrow.BufferReader(part)).read(columns, use_threads=False) for part in parts]
    except (OSError, pyarrow.ArrowInvalid):
        return None
    return [_to_json(row) for table in tables for row in table.to_pylist()]


def _to_json(value: Any, name: str = "") -> Any:
    if isinstance(value, dict):
        return {field: _to_json(item, field) for field, item in value.items() if item is not None}
    return dict(value) if name in MAP_FIELDS and isinstance(value, list) else value


def encode_checkpoint(actions: Sequence[Action]) -> bytes:
    """Encode actions as a classic checkpoint in one file."""
    import pyarrow
    from pyarrow import parquet

    sink = pyarrow.BufferOutputStream()
    parquet.write_table(pyarrow.Table.from_pylist(actions, _build_checkpoint_schema()), sink, store_schema=False)
    return bytes(sink.getvalue())


def _build_checkpoint_schema() -> Any:
    import pyarrow

    def struct(**fields: Any) -> Any:
        return pyarrow.struct(fields.items())

    text = pyarrow.string()
    integer = pyarrow.int32()
    long = pyarrow.int64()
    flag = pyarrow.bool_()
    texts = pyarrow.list_(text)
    pairs = pyarrow.map_(text, text)
    vector = struct(storageType=text, pathOrInlineDv=text, offset=integer, sizeInBytes=integer, cardinality=long)
    file = {
        "path": text,
        "partitionValues": pairs,
        "size": long,
        "dataChange": flag,
        "deletionVector": vector,
        "baseRowId": long,
        "defaultRowCommitVersion": long,
    }
    actions = struct(
        protocol=struct(minReaderVersion=integer, minWriterVersion=integer, readerFeatures=texts, writerFeatures=texts),
        metaData=struct(
            id=text,
            name=text,
            description=text,
            format=struct(provider=text, options=pairs),
            schemaString=text,
            partitionColumns=texts,
            configuration=pairs,
            createdTime=long,
        ),
        add=struct(**file, modificationTime=long, stats=text, tags=pairs, clusteringProvider=text),
        remove=struct(**file, deletionTimestamp=long, extendedFileMetadata=flag),
        txn=struct(appId=text, version=long, lastUpdated=long),
        domainMetadata=struct(domain=text, configuration=text, removed=flag),
    )
    return pyarrow.schema(list(actions))


def locate_vector(vector: Mapping[str, Any]) -> str | None:
    """Return the path of a deletion vector's file within its table, or None if it is inline or elsewhere."""
    if vector.get("storageType") != "u":
        return None
    encoded = vector["pathOrInlineDv"]
    identity = uuid.UUID(bytes=base64.b85decode(encoded[-20:].translate(Z85_TO_BASE85)))
    return f"{encoded[:-20]}/deletion_vector_{identity}.bin".lstrip("/")
