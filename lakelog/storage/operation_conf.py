"""The session settings under which lakelog runs. `session_conf.operation` applies them."""

from __future__ import annotations

# With these, Spark skips a file that it cannot read. Delta ignores the reader options of the same names.
SKIPPING_CONF = {"spark.sql.files.ignoreMissingFiles": "false", "spark.sql.files.ignoreCorruptFiles": "false"}

# How Spark parses and prints values. A caller's DataFrame may rely on other choices, so its operation keeps them.
VALUE_CONF = {
    "spark.sql.legacy.timeParserPolicy": "CORRECTED",
    "spark.sql.legacy.castComplexTypesToString.enabled": "false",
    "spark.sql.legacy.codingErrorAction": "false",
    "spark.sql.legacy.json.allowEmptyString.enabled": "false",
    "spark.sql.legacy.mysql.bitArrayMapping.enabled": "false",
    "spark.sql.legacy.mysql.timestampNTZMapping.enabled": "false",
    "spark.sql.legacy.postgres.datetimeMapping.enabled": "false",
    "spark.sql.decimalOperations.allowPrecisionLoss": "true",
    "spark.sql.function.concatBinaryAsString": "false",
    "spark.sql.json.enableExactStringParsing": "true",
    "spark.sql.jsonGenerator.ignoreNullFields": "true",
    "spark.sql.variant.allowDuplicateKeys": "false",
}

# Settings that change results, each with Spark's or Delta's default, or None if it must be unset. Any other value is
# overridden. If the platform does not allow that, the operation stops. A setting is left out if an option overrides it,
# or if lakelog's queries hold under each of its values. tests/worst_settings.py has those too.
RESULT_CONF: dict[str, str | None] = {
    **SKIPPING_CONF,
    **VALUE_CONF,
    # What lakelog's own queries mean.
    "spark.sql.ansi.enforceReservedKeywords": "false",
    "spark.sql.parser.escapedStringLiterals": "false",
    "spark.sql.parser.quotedRegexColumnNames": "false",
    "spark.sql.groupByOrdinal": "true",
    "spark.sql.orderByOrdinal": "true",
    "spark.sql.retainGroupColumns": "true",
    "spark.sql.storeAssignmentPolicy": "ANSI",
    # A user's own raise_error, in a mapping or a transform, is recognized by its class.
    "spark.sql.legacy.raiseErrorWithoutErrorClass": "false",
    # The source of a MERGE has helper columns that must not be added to the target.
    "spark.databricks.delta.schema.autoMerge.enabled": "false",
    # A read must see the commits of other processes.
    "spark.databricks.delta.stalenessLimit": "0ms",
    # Row counts come from commits and file statistics.
    "spark.databricks.delta.history.metricsEnabled": "true",
    "spark.databricks.delta.stats.collect": "true",
    # Merges and reverts replace rows by their offsets.
    "spark.databricks.delta.replaceWhere.dataColumns.enabled": "true",
    # Across a renamed column, a Delta source's changes would be read as NULL.
    "spark.databricks.delta.changeDataFeed.unsafeBatchReadOnIncompatibleSchemaChanges.enabled": "false",
    # An erasure must also remove the files of failed writes, which no commit lists.
    "spark.databricks.delta.vacuum.lite.enabled": "false",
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
# Each task holds a batch of rows whatever their size. Spark's default would fill the heap with large documents, so
# `local_session` has small batches.
BATCH_ROWS = "spark.sql.parquet.columnarReaderBatchSize"
SMALL_BATCH = "128"
DEFAULT_BATCH = "4096"
USER_METADATA = "spark.databricks.delta.commitInfo.userMetadata"
# Spark generates a class for each statement with new literals and compiles it twice, on the driver and for the tasks.
# For a few rows, interpreting is faster.
NO_CODEGEN_CONF = {"spark.sql.codegen.wholeStage": "false", "spark.sql.codegen.factoryMode": "NO_CODEGEN"}
# With these set, Delta silently skips a repeated transaction version. The caller's values must not affect our writes.
IDEMPOTENT_WRITE_SETTINGS = ("spark.databricks.delta.write.txnAppId", "spark.databricks.delta.write.txnVersion")
# Under the user's values of these, Delta would skip lakelog's commit, or lakelog would not find it.
COMMIT_SETTINGS = (*IDEMPOTENT_WRITE_SETTINGS, USER_METADATA)
# Delta rejects versions older than the deleted-file retention even if their files exist. lakelog turns this off for the
# versions that it retains.
ENFORCE_RETENTION = "spark.databricks.delta.vacuum.enforceTimeTravelWithinDeletedFileRetentionDuration"
# Without this, a Spark Connect server cuts an error short and leaves out its causes.
ENRICH_ERRORS = "spark.sql.connect.enrichError.enabled"
# A session that cannot be cloned keeps these, because another thread's query could suffer from a change for good.
# As a last resort, `statement.use_writer_conf` unsets the `COMMIT_SETTINGS` among them, with a warning.
LASTING_SETTINGS = frozenset(
    {
        # A retry would write its rows twice.
        *IDEMPOTENT_WRITE_SETTINGS,
        # A new stream would store the number in its checkpoint.
        SHUFFLE_PARTITIONS,
        # Its commit would pass for one of lakelog's.
        USER_METADATA,
        # Not every reader of its table may know the codec.
        "spark.sql.parquet.compression.codec",
        # Delta's safeguards for writes.
        "spark.databricks.delta.merge.materializeSource",
        "spark.databricks.delta.replaceWhere.constraintCheck.enabled",
        "spark.databricks.delta.alterTable.changeColumn.checkExpressions",
    }
)
# A native engine shows among the plugins, by a word in its class name. Each has a setting that turns it off.
PLUGIN_SETTINGS = ("spark.plugins", "spark.sql.extensions")
NATIVE_PLUGINS = {"comet": "spark.comet.enabled", "gluten": "spark.gluten.enabled"}
# Photon and Fabric's engine show only in these settings, with these values. Most Photon clusters have just the tag.
NATIVE_ENGINE_FLAGS = {
    "spark.databricks.clusterUsageTags.runtimeEngine": "photon",
    "spark.databricks.photon.enabled": "true",
    "spark.native.enabled": "true",
}
# An operation reads these together with the others, which saves a request for each.
STATEMENT_SETTINGS = (
    *PLUGIN_SETTINGS,
    *NATIVE_ENGINE_FLAGS,
    SHUFFLE_PARTITIONS,
    ADAPTIVE,
    BATCH_ROWS,
    USER_METADATA,
    ENFORCE_RETENTION,
    ENRICH_ERRORS,
    *NO_CODEGEN_CONF,
    *IDEMPOTENT_WRITE_SETTINGS,
)
