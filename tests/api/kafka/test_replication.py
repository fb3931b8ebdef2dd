"""Follow the guide "Replicate a PostgreSQL table" against real PostgreSQL, Kafka, Debezium and Apicurio Registry."""

import json
import os
import random
from decimal import Decimal

import pytest

from lakelog import Lake
from tests.api.kafka import topics
from tests.api.kafka.broker import running
from tests.api.kafka.servers import Connect, PostgreSQL, Registry
from tests.docs.pages import parse_blocks, read_page

pytestmark = pytest.mark.soak

# Each column as text, in PostgreSQL and in Spark.
COMPARED = {
    "id": "id",
    "customer": "customer",
    "total": "total",
    "due": "due",
    "(extract(epoch FROM placed_at) * 1000000)::bigint": "unix_micros(placed_at)",
}
ADDED = {"encode(label, 'hex')": "lower(hex(label))"}
KEYS = 150


def read_guide(language):
    blocks = parse_blocks(read_page("docs/guides/replicate-postgresql.md"))
    return [block.text for block in blocks if block.language == language]


def generate_workload(rng, transactions, *, labels=False):
    """Return SQL that upserts, updates, re-keys and deletes random rows, and rolls some transactions back."""

    def generate_statement():
        key, other = rng.randrange(KEYS), rng.randrange(KEYS)
        # The long value is stored out of line, so PostgreSQL leaves it out of updates that do not change it.
        customer = rng.choice(["NULL", "''", "'Zoë \"O''Neil\"'", f"'c{other}'", f"'{rng.randbytes(1500).hex()}'"])
        values = (
            f"{customer}, {Decimal(rng.randint(-(10**9), 10**9)) / 100},"
            f" DATE '1970-01-01' + {rng.randint(-9000, 30000)}, to_timestamp({rng.uniform(0, 2e9):.6f})"
        )
        upsert = (
            f"INSERT INTO orders VALUES ({key}, {values})"
            f" ON CONFLICT (id) DO UPDATE SET (customer, total, due, placed_at) = ({values});"
        )
        change = f"label = '\\x{rng.randbytes(3).hex()}'" if labels else "total = total + 0.01"
        return rng.choice(
            [
                upsert,
                upsert,
                f"UPDATE orders SET {change} WHERE id BETWEEN {key} AND {key + 3};",
                f"DELETE FROM orders WHERE id = {key};",
                f"DELETE FROM orders WHERE id = {key}; {upsert}",
                f"DELETE FROM orders WHERE id = {other}; UPDATE orders SET id = {other} WHERE id = {key};",
            ]
        )

    return "\n".join(
        f"BEGIN; {' '.join(generate_statement() for _ in range(rng.randint(1, 5)))}"
        f" {'ROLLBACK' if rng.random() < 0.1 else 'COMMIT'};"
        for _ in range(transactions)
    )


def test_latest_table_equals_postgresql(spark, cli, tmp_path, monkeypatch):
    rng = random.Random(int(os.environ.get("LAKELOG_TEST_SEED", "1")))
    toml, avro_decode = read_guide("toml")
    lines = "".join(read_guide("sh")).replace("\\\n", "").splitlines()
    create, run = [line.removeprefix("lakelog ") for line in lines if line.startswith("lakelog ")]
    assert len(toml.splitlines()) <= 10

    with PostgreSQL() as database, Registry(tmp_path / "registry") as registry, running(tmp_path / "kafka") as broker:
        # Two connectors on one table: "shop" as in the guide, and "avro" with the guide's Avro settings.
        connector = dict(line.split("=", 1) for line in read_guide("properties")[0].splitlines())
        connector |= database.connector_settings
        avro = dict.fromkeys(["name", "topic.prefix", "slot.name"], "avro") | registry.build_converter_settings()
        toml = toml.replace("broker:9092", broker.address)
        avro_decode = avro_decode.replace("http://registry:8081", registry.url)
        configs = {"shop": toml, "avro": toml.replace("shop.", "avro.").replace('decode = "debezium"\n', avro_decode)}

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

        def replicate_and_compare(columns):
            row = ", ".join(f"({column})::text" for column in columns)
            expected = json.loads(database.execute(f"SELECT json_agg(ARRAY[{row}] ORDER BY id) FROM orders"))
            assert len(expected) > 40
            for prefix in configs:
                monkeypatch.chdir(tmp_path / prefix)
                result = cli(run)
                assert result.code == 0, result.out + result.err
                latest = Lake(spark, str(tmp_path / prefix / "lake")).topic("orders").latest().orderBy("id")
                actual = latest.selectExpr(*(f"string({column})" for column in columns.values())).collect()
                assert [list(row) for row in actual] == expected, prefix

        database.execute(read_guide("sql")[0] + generate_workload(rng, 100))
        for prefix, config in configs.items():
            topics.create(broker, f"{prefix}.public.orders", 2)
            (tmp_path / prefix).mkdir()
            (tmp_path / prefix / "lakelog.toml").write_text(config)
            monkeypatch.chdir(tmp_path / prefix)
            result = cli(create)
            assert result.code == 0, result.err
        registry.wait_until(registry.is_listening)

        with Connect(tmp_path / "connect", broker, [connector, connector | avro]) as connect:
            connect.wait_until(lambda: all(map(read_values, configs)))
            database.execute(generate_workload(rng, 100))
            wait_for_debezium()
            connect.stop()
            replicate_and_compare(COMPARED)

            database.execute(generate_workload(rng, 50) + "ALTER TABLE orders ADD COLUMN label bytea;")
            connect.start()
            database.execute(generate_workload(rng, 100, labels=True))
            wait_for_debezium()
            connect.kill()
            replicate_and_compare(COMPARED | ADDED)

            connect.start()
            database.execute(generate_workload(rng, 50, labels=True))
            wait_for_debezium()
            replicate_and_compare(COMPARED | ADDED)

        changes = [json.loads(value)["payload"] for value in read_values("shop")]
        assert {change["op"] for change in changes} == {"r", "c", "u", "d"}
        updates = [change["source"]["lsn"] for change in changes if change["op"] == "u"]
        assert len(set(updates)) < len(updates), "the killed connector should have sent changes again"
