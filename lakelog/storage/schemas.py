"""Create the catalog schema of a lake or a published table, and check where it is stored."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import unquote

from lakelog.errors import NOTHING_WRITTEN, NotFound, NotReady
from lakelog.model.names import TableRef, quote_schema, to_local_path
from lakelog.model.warning import log_warning
from lakelog.storage.errors import translate_errors
from lakelog.storage.filesystem import has_in_memory_catalog
from lakelog.storage.local_spark.metastore import DATABASE_DIRECTORY, WAREHOUSE_DIRECTORY
from lakelog.storage.location import locate_schema
from lakelog.storage.session import get_conf

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


def create_schema(spark: SparkSession, schema: str, *, error_name: str | None = None) -> None:
    """Create a schema unless it exists. Safe to call from several processes at once.

    Raises:
        NotFound: The catalog is in memory, so the schema's tables would be lost. The error is called ``error_name``.
        NotReady: The catalog is unknown, or does not let this user create the schema.
    """
    quoted = quote_schema(schema)
    with translate_errors(schema):
        # IF NOT EXISTS alone would need the privilege to create schemas even where the schema exists.
        if spark.catalog.databaseExists(quoted):
            return
        catalog = schema.split(".")[0] if "." in schema else spark.catalog.currentCatalog()
        if catalog.lower() == "spark_catalog" and has_in_memory_catalog(spark):
            raise NotFound(
                f"There is no schema {schema}, and Spark's catalog is in memory, so its tables would be lost when the"
                " session ends.",
                effect=NOTHING_WRITTEN,
                fix="Use a path that contains a /, or a session with a metastore. For temporary tables, run CREATE"
                f" SCHEMA {schema} in the session.",
                name=error_name,
            )
        if catalog.lower() != "spark_catalog" and get_conf(spark, f"spark.sql.catalog.{catalog}"):
            _require_no_other_spelling(spark, catalog, schema.rpartition(".")[2], error_name)
        try:
            spark.sql(f"CREATE SCHEMA IF NOT EXISTS {quoted}")
        except Exception:
            # Catalogs check and create in two steps, so the slower of two creators can still fail.
            if not spark.catalog.databaseExists(quoted):
                raise
    _warn_if_private(spark, schema)


def _warn_if_private(spark: SparkSession, schema: str) -> None:
    """Warn if a metastore service, which other machines use too, has put a new schema on this machine's disk."""
    if any(get_conf(spark, f"{prefix}hive.metastore.uris") for prefix in ("", "spark.hadoop.")):
        location = locate_schema(spark, TableRef.of(schema, "any", "bronze"))
        if location.startswith("file:"):
            log_warning(
                "The new schema %s is stored in %s. If other machines cannot reach that directory, drop the schema, set"
                " spark.sql.warehouse.dir to shared storage, and start again.",
                schema,
                location,
            )


def _require_no_other_spelling(spark: SparkSession, catalog: str, name: str, error_name: str | None) -> None:
    """Raise `NotFound` if a catalog that distinguishes case has the schema in another case."""
    for (existing,) in spark.sql(f"SHOW SCHEMAS IN {quote_schema(catalog)}").collect():
        if existing.strip("`") != name and existing.strip("`").lower() == name.lower():
            raise NotFound(
                f"There is no schema {name} in {catalog}, which distinguishes case.",
                effect=NOTHING_WRITTEN,
                fix=f"Use {catalog}.{existing}.",
                name=error_name,
            )


def require_unmoved_warehouse(spark: SparkSession, table: TableRef, folder: Path) -> None:
    """Reject a project that was copied or moved with its local metastore, which still has the former locations."""
    catalog, _, schema = (".".join(table.name[:-1]).lower() or "default").rpartition(".")
    if table.path or catalog not in ("", "spark_catalog") or not (folder / DATABASE_DIRECTORY).is_dir():
        return
    warehouse = to_local_path(unquote(get_conf(spark, "spark.sql.warehouse.dir") or ""))
    here = Path(warehouse or folder / WAREHOUSE_DIRECTORY, "" if schema == "default" else f"{schema}.db")
    recorded = to_local_path(locate_schema(spark, table)) if (here / table.name[-1].lower()).is_dir() else None
    if recorded and not (Path(recorded).exists() and here.samefile(recorded)):
        raise NotReady(
            f"{schema}: the metastore has this schema's tables in {recorded}, not in {here}. The project was probably"
            " copied or moved.",
            effect=NOTHING_WRITTEN,
            fix=f"After a move, make the project's former directory a symbolic link to {folder}. For a separate copy,"
            f" export and import each topic. If {here} is a leftover, rename it.",
        )
