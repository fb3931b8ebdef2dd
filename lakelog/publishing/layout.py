"""The file layout of a published table: like the latest table's, unless its owner chose another.

A MERGE cannot sort its output, but a sort-merge join emits rows in key order. With a limit on the rows of a file, each
task therefore writes consecutive key ranges. Those of different tasks overlap until maintenance sorts the table.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from lakelog.latest import layout
from lakelog.publishing.definition import Definition
from lakelog.storage.catalog import DELETION_VECTORS
from lakelog.storage.deltars.table import Table
from lakelog.storage.local_tables import try_read
from lakelog.storage.operation_conf import ADAPTIVE, SHUFFLE_PARTITIONS

# With any of these, the owner has told Delta how to size the files.
SIZING_PROPERTIES = ("delta.targetFileSize", "delta.autoOptimize.optimizeWrite", "delta.autoOptimize.autoCompact")
# Sorting makes files of uneven sizes. This margin keeps a copy of one from being split.
FILE_ROWS_MARGIN = 1.25
SORTED_JOIN_CONF = {
    "spark.sql.adaptive.maxShuffledHashJoinLocalMapThreshold": "0",
    # The number of tasks then follows the rewritten bytes and not the cluster's cores, so fewer files overlap.
    "spark.sql.adaptive.coalescePartitions.parallelismFirst": "false",
}
# Unlike `plan_once`, this also replaces a few shuffle partitions, whose files would overlap.
ONE_TASK_CONF = {SHUFFLE_PARTITIONS: "1", ADAPTIVE: "false"}
# Under this setting, a MERGE rewrites files although the table allows deletion vectors.
REWRITE_CONF = {"spark.databricks.delta.merge.deletionVectors.persistent": "false"}
# The properties of UniForm, each with the word in its value that turns it on.
ICEBERG_PROPERTIES = {
    "delta.universalFormat.enabledFormats": "iceberg",
    "delta.enableIcebergCompatV1": "true",
    "delta.enableIcebergCompatV2": "true",
    "delta.enableIcebergCompatV3": "true",
}


def serves_iceberg(properties: Mapping[str, str]) -> bool:
    """Return whether a table is also for Iceberg's readers, which fail on the deletion vectors that Delta writes."""
    return any(word in properties.get(name, "").lower() for name, word in ICEBERG_PROPERTIES.items())


@dataclass(frozen=True)
class Layout:
    """How a published table is stored.

    Attributes:
        size: The bytes of its live files.
        properties: Its table properties.
        partitioned_by: Its partition columns.
        is_clustered: Whether it has liquid clustering.
    """

    size: int
    properties: Mapping[str, str]
    partitioned_by: list[str]
    is_clustered: bool

    @classmethod
    def read(cls, definition: Definition, version: int | None = None) -> Layout:
        """Describe a table. ``version`` is its newest, if known. Cost: at most its DESCRIBE DETAIL."""

        def describe(table: Table) -> Layout:
            is_clustered = "clustering" in (table.protocol.writer_features or ())
            return cls(table.size(), table.properties, list(table.partition_columns), is_clustered)

        return try_read(definition.spark, definition.table, describe, version) or cls(
            size=definition.detail["sizeInBytes"],
            properties=definition.properties,
            partitioned_by=definition.partitioned_by,
            is_clustered="clustering" in definition.features,
        )

    @property
    def allows_vectors(self) -> bool:
        """Whether the table's property turns deletion vectors on."""
        return self.properties.get(DELETION_VECTORS, "").lower() == "true"

    @property
    def has_vectors(self) -> bool:
        """Whether a publish may write deletion vectors instead of rewriting files."""
        return self.allows_vectors and not serves_iceberg(self.properties)

    @property
    def is_by_key(self) -> bool:
        """Whether lakelog keeps the table in key order."""
        is_sized = any(self.properties.get(name, "false").lower() != "false" for name in SIZING_PROPERTIES)
        return not (self.partitioned_by or self.is_clustered or is_sized)

    def build_vector_conf(self, *, wants_vectors: bool = True) -> dict[str, str]:
        """Build the session settings under which a MERGE writes deletion vectors only if it may and wants to."""
        return REWRITE_CONF if self.allows_vectors and not (self.has_vectors and wants_vectors) else {}

    def build_file_conf(self, table_rows: int) -> dict[str, str]:
        """Build the session settings under which a write cuts sorted rows into files."""
        if not self.is_by_key:
            return {}
        file_rows = int(FILE_ROWS_MARGIN * layout.compute_file_rows(table_rows, has_vectors=self.has_vectors))
        return {**layout.KEEP_ORDER_CONF, **layout.SHORT_PAGES, "spark.sql.files.maxRecordsPerFile": str(file_rows)}

    def build_merge_conf(self, table_rows: int) -> dict[str, str]:
        """Build the session settings for a MERGE."""
        return self.build_file_conf(table_rows) | SORTED_JOIN_CONF if self.is_by_key else {}
