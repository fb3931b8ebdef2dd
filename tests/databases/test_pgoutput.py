"""The decoder of PostgreSQL's log, on the messages of a real server."""

import json

import pytest

from lakelog.ingest.messages.pgoutput import Decoder, Layout, is_decodable
from lakelog.sources.jdbc.dialects import PostgreSQL as Dialect
from lakelog.sources.jdbc.dialects import fill
from tests.databases.servers import PostgreSQL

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


@pytest.fixture(scope="module")
def server():
    with PostgreSQL() as running:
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
        ("reload", None, None),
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
