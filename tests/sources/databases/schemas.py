"""Schemas with awkward names and types. Each table is (name in SQL, topic, columns, rows, renamed columns)."""

POSTGRESQL_SETUP = """
CREATE SCHEMA sales; CREATE TYPE mood AS ENUM ('sad', 'ok'); CREATE TYPE pair AS (a int, b text);
CREATE DOMAIN price AS numeric(9, 3);
"""
ID = "id int PRIMARY KEY"
POSTGRESQL = [
    (
        '"Order Items"',
        "order_items",
        f'{ID}, "Unit Price (EUR)" price',
        "(1, 19.999)",
        {"unit_price_eur": "Unit Price (EUR)"},
    ),
    ('"select"', "select", '"from" int PRIMARY KEY, "key" text, "value" text, "timestamp" int', "(1, 'k', 'v', 3)", {}),
    (
        '"a""b\'; DROP TABLE x; --?"',
        "a_b_drop_table_x",
        f'{ID}, "it\'s" text, "x""y" int, "a.b" int, "t`k" int',
        "(1, 'x', 1, 2, 3)",
        {"t_k": "t`k"},
    ),
    ('"Größe"', "gro_e", f'{ID}, "höhe" int, "名前" text', "(1, 2, '名前 😀')", {}),
    ("audit_log", "audit_log_table", f"{ID}, line text", "(1, E'a\\nb\\t\\\\'), (2, ''), (3, NULL)", {}),
    ('"2024_sales"', "t_2024_sales", f"{ID}, n smallint", "(1, -32768)", {}),
    ("sales.orders", "sales_orders", f"{ID}, n bigint", "(1, 9223372036854775807)", {}),
    ("links", "links", "b int, a int, PRIMARY KEY (a, b)", "(1, 2), (2, 1), (3, 3)", {}),
    (
        "numbers",
        "numbers",
        f"{ID}, a numeric(38, 10), b numeric(50, 5), c numeric, d numeric, e real, f float8, g numeric(3, -2)",
        "(1, 9999999999999999999999999999.9999999999, 1e44 + 0.00001, 1.5, 1 / 3.0, 0.1, 0.1 + 1e-16, 12300),"
        " (2, -0.0000000001, 0, 1e19, 'NaN', 'NaN', '-Infinity', NULL)",
        {},
    ),
    (
        "times",
        "times",
        f"{ID}, a date, b timestamp, c timestamptz, d time, e timetz, f interval",
        "(1, '1582-10-10', '2021-03-14 02:30:00.000001', '1883-01-01 00:00+05:30', '24:00', '01:02:03+05:30',"
        " '1 year 2 days'), (2, '0001-01-01', '9999-12-31 23:59:59.999999', '2021-11-07 01:30-04', NULL, NULL, NULL)",
        {},
    ),
    ("uuids", "uuids", "id uuid PRIMARY KEY, m mood", "('a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', 'ok')", {}),
    ("documents", "documents", f"{ID}, a json, b jsonb, c xml", """(1, '{"b": 1.10,"a": 2}', 'null', '<a/>')""", {}),
    (
        "arrays",
        "arrays",
        f"{ID}, a int[], b text[], c numeric(5, 2)[], d timestamptz[], e bytea[], f bool[], g uuid[]",
        """(1, '{1,NULL}', ARRAY['a,"b', NULL, 'NULL', '[['], '{1.25}', '{2020-01-01 00:00+02}',"""
        " ARRAY['\\x00ff'::bytea], '{t,f}', '{}'), (2, NULL, NULL, NULL, NULL, NULL, NULL, NULL)",
        {},
    ),
    (
        "bytes",
        "bytes",
        "id bytea PRIMARY KEY, a bytea, b bit(3), c bool",
        "('\\x00', '', '101', true), ('\\xff', NULL, NULL, NULL)",
        {},
    ),
    (
        "others",
        "others",
        f"{ID}, a inet, b pair, c int4range, d point, e char(4), f oid",
        "(1, '10.0.0.1', (1, NULL), '[1,3)', '(1,2)', 'ab', 7)",
        {},
    ),
    ("by_text", "by_text", "code varchar(9) PRIMARY KEY, n int", "('a', 1), ('A', 2), ('a ', 3), ('', 4)", {}),
    (
        "by_time",
        "by_time",
        "at timestamptz, day date, n int, PRIMARY KEY (at, day)",
        "('2020-01-01', '2020-01-01', 1)",
        {},
    ),
    ("empty", "empty", f"{ID}, n int", "", {}),
    ("parted", "parted", f"{ID}, n int) PARTITION BY HASH (id", "", {}),
    ("busy", "busy", f"{ID}, n int, updated_at timestamptz DEFAULT now()", "(0, 0, DEFAULT)", {}),
]
POSTGRESQL_AFTER = """
CREATE TABLE parted_0 PARTITION OF parted FOR VALUES WITH (MODULUS 1, REMAINDER 0); INSERT INTO parted VALUES (1, 1);
CREATE VIEW a_view AS SELECT 1;
"""

MARIADB = [
    (
        "`Order ``Items`",
        "order_items",
        f'{ID}, `Unit Price` decimal(65, 30), `a"b` int',
        "(1, 1e-30, 2)",
        {"unit_price": "Unit Price"},
    ),
    (
        "numbers",
        "numbers",
        "id bigint unsigned PRIMARY KEY, a tinyint(1), b tinyint unsigned, c smallint unsigned, d mediumint unsigned,"
        " e int unsigned, f bigint, g decimal(38, 10), h double",
        "(18446744073709551615, 2, 255, 65535, 16777215, 4294967295, -9223372036854775808, -0.0000000001, 0.1 + 0.2e0)",
        {},
    ),
    (
        "times",
        "times",
        f"{ID}, a date, b datetime(6), c timestamp(6) NULL, d time, e year",
        "(1, '1582-10-10', '2021-03-14 02:30:00.000001', '2021-11-07 05:30:00.5', '-838:59:59', 2155)",
        {},
    ),
    (
        "texts",
        "texts",
        "id uuid PRIMARY KEY, a enum('x', 'y'), b set('p', 'q'), c varbinary(4), d blob, e text",
        "('a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', 'y', 'p,q', X'00FF', X'', '名前 😀')",
        {},
    ),
    ("busy", "busy", f"{ID}, n int, updated_at timestamp(6) NOT NULL DEFAULT now(6)", "(0, 0, DEFAULT)", {}),
]


def create(server, tables):
    for name, _, columns, rows, _ in tables:
        server.execute(f"CREATE TABLE {name} ({columns}); {f'INSERT INTO {name} VALUES {rows};' if rows else ''}")
