"""A logical replication slot of PostgreSQL and the publication of the same name, over an ordinary JDBC connection."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.errors import NOTHING_WRITTEN, Conflict, InvalidConfig
from lakelog.sources.jdbc import catalog
from lakelog.sources.jdbc.catalog_queries import build_postgresql_queries
from lakelog.sources.jdbc.connection import JdbcConnection

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

MIN_SERVER_VERSION = 130000
# From this version on, a table with REPLICA IDENTITY FULL rejects updates while it has an unpublished generated column.
GENERATED_COLUMNS_VERSION = 180000
PUBLISH_GENERATED = "publish_generated_columns = stored"
# A message can be as large as a row, so few are fetched at once.
FETCH_MESSAGES = 250
# How long a full read waits for the transactions that began before it, and a change of the publication for a lock.
WAIT_SECONDS = 10.0
# The server would fail the whole read for one byte that it cannot convert, so the decoder converts these encodings.
UNCONVERTED = "WIN|LATIN"
# The server collects the messages before it sends any, in a temporary file once they exceed work_mem.
PREPARE_PEEK = f"""
    SELECT set_config('work_mem', '64MB', false) WHERE pg_size_bytes(current_setting('work_mem')) < 64 << 20;
    SELECT set_config('client_encoding', 'SQL_ASCII', false)
    WHERE current_setting('server_encoding') ~ '^({UNCONVERTED}|SQL_ASCII)'"""
# The end of the log is noted before the catalog is read, so that no change up to it has a newer layout.
NOTE_END = "SELECT set_config('lakelog.end', pg_current_wal_flush_lsn()::text, false) WHERE NOT pg_is_in_recovery()"
SERVER_QUERY = """
    SELECT current_setting('server_version_num')::int AS version, current_setting('wal_level') AS wal_level,
        pg_is_in_recovery() AS is_standby, current_user::text AS user,
        (SELECT rolsuper OR rolreplication OR EXISTS (
            SELECT FROM pg_roles managed WHERE managed.rolname = 'rds_replication'
                AND pg_has_role(managed.oid, 'member'))
            FROM pg_roles WHERE rolname = current_user) AS may_replicate,
        has_database_privilege(current_database(), 'CREATE') AS may_create,
        (SELECT count(*) FROM pg_replication_slots) < current_setting('max_replication_slots')::int AS has_room,
        CASE WHEN NOT pg_is_in_recovery() THEN coalesce(
            nullif(current_setting('lakelog.end', true), '')::pg_lsn, pg_current_wal_flush_lsn()) - '0/0' END AS end,
        pg_postmaster_start_time() AS started, current_setting('server_encoding') AS encoding,
        txid_snapshot_xmin(txid_current_snapshot()) AS oldest_transaction,
        s.slot_name IS NOT NULL AS has_slot,
        s.plugin = 'pgoutput' AND s.database = current_database() AS is_slot_usable,
        s.confirmed_flush_lsn - '0/0' AS confirmed, s.restart_lsn - '0/0' AS retained_from,
        s.restart_lsn IS NULL OR to_jsonb(s) ->> 'wal_status' = 'lost'
            OR to_jsonb(s) ->> 'invalidation_reason' IS NOT NULL AS is_lost,
        p.oid::bigint AS publication, pg_has_role(p.pubowner, 'usage') AS owns_publication,
        p.pubinsert AND p.pubupdate AND p.pubdelete AS publishes_all,
        (to_jsonb(p) ->> 'pubviaroot')::boolean AS publishes_roots,
        to_jsonb(p) ->> 'pubgencols' IS DISTINCT FROM 'n' AS publishes_generated
    FROM (SELECT) one LEFT JOIN pg_replication_slots s ON s.slot_name = '{name}'
    LEFT JOIN pg_publication p ON p.pubname = '{name}'"""
# It must not wait for a lock on any table, as pg_partition_tree and pg_publication_tables would. The xmin of a catalog
# row changes with each statement that alters it, even if a later one undoes that. That of pg_class is left out, because
# each GRANT changes it. The table's row type shows a move to another schema, and the log shows its replica identity.
TABLES_QUERY = """
    WITH locked AS (SELECT relation FROM pg_locks WHERE mode = 'AccessExclusiveLock' AND relation IS NOT NULL)
    SELECT c.oid::bigint AS oid, quote_ident(n.nspname) || '.' || quote_ident(c.relname) AS name,
        pg_has_role(c.relowner, 'usage') AS is_owned, c.relkind = 'p' AS is_partitioned,
        c.relreplident = 'f' OR coalesce(leaves.log_whole_rows, false) AS logs_whole_rows,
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
        (greatest(c.reltuples, 0) * (c.relkind = 'r')::int + coalesce(leaves.estimated_rows, 0))::bigint
            AS estimated_rows,
        c.oid IN (TABLE locked) OR coalesce(leaves.is_locked, false) AS is_locked,
        CASE WHEN member.id IS NOT NULL THEN md5(concat_ws(' ', c.relfilenode, p.xmin, member.id, (
            WITH RECURSIVE used(type, version) AS (
                SELECT oid, xmin::text FROM pg_type WHERE oid = c.reltype UNION SELECT part.* FROM used,
                    LATERAL (SELECT * FROM pg_type WHERE oid = used.type OFFSET 0) t, LATERAL (
                    SELECT t.typelem, '' UNION ALL SELECT t.typbasetype, ''
                    UNION ALL SELECT atttypid, concat(t.oid, '.', attnum, ':', xmin) FROM pg_attribute
                        WHERE attrelid = t.typrelid AND attnum > 0
                    UNION ALL SELECT 0, concat(oid, ':', xmin) FROM pg_enum WHERE t.typtype = 'e' AND enumtypid = t.oid
                    UNION ALL SELECT rngsubtype, '' FROM pg_range r WHERE t.typtype IN ('r', 'm')
                        AND t.oid::text IN (r.rngtypid::text, to_jsonb(r) ->> 'rngmultitypid')) part)
            SELECT string_agg(version, ' ' ORDER BY version) FROM used))) END AS fingerprint,
        coalesce(leaves.versions, json_build_object()) AS partitions,
        coalesce(leaves.empty, ARRAY[]::text[]) AS empty,
        member.id IS NOT NULL AS is_published, listed.oid IS NOT NULL AS is_listed,
        coalesce(to_jsonb(listed) ->> 'prqual', to_jsonb(listed) ->> 'prattrs') IS NOT NULL AS is_filtered
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    LEFT JOIN pg_publication p ON p.pubname = '{name}'
    LEFT JOIN pg_publication_rel listed ON listed.prpubid = p.oid AND listed.prrelid = c.oid
    LEFT JOIN (
        SELECT of_publication.refobjid AS publication, of_schema.refobjid AS schema, objid
        FROM pg_depend of_publication JOIN pg_depend of_schema USING (classid, objid)
        WHERE classid = to_regclass('pg_catalog.pg_publication_namespace')
            AND of_publication.refclassid = 'pg_publication'::regclass
            AND of_schema.refclassid = 'pg_namespace'::regclass
    ) whole_schema ON whole_schema.publication = p.oid AND whole_schema.schema = n.oid
    CROSS JOIN LATERAL (SELECT CASE WHEN pg_relation_is_publishable(c.oid)
        THEN coalesce(listed.oid, whole_schema.objid, CASE WHEN p.puballtables THEN p.oid END) END AS id) member
    CROSS JOIN LATERAL (
        WITH RECURSIVE tree(oid, attached) AS (
            SELECT inhrelid, xmin::text FROM pg_inherits WHERE inhparent = c.oid AND c.relkind = 'p'
            UNION ALL SELECT inhrelid, concat(attached, ':', i.xmin)
            FROM tree JOIN pg_inherits i ON inhparent = tree.oid)
        SELECT bool_and(leaf.relkind = 'r' AND leaf.relpersistence = 'p') AS is_logged,
            bool_and(leaf.relreplident = 'd' OR leaf.relreplident = 'f' AND NOT EXISTS (
                SELECT FROM pg_attribute WHERE attrelid = leaf.oid AND attgenerated != '')) AS have_identity,
            bool_or(leaf.relreplident = 'f') AS log_whole_rows,
            sum(greatest(leaf.reltuples, 0)) AS estimated_rows, bool_or(leaf.oid IN (TABLE locked)) AS is_locked,
            json_object_agg(leaf.oid, concat(attached, ':', leaf.relfilenode)) AS versions,
            array_agg(leaf.oid::text) FILTER (WHERE CASE WHEN member.id IS NOT NULL AND leaf.relfilenode = leaf.oid
                AND leaf.oid NOT IN (TABLE locked)
                THEN pg_relation_size(leaf.oid) = 0 END) AS empty
        FROM tree JOIN pg_class leaf USING (oid) WHERE leaf.relkind != 'p') leaves
    WHERE c.relkind IN ('r', 'p') AND NOT c.relispartition
        AND n.nspname !~ '^pg_' AND n.nspname != 'information_schema'"""
OPEN_TRANSACTION_QUERY = """
    SELECT * FROM (
        SELECT format('of process %s (user %s, database %s)', pid, usename, datname) AS name, age(backend_xid) AS age
        FROM pg_stat_activity WHERE backend_xid IS NOT NULL
        UNION ALL SELECT format('prepared as %L (database %s)', gid, database), age(transaction) FROM pg_prepared_xacts
    ) open ORDER BY age DESC LIMIT 1"""


class Server(NamedTuple):
    """The server, the slot and the publication at one moment. Positions are byte offsets in the write-ahead log.

    Attributes:
        has_room: Whether the server allows another slot.
        end: The end of the log.
        started: When the server was started.
        oldest_transaction: Every transaction with a lower id has ended.
        confirmed: The slot has the transactions that commit from here on.
        retained_from: The slot keeps the server from removing the log from here on.
        publication: Its object id, or None if it does not exist.
        publishes_generated: False if the server could publish stored generated columns, and the publication does not.
    """

    version: int
    wal_level: str
    is_standby: bool
    user: str
    may_replicate: bool
    may_create: bool
    has_room: bool
    end: int
    started: str
    encoding: str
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
    publishes_generated: bool

    @property
    def codec(self) -> str:
        """Python's name for the encoding of the slot's messages."""
        return self.encoding.replace("WIN", "cp") if re.match(UNCONVERTED, self.encoding) else "utf-8"


class LoggedTable(NamedTuple):
    """What the log would say about a table.

    Attributes:
        name: Its qualified name, as SQL.
        identity: The columns of the index that identifies its updated and deleted rows, if it has one.
        fingerprint: If it is published, a digest of all in the catalog that decides what its rows look like and which
            changes are sent: its storage, its columns, their types to any depth, and the publication.
        partitions: The same for each partition, by its object id.
        empty: The partitions that have never had a row.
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
    estimated_rows: int
    is_locked: bool
    fingerprint: str | None
    partitions: Mapping[str, str]
    empty: Sequence[str]
    is_published: bool
    is_listed: bool
    is_filtered: bool

    def is_defined_like(self, other: LoggedTable) -> bool:
        """Return whether the catalog has had no change that matters between two descriptions of the table."""
        return (self.fingerprint, self.partitions) == (other.fingerprint, other.partitions)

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


class Catalog(NamedTuple):
    """The server and its tables at one moment. ``logged`` has the tables by their object ids."""

    server: Server
    logged: dict[int, LoggedTable]
    tables: list[catalog.SourceTable]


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
        self._spark = spark
        self._connection = connection
        self.name = name

    def read_server(self, after: str = "") -> Server:
        """Describe the server, the slot and the publication, after running some statements."""
        return Server(**self._select(SERVER_QUERY.format(name=self.name), after)[0])

    def read_catalog(self, after: str = "") -> Catalog:
        """Run a statement that changes the publication, and describe the server and all tables, in one Spark job."""
        queries = [query.format(name=self.name) for query in (SERVER_QUERY, TABLES_QUERY)]
        setup = f"SET lock_timeout = '{WAIT_SECONDS}s'; {after} {NOTE_END}" if after else NOTE_END
        (server,), logged, columns, keys = self._select_all([*queries, *build_postgresql_queries(None)], setup)
        return Catalog(
            Server(**server),
            {row["oid"]: LoggedTable(**row) for row in logged},
            catalog.build_tables(self._connection.dialect, map(dict.values, columns), map(dict.values, keys)),
        )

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
                f"{self._connection}: the slot {self.name} cannot be used.",
                effect=NOTHING_WRITTEN,
                fix=" ".join(found),
                setting="slot",
            )

    def format_creation(self, server: Server, tables: Sequence[LoggedTable]) -> str:
        """Return the statement that creates the publication."""
        listed = f" FOR TABLE {_list_tables(tables)}" if tables else ""
        generated = f", {PUBLISH_GENERATED}" if server.version >= GENERATED_COLUMNS_VERSION else ""
        return f'CREATE PUBLICATION "{self.name}"{listed} WITH (publish_via_partition_root = true{generated});'

    def format_change(self, action: str, tables: Sequence[LoggedTable]) -> str:
        """Return the statement that would ``ADD`` tables to the publication, or ``DROP`` them."""
        return f'ALTER PUBLICATION "{self.name}" {action} TABLE {_list_tables(tables)};'

    def format_removal(self) -> str:
        """Return the statements that free the server of the slot."""
        return f"SELECT pg_drop_replication_slot('{self.name}'); DROP PUBLICATION \"{self.name}\";"

    def create(self, *, replacing: bool) -> None:
        """Create the slot, which waits for the open transactions to end."""
        if replacing:
            self._select(f"SELECT pg_drop_replication_slot('{self.name}')::text")
        try:
            self._select(f"SELECT slot_name FROM pg_create_logical_replication_slot('{self.name}', 'pgoutput')")
        except Conflict as error:
            oldest = self._select(OPEN_TRANSACTION_QUERY) if "timeout" in str(error) else []
            if not oldest:
                raise
            raise Conflict(
                f"{self._connection}: the slot {self.name} cannot be created until all open transactions on the server"
                f" have ended, and the wait timed out. The oldest is the transaction {oldest[0]['name']}.",
                effect=NOTHING_WRITTEN,
                fix="End it, or retry later.",
                name=error.name,
            ) from None

    def peek(self, end: int, limit: int) -> DataFrame:
        """Return the messages up to a position, lazily. They end with the transaction in which the limit is reached."""
        options = f"'proto_version', '1', 'publication_names', '{self.name}'"
        changes = f"pg_logical_slot_peek_binary_changes('{self.name}', '{format_position(end)}', {limit}, {options})"
        connection = self._connection.with_setup(PREPARE_PEEK, allowEncodingChanges="true")
        return connection.read(self._spark, f"SELECT data FROM {changes}", fetch_rows=FETCH_MESSAGES)

    def advance(self, position: int) -> Server:
        """Give up the transactions that committed before a position, and describe the server afterwards."""
        move = f"SELECT pg_replication_slot_advance('{self.name}', '{format_position(position)}')"
        # The first call frees the log only up to about the previous position.
        return self.read_server(after=f"{move}; {move}")

    def take_checkpoint(self) -> Checkpoint:
        """Note the end of the log, and wait briefly until the transactions that are open at that moment have ended."""
        (mark,) = self._select("SELECT pg_current_wal_flush_lsn() - '0/0' AS position, txid_current() AS transaction")
        deadline = time.monotonic() + WAIT_SECONDS
        while self.read_server().oldest_transaction <= mark["transaction"]:
            if time.monotonic() > deadline:
                return Checkpoint(mark["position"], mark["transaction"])
            time.sleep(0.2)
        return Checkpoint(mark["position"], None)

    def _select(self, query: str, setup: str = "") -> list[dict[str, Any]]:
        return self._select_all([query], setup)[0]

    def _select_all(self, queries: Sequence[str], setup: str) -> list[list[dict[str, Any]]]:
        """Return the rows of each query. Spark only runs queries, so other statements go in as the session's setup."""
        # Without a fetch size, the connection commits the setup.
        connection = self._connection.with_setup(setup, fetchsize="0")
        parts = (f"SELECT {index} AS part, row_to_json(q)::text FROM ({sql}) q" for index, sql in enumerate(queries))
        with connection.translate_errors():
            rows = connection.read(self._spark, " UNION ALL ".join(parts)).collect()
        return [[json.loads(text) for part, text in rows if part == index] for index in range(len(queries))]


def _list_tables(tables: Sequence[LoggedTable]) -> str:
    # Without ONLY, PostgreSQL would add the tables that inherit from them, which may have no replica identity.
    return ", ".join(f"ONLY {table.name}" for table in tables)
