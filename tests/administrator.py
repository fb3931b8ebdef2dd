"""What other people do to tables on a shared platform."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import unquote, urlparse

from lakelog.model.names import TableRef
from lakelog.storage.operation_conf import RESULT_CONF
from lakelog.storage.statement import override_conf


def list_data_files(spark, table: TableRef, folder: str = "") -> set[Path]:
    """List a local table's current files whose path contains ``folder``."""
    return {Path(unquote(urlparse(uri).path)) for uri in spark.table(table.sql()).inputFiles() if folder in uri}


@contextlib.contextmanager
def take_away(file: Path) -> Iterator[None]:
    """Hide a file during the block, as a storage migration or a lagging replica does."""
    hidden = file.rename(file.with_name(f".{file.name}.away"))
    try:
        yield
    finally:
        hidden.rename(file)


def vacuum_everything(spark, table: TableRef) -> None:
    """Delete all files that only earlier versions need."""
    # Delta's own VACUUM fails under the worst settings.
    with override_conf(spark, {**RESULT_CONF, "spark.databricks.delta.retentionDurationCheck.enabled": "false"}):
        spark.sql(f"VACUUM {table.sql()} RETAIN 0 HOURS").collect()
