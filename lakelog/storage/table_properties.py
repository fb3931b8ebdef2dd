"""Read and change Delta table properties. Reads are cached until the table's next commit."""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import TYPE_CHECKING

from lakelog.errors import Conflict, InvalidConfig, NotFound
from lakelog.model.config import Setting
from lakelog.model.hints import command_hint
from lakelog.model.names import TableRef, format_properties, quote_literal
from lakelog.model.topic_properties import ANCESTORS as ANCESTORS
from lakelog.model.topic_properties import COMMENTS as COMMENTS
from lakelog.model.topic_properties import COPIED as COPIED
from lakelog.model.topic_properties import IDENTITY as IDENTITY
from lakelog.model.topic_properties import ORIGINAL as ORIGINAL
from lakelog.model.topic_properties import PARTITIONS as PARTITIONS
from lakelog.model.topic_properties import PREFIX as PREFIX
from lakelog.model.topic_properties import TYPES as TYPES
from lakelog.model.topic_properties import parse_property as parse_property
from lakelog.storage import commit_cache
from lakelog.storage.catalog import join_split_values, split_long_values
from lakelog.storage.commit_file import is_absent
from lakelog.storage.errors import translate_errors
from lakelog.storage.local_tables import try_read
from lakelog.storage.location import locate_schema
from lakelog.storage.statement import lock_for_commit

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

# A higher format means a newer lakelog. The properties of a topic are declared in `topic_properties`.
FORMAT = f"{PREFIX}format"
FORMAT_VERSION = 3
# Spark shows this when a name or value matches its secret pattern, even by accident ("hourly" contains "url").
REDACTED = "*********(redacted)"
# Seconds to wait for a concurrent CREATE, which occupies the path a second or two before it commits.
CREATE_TIMEOUT_SECONDS = 10.0


def read(spark: SparkSession, table: TableRef) -> dict[str, str] | None:
    """Read a table's properties, or return None if there is no such Delta table.

    Cost: no Spark job, except at most a small one if Spark redacts a value.
    """
    # Spark is slow to report a missing table. It is still asked about one that it has seen, to refresh its own cache.
    if not commit_cache.has_seen(table) and is_absent(spark, table):
        return None
    try:
        return dict(commit_cache.recall(spark, table, "properties", lambda: _read_stored(spark, table), lasting=True))
    except NotFound:
        return None


def _read_stored(spark: SparkSession, table: TableRef) -> dict[str, str]:
    version = commit_cache.find_version_in_run(spark, table)
    properties = try_read(spark, table, lambda opened: opened.properties, version)
    if properties is None:
        with translate_errors(table):
            properties = {row[0]: row[1] for row in spark.sql(f"SHOW TBLPROPERTIES {table.sql()}").collect()}
            if REDACTED in properties.values():
                properties |= dict(spark.sql(f"DESCRIBE DETAIL {table.sql()}").collect()[0]["properties"])
    return join_split_values(properties)


def extract_settings(table: object, stored: Mapping[str, str], known: Mapping[str, Setting]) -> dict[str, str]:
    """Extract and validate the ``known`` settings from table properties. The values remain strings.

    Raises:
        Damaged: A stored setting is invalid.
    """
    values = {name: stored[PREFIX + name] for name in known if PREFIX + name in stored}
    for name in values:
        parse_property(table, stored, PREFIX + name, known[name].parse, optional=True)
    return values


def require_readable(subject: str, stored: Mapping[str, str], table: object = None) -> None:
    """Check that a table's format is not newer than this lakelog supports. ``subject`` names it in the error.

    Raises:
        InvalidConfig: The format is too new.
        Damaged: The format is not a number.
    """
    stored_format = stored.get(FORMAT, "1")
    if parse_property(table or subject, {FORMAT: stored_format}, FORMAT, int) > FORMAT_VERSION:
        raise InvalidConfig(
            f"{subject} was written by a newer lakelog (format {stored_format}; this version supports format"
            f" {FORMAT_VERSION}). Upgrade lakelog."
        )


def get_format(stored: Mapping[str, str]) -> int:
    """Return the storage format in a table's properties."""
    return int(stored.get(FORMAT, "1"))


def require_writable(subject: str, stored: Mapping[str, str]) -> None:
    """Check that a table's format is not older than the one this lakelog writes.

    Raises:
        InvalidConfig: The lake needs an upgrade.
    """
    stored_format = get_format(stored)
    if stored_format < FORMAT_VERSION:
        raise InvalidConfig(
            f"{subject} has format {stored_format} and is read-only, because this version of lakelog writes format"
            f" {FORMAT_VERSION}.",
            effect="Nothing was changed.",
            fix=f"Stop all older lakelog writers, then run {command_hint('Lake.upgrade()', 'lake upgrade')} once.",
            name="UNSUPPORTED_VERSION",
        )


def poll_for_property(spark: SparkSession, table: TableRef, name: str, value: str | None = None) -> bool:
    """Wait up to `CREATE_TIMEOUT_SECONDS` for a property (with ``value``, if given). Return whether it appeared."""
    deadline = time.monotonic() + CREATE_TIMEOUT_SECONDS
    while True:
        commit_cache.end_trust()
        actual = (read(spark, table) or {}).get(name)
        if actual is not None and value in (None, actual):
            return True
        if time.monotonic() > deadline:
            return False
        time.sleep(0.1)


def wait_for(spark: SparkSession, table: TableRef, name: str, value: str | None = None) -> None:
    """Wait until a table that another process is creating has the given property.

    Raises:
        Conflict: The wait timed out.
    """
    if poll_for_property(spark, table, name, value):
        return
    remedy = "the location has no lakelog table: check its contents, delete them and try again."
    if table.path is None and (schema := locate_schema(spark, table)):
        remedy = (
            f"the catalog disagrees with the directory {schema}/{table.name[-1].lower()}. If that was moved, move it"
            " back. If it holds the table, register it with CREATE TABLE … USING delta LOCATION. Otherwise remove it."
        )
    raise Conflict(
        f"{table}: another process is creating this table, or was interrupted while creating it. Try again. If the"
        f" error persists and no other writer is running, {remedy}"
    )


def change(spark: SparkSession, table: TableRef, changes: Mapping[str, str | None]) -> None:
    """Set properties, unsetting those given as None. Makes up to two commits, which abort concurrent writes."""
    to_set = split_long_values(spark, table, {name: value for name, value in changes.items() if value is not None})
    to_unset = [name for name, value in changes.items() if value is None]
    clauses = [f"SET {format_properties(to_set)}"] if to_set else []
    clauses += (
        [f"UNSET TBLPROPERTIES IF EXISTS ({', '.join(map(quote_literal, sorted(to_unset)))})"] if to_unset else []
    )
    for clause in clauses:
        with lock_for_commit(spark, table), translate_errors(table):
            spark.sql(f"ALTER TABLE {table.sql()} {clause}")
