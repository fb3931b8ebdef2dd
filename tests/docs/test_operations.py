"""Follow the guides on backups, privileges and troubleshooting, whose commands need more than an empty directory."""

import re
import shlex
import shutil
import subprocess
from pathlib import Path

import pyarrow
import pytest
from deltalake import DeltaTable, write_deltalake
from kafka.admin import ACL, ACLOperation, ACLPermissionType, ResourcePattern, ResourceType

from lakelog.sources.kafka.compaction import fetch_cleanups
from lakelog.sources.kafka.reader import Connection
from tests.docs.pages import parse_blocks, read_page
from tests.printed import run_printed
from tests.sources.databases.replicas import read_rows, run
from tests.sources.databases.servers import PostgreSQL
from tests.sources.kafka import topics
from tests.sources.kafka.broker import PLAIN, Broker

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("spark")]

CONFIG = """
root = "./lake"

[topics.orders]
key = "id BIGINT"
value = "amount INT"
settings = {"publish.table" = "./sales/orders", "quality.suites" = "./suites"}
sources = [{directory = "./in"}]
"""
ITEMS = """
[topics.items]
key = "id BIGINT"
value = "amount BIGINT"
settings = {"publish.table" = true}
sources = [{table = "./items"}]
"""


@pytest.fixture
def follow(cli, tmp_path, monkeypatch):
    """Run the commands of a block, and return the result of the last lakelog command. The others must succeed."""
    monkeypatch.chdir(tmp_path)

    def follow_block(text):
        result = None
        for program, *arguments in (shlex.split(line, comments=True) for line in text.splitlines()):
            assert result is None or result.code == 0, result.out + result.err
            if program == "lakelog":
                result = cli(arguments)
            elif program == "cd":
                monkeypatch.chdir(*arguments)
            else:
                subprocess.run([program, *arguments], check=True)
        return result

    return follow_block


def read_section(page, heading):
    return read_page(f"docs/guides/{page}.md").split(f"\n## {heading}\n")[1].partition("\n## ")[0]


def read_blocks(page, heading, language):
    return [block.text for block in parse_blocks(read_section(page, heading)) if block.language == language]


def deliver(name, rows):
    Path("in").mkdir(exist_ok=True)
    Path("in", name).write_text(f"id,amount\n{rows}\n")


def read_orders():
    rows = DeltaTable("sales/orders").to_pyarrow_table(engine="datafusion").to_pylist()
    return {row["id"]: row["amount"] for row in rows}


def test_back_up_move_and_return(follow, cli, tmp_path, monkeypatch):
    (back_up,) = read_blocks("repair", "Back up a lake", "sh")
    (move,) = read_blocks("repair", "Move a lake", "sh")
    Path("shop/suites").mkdir(parents=True)
    monkeypatch.chdir("shop")
    Path("lakelog.toml").write_text(CONFIG + ITEMS)
    deliver("1.csv", "1001,10")
    deliver("2.csv", "1001,9999")
    write_deltalake("items", pyarrow.table({"id": [1], "amount": [1]}))
    for command in ("apply", "run --all --snapshot first", "revert orders 2.csv --yes"):
        run(cli, command)

    monkeypatch.chdir(tmp_path)
    assert follow(back_up).code == 0
    moved = follow(move)
    assert (moved.code, "Nothing to do: orders, items" in moved.out) == (0, True)
    deliver("3.csv", "1002,20")
    write_deltalake("items", pyarrow.table({"id": [2], "amount": [2]}), mode="append")
    assert "items: append: 1 record" in run(cli, "run --all").out
    assert read_orders() == {1001: 10, 1002: 20}
    assert read_rows("items") == [(1, 1), (2, 2)]
    assert not (tmp_path / "shop").exists()

    # This copy also resets the modification times. The published table has a row that no source brings back.
    shutil.rmtree("lake")
    shutil.copytree(tmp_path / "shop-backup/lake", "lake", copy_function=shutil.copy)
    Path("in/3.csv").unlink()
    deliver("4.csv", "1003,30")
    run(cli, "apply")
    stopped = cli("run orders")
    assert (stopped.code, read_orders()) == (70, {1001: 10, 1002: 20})
    run_printed(cli, stopped.err, "--rewind")
    run(cli, "verify orders")
    assert read_orders() == {1001: 10, 1003: 30}
    assert "9999" in run(cli, "latest orders --at first").out


def test_troubleshooting_commands(follow, cli):
    Path("suites").mkdir()
    Path("lakelog.toml").write_text(CONFIG)
    deliver("1.csv", "1001,10")
    for command in ("apply", 'run orders --wait "30 minutes"'):
        run(cli, command)
    (commands,) = read_blocks("monitoring", "Troubleshooting", "sh")
    explained = follow(commands)
    assert explained.code == 0
    assert "1.csv" in explained.out
    for command in re.findall(r"`lakelog (.*?)`", read_section("monitoring", "Troubleshooting")):
        run(cli, command)


@pytest.mark.integration
def test_kafka_needs_no_consumer_group(follow, cli, spark, tmp_path, monkeypatch, request):
    broker = Broker(tmp_path / "broker", {"lakelog": "of-the-reader"})
    with broker.settings.open("a") as settings:
        settings.write("authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n")
        settings.write("super.users=User:ANONYMOUS\n")
    request.addfinalizer(broker.kill)
    broker.start()
    topics.create(broker, "orders", cleanup_policy="compact")
    with topics.admin(broker) as client:
        topic = ResourcePattern(ResourceType.TOPIC, "orders")
        operations = (ACLOperation.READ, ACLOperation.DESCRIBE_CONFIGS)
        client.create_acls([ACL("User:lakelog", "*", name, ACLPermissionType.ALLOW, topic) for name in operations])
    topics.produce(broker, "orders", [topics.Message(0, b"1001", b'{"amount": 10}')])

    login = f'{PLAIN} required username="lakelog" password="of-the-reader";'
    monkeypatch.setenv("JAAS", login)
    address = f"127.0.0.1:{broker.secured_port}"
    options = {
        "kafka.security.protocol": "SASL_SSL",
        "kafka.sasl.mechanism": "PLAIN",
        "kafka.sasl.jaas.config": "env:JAAS",
        "kafka.ssl.truststore.type": "PEM",
        "kafka.ssl.truststore.location": str(broker.folder / "broker.pem"),
    }
    listed = ", ".join(f'"{name}" = "{text}"' for name, text in options.items())
    source = f'kafka = "orders", bootstrap_servers = "{address}", decode = {{value = "json"}}, options = {{{listed}}}'
    Path("suites").mkdir()
    Path("lakelog.toml").write_text(CONFIG.replace('directory = "./in"', source))
    for command in ("apply", "run orders"):
        run(cli, command)
    assert read_orders() == {1001: 10}
    connection = Connection(address, "orders", options | {"kafka.sasl.jaas.config": login})
    assert fetch_cleanups(spark, connection, ["orders"])["orders"].policy == "compact"


@pytest.mark.integration
def test_postgresql_privileges_suffice_and_a_slot_survives_a_backup(follow, cli):
    reading, slot = read_blocks("databases", "Privileges", "sql")
    with PostgreSQL() as server:
        server.execute(
            """CREATE ROLE lakelog LOGIN; CREATE SCHEMA sales;
            CREATE TABLE sales.orders (id int PRIMARY KEY, n int); INSERT INTO sales.orders VALUES (1, 1)"""
        )
        command = f"replicate {server.url} --user lakelog --name shop"
        assert "may not read sales.orders" in run(cli, f"{command} --dry-run").err
        server.execute(reading)
        server.execute("CREATE TABLE sales.later (id int PRIMARY KEY, n int); INSERT INTO sales.later VALUES (7, 7)")
        run(cli, command)
        assert read_rows("sales_orders") == [(1, 1)]
        assert read_rows("sales_later") == [(7, 7)]

        server.execute(f"{slot} DROP TABLE sales.later")
        run(cli, "topic configure sales_later --set replica.of=")
        with Path("lakelog.toml").open("a") as config:
            config.write('slot = "lakelog"\n')
        run(cli, "run --all")
        shutil.copytree("lake", "backup")
        server.execute("DELETE FROM sales.orders; INSERT INTO sales.orders VALUES (2, 2)")
        assert "all rows" not in run(cli, "run --all --json").out
        assert read_rows("sales_orders") == [(2, 2)]

        shutil.rmtree("lake")
        Path("backup").rename("lake")
        assert "compared in full once" in run(cli, "run --all").err
        assert read_rows("sales_orders") == [(2, 2)]
