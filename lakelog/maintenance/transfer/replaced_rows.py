"""Complete the handover of a replacement that release 0.10.0 or earlier left interrupted.

Those releases put the rows that no source could deliver again into the old topic's quarantine, and left that table in
place. The successor rewrites the table in one commit, in its own types and with only these rows.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.errors import InvalidRequest
from lakelog.ingest.staging.spark import assign_partition
from lakelog.maintenance.transfer import reshape
from lakelog.model import derived
from lakelog.model.hints import spell_command
from lakelog.model.mapping import RowMapping
from lakelog.model.records import Types
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.model.warning import warn
from lakelog.quality import quarantine
from lakelog.quality.requeue import INVALID
from lakelog.storage import frames, table_properties, tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

# The reason of the rows in the quarantine.
REPLACED = "REPLACED"
# The quarantine's ``source`` of the rows before and after the handover.
OUTGOING = "pending replacement"
INHERITED = "replacement"


def take_over(log: TopicLog) -> None:
    """Make the replaced topic's quarantine table the quarantine of ``log``, unless that has happened."""
    if table_properties.read(log.spark, log.quarantine) is None or quarantine.exists(log):
        return
    stored = tables.read(log.spark, log.quarantine).filter(
        f"source IN ('{OUTGOING}', '{INHERITED}') AND outcome IS NULL"
    )
    old = replace(log, types=Types(stored.schema["key"].dataType, stored.schema["value"].dataType))
    original = F.col(reshape.ORIGINAL)
    is_unfit = F.col("problem").isNotNull()
    # A row that did not fit after an earlier replacement has only its raw text, and still waits for a correction.
    earlier_problem = F.when(original["raw"].isNotNull(), original["reason"])
    text = F.to_json(F.struct(original["key"].alias("key"), original["value"].alias("value")))
    rows = _convert(old, log, stored).withColumn("problem", F.coalesce(earlier_problem, "problem"))
    # A delete that does not fit the new key or order protects nothing.
    rows = rows.filter(~(is_unfit & original["tombstone"]))
    keeps_partition = F.lit(old.types.key == log.types.key) & (original["partition"] < log.partitions)
    columns = {
        "partition": F.when(keeps_partition, original["partition"]).otherwise(assign_partition(log, F.col("key"))),
        "key": F.col("key"),
        "value": F.col("value"),
        "headers": derived.remove_headers(original["headers"], derived.PARTIAL),
        **{name: original[name] for name in ("timestamp", "tombstone", "time")},
        # Without an offset, a requeue takes every record in the new log for a newer one.
        "epoch": F.lit(0),
        "record": F.coalesce(original["offset"], original["record"]),
        "identity": F.expr("uuid()"),
        "source": F.lit(INHERITED),
        "reason": F.when(is_unfit, F.regexp_replace("problem", "\t", ": ")).otherwise(REPLACED),
        "rules": F.when(is_unfit, F.array(F.lit(INVALID))),
        "raw": F.when(is_unfit, F.coalesce(original["raw"], text)),
    }
    with tables.translate_errors(log.quarantine):
        converted = frames.checkpoint_lazily(rows.select(*(column.alias(name) for name, column in columns.items())))
        unfit = converted.filter("raw IS NOT NULL").count()
    quarantine.replace_table(log, converted)
    if unfit:
        listing = spell_command("quarantine list", log.name, source=INHERITED, rule=INVALID)
        warn(
            f"{log.name}: {format_count(unfit, 'row')} of a replaced topic did not fit the new types. Such a row stays"
            f" in the quarantine until you requeue it with a correction. See `{listing}`."
        )


def _convert(old: TopicLog, new: TopicLog, stored: DataFrame) -> DataFrame:
    """Convert the rows as a copy does. If two types have no conversion, that is the ``problem`` of every row."""
    selected = reshape.select_columns(old, stored.withColumn("version", F.lit(0)), RowMapping())
    try:
        return reshape.convert_records(selected, new)
    except InvalidRequest:
        return selected.select(
            F.lit(None).cast(new.types.key).alias("key"),
            F.lit(None).cast(new.types.value).alias("value"),
            F.lit("a column has no lossless conversion to its new type").alias("problem"),
            reshape.ORIGINAL,
        )
