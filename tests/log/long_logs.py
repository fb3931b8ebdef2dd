"""A log with thousands of commits."""

import json
from pathlib import Path

import pyarrow
from deltalake import DeltaTable
from pyarrow import parquet

from lakelog.log.tokens import Token
from lakelog.metadata.commit_metadata import build_metadata
from lakelog.metadata.log_rows import build_control_row


def write_long_log(table: Path, commits: int, start_ms: int) -> None:
    """Write single-record commits to a new one-partition log in lakelog's format, every tenth with a token.

    The files are written directly, because delta-rs needs at least a sixth of a second per commit.
    """
    schema = pyarrow.schema(DeltaTable(table).schema().to_arrow())
    stored = pyarrow.schema([field for field in schema if field.name not in ("partition", "segment")])
    names = ("partition", "segment", "offset", "tombstone", "epoch", "batch", "control")
    for offset in range(commits):
        batch, stamp, version = f"{offset:032x}", (start_ms + offset) * 1000, offset + 1
        rows = [
            build_control_row(
                0, 0, offset, 0, {"type": "batch", "octets": 20 * version, "first": start_ms, "records": 1}, batch
            )
        ]
        if offset % 10 == 0:
            rows += Token(f"token-{offset}").rows(batch, 0, {0: (offset, version)}, 1, {})
        rows_by_segment: dict[tuple[int, int], list[dict]] = {}
        for row in rows:
            rows_by_segment.setdefault(row[:2], []).append({**dict(zip(names, row, strict=True)), "appended_at": stamp})
        record = {
            "key": f"k{offset % 1000}",
            "value": "v",
            "headers": [],
            "timestamp": stamp,
            "tombstone": False,
            "control": None,
        }
        rows_by_segment[0, 0].append({**rows_by_segment[0, 0][0], **record})
        commit_info = {
            "timestamp": start_ms + offset,
            "operation": "WRITE",
            "operationParameters": {"mode": "Append"},
            "engineInfo": "benchmark",
        }
        commit_info["userMetadata"] = build_metadata("append", batch=batch, checked=offset, ends={0: version})
        actions: list[dict] = [{"commitInfo": commit_info}]
        for (partition, segment), file_rows in rows_by_segment.items():
            path = f"partition={partition}/segment={segment}/part-{version:020}.parquet"
            (table / path).parent.mkdir(parents=True, exist_ok=True)
            parquet.write_table(
                pyarrow.Table.from_pylist([{n: row.get(n) for n in stored.names} for row in file_rows], schema=stored),
                table / path,
            )
            bounds = {"offset": file_rows[0]["offset"]}
            stats = {"numRecords": len(file_rows), "minValues": bounds, "maxValues": bounds, "nullCount": {"offset": 0}}
            values = {"partition": str(partition), "segment": str(segment)}
            size = (table / path).stat().st_size
            add = {
                "path": path,
                "partitionValues": values,
                "size": size,
                "modificationTime": start_ms,
                "dataChange": True,
            }
            actions.append({"add": {**add, "stats": json.dumps(stats)}})
        (table / "_delta_log" / f"{version:020}.json").write_text(
            "".join(json.dumps(action) + "\n" for action in actions)
        )
    DeltaTable(table).create_checkpoint()
