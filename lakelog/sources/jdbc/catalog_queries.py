"""The queries that describe a database's tables. No I/O.

Each function takes the name of one table or view, or None for all tables, and returns `CatalogQueries`.
"""

from __future__ import annotations

from typing import NamedTuple


class CatalogQueries(NamedTuple):
    """The queries for `ColumnRow` and `KeyRow`. Their columns are in the order of those fields."""

    columns: str
    keys: str


class ColumnRow(NamedTuple):
    """One column, with the facts about its table. `SourceTable` and `SourceColumn` explain them."""

    schema: str
    table: str
    position: int
    name: str
    declared: str
    comment: str | None
    is_readable: int
    is_default: int
    has_row_security: int
    has_children: int
    identity: str | None
    storage: str | None
    base: str | None


class KeyRow(NamedTuple):
    """One part of a unique index. ``column`` is None if the part is an expression or can be NULL."""

    schema: str
    table: str
    index_name: str
    is_primary: int
    position: int
    column: str | None


def build_postgresql_queries(table: str | None) -> CatalogQueries:
    """Leave out the tables of extensions, and partitions and TimescaleDB's chunks, which their parent includes."""
    chosen = (
        "c.relkind IN ('r', 'p') AND NOT c.relispartition AND n.nspname !~ '^_timescaledb_' AND NOT EXISTS (SELECT"
        " FROM pg_depend d WHERE d.classid = 'pg_class'::regclass AND d.objid = c.oid AND d.deptype = 'e')"
    )
    if table is not None:
        name = f"lower(convert_from(decode('{table.encode().hex()}', 'hex'), 'UTF8'))"
        chosen = (
            "c.relkind IN ('r', 'p', 'v', 'm', 'f')"
            f' AND {name} IN (lower(c.relname::text COLLATE "default"),'
            " lower(n.nspname::text COLLATE \"default\" || '.' || c.relname::text))"
        )
    chosen += " AND n.nspname !~ '^pg_' AND n.nspname != 'information_schema'"
    columns = f"""
        SELECT n.nspname::text AS c0, c.relname::text AS c1, a.attnum::int AS c2, a.attname::text AS c3,
            CASE WHEN t.typtype = 'e' THEN 'enum' WHEN t.typtype = 'd' THEN format_type(t.typbasetype, t.typtypmod)
                ELSE format_type(a.atttypid, a.atttypmod) END || CASE WHEN a.attndims > 1 THEN '[]' ELSE '' END AS c4,
            col_description(c.oid, a.attnum) AS c5,
            (has_schema_privilege(n.oid, 'USAGE') AND has_column_privilege(c.oid, a.attnum, 'SELECT'))::int AS c6,
            (n.nspname = 'public')::int AS c7, row_security_active(c.oid)::int AS c8,
            (c.relkind = 'r' AND c.relhassubclass AND EXISTS (
                SELECT FROM pg_inherits i JOIN pg_class child ON child.oid = i.inhrelid
                WHERE i.inhparent = c.oid AND child.relnamespace::regnamespace::text !~ '^_timescaledb_'))::int AS c9,
            c.oid::text AS c10, c.relfilenode::text AS c11,
            CASE WHEN declared.typtype = 'd' OR declared.typcategory = 'A' THEN (
                WITH RECURSIVE chain(oid) AS (
                    SELECT typbasetype FROM pg_type WHERE oid IN (declared.oid, declared.typelem) AND typtype = 'd'
                    UNION ALL SELECT typbasetype FROM chain JOIN pg_type USING (oid) WHERE typtype = 'd')
                SELECT typname::text FROM chain JOIN pg_type USING (oid) WHERE typtype != 'd') END AS c12
        FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
        JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
        JOIN pg_type t ON t.oid = a.atttypid
        JOIN pg_type declared ON declared.oid = CASE WHEN t.typtype = 'd' THEN t.typbasetype ELSE t.oid END
        WHERE {chosen}"""
    keys = f"""
        SELECT n.nspname::text AS c0, c.relname::text AS c1, i.indexrelid::regclass::text AS c2,
            i.indisprimary::int AS c3, part.place::int AS c4, CASE WHEN a.attnotnull THEN a.attname::text END AS c5
        FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
        JOIN pg_index i ON i.indrelid = c.oid AND i.indisunique AND i.indisvalid AND i.indpred IS NULL
        CROSS JOIN unnest(i.indkey::int2[]) WITH ORDINALITY AS part(attnum, place)
        LEFT JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = part.attnum
        WHERE part.place <= i.indnkeyatts AND {chosen}"""
    return CatalogQueries(columns, keys)


def build_mysql_queries(table: str | None) -> CatalogQueries:
    """Join by binary names, because the catalog's collation may ignore case where the server does not."""
    chosen = (
        "coalesce(c.table_schema = database(),"
        " c.table_schema NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema'))"
    )
    is_table = "t.table_type IN ('BASE TABLE', 'SYSTEM VERSIONED')"
    if table is not None:
        names = ("c.table_name", "concat(c.table_schema, '.', c.table_name)")
        converted = ", ".join(f"CONVERT({name} USING utf8mb4)" for name in names)
        chosen = f"CONVERT(X'{table.encode().hex()}' USING utf8mb4) IN ({converted})"
        is_table = "true"
    columns = f"""
        SELECT CAST(c.table_schema AS CHAR) AS c0, CAST(c.table_name AS CHAR) AS c1,
            CAST(c.ordinal_position AS SIGNED) AS c2, CAST(c.column_name AS CHAR) AS c3,
            CAST(c.column_type AS CHAR) AS c4, CAST(c.column_comment AS CHAR) AS c5,
            CAST(find_in_set('select', c.privileges) > 0 AS SIGNED) AS c6,
            CAST(c.table_schema <=> database() AS SIGNED) AS c7, 0 AS c8, 0 AS c9, '' AS c10, '' AS c11,
            '' AS c12
        FROM information_schema.columns c JOIN information_schema.tables t
            ON CAST(t.table_schema AS BINARY) = CAST(c.table_schema AS BINARY)
            AND CAST(t.table_name AS BINARY) = CAST(c.table_name AS BINARY)
        WHERE {chosen} AND {is_table}"""
    keys = f"""
        SELECT CAST(c.table_schema AS CHAR) AS c0, CAST(c.table_name AS CHAR) AS c1, CAST(c.index_name AS CHAR) AS c2,
            CAST(c.index_name = 'PRIMARY' AS SIGNED) AS c3, CAST(c.seq_in_index AS SIGNED) AS c4,
            if(c.nullable = 'YES', NULL, CAST(c.column_name AS CHAR)) AS c5
        FROM information_schema.statistics c WHERE c.non_unique = 0 AND {chosen}"""
    return CatalogQueries(columns, keys)
