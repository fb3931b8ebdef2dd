"""A whole PostgreSQL database through Debezium and Kafka, and what `compare` finds that they do not send."""

import subprocess

import pytest

from tests.docs.pages import parse_blocks, read_page
from tests.sources.databases import schemas
from tests.sources.databases.replicas import assert_equal, run, run_json
from tests.sources.databases.servers import USER
from tests.sources.databases.workloads import keep_busy
from tests.sources.kafka import topics
from tests.sources.kafka.broker import running
from tests.sources.kafka.servers import Connect

pytestmark = pytest.mark.soak

# Debezium drops or respells some values of these tables, which no reader of its messages can undo.
RESPELLED = {
    "numbers": "id int PRIMARY KEY, a numeric(38, 10), c numeric, e real, f float8",
    "times": "id int PRIMARY KEY, a date, b timestamp, c timestamptz, d time",
    "bytes": "id bytea PRIMARY KEY, a bytea, c bool",
    "others": "id int PRIMARY KEY, a inet, c int4range, e char(4)",
    "arrays": "id int PRIMARY KEY, a int[], b text[], c numeric(5, 2)[], f bool[]",
}
ROWS = {
    "numbers": "(1, 9999999999999999999999999999.9999999999, 1.5, 0.1, 0.1 + 1e-16)",
    "times": "(1, '1600-10-10', '2021-03-14 02:30:00.000001', '1983-01-01 00:00+05:30', '01:02:03.5')",
    "bytes": "('\\x00', '', true), ('\\xff', NULL, NULL)",
    "others": "(1, '10.0.0.1', '[1,3)', 'ab')",
    "arrays": "(1, '{1,NULL}', ARRAY['a,\"b', NULL], '{1.25}', '{t,f}')",
}
TABLES = [
    (name, topic, RESPELLED.get(name, columns), ROWS.get(name, rows), renamed)
    for name, topic, columns, rows, renamed in schemas.POSTGRESQL
    if rows and "DROP TABLE" not in name
]
PGBENCH = [(name, name, "", "", {}) for name in ("pgbench_accounts", "pgbench_branches", "pgbench_tellers")]


def test_published_tables_equal_postgresql(postgres, cli, here):
    postgres.execute(schemas.POSTGRESQL_SETUP)
    schemas.create(postgres, TABLES)
    pgbench = [postgres.programs / "pgbench", "-h127.0.0.1", f"-p{postgres.port}", "-Ucdc"]
    subprocess.run([*pgbench, "-iq", "postgres"], check=True, capture_output=True)
    postgres.execute("DELETE FROM pgbench_accounts WHERE aid > 5000")
    blocks = parse_blocks(read_page("docs/guides/databases.md") + read_page("docs/guides/cdc.md"))
    (properties,) = [block.text for block in blocks if block.language == "properties"]
    toml = next(block.text for block in blocks if block.language == "toml" and "bootstrap_servers" in block.text)
    connector = dict(line.split("=", 1) for line in properties.splitlines()) | postgres.connector_settings
    del connector["table.include.list"]
    # As by default, a TRUNCATE is not sent.
    connector["skipped.operations"] = "t"

    with running(here / "kafka") as broker:
        toml = toml.replace("broker:9092", broker.address).replace("jdbc:postgresql://db:5432/shop", postgres.url)
        (here / "lakelog.toml").write_text(f'root = "./lake"\n{toml}'.replace("reader", USER))
        topics.create(broker, "shop.public.busy", 2)

        def wait_for(key):
            postgres.execute(f"INSERT INTO busy (id, n) VALUES ({key}, 0)")
            mark = f'"id":{key}'.encode()
            connect.wait_until(
                lambda: any(mark in item[0] for item in topics.held(broker, "shop.public.busy", 2).values())
            )

        with Connect(here / "connect", broker, [connector]) as connect:
            connect.wait_until(lambda: topics.held(broker, "shop.public.busy", 2))
            wait_for(-10)
            with keep_busy(postgres), postgres.commit_late("INSERT INTO busy VALUES (-1, 0, '2020-01-01')"):
                subprocess.run([*pgbench, "-c2", "-t100", "-n", "postgres"], check=True, capture_output=True)
                first = run(cli, "run --all")
                assert "pgbench_history is not replicated" in first.err, first.err
                in_flight = run_json(cli, "compare busy --settle 3")
                assert in_flight["in_flight"] > 0

            postgres.execute(
                "ALTER TABLE uuids ADD added int; UPDATE uuids SET added = 7; DELETE FROM links WHERE a = 3;"
                " CREATE TABLE later (id int PRIMARY KEY, n int); INSERT INTO later VALUES (1, 1);"
                " TRUNCATE by_text; INSERT INTO by_text VALUES ('new', 1); ALTER TABLE audit_log ADD n int DEFAULT 5;"
            )
            wait_for(-20)
            run(cli, "run --all")
            found = run_json(cli, "compare --all --settle 1", 3)
            differing = {
                item["topic"]: (item["extra"], item["different"]) for item in found["compared"] if item["examples"]
            }
            assert differing == {"by_text": (4, 0), "audit_log_table": (0, 3)}, found
            for topic in differing:
                run(cli, f"compare {topic} --repair --confirm --settle 1")

            # Later changes win over the repair.
            postgres.execute("INSERT INTO by_text VALUES ('a', 9); UPDATE audit_log SET n = 6 WHERE id = 1")
            wait_for(-30)
            run(cli, "run --all")
    for name, topic, _, _, renamed in [*TABLES, *PGBENCH, ("later", "later", "", "", {})]:
        assert_equal(postgres, name, topic, renamed)
