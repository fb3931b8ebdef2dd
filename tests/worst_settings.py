"""A Spark session whose settings somebody else has chosen, each at its most harmful value."""

from lakelog.storage.operation_conf import RESULT_CONF
from tests.sessions import create_session

DELTA = "spark.databricks.delta"
OPPOSITES = {"true": "false", "false": "true", "CORRECTED": "LEGACY", "ANSI": "LEGACY", "0ms": "1h"}
WORST_SETTINGS = {
    **{name: OPPOSITES[value] for name, value in RESULT_CONF.items()},
    # lakelog overrides these with options or table properties, or does not depend on them.
    "spark.sql.sources.partitionOverwriteMode": "dynamic",
    "spark.sql.ansi.enabled": "false",
    "spark.sql.caseSensitive": "true",
    "spark.sql.session.timeZone": "Pacific/Chatham",
    "spark.sql.timestampType": "TIMESTAMP_NTZ",
    "spark.sql.mapKeyDedupPolicy": "LAST_WIN",
    "spark.sql.columnNameOfCorruptRecord": "corrupt",
    "spark.sql.execution.pyspark.binaryAsBytes": "false",
    "spark.sql.parquet.writeLegacyFormat": "true",
    "spark.sql.parquet.datetimeRebaseModeInWrite": "LEGACY",
    "spark.sql.parquet.outputTimestampType": "TIMESTAMP_MILLIS",
    f"{DELTA}.commitInfo.userMetadata": "the platform team",
    f"{DELTA}.skipRecordingEmptyCommits": "false",
    f"{DELTA}.properties.defaults.enableDeletionVectors": "true",
    f"{DELTA}.properties.defaults.appendOnly": "true",
    f"{DELTA}.properties.defaults.dataSkippingNumIndexedCols": "0",
}
# The warning about each DataFrame that lakelog returns in such a session.
SKIPPING_WARNING = "The Spark session has .*ignoreMissingFiles"


def apply_worst_settings(spark):
    """Change a session's settings for good, and return it."""
    for name, value in WORST_SETTINGS.items():
        spark.conf.set(name, value)
    return spark


def create_worst_session(spark):
    """Create another session on the same Spark, with the worst settings."""
    return apply_worst_settings(create_session(spark))
