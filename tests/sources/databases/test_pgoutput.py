"""The decoder of PostgreSQL's log, on the messages of a real server."""

import json
import random

import pytest

from lakelog.ingest.messages.pgoutput import Decoder, Layout, is_decodable
from lakelog.sources.jdbc import catalog
from lakelog.sources.jdbc.catalog_queries import build_postgresql_queries
from lakelog.sources.jdbc.dialects import PostgreSQL as Dialect
from lakelog.sources.jdbc.dialects import fill
from tests.sources.databases.servers import POSTGRESQL_VERSIONS

pytestmark = pytest.mark.integration

LARGE = "(SELECT string_agg(md5(i::text), '') FROM generate_series(1, 500) i)"
VALUES = {
    "boolean[]": "'{t,f,NULL}'",
    "character(3)[]": "'{a,\"b c\"}'",
    "text[]": "ARRAY['a,\"b', NULL, 'NULL', '', E'{\\\\\\n\\001}', 'ü 😀']",
    "integer[]": "'[0:1]={1,2}'",
    "bigint[]": "'{{1,2},{3,4}}'",
    "inet[]": "'{10.0.0.1,10.0.0.0/8,::1}'",
    "bytea[]": "ARRAY['\\x00ff'::bytea]",
    "timestamp with time zone[]": "'{2020-01-01 00:00+02,infinity}'",
    "jsonb[]": "ARRAY['{\"a\": [1]}'::jsonb]",
    "uuid[]": "'{}'",
    "inet": "'10.0.0.1'",
    "bpchar": "'padded  '",
    "character(4)": "'ab'",
    "numeric": "1 / 3.0",
    "interval": "'1 year 2 days'",
    "date": "'0044-03-15 BC'",
}

SIMPLE_VALUES = {
    "boolean": "true",
    "mood": "'so so'",
    "text": "'a,\"(b) '",
    "bytea": "'\\x00'",
    "int4range": "'[1,3)'",
    "box": "'(1,1),(0,0)'",
    "money": "1.5",
    "xml": """'<?xml version="1.0" encoding="UTF-8"?><a/>'""",
}


@pytest.fixture(scope="module", params=POSTGRESQL_VERSIONS)
def server(request):
    with request.param() as running:
        running.execute(
            "CREATE PUBLICATION p FOR ALL TABLES; SELECT pg_create_logical_replication_slot('s', 'pgoutput')"
        )
        yield running


def decode(server, table, layout):
    """Take the slot's messages, and return the operation, the texts and the unchanged columns of each change."""
    changes = "pg_logical_slot_get_binary_changes('s', NULL, NULL, 'proto_version', '1', 'publication_names', 'p')"
    decoder = Decoder({int(server.execute(f"SELECT '{table}'::regclass::oid")): layout})
    messages = server.execute(f"SELECT encode(data, 'hex') FROM {changes}").split()
    return [change[2:] for message in messages for change in decoder.decode(bytes.fromhex(message))]


def test_texts_are_those_of_a_query(server):
    names = [f"c{index}" for index in range(len(VALUES))]
    columns = ", ".join(f"{name} {declared}" for name, declared in zip(names, VALUES, strict=True))
    server.execute(f"CREATE TABLE kinds ({columns}); INSERT INTO kinds VALUES ({', '.join(VALUES.values())})")
    selected = [
        fill(Dialect().choose_type(declared).select, name) for name, declared in zip(names, VALUES, strict=True)
    ]
    expected = json.loads(server.execute(f"SELECT json_build_array({', '.join(selected)}) FROM kinds"))
    assert decode(server, "kinds", Layout(names, list(VALUES), [])) == [("insert", expected, None)]


def generate_type(choose, name, statements):
    """Nest domains, arrays and composite types around a simple type. Return the result's name and a value."""
    declared, value = choose.choice([*VALUES.items(), *SIMPLE_VALUES.items()])
    value = f"({value})::{declared}"
    for depth in range(choose.randint(1, 4)):
        outer, kind = f"{name}_{depth}", choose.choice(["domain", "domain", "array", "composite"])
        if kind == "array" and not declared.endswith("[]"):
            outer, value = f"{declared}[]", f"ARRAY[{value}, NULL]"
        elif kind == "composite":
            statements.append(f"CREATE TYPE {outer} AS (a {declared}, b bool);")
            value = f"ROW({value}, true)"
        else:
            statements.append(f"CREATE DOMAIN {outer} AS {declared};")
        declared, value = outer, f"({value})::{outer}"
    return declared, value


def test_nested_types_have_the_texts_of_a_query(server):
    choose, statements = random.Random(0), ["CREATE TYPE mood AS ENUM ('so so');"]
    types, values = zip(*(generate_type(choose, f"t{index}", statements) for index in range(600)), strict=True)
    decoded = 0
    server.execute("".join(statements))
    for start in range(0, len(types), 60):
        table, part = f"nested{start}", slice(start, start + 60)
        listed = ", ".join(f"c{index} {declared}" for index, declared in enumerate(types[part]))
        server.execute(f"CREATE TABLE {table} ({listed}); INSERT INTO {table} VALUES ({', '.join(values[part])})")
        rows = json.loads(server.execute(f"SELECT json_agg(q) FROM ({build_postgresql_queries(table).columns}) q"))
        (described,) = catalog.build_tables(Dialect(), map(dict.values, rows), [])
        columns = [column for column in described.columns if is_decodable(column.declared, column.base)]
        # The driver reads booleans as such, and other values in the spelling of their output function.
        selected = [
            f"{column.name}::text"
            if column.declared == "boolean"
            else f"concat({fill(column.type.select, column.name)})"
            for column in columns
        ]
        expected = json.loads(server.execute(f"SELECT json_build_array({', '.join(selected)}) FROM {table}"))
        bases = {column.name: column.base for column in columns}
        ((_, texts, _),) = decode(server, table, Layout([*bases], [item.declared for item in columns], [], (), bases))
        assert [
            (column, text) for column, text, right in zip(columns, texts, expected, strict=True) if text != right
        ] == []
        decoded += len(columns)
    assert decoded > 500


def test_xml_is_left_to_queries(server):
    document = """'<?xml version="1.0" encoding="UTF-8"?><a/>'"""
    server.execute(f"CREATE TABLE pages (body xml); INSERT INTO pages VALUES ({document})")
    ((_, texts, _),) = decode(server, "pages", Layout(["body"], ["xml"], []))
    assert texts != server.execute("SELECT body::text FROM pages").splitlines()
    assert not is_decodable("xml")


def test_changes(server):
    layout = Layout(["id", "n", "body"], ["integer", "boolean", "text"], [0])
    server.execute(
        f"""CREATE TABLE docs (secret text, id int PRIMARY KEY, n bool, body text); CREATE TABLE other (id int);
        INSERT INTO docs VALUES ('s', 1, true, {LARGE}), ('s', 2, NULL, 'small')"""
    )
    assert [operation for operation, _, _ in decode(server, "docs", layout)] == ["insert", "insert"]
    server.execute(
        """UPDATE docs SET n = false WHERE id = 1; UPDATE docs SET id = 3 WHERE id = 2; INSERT INTO other VALUES (1);
        DELETE FROM docs WHERE id = 3; UPDATE docs SET id = 4; TRUNCATE other, docs"""
    )
    assert decode(server, "docs", layout) == [
        ("update", ["1", "false", None], [2]),
        ("delete", ["2", None, None], None),
        ("update", ["3", None, "small"], None),
        ("delete", ["3", None, None], None),
        ("reload", ["4", None, None], None),
        ("reload", None, None),
    ]


def test_whole_old_row_supplies_unchanged_values(server):
    server.execute(
        f"""CREATE TABLE notes (id int, body text); ALTER TABLE notes REPLICA IDENTITY FULL;
        INSERT INTO notes VALUES (1, {LARGE}); UPDATE notes SET id = 2"""
    )
    inserted, deleted, updated = decode(server, "notes", Layout(["id", "body"], ["integer", "text"], [0]))
    assert deleted == ("delete", ["1", None], None)
    assert updated == ("update", ["2", inserted[1][1]], None)
