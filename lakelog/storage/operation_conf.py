"""The session settings under which lakelog runs. `session_conf.operation` applies them, and restores the user's."""

from __future__ import annotations

# Settings that change results, each with Spark's or Delta's default, or None if it must be unset. Any other value is
# overridden. If the platform does not allow that, the operation stops.
RESULT_CONF: dict[str, str | None] = {
    # The source of a MERGE has helper columns that must not be added to the target.
    "spark.databricks.delta.schema.autoMerge.enabled": "false",
}

# The form of the files, which applies wherever the platform allows it.
WRITER_CONF = {
    # Other engines, and so reads without Spark, would misread old dates in Spark's legacy calendar.
    "spark.sql.parquet.datetimeRebaseModeInWrite": "CORRECTED",
    # Spark's default INT96 is larger and slower, and other engines read it as nanoseconds (1677 to 2262).
    "spark.sql.parquet.outputTimestampType": "TIMESTAMP_MICROS",
}

# Tuning, which applies unless the user has chosen a value.
WRITER_TUNING = {
    # Concurrent writers spare Spark from sorting entire rows by partition, which it does even for a single partition.
    "spark.sql.maxConcurrentOutputFileWriters": "16",
    # Zstandard level 1 uses less CPU than Snappy and half the space. Only Delta Kernel has a table property for it.
    "spark.sql.parquet.compression.codec": "zstd",
    "parquet.compression.codec.zstd.level": "1",
}

# Delta lists a table's files with 50 tasks for each scan. Unless the user has chosen a number, lakelog uses one task
# for this many files. Before a log's files are known, it expects one for this many records.
SNAPSHOT_PARTITIONS = "spark.databricks.delta.snapshotPartitions"
MAX_SNAPSHOT_PARTITIONS = 50
FILES_PER_PARTITION = 1_000
RECORDS_PER_FILE = 20_000

# The rest is for single statements.
SHUFFLE_PARTITIONS = "spark.sql.shuffle.partitions"
ADAPTIVE = "spark.sql.adaptive.enabled"
USER_METADATA = "spark.databricks.delta.commitInfo.userMetadata"
# Spark generates a class for each statement with new literals and compiles it twice, on the driver and for the tasks.
# For a few rows, interpreting is faster.
NO_CODEGEN_CONF = {"spark.sql.codegen.wholeStage": "false", "spark.sql.codegen.factoryMode": "NO_CODEGEN"}
# With these set, Delta silently skips a repeated transaction version. The caller's values must not affect our writes.
IDEMPOTENT_WRITE_SETTINGS = ("spark.databricks.delta.write.txnAppId", "spark.databricks.delta.write.txnVersion")
# Delta rejects versions older than the deleted-file retention even if their files exist. lakelog turns this off for the
# versions that it retains.
ENFORCE_RETENTION = "spark.databricks.delta.vacuum.enforceTimeTravelWithinDeletedFileRetentionDuration"
# An operation reads these together with the others, which saves a request for each.
STATEMENT_SETTINGS = (
    SHUFFLE_PARTITIONS,
    ADAPTIVE,
    USER_METADATA,
    ENFORCE_RETENTION,
    *NO_CODEGEN_CONF,
    *IDEMPOTENT_WRITE_SETTINGS,
)
