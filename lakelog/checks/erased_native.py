"""Recognize erased keys without Spark, so that the native writer gives the warning of `erased_records`."""

from __future__ import annotations

import base64
import json
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from lakelog.checks.known_keys import look_up_keys
from lakelog.latest.erasure.erased import Erasure, hash_key_text
from lakelog.model.json_values import to_utc_datetime
from lakelog.model.results.erasure import BROUGHT_BACK
from lakelog.model.topic_log import TopicLog
from lakelog.storage.deltars.arrow_types import to_arrow_type
from lakelog.storage.deltars.rows import column_to_python

if TYPE_CHECKING:
    from lakelog.ingest.values.native_records import Record


def check_native_records(log: TopicLog, records: Sequence[Record], erasures: Sequence[Erasure]) -> dict[str, int]:
    """Return the warning for the records of a direct append that bring an erased key back."""
    digests = {erasure.digest for erasure in erasures}
    uuids = {erasure.uuid for erasure in erasures}
    keys = [record.key for record in records if record.key is not None and not record.tombstone]
    found = [
        (key, text)
        for key, text in zip(keys, format_keys(keys, log.types.key), strict=True)
        if any(hash_key_text(uuid, text) in digests for uuid in uuids)
    ]
    if not found:
        return {}
    current = [row["key"] for row in look_up_keys(log, [key for key, _ in found]) if not row["tombstone"]]
    live = set(format_keys(current, log.types.key))
    count = sum(text not in live for _, text in found)
    return {BROUGHT_BACK: count} if count else {}


def format_keys(keys: Sequence[Any], key_type: Any) -> list[str]:
    """Return the JSON that `erased.build_key_digest_sql` hashes.

    A floating-point number that Java prints differently, such as 1.0E7, is not recognized, and gets no warning.
    """
    import pyarrow

    values = column_to_python(pyarrow.array(keys, to_arrow_type(key_type)), key_type)
    return [f'{{"key":{_format_value(value, key_type)}}}' for value in values]


def _format_value(value: Any, data_type: Any) -> str:
    name = data_type.typeName()
    if value is None:
        return "null"
    if name == "struct":
        members = (
            f"{json.dumps(field.name, ensure_ascii=False)}:{_format_value(value[index], field.dataType)}"
            for index, field in enumerate(data_type.fields)
        )
        return f"{{{','.join(members)}}}"
    if name == "timestamp":
        value = to_utc_datetime(value).isoformat(timespec="microseconds").replace("+00:00", "Z")
    elif name == "timestamp_ntz":
        value = value.isoformat(timespec="microseconds")
    elif name == "binary":
        value = base64.b64encode(value).decode()
    return str(value) if name == "decimal" else json.dumps(value, ensure_ascii=False, default=str)
