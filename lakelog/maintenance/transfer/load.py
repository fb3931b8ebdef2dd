"""Import an export as a new topic, with the same offsets, epochs, rows and settings but a new UUID."""

from __future__ import annotations

import json
import uuid
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING

from lakelog.errors import Damaged, InvalidRequest
from lakelog.latest import silver
from lakelog.latest.erasure import erased
from lakelog.latest.erasure.erased import Erasure
from lakelog.latest.erasure.erased_keys import build_ancestry
from lakelog.log import bronze
from lakelog.maintenance import create
from lakelog.maintenance.transfer import erasure_list, manifest
from lakelog.maintenance.transfer.manifest import LOG, SILVER, Manifest
from lakelog.metadata.log_rows import build_log_schema
from lakelog.metadata.progress import PartitionProgress, Progress
from lakelog.model import config
from lakelog.model.config import TopicConfig
from lakelog.model.log_state import PartitionState
from lakelog.model.names import TableRef
from lakelog.model.ordering import OrderingRule
from lakelog.model.records import Types
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.model.topic_properties import IMPORTED
from lakelog.storage import table_properties, tables
from lakelog.storage.file_reader import create_reader
from lakelog.storage.lock import table_lock
from lakelog.storage.table_properties import FORMAT, ORIGINAL, PREFIX

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession


def load(
    spark: SparkSession,
    root: str,
    name: str,
    directory: str,
    metadata: Manifest,
    defaults: Mapping[str, str],
    *,
    now: int,
) -> None:
    """Create a topic's tables from an export, omitting keys that this lake has erased since.

    Silver is written first. The topic exists once the log is committed; before that, a retry starts over. Of two
    concurrent imports, only one creates the log. Without a lock, the loser may overwrite the winner's latest table,
    which `create.recover_latest_table` then recovers. See `Lake.import_topic` for the errors.
    """
    manifest.verify_files(directory, metadata)
    table = TableRef.of(root, name, "bronze")
    # If locks are available, a concurrent import waits here, then finds the log and changes nothing.
    with table_lock(spark, table, creating=True):
        create.require_names_available(spark, root, name)
        if table_properties.read(spark, table) is not None:
            raise InvalidRequest(
                f"The topic {name} already exists in {root}. Import under another name.", name="TOPIC_ALREADY_EXISTS"
            )
        log = _build_topic_log(spark, root, name, metadata, defaults)
        erasures = erased.read_erasures(spark, root, metadata.uuid)
        marks = {int(index): PartitionProgress(*mark) for index, mark in metadata.marks.items()}
        state = Progress({index: mark.with_fields(topic=log.uuid) for index, mark in marks.items()})
        version = _create_silver(log, directory, metadata, state, erasures, now=now)
        states = {
            int(index): _build_partition_state(
                int(index), exported_state, state.next[int(index)], log.uuid, holes=bool(erasures)
            )
            for index, exported_state in metadata.states.items()
        }
        records = create_reader(spark).schema(build_log_schema(log.types)).parquet(f"{directory.rstrip('/')}/{LOG}")
        records = erased.exclude_erased(records, metadata.uuid, erasures)
        properties = {
            **create.build_identity(log.uuid, metadata.partitions, metadata.types),
            # The caller upgrades the topic if the export has an earlier format.
            FORMAT: str(metadata.format),
            ORIGINAL: metadata.uuid,
            **{PREFIX + setting: text for setting, text in metadata.settings.items()},
            IMPORTED: f"{version} {metadata.identity}",
        }
        erasure_list.add_entries(log, metadata.erased)
        properties |= build_ancestry(log, metadata.uuid, properties)
        bronze.create(
            spark,
            table,
            log.types,
            partitions=metadata.partitions,
            now=now,
            properties=properties,
            states=states,
            rows=_renumber_versions(log, records, metadata.version),
        )


def _create_silver(
    log: TopicLog, directory: str, metadata: Manifest, state: Progress, erasures: Sequence[Erasure], *, now: int
) -> int:
    """Create silver, replacing one left by an interrupted import. Return its version."""
    # Older exports have no ``control`` column. It is read as NULL.
    latest = (
        create_reader(log.spark).schema(silver.build_latest_schema(log)).parquet(f"{directory.rstrip('/')}/{SILVER}")
    )
    rows = erased.exclude_erased(latest, metadata.uuid, erasures).unionAll(silver.build_progress_frame(log, state, now))
    exists = table_properties.read(log.spark, log.silver) is not None
    return tables.create(
        rows,
        log.silver,
        partitioned_by=("bucket",),
        properties=silver.build_table_properties(log, has_current_types=True),
        replace=exists,
        user_metadata=state.to_commit_metadata(),
    )


def _build_topic_log(
    spark: SparkSession, root: str, name: str, metadata: Manifest, defaults: Mapping[str, str]
) -> TopicLog:
    from pyspark.sql.types import StructType

    record_schema = StructType.fromJson(json.loads(metadata.types))
    types = Types(record_schema["key"].dataType, record_schema["value"].dataType)
    settings = TopicConfig(
        {setting: text for setting, text in metadata.settings.items() if setting in config.SETTINGS}, defaults
    )
    settings.check()
    rule = OrderingRule.from_config(settings)
    if rule.to_json() != metadata.rule:
        raise Damaged(
            f"{manifest.NAME}: the settings give the ordering rule {rule}, but the rows were merged under a different"
            " one.",
            effect="Nothing was imported.",
        )
    bronze_table, silver_table = create.get_topic_tables(root, name)
    return TopicLog(
        name, root, str(uuid.uuid4()), spark, bronze_table, silver_table, types, metadata.partitions, settings, rule
    )


def _build_partition_state(
    partition: int, exported: Mapping[str, object], start: int, identity: str, *, holes: bool
) -> PartitionState:
    """Build a partition's state, with the log starting at the snapshot's end.

    The entire log counts as cleaned if keys were erased (``holes``).
    """
    number: Callable[[str], int] = lambda name: int(str(exported[name]))  # noqa: E731
    epochs = tuple((int(pair[0]), int(pair[1])) for pair in list(exported["epochs"]))  # type: ignore[call-overload]
    deletes_from = max(number("deletes_from"), start)
    cleaned = number("end" if holes else "cleaned")
    return PartitionState(
        partition,
        1,
        identity,
        number("epoch"),
        epochs,
        number("origin"),
        start,
        max(start, cleaned),
        max(deletes_from, number("end")) if holes else deletes_from,
        forgotten=int(str(exported.get("forgotten", 0))),
    )


def _renumber_versions(log: TopicLog, rows: DataFrame, version: int) -> DataFrame:
    """Shift the table versions in batch rows below zero, so that they sort before all versions of the new table."""
    after = F.get_json_object("control", "$.after").cast("bigint") - F.lit(version + 2)
    shifted = F.regexp_replace("control", F.lit(r'"after": -?\d+'), F.concat(F.lit('"after": '), after.cast("string")))
    control = F.when(F.col("partition") >= 0, shifted).otherwise(F.col("control")).alias("control")
    return rows.select(*[control if name == "control" else F.col(name) for name in build_log_schema(log.types).names])
