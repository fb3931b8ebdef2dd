"""A part of a stream of many tables, read once and kept while each table's topic takes its messages."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.ingest.messages import routing
from lakelog.ingest.messages.kafka import KafkaRecords
from lakelog.ingest.messages.options import DecodeOptions
from lakelog.ingest.messages.spark_decoder import ship_decoder
from lakelog.model.records import HEADERS, build_schema
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames, tables
from lakelog.storage.workarounds.arrow_schemas import to_arrow_schema
from lakelog.storage.workarounds.frame_transfer import move_frame

if TYPE_CHECKING:
    from pyspark.sql import Column, Row, SparkSession

# A table's messages are decoded by one task for each this many.
MESSAGES_PER_TASK = 50_000


class Chunk:
    """Messages with their tables. Creating it reads them in one Spark job, into memory or onto local disk.

    Attributes:
        groups: For each Kafka partition or file (``topic``, ``partition``) and ``origin``: the number of ``messages``,
            their ``first`` and ``last`` offset, the ``last_ms``, and whether any ``truncates``, ``omits_deletes`` or is
            ``shared``.
        unreadable: The same for the messages without a table, with the ``problem`` of the first.
        types: Each ``origin`` that is not ``known``, with the ``types`` that one task has seen.
    """

    def __init__(self, messages: KafkaRecords, known: Collection[str]) -> None:

        passed = ("string", "integer", "long", "long", "long", HEADERS, "binary", "binary")
        schema = build_schema(**dict(zip(routing.PASSED_COLUMNS, passed, strict=True)), **routing.ROUTE_COLUMNS)
        arrow_schema = to_arrow_schema(schema)
        form = messages.decoding.value_format
        lines = bool(messages.files)
        options = DecodeOptions(messages.decoding.settings)
        known = frozenset(known)
        ship_decoder()
        with tables.translate_errors("the messages"), tables.translate_input_errors():
            rows = messages.read_json("topic").mapInArrow(
                lambda batches: routing.route_batches(
                    batches, routing.TableRouter(form, options, known, lines=lines), arrow_schema
                ),
                schema,
            )
            # Each topic scans the rows, which is far cheaper if they need not be deserialized.
            self._rows = frames.checkpoint_lazily(rows, deserialized=True)
            totals = (
                *("count(*) AS messages", "min(line) AS first", "max(line) AS last", "max(shared) AS shared"),
                *(
                    "max(truncates) AS truncates",
                    "max(omits_deletes) AS omits_deletes",
                    "min_by(problem, line) AS problem",
                    "max_by(kafka_ms, line) AS last_ms",
                ),
            )
            found = self._rows.groupBy("topic", "partition", "origin", "types").agg(*map(F.expr, totals)).collect()
        self._messages = messages
        self.types: list[Row] = [row for row in found if row["types"] is not None]
        self.groups: list[Row] = [row for row in found if row["types"] is None and row["origin"] is not None]
        self.unreadable: list[Row] = [row for row in found if row["problem"] is not None]

    def require_decodable(self, origin: str, topic: TopicLog) -> None:
        """Stop if a table's topic may have the encoded form of values that the chunk has decoded."""
        names = {group["topic"] for group in self.groups if group["origin"] == origin}
        replace(self._messages, topic=topic).require_decodable(names, topic.types)

    def select(self, spark: SparkSession, condition: Column, count: int, settings: dict[str, str]) -> KafkaRecords:
        """Return about ``count`` messages that meet a condition, to be decoded with these further options."""
        columns = ["topic", "block", "line AS offset", "value"]
        if not self._messages.files:
            columns += ["partition", "key", "headers", "timestamp_millis(kafka_ms) AS timestamp"]
        rows = move_frame(self._rows, spark).filter("types IS NULL").filter(condition).selectExpr(*columns)
        decoding = self._messages.decoding
        # Avro is already JSON.
        decoding = replace(decoding, settings={**settings, **decoding.settings}, readers={})
        return replace(self._messages, frame=rows.coalesce(1 + count // MESSAGES_PER_TASK), decoding=decoding)
