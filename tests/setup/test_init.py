"""Two commands turn a directory or a Kafka topic into a right published table."""

import gzip
import json
from decimal import Decimal
from pathlib import Path

import pyarrow
import pyarrow.parquet
import pytest

from lakelog.cli.console.context import CommandContext
from tests.job.catalogs import create_schema
from tests.printed import run_printed
from tests.sources.kafka.broker import running
from tests.sources.kafka.topics import Message, create, produce

CHANGES = """Product ID,Unit Price,updated_at,op
1,2.50,2026-05-06T10:00:00Z,U
1,1.00,2026-05-06T09:00:00Z,I
2,3.00,2026-05-06T09:00:00Z,I
2,,2026-05-06T11:00:00Z,D
"""
INIT = "init products ./in --key-columns product_id --order-by updated_at --delete-when \"op = 'D'\""


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("in").mkdir()
    Path("in/1.csv").write_text(CHANGES)


def succeed(cli, command, stdin=""):
    answer = cli(command, stdin)
    assert answer.code == 0, answer
    return answer


def read_published(spark, topic, *columns):
    rows = spark.read.format("delta").load(str(Path("lake", topic, "published").absolute()))
    return sorted(map(tuple, rows.select(*columns).collect()))


@pytest.mark.smoke
def test_file_is_published_and_reverted(spark, cli):
    succeed(cli, INIT)
    succeed(cli, "run --all")
    assert read_published(spark, "products", "product_id", "unit_price") == [(1, Decimal("2.50"))]
    succeed(cli, "revert products 1.csv --yes")
    assert read_published(spark, "products", "product_id") == []


@pytest.mark.parametrize(
    ("source", "message"),
    [
        ("./in/1.csv", "Name its directory"),
        ("./missing", "missing"),
        (".", "--pattern"),
        ("./in --pattern '*.json'", "has no file to infer the columns from"),
        ("kafka://broker", "kafka://HOST:PORT/TOPIC"),
    ],
)
def test_wrong_source_writes_nothing(cli, source, message):
    answer = cli(f"init products {source} --key-columns id")
    assert answer.code in (2, 5)
    assert message in answer.err
    assert [path.name for path in Path().iterdir()] == ["in"]


@pytest.mark.long
def test_nothing_is_guessed_silently(spark, cli):
    answer = cli("init products ./in --key-columns product_id")
    assert answer.code == 2
    assert "suggests --order-by updated_at --delete-when \"op = 'D'\"" in answer.err
    assert "Did you mean updated_at" in cli("init products ./in --order-by updated --yes").err
    assert "Invalid delete_when" in cli("init products ./in --delete-when \"kind = 'D'\" --yes").err
    assert "seems to mark deletes with op = 'D'" in cli("init products ./in --delete-when \"op = 'd'\" --dry-run").err
    assert [path.name for path in Path().iterdir()] == ["in"]


@pytest.mark.long
def test_terminal_proposes_each_choice(spark, cli, monkeypatch):
    monkeypatch.setattr(CommandContext, "will_prompt", True)
    answer = succeed(cli, "init products ./in --dry-run", "\nnone\n\n")
    assert "[product_id]" in answer.err
    assert "[updated_at]" in answer.err
    assert "order_by" not in answer.out
    assert "delete_when = \"op = 'D'\"" in answer.out


@pytest.mark.long
def test_wrong_first_attempt_is_redone(spark, cli):
    """The files also differ in format and columns."""
    line = {"product_id": 3, "unit_price": 4, "updated_at": "2026-05-07T10:00:00Z", "op": "I", "note": "new"}
    Path("in/2.ndjson").write_text(json.dumps(line) + "\n")
    succeed(cli, "init products ./in --key-columns product_id --order-by none --delete-when none")
    succeed(cli, "run --all")
    assert read_published(spark, "products", "product_id", "op") == [(1, "I"), (2, "D"), (3, "I")]

    assert "add --replace" in cli(INIT).err
    assert "Pass --yes" in cli(f"{INIT} --replace").err
    succeed(cli, f"{INIT} --replace --yes")
    succeed(cli, "run --all")
    rows = read_published(spark, "products", "product_id", "unit_price", "note")
    assert rows == [(1, Decimal("2.50"), None), (3, Decimal("4.00"), "new")]
    assert "has [topics.products] already" in succeed(cli, INIT).out
    assert Path("lakelog.toml").read_text().count("[topics.products]") == 1


def test_stray_file_is_left_out(cli):
    Path("in/README.txt").write_text("Daily exports")
    assert "product_id BIGINT" in succeed(cli, "init products ./in --key-columns product_id --dry-run").out


@pytest.mark.long
@pytest.mark.parametrize(
    ("values", "advice", "option", "kind"),
    [
        (("12/31/2025 10:00", "1/2/2026 9:00"), "--date-format", "M/d/yyyy", "TIMESTAMP"),
        (("2026-05-06 10:00:00", "NULL"), "--null", "NULL", "TIMESTAMP"),
        (("", ""), "--types", "'updated_at TIMESTAMP'", "TIMESTAMP"),
        (("09", "100"), "--types", "'updated_at BIGINT'", "BIGINT"),
    ],
)
def test_ordering_that_would_pick_old_rows_is_refused(spark, cli, values, advice, option, kind):
    Path("in/1.csv").write_text("product_id,updated_at,op\n" + "".join(f"1,{value},U\n" for value in values))
    answer = cli(INIT)
    assert answer.code == 2
    assert f"{advice} {option}" in answer.err
    assert f'value = "updated_at {kind}"' in succeed(cli, f"{INIT} {advice} {option} --dry-run").out


@pytest.mark.long
def test_doubtful_input_is_reported(spark, cli):
    Path("in/old").mkdir()
    lines = b'product_id,stock,sold_on,weight,updated_at,op\n3,\\N,,"19,90",2026-05-07T10:00:00Z,d\n'
    Path("in/2.csv.gz").write_bytes(gzip.compress(lines))
    assert "--decimal-comma ('19,90' is 19.90; leaves text in unit_price)" in cli(f"{INIT} --dry-run").err
    Path("in/2.csv.gz").write_bytes(gzip.compress(lines.replace(b"19,90", b"19.90")))
    warnings = succeed(cli, f"{INIT} --dry-run").err
    assert "subdirectories, such as old" in warnings
    assert "No row has a value for stock, sold_on" in warnings
    assert "Using --null '\\N'" in warnings
    assert "seems to mark deletes with op IN ('D', 'd')" in warnings
    assert "seems to mark" not in succeed(cli, INIT.replace("op =", "upper(op) =") + " --dry-run").err


@pytest.mark.long
def test_later_spellings_are_reported_and_corrected_in_a_catalog(spark, cli):
    with create_schema(spark) as schema:

        def list_ids():
            return sorted(row["product_id"] for row in spark.table(f"{schema}.products_published").collect())

        config = f'root = "{schema}"\n[session.config]\n"spark.sql.catalogImplementation" = "hive"\n'
        Path("lakelog.toml").write_text(config)
        succeed(cli, INIT)
        succeed(cli, "topic configure products input.hazards=warn")
        Path("in/2.csv").write_text("product_id,unit_price,updated_at,op\n1,,2026-05-07,d\n007,1,2026-05-07,I\n")
        answer = succeed(cli, "run --all")
        assert "Rows whose op is 'd' look like deletes" in answer.out + answer.err
        assert "product_id has leading zeros" in answer.out + answer.err
        assert list_ids() == [1, 7]

        succeed(cli, "append products in/2.csv --delete-when \"upper(op) = 'D'\"")
        succeed(cli, "run --all")
        assert list_ids() == [7]

        succeed(cli, INIT.replace("op =", "upper(op) =") + " --replace --yes --types 'product_id STRING'")
        succeed(cli, "run --all")
        assert list_ids() == ["007"]


@pytest.mark.long
def test_replace_keeps_named_and_unrelated_tables_in_a_catalog(spark, cli):
    with create_schema(spark) as schema:
        config = f'root = "{schema}"\n[session.config]\n"spark.sql.catalogImplementation" = "hive"\n'
        Path("lakelog.toml").write_text(f'{config}[defaults.settings]\n"publish.table" = "{schema}.report"\n')
        spark.sql(f"CREATE TABLE {schema}.products_published USING parquet AS SELECT 42 AS precious")
        succeed(cli, INIT)
        succeed(cli, "run --all")
        identity = spark.sql(f"DESCRIBE DETAIL {schema}.report").first()["id"]

        Path("in/1.csv").write_text("product_id,unit_price,updated_at,op\nA7,high,2026-05-07,I\n")
        assert "add --replace" in cli(INIT).err
        # The overwritten file had rows that do not fit the new types.
        stopped = cli(f"{INIT} --replace --yes")
        run_printed(cli, stopped.err, "--lost-rows drop")
        succeed(cli, "run --all")

        assert [tuple(row[:2]) for row in spark.table(f"{schema}.report").collect()] == [("A7", "high")]
        assert spark.sql(f"DESCRIBE DETAIL {schema}.report").first()["id"] == identity
        assert spark.table(f"{schema}.products_published").first()["precious"] == 42


@pytest.mark.long
@pytest.mark.parametrize("option", ["", "--null NULL"])
def test_export_that_quotes_every_field(spark, cli, option):
    """Both files have the same first line, but other columns."""
    title = "Product export\n"
    Path("in/1.csv").write_text(
        f'{title}"product_id","stock","updated_at","deleted_at"\n"1","","2026-05-06",""\n"2","5","2026-05-06",""\n'
    )
    Path("in/2.csv").write_text(f'{title}"product_id","updated_at","deleted_at"\n"2","2026-05-07","2026-05-07"\n')
    succeed(cli, f"init products ./in --yes {option}")
    succeed(cli, "run --all")
    assert read_published(spark, "products", "product_id", "stock") == [(1, None)]


@pytest.mark.long
def test_full_export_without_the_delete_column(spark, cli):
    Path("in/0.csv").write_text("product_id,unit_price,updated_at\n2,1,2026-05-01\n3,4,2026-05-01\n")
    answer = cli(INIT)
    assert answer.code == 2
    assert "0.csv: Invalid delete_when" in answer.err

    Path("in/0.csv").rename("0.csv")
    succeed(cli, INIT)
    succeed(cli, "append products 0.csv")
    succeed(cli, "run --all")
    assert read_published(spark, "products", "product_id", "unit_price") == [(1, Decimal("2.5")), (3, Decimal(4))]


@pytest.mark.long
def test_outgrown_type_is_replaced(spark, cli):
    succeed(cli, INIT)
    succeed(cli, "run --all")
    succeed(cli, "revert products 1.csv --yes")
    Path("in/2.csv").write_text("product_id,unit_price,updated_at,op\nA7,0.125,2026-05-07T10:00:00Z,I\n")
    assert "with --replace and --types" in cli("run --all").err

    answer = succeed(cli, f"{INIT} --replace --yes --types 'product_id STRING, Unit_Price DECIMAL(18,4)'")
    assert "What you reverted stays out: 1.csv" in answer.err
    assert "add --replace" in cli(f"{INIT} --types 'unit_price DOUBLE'").err
    succeed(cli, "run --all")
    assert read_published(spark, "products", "product_id", "unit_price") == [("A7", Decimal("0.1250"))]


@pytest.mark.long
def test_partition_folders_and_differing_parquet_types(spark, cli):
    Path("in/1.csv").unlink()
    for number, (depot, stock) in enumerate({"north": 5, "south": 2.5}.items()):
        Path(f"in/depot={depot}").mkdir()
        rows = pyarrow.table({"product_id": [number], "stock": [stock], "updated_at": [1], "op": ["I"]})
        pyarrow.parquet.write_table(rows, f"in/depot={depot}/1.parquet")
    Path("in/depot=west").mkdir()
    Path("in/depot=west/1.csv").write_text("product_id,stock,updated_at,op\n2,1,1,I\n")
    succeed(cli, f"{INIT} --recursive")
    succeed(cli, "run --all")
    rows = read_published(spark, "products", "product_id", "stock", "depot")
    assert rows == [(0, 5.0, "north"), (1, 2.5, "south"), (2, 1.0, "west")]


@pytest.mark.integration
@pytest.mark.long
def test_kafka_topics(spark, cli, tmp_path):
    def order(number, status, hour):
        return {"order_id": number, "status": status, "updated_at": f"2026-05-06T{hour}:00:00Z"}

    def change(number, status, lsn):
        source = {"connector": "mysql", "db": "shop", "table": "orders", "file": "binlog.000001", "pos": lsn, "row": 0}
        return {"before": None, "after": {"order_id": number, "status": status}, "op": "c", "source": source}

    def encode(value):
        return None if value is None else json.dumps(value).encode()

    rows = [(1, order(1, "paid", 11)), (1, order(1, "new", 10)), (2, order(2, "new", 10)), (2, None)]
    topics = {
        "json_keys": [({"order_id": key}, value) for key, value in rows],
        "text_keys": rows,
        "no_keys": [(None, value) for key, value in rows if key == 1],
        "changes": [({"order_id": 1}, change(1, "paid", 20)), ({"order_id": 1}, change(1, "new", 10))],
    }
    with running(tmp_path / "broker") as broker:
        for name, messages in topics.items():
            create(broker, name, 2)
            produce(broker, name, [Message(0, encode(key), encode(value)) for key, value in messages])
            decode = "--decode debezium" if name == "changes" else ""
            succeed(cli, f"init {name} kafka://{broker.address}/{name} --yes {decode}")
        succeed(cli, "run --all")
    assert {name: read_published(spark, name, "order_id", "status") for name in topics} == {
        name: [(1, "paid")] for name in topics
    }
