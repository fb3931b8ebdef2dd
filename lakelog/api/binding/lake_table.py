"""The metadata table that marks a root as a lake.

Its properties hold the lake-wide defaults and the list of topics. Its rows record runs and their leases, which the
``verb`` column distinguishes.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

from lakelog.errors import NOTHING_WRITTEN, Conflict, InvalidRequest, NotFound, build_needs_spark_error
from lakelog.model.config import SETTINGS
from lakelog.model.hints import cli_hint, lake_repair_hint
from lakelog.model.names import TableRef
from lakelog.model.retry import retry_on_conflict
from lakelog.model.side_topics import build_switch_error, remove_side_suffix
from lakelog.model.text import choose_hint
from lakelog.storage import frames, own_session, table_properties, tables
from lakelog.storage.filesystem import list_directory
from lakelog.storage.reader import read_properties_without_spark
from lakelog.storage.schemas import create_schema
from lakelog.storage.table_properties import FORMAT, FORMAT_VERSION, PREFIX

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

TOPIC_PROPERTY_PREFIX = f"{PREFIX}lake.topic."
SIDE_PROPERTY_PREFIX = f"{PREFIX}lake.side."
BACKFILL_PROPERTY_PREFIX = f"{PREFIX}lake.backfill."
RUNS_SCHEMA = (
    "started_at TIMESTAMP, ended_at TIMESTAMP, run_id STRING, verb STRING, topic STRING, error STRING, report STRING"
)


@dataclass(frozen=True)
class LakeTable:
    """A lake's metadata table. Without a Spark session, it can only be read."""

    user_session: SparkSession | None
    root: str

    @property
    def session(self) -> SparkSession | None:
        """The session to work in, if there is one. During an operation, it is a clone of the user's."""
        return self.user_session and own_session.resolve(self.user_session)

    @property
    def spark(self) -> SparkSession:
        """The Spark session. Raises `NotReady` if there is none."""
        if self.session is None:
            raise build_needs_spark_error("This operation", self.root)
        return self.session

    @property
    def table(self) -> TableRef:
        """The table's location."""
        return TableRef.of(self.root, "_lakelog", "runs")

    def _read_properties(self) -> dict[str, str] | None:
        """Read the table's properties without validating them."""
        if self.session is None:
            return read_properties_without_spark(self.table)
        return table_properties.read(self.session, self.table)

    def properties(self) -> dict[str, str] | None:
        """Return the table's properties, or None if the root is not a lake. Starts no Spark job.

        Raises:
            InvalidConfig: The lake was written by a newer version of lakelog.
            Damaged: The stored format version is not a number.
        """
        stored = self._read_properties()
        if stored is None or FORMAT not in stored:
            return None
        table_properties.require_readable(self.root, stored, self.table)
        return stored

    def require_lake(self) -> dict[str, str]:
        """Return the table's properties. Raise `NotFound` if the root is not a lake."""
        stored = self.properties()
        if stored is None:
            create = choose_hint("init() or create_topic()", f"{cli_hint('init')} or {cli_hint('topic create')}")
            raise NotFound(
                f"{self.root} is not a lake: there is no table {self.table}."
                f" Check the root, or create the first topic with {create}."
                f" If the root has topics, that table was lost: run {lake_repair_hint()}.",
                name="NOT_A_LAKE",
            )
        return stored

    def require_writable(self) -> None:
        """Raise `InvalidConfig` if the root is a lake that needs an upgrade."""
        stored = self.properties()
        if stored is not None:
            table_properties.require_writable(self.root, stored)

    def topics(self) -> dict[str, str]:
        """Return the UUID of each registered topic by name. Raise `NotFound` if the root is not a lake."""
        stored = self.require_lake()
        return {
            name.removeprefix(TOPIC_PROPERTY_PREFIX): identity
            for name, identity in sorted(stored.items())
            if name.startswith(TOPIC_PROPERTY_PREFIX)
        }

    def require_no_switch(self, topic: str) -> None:
        """Raise `Conflict` if a backfill may be moving a topic's tables. Starts no Spark job."""
        if json.loads((self.properties() or {}).get(BACKFILL_PROPERTY_PREFIX + topic, "{}")).get("switch"):
            raise build_switch_error(topic)

    def require_name_unreserved(self, name: str) -> None:
        """Raise `InvalidRequest` if a new topic's name is in use by another topic's backfill. Starts no Spark job."""
        stored = self.properties() or {}
        owner = remove_side_suffix(name)
        if owner == name or TOPIC_PROPERTY_PREFIX + name in stored:
            return
        if SIDE_PROPERTY_PREFIX + name in stored or BACKFILL_PROPERTY_PREFIX + owner in stored:
            raise InvalidRequest(
                f"The name {name} is in use by the backfill of {owner}.",
                effect=NOTHING_WRITTEN,
                fix="Choose another name.",
                name="TOPIC_ALREADY_EXISTS",
            )

    def defaults(self) -> dict[str, str]:
        """Return the explicitly set lake-wide defaults by broker setting name. Starts no Spark job.

        Raises:
            Damaged: A stored value is invalid.
        """
        settings = {setting.lake_name: setting for setting in SETTINGS.values()}
        return table_properties.extract_settings(self.table, self._read_properties() or {}, settings)

    def set_defaults(self, defaults: Mapping[str, str | None]) -> None:
        """Set defaults and remove those given as None, in at most two commits."""
        table_properties.change(self.spark, self.table, {PREFIX + name: text for name, text in defaults.items()})

    def register_topic(self, name: str, identity: str | None) -> None:
        """Register a topic, or unregister it if ``identity`` is None. Retries on commit conflicts."""
        self.register_topics({name: identity})

    def register_topics(self, identities: Mapping[str, str | None]) -> None:
        """Do what `register_topic` does for several topics, in one commit."""
        changes = {TOPIC_PROPERTY_PREFIX + name: identity for name, identity in identities.items()}
        retry_on_conflict(self.root, lambda: table_properties.change(self.spark, self.table, changes))

    def wait_for_topic(self, name: str, identity: str) -> bool:
        """Wait a few seconds for another process to register a topic, and return whether it did."""
        return table_properties.poll_for_property(self.spark, self.table, TOPIC_PROPERTY_PREFIX + name, identity)

    def create(self) -> None:
        """Initialize the root as a lake, creating its directory or schema. Safe to call from several processes at once.

        Raises:
            InvalidRequest: The directory contains unrelated files.
            NotFound: The schema does not exist, and the catalog is in memory.
            Conflict: Timed out waiting for another process to initialize the lake.
        """
        if "/" in self.root:
            self._require_empty_root()
        else:
            create_schema(self.spark, self.root, error_name="NOT_A_LAKE")
        try:
            tables.create(
                frames.create_local_frame(self.spark, RUNS_SCHEMA, []),
                self.table,
                properties={FORMAT: str(FORMAT_VERSION)},
            )
        except Conflict:
            table_properties.wait_for(self.spark, self.table, FORMAT)

    def _require_empty_root(self) -> None:
        # An interrupted or running initialization leaves only the _lakelog directory.
        unrelated = [
            name for name in list_directory(self.spark, self.root) if not name.startswith(".") and name != "_lakelog"
        ]
        # Check again, because another process may have created the lake in the meantime.
        if unrelated and self.properties() is None:
            raise InvalidRequest(
                f"{self.root} is not a lake and not empty (it contains {sorted(unrelated)[0]})."
                " Use a new or empty directory as the root.",
                name="NOT_A_LAKE",
            )
