"""Replace the rows of a table that match new rows, with the write option ``replaceOn`` of Delta 4.3 and later.

With deletion vectors, this scans the table once. A MERGE scans it three times, and shuffles it to find the new keys.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import TYPE_CHECKING

from lakelog.model.names import TableRef
from lakelog.model.spark_functions import F
from lakelog.storage import session_conf
from lakelog.storage.commits import create_commit_tag, resolve_commit_version
from lakelog.storage.errors import translate_errors
from lakelog.storage.statement import lock_for_commit
from lakelog.storage.workarounds.conf_requests import is_connection_error

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

ENABLED = "spark.databricks.delta.replaceOn.dataframe.writer.enabled"
# Delta 4.2 has the setting above without the option. This setting came with the option.
MATERIALIZE_SOURCE = "spark.databricks.delta.insertReplaceOnOrUsing.materializeSource"
DATABRICKS_VERSION = "spark.databricks.clusterUsageTags.sparkVersion"
# Spark would scan the table once more, to filter the new rows by the table's keys.
NO_RUNTIME_FILTER = {"spark.sql.optimizer.runtime.bloomFilter.enabled": "false"}


def is_supported(spark: SparkSession) -> bool:
    """Return whether the session's Delta has the option. An older Delta ignores it, and would overwrite every row.

    Only a setting that Delta itself has registered is modifiable, so a user's settings cannot fake the support.
    Databricks has an implementation of its own, against which the merge's guard has not been tested.
    """
    try:
        if os.environ.get("DATABRICKS_RUNTIME_VERSION") or spark.conf.get(DATABRICKS_VERSION, None):
            return False
        is_known = spark.conf.isModifiable(ENABLED) and spark.conf.isModifiable(MATERIALIZE_SOURCE)
        return is_known and str(spark.conf.get(ENABLED)).lower() == "true"
    except Exception as error:
        if is_connection_error(error):
            raise
        # The platform hides its settings.
        return False


def replace_matches(
    rows: DataFrame, table: TableRef, *, on: str, user_metadata: str | None, conf: Mapping[str, str]
) -> int:
    """Delete the table's rows (alias ``t``) that match ``rows`` (``s``), add ``rows``, and return the new version.

    Call this only if `is_supported`. ``rows`` must be deterministic, because Delta reads them twice.

    Raises:
        Conflict: Another writer committed during the transaction.
    """
    spark = rows.sparkSession
    tag = create_commit_tag(user_metadata)
    # Delta expects a projection on top of the rows.
    source = rows.alias("s").select("*")
    # The other writers are unsafe here. `save` evaluates the rows before the transaction, `saveAsTable` creates a
    # missing table, and `insertInto` can drop the options, and then overwrites every row.
    writer = source.writeTo(table.sql()).options(replaceOn=on, targetAlias="t", userMetadata=tag)
    settings = {**conf, **NO_RUNTIME_FILTER}
    with lock_for_commit(spark, table), translate_errors(table), session_conf.override_conf(spark, settings):
        writer.overwrite(F.lit(True))
        return resolve_commit_version(spark, table, tag)
