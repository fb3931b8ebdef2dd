"""Append the batches of a Structured Streaming query exactly once, through ``foreachBatch``."""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.lake_context import LakeContext
from lakelog.api.operations.appending.append import append_input
from lakelog.errors import NOTHING_WRITTEN, InvalidRequest, Refused
from lakelog.ingest.inputs.flattening import has_flat_columns
from lakelog.ingest.messages.decoding import Decoding
from lakelog.ingest.messages.kafka import KafkaRecords
from lakelog.log import ledger, withdrawn
from lakelog.log.ledger import LedgerEntry, SourceToken
from lakelog.log.source_positions import StreamingBatch
from lakelog.log.stored_rows import LedgerRow
from lakelog.model.mapping import RowMapping
from lakelog.model.spark_functions import F
from lakelog.quality import quarantine
from lakelog.storage import frames, own_session, tables
from lakelog.storage.statement import small_statement

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession


@dataclass(frozen=True)
class BatchAppender:
    """A ``foreachBatch`` function that appends each batch to a topic exactly once, even if the query retries it.

    The query id from the checkpoint and the batch number are committed with the records and never expire. A query with
    a new checkpoint counts as a new query. Over Spark Connect, lakelog must also be installed on the server. Warnings
    go to the ``lakelog`` logger.

    Each batch costs one append, two small Spark jobs and a permanent ledger row. Trigger it once a minute or with
    ``availableNow``, not every second.

    Attributes:
        root: The lake's root.
        topic: The topic's name.
        checkpoint: The query's ``checkpointLocation``.
        decode: How to decode a frame from Spark's Kafka source: a format such as ``"debezium"``, or a mapping of
            ``key``, ``value`` and decoder options. Without it, the frame is passed to `Topic.append`.
        partition_by_key: Choose each record's partition by the hash of its key. By default the input's partition is
            kept, so a key that occurs in two Kafka partitions gets two rows in the latest table.
        select: Spark SQL expressions that rename, cast and drop columns, as in `Topic.append`.
        where: A condition for the rows to keep.
        delete_when: A condition for the rows that are deletes.
        preset: A predefined mapping, as in `Topic.append`.
        partial: Treat the records as partial updates: an absent column keeps the key's current value.
        ignore_nulls: Like ``partial``, and a NULL keeps the current value too.

    Example:
        >>> appender = BatchAppender("/data/lake", "orders", checkpoint, decode="json", partition_by_key=True)
        >>> stream.writeStream.foreachBatch(appender).option("checkpointLocation", checkpoint).start()
    """

    # Plain values only, so that Spark Connect can send the object to its server.
    root: str
    topic: str
    checkpoint: str
    decode: str | Mapping[str, str] = field(default_factory=dict)
    partition_by_key: bool = False
    select: str | Sequence[str] | None = None
    where: str | None = None
    delete_when: str | None = None
    preset: str | None = None
    partial: bool = False
    ignore_nulls: bool = False

    @own_session.open_scope()
    def __call__(self, batch: DataFrame, number: int) -> None:
        """Append a batch. After an error the query stops, and it retries the batch when restarted.

        Raises:
            Refused: A restore removed earlier batches that the query will not send again (STREAM_REWOUND).
            LakelogError: See `Topic.append`.
        """
        spark = batch.sparkSession
        mapping = RowMapping.of(self.select, self.where, self.delete_when, self.preset, self.partial, self.ignore_nulls)
        entry = LedgerEntry(f"batch {number}", 0, "", more=StreamingBatch(number).encode())
        topic = LakeContext.open(spark, self.root).open_registered(self.topic)
        query = f"stream {read_query_id(spark, self.checkpoint)}"
        source: DataFrame | KafkaRecords = batch
        if self.decode:
            source = KafkaRecords(batch, Decoding.of(self.decode, "decode"), partitioned=not self.partition_by_key)
        elif self.partition_by_key:
            flat = has_flat_columns(batch, topic.types, mapped=mapping.transforms)
            source = batch.drop("_partition" if flat else "partition")
        require_not_rewound(topic, query, number)
        append_input(topic, source, token=SourceToken.of(query, [entry]), mapping=mapping)


def require_not_rewound(topic: TopicContext, query: str, number: int) -> None:
    """Reject a batch while earlier batches are in the quarantine after a restore. The query will not resend them.

    Cost: One metadata query. If a restore removed batches, a second one and at most one small Spark job.
    """
    withdrawn_entries = withdrawn.read_withdrawn_entries(topic.log, query)
    if not withdrawn_entries:
        return
    missing = find_rewound_batches(withdrawn_entries, ledger.read_entries(topic.log, query), number)
    if quarantined := _find_quarantined_batches(topic, missing):
        numbers = ", ".join(map(str, quarantined[:10])) + (
            f" and {len(quarantined) - 10} more" if len(quarantined) > 10 else ""
        )
        raise Refused(
            f"{topic.name}: a restore removed batch {numbers} of {query} from the log, but the query resumes at batch"
            f" {number}.",
            effect=NOTHING_WRITTEN,
            fix="Requeue the removed records with requeue(rule='RESTORED') or drop them, then restart the query."
            " Alternatively, give it a new checkpoint to read its whole source again.",
            name="STREAM_REWOUND",
            expected=quarantined,
            actual=number,
        )


def _find_quarantined_batches(topic: TopicContext, missing: Mapping[int, Sequence[LedgerRow]]) -> list[int]:
    """Return the batches that still have quarantined records, given each batch's withdrawn ledger entries."""
    ranges = [
        (number, index, first, end, begun, ended)
        for number, entries in missing.items()
        for entry in entries
        for index, (first, end) in entry.spans.items()
        for begun, ended in entry.lives
    ]
    log = topic.log
    if not ranges or not quarantine.exists(log):
        return []
    spans = frames.create_local_frame(
        log.spark, "number BIGINT, index INT, first BIGINT, end BIGINT, begun BIGINT, ended BIGINT", ranges
    )
    restored = (
        quarantine.read_rows(log).filter(F.col("reason") == quarantine.RESTORED).select("partition", "offset", "epoch")
    )
    in_batch = (
        (F.col("partition") == F.col("index")) & (F.col("offset") >= F.col("first")) & (F.col("offset") < F.col("end"))
    )
    in_batch &= (F.col("epoch") >= F.col("begun")) & (F.col("epoch") < F.col("ended"))
    with tables.translate_errors(log.quarantine), small_statement(log.spark):
        return sorted(
            row["number"] for row in restored.join(F.broadcast(spans), in_batch).select("number").distinct().collect()
        )


def find_rewound_batches(
    withdrawn_entries: Sequence[LedgerRow], known: Collection[str], number: int
) -> dict[int, list[LedgerRow]]:
    """Group by batch number the withdrawn entries of earlier batches that are not back in the log.

    Args:
        withdrawn_entries: The query's ledger entries that restores withdrew, once for each withdrawal.
        known: The names of its entries in the ledger.
        number: The batch about to be appended.
    """
    batches: dict[int, list[LedgerRow]] = {}
    for entry in withdrawn_entries:
        earlier = StreamingBatch.of(entry).number if entry.position else int(entry.name.removeprefix("batch "))
        if earlier < number and entry.name not in known:
            batches.setdefault(earlier, []).append(entry)
    return dict(sorted(batches.items()))


def read_query_id(spark: SparkSession, checkpoint: str) -> str:
    """Read the id of the streaming query that owns a checkpoint."""
    from pyspark.errors import PySparkException

    try:
        lines = spark.read.text(f"{checkpoint.rstrip('/')}/metadata").collect()
        return str(json.loads("".join(row["value"] for row in lines))["id"])
    except (PySparkException, ValueError, KeyError) as error:
        raise InvalidRequest(
            f"{checkpoint} is not a streaming checkpoint.",
            effect=NOTHING_WRITTEN,
            fix="Pass the query's checkpointLocation.",
        ) from error
