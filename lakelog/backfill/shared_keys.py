"""Find the keys of a backfilled log whose row depends on the order in which the input was loaded."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING
from urllib.parse import unquote

from lakelog.log.loads import Appends, add_origins
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.sources.protocol import normalize_location
from lakelog.storage import frames, tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


def has_misplaced(log: TopicLog, steps: Mapping[str, int]) -> bool:
    """Return whether a record follows one of the same key and version from a later step. ``steps`` is by path.

    Cost: one shuffle of the log's keys.
    """
    appends = Appends(log)
    by_path = {normalize_location(path): step for path, step in steps.items()}
    numbered = []
    for path in {str(part.file) for row in appends.rows for part in row.file_ranges}:
        location = normalize_location(path)
        numbered.append((path, by_path.get(location, by_path.get(unquote(location)))))
    files = frames.create_local_frame(log.spark, "file STRING, step INT", numbered)
    records = add_origins(log, _read_records(log), appends.rows).join(F.broadcast(files), "file")
    highest = F.expr("max(step) OVER (PARTITION BY key, version ORDER BY `offset`)")
    with tables.translate_errors(log.name):
        return not records.withColumn("highest", highest).filter("step < highest").isEmpty()


def count_contested(log: TopicLog, first: Collection[str], second: Collection[str], starts: Sequence[int] = ()) -> int:
    """Count the keys that two sources, each given by its identities, end with other values of the same version.

    Only the loads from the offsets ``starts`` on count.

    Cost: one shuffle of those sources' records.
    """
    by_partition = dict(enumerate(starts))
    sides = []
    for load in Appends(log).list_loads():
        is_new = all(start >= by_partition.get(index, 0) for index, (start, _) in load.offsets.items())
        if is_new and (load.source in first or load.source in second):
            sides.append((load.id, load.source in first))
    if len({is_first for _, is_first in sides}) < 2:
        return 0
    loads = frames.create_local_frame(log.spark, "batch STRING, is_first BOOLEAN", sides)
    records = _read_records(log).join(F.broadcast(loads), "batch")
    records = records.withColumn("content", F.expr("if(tombstone, '', to_json(struct(value)))"))
    last = records.groupBy("key", "version").agg(
        F.expr("max_by(content, if(is_first, `offset`, NULL)) AS of_first"),
        F.expr("max_by(content, if(is_first, NULL, `offset`)) AS of_second"),
    )
    with tables.translate_errors(log.name):
        return last.filter("of_first != of_second").select("key").distinct().count()


def _read_records(log: TopicLog) -> DataFrame:
    """Read the records with their versions. If one of a key's records has none, the order can decide among all."""
    records = tables.read(log.spark, log.table)
    records = records.filter("`partition` >= 0 AND segment >= 0 AND control IS NULL AND key IS NOT NULL")
    records = records.withColumn("version", log.rule.version())
    return records.withColumn("version", F.expr("if(bool_or(version IS NULL) OVER (PARTITION BY key), NULL, version)"))
