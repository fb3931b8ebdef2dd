"""Capture a topic's state once, for all cases that share the topic."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from tests.conformance import support
from tests.tables import read_versions

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame, Row

    from lakelog import Lake, Topic

Rows = list[dict[str, Any]]


def _decode(data: Any) -> str | None:
    return None if data is None else bytes(data).decode()


@dataclass(frozen=True)
class TopicState:
    """A topic's log records, live rows and tombstones. The other fields are filled only on request."""

    log: Rows
    latest: Rows
    tombstones: Rows
    leo: dict[int, int]
    lso: dict[int, int]
    segments: dict[int, list[int]]
    first_dirty: dict[int, int]
    epoch: int | None
    quarantine: Rows

    def select_partitions(self, base: int, count: int) -> TopicState:
        """Select ``count`` partitions starting at ``base``, and renumber them from 0."""

        def select_rows(rows: Rows) -> Rows:
            return [
                {**row, "partition": row["partition"] - base} for row in rows if base <= row["partition"] < base + count
            ]

        def select_values(by_partition: dict[int, Any]) -> dict[int, Any]:
            return {index - base: value for index, value in by_partition.items() if base <= index < base + count}

        return TopicState(
            select_rows(self.log),
            select_rows(self.latest),
            select_rows(self.tombstones),
            select_values(self.leo),
            select_values(self.lso),
            select_values(self.segments),
            select_values(self.first_dirty),
            self.epoch,
            select_rows(self.quarantine),
        )

    def compare(self, name: str, expected: Any) -> Iterator[tuple[Any, Any]]:
        """Yield (expected, actual) for each mismatch in the named field."""
        if name == "log":
            actual = {
                index: [row["offset"] for row in self.log if str(row["partition"]) == index] for index in expected
            }
            if actual != expected:
                yield expected, actual
        elif name in ("leo", "lso", "segments", "first_dirty"):
            by_partition = {str(index): value for index, value in getattr(self, name).items()}
            actual = {index: by_partition.get(index, [] if name == "segments" else None) for index in expected}
            if actual != expected:
                yield expected, actual
        elif name == "epoch":
            if self.epoch != expected:
                yield expected, self.epoch
        elif name == "quarantine":
            yield from _compare_rows(expected, self.quarantine, ("partition", "offset", "epoch"), complete=True)
        elif name == "records":
            yield from _compare_rows(expected, self.log, ("partition", "offset"), complete=False)
        else:
            yield from _compare_rows(expected, getattr(self, name), ("partition", "key"), complete=True)


def _compare_rows(
    expected: Rows, actual: Rows, identity: tuple[str, ...], *, complete: bool
) -> Iterator[tuple[Any, Any]]:
    """Compare rows with expected rows, which may omit columns. With ``complete``, extra rows are a mismatch."""
    unmatched = {tuple(row[name] for name in identity): row for row in actual}
    if len(unmatched) < len(actual):
        yield f"one row per {identity}", actual
    for columns in expected:
        row = {"partition": 0, **columns}
        match = unmatched.pop(tuple(row[name] for name in identity), None)
        values = None if match is None else {name: match.get(name) for name in row}
        if values != row:
            yield row, values
    if complete and unmatched:
        yield "no other rows", list(unmatched.values())


class StateReader:
    """A reader of a topic's state and table versions."""

    def __init__(self, lake: Lake, name: str) -> None:
        self.lake, self.name = lake, name

    def versions(self) -> dict[str, int]:
        """Return the version of each table, from its Delta log files."""
        return read_versions(self.lake.root, self.name)

    def capture(self, names: set[str]) -> TopicState:
        """Reopen the topic and read all its rows in one Spark action, plus the metadata in ``names``."""
        topic = self.lake.topic(self.name)
        rows = _collect_all(
            {
                "latest": _project_view(topic.latest()),
                "tombstones": _project_view(topic.deleted()),
                "stored": _project_silver(topic.rows()),
                "log": _project_log(topic.read()),
            }
        )
        status = topic.status() if {"lso", "epoch"} & names else None
        return TopicState(
            sorted(rows["log"], key=lambda row: (row["partition"], row["offset"])),
            *_check_views(rows),
            topic.ends() if "leo" in names else {},
            {part.partition: part.log_start_offset for part in status.partitions} if status else {},
            self._segments() if "segments" in names else {},
            self._first_dirty(topic) if "first_dirty" in names else {},
            status.epoch - support.FIRST_EPOCH if status else None,
            [_to_case_row(row) for row in topic.quarantined().collect()] if "quarantine" in names else [],
        )

    def load_snapshot(self, snapshot: Any) -> TopicState:
        """Read the live rows of a snapshot."""
        return TopicState(
            [],
            [_to_case_row(row) for row in _project_view(self.lake.topic(self.name).latest(snapshot)).collect()],
            [],
            {},
            {},
            {},
            {},
            None,
            [],
        )

    def _first_dirty(self, topic: Topic) -> dict[int, int]:
        return {part.partition: part.from_dirty for part in topic.clean(dry_run=True).partitions}

    def _segments(self) -> dict[int, list[int]]:
        """List the base offsets of the non-empty segments, by partition."""
        rows = (
            self.lake.spark.read.format("delta")
            .load(f"{self.lake.root}/{self.name}/bronze")
            .filter("control IS NULL")
            .select("partition", "segment")
            .distinct()
            .collect()
        )
        segments: dict[int, list[int]] = {}
        for row in sorted(rows):
            segments.setdefault(row["partition"], []).append(row["segment"])
        return segments


def collect_log(frame: DataFrame) -> Rows:
    """Collect log records in the case format, preserving their order."""
    return [_to_case_row(row) for row in _project_log(frame).collect()]


def _to_case_row(row: Row) -> dict[str, Any]:
    fields = row.asDict(recursive=True)
    headers = [
        [header["key"], None if header["value"] is None else bytes(header["value"]).hex()]
        for header in fields.get("headers") or []
    ]
    return {**fields, "key": _decode(fields["key"]), "value": _decode(fields["value"]), "headers": headers}


def _project_log(frame: DataFrame) -> DataFrame:
    from pyspark.sql import functions as F

    return frame.withColumn("timestamp", F.unix_millis("timestamp"))


def _project_version(frame: DataFrame, name: str) -> Column:
    from pyspark.sql import functions as F

    return (F.unix_millis(name) if frame.schema[name].dataType.simpleString() == "timestamp" else F.col(name)).alias(
        "version"
    )


def _project_view(frame: DataFrame) -> DataFrame:
    """Convert the columns of `latest` or `deleted` to the case format."""
    from pyspark.sql import functions as F

    return frame.select(
        F.col("_partition").alias("partition"),
        "key",
        "value",
        F.col("_offset").alias("offset"),
        F.unix_millis("_timestamp").alias("timestamp"),
        _project_version(frame, "_version"),
        F.lit(None).cast("int").alias("epoch"),
        F.lit(None).cast("boolean").alias("tombstone"),
    )


def _project_silver(frame: DataFrame) -> DataFrame:
    """Convert silver's columns to the case format."""
    from pyspark.sql import functions as F

    stamp = F.unix_millis("timestamp").alias("timestamp")
    return frame.select(
        "partition", "key", "value", "offset", stamp, _project_version(frame, "version"), "epoch", "tombstone"
    )


def _collect_all(frames: dict[str, DataFrame]) -> dict[str, Rows]:
    """Collect several DataFrames in one Spark action."""
    from pyspark.sql import functions as F

    union = None
    for name, frame in frames.items():
        named = frame.withColumn("frame", F.lit(name))
        union = named if union is None else union.unionByName(named, allowMissingColumns=True)
    rows: dict[str, Rows] = {name: [] for name in frames}
    for row in union.collect() if union is not None else []:
        fields = _to_case_row(row)
        rows[fields.pop("frame")].append(fields)
    return rows


def _check_views(views: dict[str, Rows]) -> tuple[Rows, Rows]:
    """Check the views against silver, and return their live rows and tombstones with silver's epochs."""
    stored = {(row["partition"], row["key"]): row for row in views["stored"]}
    assert len(stored) == len(views["stored"]) == len(views["latest"]) + len(views["tombstones"]), (
        "silver must have exactly one row per partition and key"
    )
    for name, deleted in (("latest", False), ("tombstones", True)):
        for row in views[name]:
            stored_row = stored[row["partition"], row["key"]]
            row["epoch"], row["tombstone"] = stored_row["epoch"], deleted
            assert row == stored_row, f"the view differs from silver: {row} {stored_row}"
    return views["latest"], views["tombstones"]
