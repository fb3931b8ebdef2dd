"""Recognize what a catalog forbids.

Unity Catalog requires deletion vectors on its managed tables. From open-source Spark it also blocks OPTIMIZE, REORG and
VACUUM, and may not support views. Databricks compute allows all of these on the same tables, so restrictions are
detected from errors and not from table properties.

The open-source server also limits the length of property values, so long ones are stored in parts.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

from lakelog.errors import CATALOG_RESTRICTED, InvalidRequest
from lakelog.model.names import TableRef
from lakelog.storage.error_conditions import has_condition
from lakelog.storage.session import get_conf

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

DELETION_VECTORS = "delta.enableDeletionVectors"
CATALOG_MANAGED = "delta.feature.catalogManaged"
BLOCKED_COMMAND = re.compile(r"\[DELTA_UNSUPPORTED_CATALOG_MANAGED_TABLE_OPERATION\] (.+?) is blocked")
NO_VIEWS = re.compile(r"Catalog \S+ does not support views|Replacing a view is not supported")
MASKED = re.compile(r"\[(ROW_LEVEL_SECURITY|COLUMN_MASKS?)\w*_FEATURE_NOT_SUPPORTED")
REQUIRED_PROPERTY = re.compile(r"catalog requires table property '([^']+)'='([^']*)'")
LOST_RESPONSE = re.compile(
    r"unitycatalog\.client\.ApiException[:)] (com\.fasterxml\.jackson\.\w+\.Json|java\.io\.IOException)"
)
UNITY_CONNECTOR = "io.unitycatalog."
# The open-source server stores 255 UTF-16 units per property value, and a character takes up to two.
MAX_VALUE_UNITS = 255
PART_LENGTH = 127
PART_PREFIX = "lakelog.part."
SPLIT_MARKER = re.compile(r"\(([1-9]\d*) parts\)")


class Restriction(str):
    """The message about a skipped statement. Its ``reason`` is the same for each table that it applies to."""

    reason: str

    def __new__(cls, text: str, reason: str = "") -> Restriction:
        """Attach the reason, which is by default the whole text."""
        restriction = super().__new__(cls, text)
        restriction.reason = reason or text
        return restriction


def get_reason(message: str) -> str:
    """Return the reason of a `Restriction`, and any other message as it is."""
    return message.reason if isinstance(message, Restriction) else message


def build_restricted_error(table: object, reason: str) -> InvalidRequest:
    """Build the error for a statement that this platform cannot run on a table."""
    return InvalidRequest(f"{table}: {reason}.", name=CATALOG_RESTRICTED, reason=reason)


def translate_restriction(error: BaseException, table: object) -> InvalidRequest | None:
    """Return an error, most often CATALOG_RESTRICTED, if the catalog rejected a statement, otherwise None."""
    message = str(error)
    if blocked := BLOCKED_COMMAND.search(message):
        return build_restricted_error(table, f"the catalog does not allow {blocked[1]} from this Spark")
    if NO_VIEWS.search(message):
        return build_restricted_error(table, "the catalog cannot create or replace views from this Spark")
    if has_condition(error, "INVALID_SCHEMA_OR_RELATION_NAME"):
        return InvalidRequest(
            f"{table}: the catalog does not allow this name. Use only letters, digits and _, or a path with a /."
        )
    if MASKED.search(message):
        return InvalidRequest(
            f"{table} has a row filter or a column mask, so the catalog does not allow time travel or reading its"
            " history. lakelog needs both. Drop the filter or mask, and apply it in a view of the table instead.",
            name=CATALOG_RESTRICTED,
        )
    if required := REQUIRED_PROPERTY.search(message):
        return InvalidRequest(
            f"{table}: the catalog requires {required[1]}={required[2]}, which lakelog does not support. The table was"
            " not created. Use a path or another catalog as the root.",
            name=CATALOG_RESTRICTED,
        )
    return None


@contextlib.contextmanager
def skip_if_restricted(skipped: list[str]) -> Iterator[None]:
    """End the block if the catalog forbids one of its statements, and add the reason to ``skipped``."""
    try:
        yield
    except InvalidRequest as error:
        if error.name != CATALOG_RESTRICTED:
            raise
        skipped.append(Restriction(str(error), error.details.get("reason", "")))


def is_lost_response(error: BaseException) -> bool:
    """Return whether Unity Catalog's response was garbled or cut short, as large ones are at random over plain HTTP."""
    return LOST_RESPONSE.search(str(error)) is not None


def requires_deletion_vectors(error: BaseException) -> bool:
    """Return whether the catalog rejected a new table because it had deletion vectors turned off."""
    required = REQUIRED_PROPERTY.search(str(error))
    return required is not None and required.groups() == (DELETION_VECTORS, "true")


def keep_required(stored: Mapping[str, str], wanted: Mapping[str, str]) -> dict[str, str]:
    """Adjust the wanted properties of an existing table, so that a catalog-managed one keeps its deletion vectors."""
    required = CATALOG_MANAGED in stored and stored.get(DELETION_VECTORS) == "true"
    return {**wanted, DELETION_VECTORS: "true"} if required else dict(wanted)


def split_long_values(spark: SparkSession, table: TableRef, properties: Mapping[str, str]) -> dict[str, str]:
    """Split the property values that are too long for the table's catalog. `join_split_values` reverses this.

    Such a value becomes ``(N parts)``, and its text goes to ``lakelog.part.0.NAME`` and so on. The limit is not
    detected from an error, because the server reports it only after Delta has written the table's files.
    """
    too_long = {name: text for name, text in properties.items() if len(text.encode("utf-16-le")) > 2 * MAX_VALUE_UNITS}
    stored = dict(properties)
    if too_long and uses_unity_connector(spark, table):
        for name, text in too_long.items():
            parts = [text[start : start + PART_LENGTH] for start in range(0, len(text), PART_LENGTH)]
            stored[name] = f"({len(parts)} parts)"
            stored |= {f"{PART_PREFIX}{index}.{name}": part for index, part in enumerate(parts)}
    return stored


def join_split_values(stored: Mapping[str, str]) -> dict[str, str]:
    """Reassemble split values. Leftover parts are ignored, and a value that lacks a part keeps its marker."""
    properties = {name: text for name, text in stored.items() if not name.startswith(PART_PREFIX)}
    for name, text in properties.items():
        if marker := SPLIT_MARKER.fullmatch(text):
            with contextlib.suppress(KeyError):
                properties[name] = "".join(stored[f"{PART_PREFIX}{index}.{name}"] for index in range(int(marker[1])))
    return properties


def uses_unity_connector(spark: SparkSession, table: TableRef) -> bool:
    """Return whether a table is in open-source Unity Catalog."""
    if table.path is not None:
        return False
    catalog = table.name[0] if len(table.name) > 2 else spark.catalog.currentCatalog()
    return (get_conf(spark, f"spark.sql.catalog.{catalog}") or "").startswith(UNITY_CONNECTOR)
