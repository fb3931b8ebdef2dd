"""A logical replication slot of PostgreSQL and the publication of the same name, over an ordinary JDBC connection."""

from __future__ import annotations

import json
import time
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.errors import InvalidConfig
from lakelog.sources.jdbc.connection import JdbcConnection

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

MIN_SERVER_VERSION = 130000
# A message can be as large as a row, so few are fetched at once.
FETCH_MESSAGES = 250
# How long a full read waits for the transactions that began before it.
WAIT_SECONDS = 10.0
SERVER_QUERY = """
    SELECT current_setting('server_version_num')::int AS version, current_setting('wal_level') AS wal_level,
        pg_is_in_recovery() AS is_standby, current_user::text AS user,
        (SELECT rolsuper OR rolreplication OR EXISTS (
            SELECT FROM pg_roles managed WHERE managed.rolname = 'rds_replication'
                AND pg_has_role(managed.oid, 'member'))
            FROM pg_roles WHERE rolname = current_user) AS may_replicate,
        has_database_privilege(current_database(), 'CREATE') AS may_create,
        (SELECT count(*) FROM pg_replication_slots) < current_setting('max_replication_slots')::int AS has_room,
        CASE WHEN NOT pg_is_in_recovery() THEN pg_current_wal_flush_lsn() - '0/0' END AS end,
        txid_snapshot_xmin(txid_current_snapshot()) AS oldest_transaction,
        s.slot_name IS NOT NULL AS has_slot,
        s.plugin = 'pgoutput' AND s.database = current_database() AS is_slot_usable,
        s.confirmed_flush_lsn - '0/0' AS confirmed, s.restart_lsn - '0/0' AS retained_from,
        s.restart_lsn IS NULL OR to_jsonb(s) ->> 'wal_status' = 'lost'
            OR to_jsonb(s) ->> 'invalidation_reason' IS NOT NULL AS is_lost,
        p.oid::bigint AS publication, pg_has_role(p.pubowner, 'usage') AS owns_publication,
        p.pubinsert AND p.pubupdate AND p.pubdelete AS publishes_all,
        (to_jsonb(p) ->> 'pubviaroot')::boolean AS publishes_roots
    FROM (SELECT) one LEFT JOIN pg_replication_slots s ON s.slot_name = '{name}'
    LEFT JOIN pg_publication p ON p.pubname = '{name}'"""
TABLES_QUERY = """
    SELECT c.oid::bigint AS oid, quote_ident(n.nspname) || '.' || quote_ident(c.relname) AS name,
        pg_has_role(c.relowner, 'usage') AS is_owned, c.relkind = 'p' AS is_partitioned,
        c.relreplident = 'f' AS logs_whole_rows,
        ARRAY(SELECT a.attname FROM pg_index i JOIN pg_attribute a ON a.attrelid = c.oid
            AND a.attnum = ANY((i.indkey::int2[])[0:i.indnkeyatts - 1])
            WHERE i.indrelid = c.oid AND i.indisvalid AND i.indimmediate AND CASE c.relreplident
                WHEN 'i' THEN i.indisreplident AND c.relkind = 'r' WHEN 'n' THEN false ELSE i.indisprimary END
        ) AS identity,
        EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND NOT indimmediate) AS has_deferred_key,
        ARRAY(SELECT attname FROM pg_attribute WHERE attrelid = c.oid AND attgenerated != '') AS generated,
        coalesce(leaves.is_logged, true) AND c.relpersistence = 'p' AND NOT EXISTS (
            SELECT FROM pg_inherits i JOIN pg_class child ON child.oid = i.inhrelid
            WHERE i.inhparent = c.oid AND child.relnamespace::regnamespace::text ~ '^_timescaledb_') AS is_logged,
        coalesce(leaves.have_identity, true) AS partitions_have_identity,
        coalesce(leaves.files, json_build_object(c.oid, c.relfilenode)) AS files,
        coalesce((SELECT json_object_agg(e.oid, e.enumlabel) FROM pg_enum e WHERE e.enumtypid IN (
            SELECT unnest(ARRAY[t.oid, t.typelem, t.typbasetype]) FROM pg_attribute a
            JOIN pg_type t ON t.oid = a.atttypid WHERE a.attrelid = c.oid)), json_build_object()) AS labels,
        coalesce(leaves.empty, ARRAY[]::text[]) AS empty,
        CASE WHEN published.tablename IS NOT NULL THEN coalesce(listed.oid, p.oid)::bigint END AS membership,
        listed.oid IS NOT NULL AS is_listed,
        coalesce(to_jsonb(listed) ->> 'prqual', to_jsonb(listed) ->> 'prattrs') IS NOT NULL AS is_filtered
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    LEFT JOIN pg_publication p ON p.pubname = '{name}'
    LEFT JOIN pg_publication_rel listed ON listed.prpubid = p.oid AND listed.prrelid = c.oid
    LEFT JOIN (SELECT * FROM pg_publication_tables WHERE pubname = '{name}') published
        ON published.schemaname = n.nspname AND published.tablename = c.relname
    CROSS JOIN LATERAL (
        SELECT bool_and(leaf.relkind = 'r' AND leaf.relpersistence = 'p') AS is_logged,
            bool_and(leaf.relreplident = 'd' OR leaf.relreplident = 'f' AND NOT EXISTS (
                SELECT FROM pg_attribute WHERE attrelid = leaf.oid AND attgenerated != '')) AS have_identity,
            json_object_agg(leaf.oid, leaf.relfilenode) AS files,
            array_agg(leaf.oid::text) FILTER (WHERE pg_relation_size(leaf.oid) = 0) AS empty
        FROM pg_partition_tree(CASE WHEN c.relkind = 'p' THEN c.oid END) tree
        JOIN pg_class leaf ON leaf.oid = tree.relid
        WHERE tree.isleaf) leaves
    WHERE c.relkind IN ('r', 'p') AND NOT c.relispartition
        AND n.nspname !~ '^pg_' AND n.nspname != 'information_schema'"""


class Server(NamedTuple):
    """The server, the slot and the publication at one moment. Positions are byte offsets in the write-ahead log.

    Attributes:
        has_room: Whether the server allows another slot.
        end: The end of the log.
        oldest_transaction: Every transaction with a lower id has ended.
        confirmed: The slot has the transactions that commit from here on.
        retained_from: The slot keeps the server from removing the log from here on.
        publication: Its object id, or None if it does not exist.
    """

    version: int
    wal_level: str
    is_standby: bool
    user: str
    may_replicate: bool
    may_create: bool
    has_room: bool
    end: int
    oldest_transaction: int
    has_slot: bool
    is_slot_usable: bool
    confirmed: int
    retained_from: int | None
    is_lost: bool
    publication: int | None
    owns_publication: bool
    publishes_all: bool
    publishes_roots: bool


class LoggedTable(NamedTuple):
    """What the log would say about a table.

    Attributes:
        name: Its qualified name, as SQL.
        identity: The columns of the index that identifies its updated and deleted rows, if it has one.
        files: The storage of the table, or of each partition, by object id. TRUNCATE and rewrites change it.
        labels: The values of its enumerated types, by object id. Renaming one changes rows without the log.
        empty: The partitions that have never had a row.
        membership: A number that changes when the table is added to the publication, or None if it is not in it.
        is_listed: Whether the publication names it, as opposed to covering all tables.
        is_filtered: Whether the publication has only some of its rows or columns.
    """

    oid: int
    name: str
    is_owned: bool
    is_partitioned: bool
    logs_whole_rows: bool
    identity: Sequence[str]
    has_deferred_key: bool
    generated: Sequence[str]
    is_logged: bool
    partitions_have_identity: bool
    files: Mapping[str, str]
    labels: Mapping[str, str]
    empty: Sequence[str]
    membership: int | None
    is_listed: bool
    is_filtered: bool

    @property
    def has_generated_identity(self) -> bool:
        """Whether its replica identity has a generated column. From PostgreSQL 18 on, publishing it stops updates."""
        return any(self.logs_whole_rows or name in self.identity for name in self.generated)

    @property
    def is_safe_to_publish(self) -> bool:
        """Whether its updates and deletes still work in a publication. Future partitions inherit only a primary key."""
        if self.has_generated_identity:
            return False
        if self.is_partitioned:
            return bool(self.identity) and self.partitions_have_identity
        return bool(self.identity) or self.logs_whole_rows


class Checkpoint(NamedTuple):
    """A position whose earlier commits a query will see.

    Attributes:
        open_transaction: If transactions that began before it are still open, an id above theirs.
    """

    position: int
    open_transaction: int | None


def format_position(position: int) -> str:
    """Format a position as PostgreSQL does."""
    return f"{position >> 32:X}/{position & 0xFFFFFFFF:X}"


class Slot:
    """The statements for one slot. Its name has only lower-case letters, digits and underscores."""

    def __init__(self, spark: SparkSession, connection: JdbcConnection, name: str) -> None:
        self._spark, self._connection, self.name = spark, connection, name

    def read_server(self) -> Server:
        """Describe the server, the slot and the publication."""
        return Server(**self._select(SERVER_QUERY.format(name=self.name))[0])

    def read_tables(self) -> dict[int, LoggedTable]:
        """Describe all tables, by their object ids."""
        return {row["oid"]: LoggedTable(**row) for row in self._select(TABLES_QUERY.format(name=self.name))}

    def require_usable(self, server: Server) -> None:
        """Raise `InvalidConfig`, with the statements for an administrator, if this user cannot read the slot."""
        user = self._connection.dialect.quote(server.user)
        problems = {
            "A slot needs PostgreSQL 13 or newer.": server.version < MIN_SERVER_VERSION,
            "The server is a standby. Connect to the primary.": server.is_standby,
            f"wal_level is {server.wal_level}. Have an administrator run ALTER SYSTEM SET wal_level = logical; and"
            " restart the server.": server.wal_level != "logical",
            f"The user may not read slots. Have an administrator run ALTER ROLE {user} REPLICATION; or on Amazon RDS,"
            f" GRANT rds_replication TO {user};": not server.may_replicate,
            "All slots of the server are in use. Have an administrator drop one, or raise max_replication_slots and"
            " restart the server.": not (server.has_slot or server.has_room),
            "A slot of that name belongs to another database or plugin. Choose another name.": server.has_slot
            and not server.is_slot_usable,
            f'Its publication leaves out changes. Have its owner run ALTER PUBLICATION "{self.name}" SET (publish ='
            " 'insert, update, delete, truncate');": server.publication is not None and not server.publishes_all,
        }
        if found := [problem for problem, applies in problems.items() if applies]:
            raise InvalidConfig(
                f"{self._connection}: the slot {self.name} cannot be used. Nothing was written. {' '.join(found)}",
                setting="slot",
            )

    def format_creation(self, tables: Sequence[LoggedTable]) -> str:
        """Return the statement that creates the publication."""
        listed = f" FOR TABLE {_list_tables(tables)}" if tables else ""
        return f'CREATE PUBLICATION "{self.name}"{listed} WITH (publish_via_partition_root = true);'

    def format_change(self, action: str, tables: Sequence[LoggedTable]) -> str:
        """Return the statement that would ``ADD`` tables to the publication, or ``DROP`` them."""
        return f'ALTER PUBLICATION "{self.name}" {action} TABLE {_list_tables(tables)};'

    def format_removal(self) -> str:
        """Return the statements that free the server of the slot."""
        return f"SELECT pg_drop_replication_slot('{self.name}'); DROP PUBLICATION \"{self.name}\";"

    def execute(self, statement: str) -> None:
        """Run a statement that returns no rows. Spark only runs queries, so it goes in as the session's setup."""
        options = {name.lower(): (name, text) for name, text in self._connection.options.items()}
        _, setup = options.pop("sessioninitstatement", ("", ""))
        options.pop("fetchsize", None)
        statements = "\n;".join(filter(None, (setup, statement)))
        connection = replace(self._connection, options={**dict(options.values()), "sessionInitStatement": statements})
        with connection.translate_errors():
            # Without a fetch size, the connection commits each statement.
            connection.read(self._spark, "SELECT 1 AS one", fetch_rows=0).collect()

    def create(self, *, replacing: bool) -> None:
        """Create the slot, which waits for the open transactions to end."""
        if replacing:
            self._select(f"SELECT pg_drop_replication_slot('{self.name}')::text")
        self._select(f"SELECT slot_name FROM pg_create_logical_replication_slot('{self.name}', 'pgoutput')")

    def peek(self, end: int, limit: int) -> DataFrame:
        """Return the messages up to a position, lazily. They end with the transaction in which the limit is reached."""
        options = f"'proto_version', '1', 'publication_names', '{self.name}'"
        changes = f"pg_logical_slot_peek_binary_changes('{self.name}', '{format_position(end)}', {limit}, {options})"
        return self._connection.read(self._spark, f"SELECT data FROM {changes}", fetch_rows=FETCH_MESSAGES)

    def advance(self, position: int) -> None:
        """Give up the transactions that committed before a position."""
        move = f"pg_replication_slot_advance('{self.name}', '{format_position(position)}')"
        # The first call frees the log only up to about the previous position.
        self._select(f"SELECT ({move}).end_lsn AS moved FROM generate_series(1, 2)")

    def take_checkpoint(self) -> Checkpoint:
        """Note the end of the log, and wait briefly until the transactions that are open at that moment have ended."""
        (mark,) = self._select("SELECT pg_current_wal_flush_lsn() - '0/0' AS position, txid_current() AS transaction")
        deadline = time.monotonic() + WAIT_SECONDS
        while self.read_server().oldest_transaction <= mark["transaction"]:
            if time.monotonic() > deadline:
                return Checkpoint(mark["position"], mark["transaction"])
            time.sleep(0.2)
        return Checkpoint(mark["position"], None)

    def _select(self, query: str) -> list[dict[str, Any]]:
        with self._connection.translate_errors():
            rows = self._connection.read(self._spark, f"SELECT row_to_json(q)::text AS row FROM ({query}) q").collect()
        return [json.loads(row[0]) for row in rows]


def _list_tables(tables: Sequence[LoggedTable]) -> str:
    # Without ONLY, PostgreSQL would add the tables that inherit from them, which may have no replica identity.
    return ", ".join(f"ONLY {table.name}" for table in tables)
