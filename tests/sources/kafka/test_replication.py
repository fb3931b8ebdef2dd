"""Follow the guide "Replicate a PostgreSQL table" against real PostgreSQL, Kafka, Debezium and Apicurio Registry."""

import json
import os
import random
import re
from decimal import Decimal

import pytest

from lakelog import Lake
from lakelog.model.changes import POSITION_ORDERING
from tests.docs.pages import parse_blocks, read_page
from tests.sources.databases.servers import PostgreSQL
from tests.sources.kafka import topics
from tests.sources.kafka.broker import running
from tests.sources.kafka.servers import Connect, Registry

pytestmark = pytest.mark.soak

# Each column as text, in PostgreSQL and in Spark.
COMPARED = {
    "id": "id",
    "customer": "customer",
    "total": "total",
    "due": "due",
    "status": "status",
    "(extract(epoch FROM placed_at) * 1000000)::bigint": "unix_micros(placed_at)",
}
ADDED = {"encode(label, 'hex')": "lower(hex(label))"}
VALUE = "customer STRING, total DECIMAL(12,2), due DATE, placed_at TIMESTAMP, status STRING"
CONFIG = """root = "./lake"

[[topics.orders.sources]]
kafka = "shop.public.orders"
bootstrap_servers = "broker:9092"
decode = {key = "debezium", value = "debezium", "replace.null.with.default" = false}
"""
KEYS, CONNECTIONS = 150, 4
# A second table with the same primary key column. Its topic is keyed by the other unique column.
STOCK = """
CREATE TABLE stock (id bigint PRIMARY KEY, code text NOT NULL UNIQUE, units integer DEFAULT 5);
ALTER TABLE stock REPLICA IDENTITY FULL;
ALTER PUBLICATION dbz_publication ADD TABLE stock;
"""
STOCK_COLUMNS = {name: name for name in ("id", "code", "units")}
ROUTER = {
    "table.include.list": "public.orders,public.stock",
    "transforms": "route",
    "transforms.route.type": "org.apache.kafka.connect.transforms.RegexRouter",
    "transforms.route.regex": ".*",
    "transforms.route.replacement": "routed.public.orders",
}


def read_guide(language):
    blocks = parse_blocks(read_page("docs/guides/cdc.md"))
    return [block.text for block in blocks if block.language == language and not block.mark]


def generate_workload(rng, transactions, *, labels=False):
    """Return SQL that upserts, updates, re-keys and deletes random rows, and rolls some transactions back."""

    def generate_statement():
        key, other = rng.randrange(KEYS), rng.randrange(KEYS)
        # The long value is stored out of line, so PostgreSQL leaves it out of updates that do not change it.
        customer = rng.choice(["NULL", "''", "'Zoë \"O''Neil\"'", f"'c{other}'", f"'{rng.randbytes(1500).hex()}'"])
        values = (
            f"{customer}, {Decimal(rng.randint(-(10**9), 10**9)) / 100},"
            f" DATE '1970-01-01' + {rng.randint(-9000, 30000)}, to_timestamp({rng.uniform(0, 2e9):.6f}),"
            f" {rng.choice(['NULL', 'DEFAULT', repr('paid')])}"
        )
        insert = f"INSERT INTO orders VALUES ({key}, {values})"
        upsert = f"{insert} ON CONFLICT (id) DO UPDATE SET (customer, total, due, placed_at, status) = ({values});"
        change = f"label = '\\x{rng.randbytes(3).hex()}'" if labels else "total = total + 0.01"
        units = rng.choice(["NULL", "DEFAULT", other])
        return rng.choice(
            [
                upsert,
                upsert,
                upsert,
                f"UPDATE orders SET {change} WHERE id BETWEEN {key} AND {key + 3};",
                f"DELETE FROM orders WHERE id = {key};",
                f"DELETE FROM orders WHERE id = {key}; {insert};",
                f"DELETE FROM orders WHERE id = {other}; UPDATE orders SET id = {other} WHERE id = {key};",
                f"INSERT INTO stock VALUES ({key}, 'c{other}', {units}) ON CONFLICT DO NOTHING;",
                f"INSERT INTO stock VALUES ({other}, 'c{key}', {units}) ON CONFLICT DO NOTHING;",
                f"DELETE FROM stock WHERE code = 'c{other}'; UPDATE stock SET code = 'c{other}' WHERE id = {key};",
                "SELECT pg_sleep(0.01);",
            ]
        )

    return "\n".join(
        f"BEGIN; {' '.join(generate_statement() for _ in range(rng.randint(1, 5)))}"
        f" {'ROLLBACK' if rng.random() < 0.1 else 'COMMIT'};"
        for _ in range(transactions)
    )


def run_workload(database, rng, transactions, *, labels=False):
    """Run random transactions on several connections, and then an INSERT that has to wait for a DELETE of its key."""
    scripts = [generate_workload(rng, transactions // 2, labels=labels) for _ in range(CONNECTIONS)]
    errors = set(re.findall(r"ERROR: +(\w+ \w+)", database.execute_concurrently(scripts)))
    assert errors <= {"deadlock detected", "duplicate key", "current transaction"}

    def wait_for_lock(condition):
        exists = f"EXISTS (SELECT FROM pg_locks WHERE {condition})"
        return f"DO $$ BEGIN WHILE NOT {exists} LOOP PERFORM pg_sleep(0.01); END LOOP; END $$;"

    key = rng.randrange(10**6, 10**9)
    deleter = (
        f"INSERT INTO orders (id) VALUES ({key}); BEGIN; UPDATE orders SET total = 1 WHERE id = {key};"
        f" SELECT pg_advisory_xact_lock(1); {wait_for_lock('NOT granted')} DELETE FROM orders WHERE id = {key}; COMMIT;"
    )
    is_advisory = "locktype = 'advisory'"
    inserter = f"{wait_for_lock(is_advisory)} INSERT INTO orders (id, customer) VALUES ({key}, 'waited');"
    assert database.execute_concurrently([deleter, inserter]) == ""


def test_latest_tables_equal_postgresql(spark, cli, tmp_path, monkeypatch):
    rng = random.Random(int(os.environ.get("LAKELOG_TEST_SEED", "1")))
    *set_up, run = [line.removeprefix("lakelog ") for line in "".join(read_guide("sh")).splitlines()]
    ordering = " ".join(f"--set {name}={value}" for name, value in POSITION_ORDERING.items())
    create = f"topic create orders --key 'id BIGINT' --value '{VALUE}' {ordering} --set unknown.columns=add"
    create_stock = f"topic create stock --key 'code STRING' --value 'id BIGINT, units INT' {ordering}"

    with PostgreSQL() as database, Registry(tmp_path / "registry") as registry, running(tmp_path / "kafka") as broker:
        # "shop" is as in the guide, "avro" has Avro messages, and "routed" sends two tables to one topic.
        connector = dict(line.split("=", 1) for line in read_guide("properties")[0].splitlines())
        connector |= database.connector_settings
        names = ["name", "topic.prefix", "slot.name"]
        avro = {name: value for name, value in connector.items() if ".converter" not in name}
        avro |= dict.fromkeys(names, "avro") | registry.build_converter_settings()
        routed = connector | dict.fromkeys(names, "routed") | ROUTER
        toml = CONFIG.replace("broker:9092", broker.address)
        avro_decode = f'decode = {{key = "debezium", value = "debezium", "schema.registry.url" = "{registry.url}"}}\n'
        root, source = toml.replace("shop.", "routed.").split("\n\n")
        configs = {
            "shop": 'root = "./lake"\n',
            "avro": re.sub("decode = .*\n", avro_decode, toml.replace("shop.", "avro.")),
            "routed": root
            + "".join(
                "\n" + source.replace("topics.orders", f"topics.{table}").replace("}", f', table = "{table}"}}')
                for table in ("orders", "stock")
            ),
        }

        def read_values(prefix):
            return [value for _, value, _ in topics.held(broker, f"{prefix}.public.orders", 2).values() if value]

        def wait_for_debezium():
            # Enough keys to reach both partitions.
            mark = f"mark-{rng.randbytes(8).hex()}"
            database.execute(
                f"DELETE FROM orders WHERE id < 0; INSERT INTO orders SELECT generate_series(-10, -1), '{mark}';"
            )
            connect.wait_until(
                lambda: all(sum(mark.encode() in value for value in read_values(prefix)) >= 10 for prefix in configs)
            )

        def compare(prefix, table, columns):
            # Apicurio's converter cannot be made to keep NULL. The messages have the default, and lakelog must warn.
            loses_nulls = prefix == "avro"
            sent = {"status": "coalesce(status, 'new')"} if loses_nulls else {}
            row = ", ".join(f"({sent.get(column, column)})::text" for column in columns)
            expected = json.loads(database.execute(f"SELECT json_agg(ARRAY[{row}] ORDER BY id) FROM {table}"))
            assert len(expected) > (40 if table == "orders" else 20)
            monkeypatch.chdir(tmp_path / prefix)
            result = cli(run.replace("orders", table))
            assert result.code == 0, result.out + result.err
            assert not re.search("positions went back|A full snapshot", result.err), result.err
            assert ("Column status has its default" in result.err) == loses_nulls, result.err
            latest = Lake(spark, str(tmp_path / prefix / "lake")).topic(table).latest().orderBy("id")
            actual = latest.selectExpr(*(f"string({column})" for column in columns.values())).collect()
            assert [list(row) for row in actual] == expected, (prefix, table)

        def replicate_and_compare(columns):
            assert (
                database.execute("SELECT bool_or(status IS NULL) AND bool_or(customer = 'waited') FROM orders") == "t\n"
            )
            compare("shop", "orders", columns)
            compare("routed", "orders", columns)
            compare("routed", "stock", STOCK_COLUMNS)
            compare("avro", "orders", columns)

        database.execute(read_guide("sql")[0] + STOCK)
        run_workload(database, rng, 100)
        for prefix, config in configs.items():
            topics.create(broker, f"{prefix}.public.orders", 2)
            (tmp_path / prefix).mkdir()
            (tmp_path / prefix / "lakelog.toml").write_text(config)
            monkeypatch.chdir(tmp_path / prefix)
            for command in {"shop": [], "avro": [create], "routed": [create, create_stock]}[prefix]:
                result = cli(command)
                assert result.code == 0, result.err
        registry.wait_until(registry.is_listening)

        with Connect(tmp_path / "connect", broker, [connector, avro, routed]) as connect:
            connect.wait_until(lambda: all(map(read_values, configs)))
            monkeypatch.chdir(tmp_path / "shop")
            for command in set_up:
                result = cli(command.replace("broker:9092", broker.address))
                assert result.code == 0, result.err
            run_workload(database, rng, 100)
            wait_for_debezium()
            connect.stop()
            replicate_and_compare(COMPARED)

            run_workload(database, rng, 50)
            database.execute("ALTER TABLE orders ADD COLUMN label bytea;")
            connect.start()
            run_workload(database, rng, 100, labels=True)
            wait_for_debezium()
            connect.kill()
            replicate_and_compare(COMPARED | ADDED)

            connect.start()
            run_workload(database, rng, 50, labels=True)
            wait_for_debezium()
            replicate_and_compare(COMPARED | ADDED)

        changes = [json.loads(value)["payload"] for value in read_values("shop")]
        assert {change["op"] for change in changes} == {"r", "c", "u", "d"}
        updates = [change["source"]["lsn"] for change in changes if change["op"] == "u"]
        assert len(set(updates)) < len(updates), "the killed connector should have sent changes again"
