"""The shapes of Debezium messages: envelopes, flattened rows, CloudEvents and markers. Runs on executors."""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Any

from lakelog.ingest.messages.events import Schema
from lakelog.ingest.messages.parsing import split_schema
from lakelog.ingest.values.converter import index_fields

# What ExtractNewRecordState can add to a row. Other columns that start with two underscores are data.
METADATA_FIELD = re.compile(
    r"__(deleted|op|ts_[mun]s|(source|transaction)_\w+|version|connector|name|snapshot|db|sequence|schema|table|txId"
    r"|lsn|xmin|origin(_lsn)?|server_id|gtid|file|pos|row|thread|query|(commit_)?scn|(change|commit)_lsn)"
)
TRANSACTION_FIELDS = frozenset(("status", "id", "event_count", "data_collections"))
SCHEMA_CHANGE_FIELDS = frozenset(("source", "databaseName", "ddl"))
CLOUD_EVENT_PREFIX = "iodebezium"
# The attributes of a CloudEvent have no underscores.
CLOUD_EVENT_NAMES = {
    name.replace("_", ""): name for name in ("ts_ms", "server_id", "commit_lsn", "change_lsn", "commit_scn")
}


def is_envelope(payload: dict[str, Any]) -> bool:
    """Check whether a payload is a change envelope rather than a row flattened by ``ExtractNewRecordState``."""
    if type(payload.get("after")) is dict or type(payload.get("before")) is dict:
        return True
    return "op" in payload and (
        type(payload.get("source")) is dict or payload.keys() <= {"op", "before", "after", "source", "ts_ms"}
    )


def describe_marker(payload: dict[str, Any]) -> str | None:
    """Return what a payload without an envelope is, in the plural, or None if it is a row."""
    if len(payload) == 1 and type(payload.get("ts_ms")) is int:
        return "heartbeats"
    if payload.get("status") in ("BEGIN", "END") and payload.keys() >= TRANSACTION_FIELDS:
        return "transaction markers"
    return "schema changes" if payload.keys() >= SCHEMA_CHANGE_FIELDS and type(payload["source"]) is dict else None


def is_cloud_event(payload: dict[str, Any]) -> bool:
    """Check whether a payload was written by Debezium's ``CloudEventsConverter``."""
    return "specversion" in payload and "data" in payload and "datacontenttype" in payload


def unwrap_cloud_event(payload: dict[str, Any]) -> tuple[dict[str, Any], Schema]:
    """Rebuild the envelope of a CloudEvent, and return it with the schema of its data."""
    data, schema = split_schema(payload["data"])
    names = {name: name.removeprefix(CLOUD_EVENT_PREFIX) for name in payload if name.startswith(CLOUD_EVENT_PREFIX)}
    source = {CLOUD_EVENT_NAMES.get(short, short): payload[name] for name, short in names.items()}
    if type(text := source.get("ts_ms")) is str and text.isdecimal() and len(text) < 19:
        source["ts_ms"] = int(text)
    rows = data if type(data) is dict else {}
    return {**rows, "op": source.get("op"), "source": source, "ts_ms": source.get("ts_ms")}, schema


def restore_envelope(row: dict[str, Any], keep: Collection[str] = ()) -> dict[str, Any]:
    """Rebuild the envelope of a flattened row. Metadata fields leave the row unless they are in ``keep``."""
    added = [name for name in row if name.startswith("__")]
    source = {name[2:].removeprefix("source_"): row[name] for name in added if name != "__ts_ms"}
    op = "d" if row.get("__deleted") in ("true", True) else row.get("__op") or "u"
    if op == "u" and source.get("snapshot") not in (None, "false", False):
        op = "r"
    columns = row.copy()
    for name in added:
        if name not in keep and METADATA_FIELD.fullmatch(name):
            del columns[name]
    before, after = (columns, None) if op == "d" else (None, columns)
    return {**row, "op": op, "before": before, "after": after, "source": source, "ts_ms": row.get("__ts_ms")}


def correct_snapshot_time(envelope: dict[str, Any]) -> dict[str, Any]:
    """Return the envelope of a snapshot row, with a ``source.ts_ms`` that is not after the message's own time.

    MySQL's connector reads that time from the server in one time zone, and interprets it in another.
    """
    source = envelope["source"]
    read_at = source.get("ts_ms")
    sent_at = envelope.get("ts_ms")
    if type(read_at) is not int or type(sent_at) is not int or read_at <= sent_at:
        return envelope
    flattened = {"__source_ts_ms": sent_at} if "__source_ts_ms" in envelope else {}
    return {**envelope, **flattened, "source": {**source, "ts_ms": sent_at}}


def find_row_schema(schema: Schema, *, flattened: bool) -> Schema:
    """Return the schema of the row, given that of an envelope or of a flattened row."""
    after = index_fields(schema).get("after", {})
    return after if not flattened and after.get("type") == "struct" else schema
