"""A run stops if lakelog.toml and the lake differ, and ``apply --dry-run`` says so beforehand."""

import json
import random
from pathlib import Path
from types import SimpleNamespace

import pytest
from pyspark.sql.types import StructType

from lakelog import InvalidConfig
from lakelog.model import config, delta_types
from lakelog.model.declarations import TopicDeclaration
from lakelog.model.ordering import OrderingRule
from lakelog.model.records import Types, parse_declared_type
from lakelog.model.type_text import list_leaves, parse_leaves
from lakelog.project.differences import TUNING, has_declared_types, require_applied
from lakelog.project.settings import load
from tests.job.idle_lakes import PRICES, unpack
from tests.sources.databases.workloads import change


def build_struct(**fields):
    listed = [{"name": name, "type": kind} for name, kind in fields.items()]
    return delta_types.from_json(json.dumps({"type": "struct", "fields": listed}))


TYPES = Types(
    build_struct(id="long", line="integer"),
    build_struct(qty="long", price="decimal(12,4)", tags={"type": "array", "elementType": "string"}, added="string"),
)


@pytest.mark.parametrize(
    ("key", "value", "is_same"),
    [
        ("id BIGINT, line INT", "qty BIGINT, price DECIMAL(12, 4), tags ARRAY<STRING>, added STRING", True),
        ("STRUCT<`id`: LONG COMMENT 'a, b', line: INTEGER NOT NULL>", None, True),
        (None, "price DECIMAL(10,2), qty BIGINT", True),
        (None, "qty INT", False),
        (None, "price DECIMAL(18,4)", False),
        (None, "price DOUBLE", False),
        (None, "qty BIGINT, note STRING", False),
        (None, "tags STRING", False),
        (None, "qty BIGINT,", False),
        ("id BIGINT", None, False),
        ("line INT, id BIGINT", None, False),
        ("id BIGINT, line BIGINT", None, False),
    ],
)
def test_only_what_input_added_or_widened_is_no_difference(key, value, is_same):
    settings = config.TopicConfig({"inferred.columns": "*,-qty"})
    assert has_declared_types(TopicDeclaration(key, value), TYPES, settings) == is_same


def test_generated_types_are_read_back():
    generator = random.Random(0)

    def generate(depth):
        """Return a type as a user may write it, and as Delta stores it."""
        kind = generator.choice(["atom", "array", "map", "struct"] if depth else ["atom"])
        if kind == "atom":
            return generator.choice([("Long", "long"), ("int", "integer"), ("NUMERIC( 9 )", "decimal(9,0)")])
        text, stored = generate(depth - 1)
        if kind == "array":
            return f"array <{text}>", {"type": "array", "elementType": stored}
        if kind == "map":
            return f"MAP<string,{text}>", {"type": "map", "keyType": "string", "valueType": stored}
        name = generator.choice(["comment", "map", "a.b", "not"])
        fields = [{"name": name, "type": stored}, {"name": "x", "type": "date"}]
        return f"STRUCT<`{name}`: {text} COMMENT '>,', x DATE>", {"type": "struct", "fields": fields}

    for _ in range(200):
        text, stored = generate(4)
        assert parse_leaves(f"v {text}") == list_leaves(build_struct(v=stored)), text


def test_database_may_have_widened_any_column():
    assert has_declared_types(TopicDeclaration(value="qty INT", follows_types=True), TYPES, config.TopicConfig({}))


def compare(tmp_path, declared, stored, **state):
    (tmp_path / "lakelog.toml").write_text(f'root = "./lake"\n[topics.a]\nsettings = {{{declared}}}\n')
    actual = config.TopicConfig(stored)
    facts = {"name": "a", "pause": None, "properties": {}, "types": TYPES, "lake_defaults": dict, **state}
    context = SimpleNamespace(settings=stored, config=actual, rule=OrderingRule.from_config(actual), **facts)
    return require_applied(load(folder=tmp_path), context, start_spark=None)


@pytest.mark.parametrize(
    ("declared", "stored", "message"),
    [
        ("publish.exclude.columns = ['added']", {}, 'publish.exclude.columns is "" in the lake.*Run .*apply'),
        ("delete.retention.ms = 1", {"delete.retention.ms": "5"}, 'delete.retention.ms is "5" in the lake'),
        ("publish.table = './out'", {"publish.table": "/old/out"}, 'publish.table is "/old/out" in the lake'),
        ("publish.exclude.colums = 'added'", {}, "Did you mean publish.exclude.columns"),
    ],
)
def test_setting_that_decides_a_row_stops_unless_paused(tmp_path, declared, stored, message):
    with pytest.raises(InvalidConfig, match=message):
        compare(tmp_path, declared, stored)
    assert compare(tmp_path, declared, stored, pause=object()) == []


def test_run_stops_on_a_setting_without_spark(cli, tmp_path, monkeypatch):
    monkeypatch.chdir(unpack(tmp_path, f"{PRICES}settings.delete.retention.ms = 1\n"))
    result = cli("run prices --quiet")
    assert (result.code, result.out) == (2, "")
    assert result.err.startswith(f"Error (INVALID_CONFIG): prices differs from {tmp_path}/lakelog.toml: delete.ret")
    assert result.err.endswith("Run `lakelog apply`. If the lake is right, declare what it has instead.\n")


def test_tuning_only_warns(tmp_path):
    assert all(any(name.startswith(start) for name in config.SETTINGS) for start in TUNING)
    (warning,) = compare(tmp_path, "segment.ms = 5", {"segment.ms": "7", "history.keep": "true"})
    assert warning.startswith("a runs with segment.ms=7, unlike")
    assert compare(tmp_path, "history.keep = false", {"publish.history.table": "true"}) == []


@pytest.mark.long
def test_types_are_read_as_spark_reads_them(spark):
    for text in (
        "STRING",
        "date DATE, timestamp TIMESTAMP, at TIMESTAMP_NTZ, a DEC, b NUMERIC(5), c REAL, d BYTE, e SHORT",
        "m MAP<STRING, ARRAY<STRUCT<`a.b`: BINARY COMMENT 'it\\'s', v VARIANT>>> -- nested",
    ):
        parsed = parse_declared_type(text, what="value")
        stored = delta_types.from_json(StructType().add("value", parsed).json())["value"].dataType
        assert parse_leaves(text) == list_leaves(parsed) == list_leaves(stored)


TOML = """root = "./lake"
[topics.orders]
key = "id INT"
value = "qty INT, seen INT"
settings = {"publish.table" = true}
sources = [{directory = "./in", transform = "orders_code:clean", where = "qty > 0"}]

[topics.large]
key = "id INT"
value = "qty INT"
sources = [{topic = "orders", select = "id, qty"}]
"""


@pytest.mark.long
def test_plan_says_what_a_run_would_do(spark, cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("in").mkdir()
    Path("in/1.csv").write_text("id,qty,seen\n1,5,2\n")
    Path("in/2.csv").write_text("id,qty,seen\n1,6,1\n")
    Path("orders_code.py").write_text("def clean(df):\n    return df\n")

    def plan(old="", new="", options=""):
        Path("lakelog.toml").write_text(TOML.replace(old, new, 1))
        result = cli(f"apply --dry-run --json {options}")
        return result.code, json.loads(result.out)["topics"][0]

    def list_files():
        return sorted(str(path) for path in Path("lake").rglob("*.json") if "runs" not in path.parts)

    code, planned = plan()
    assert (code, planned["action"], planned["errors"], list_files()) == (0, "create", [], [])
    assert cli("apply").code == 0
    assert (result := cli("run --all")).code == 0, result.err
    files = list_files()
    assert cli("apply --dry-run").out == "orders: up to date\nlarge: up to date\n"
    for old, new, message in [
        (":clean", ":claen", "has no function claen"),
        ("./in", "./missing", "missing"),
        ("qty > 0", "qtty > 0", "qtty"),
        ("qty > 0", "qty >", "qty > is invalid"),
        ("qty INT", "qty SMALLINT", "value.qty: int cannot become smallint. Run `lakelog backfill orders`"),
        ('"id INT"', '"id BIGINT"', "key cannot change from struct<id:int> to struct<id:bigint>. Run `lakelog backf"),
    ]:
        code, planned = plan(old, new, "orders")
        assert code == 2 and message in " ".join(planned["errors"]), planned
    assert planned["action"] == "backfill"
    for command in ("run orders", "append orders"):
        result = cli(command)
        assert (result.code, "Run `lakelog backfill orders`" in result.err) == (2, True), result

    Path("orders_code.py").write_text("def clean(df):\n    return df.filter('id > 0')\n")
    code, planned = plan(options="orders")
    assert (code, planned["action"], len(planned["backfill"])) == (0, "backfill", 1)
    assert "the code or the arguments of the transform" in planned["backfill"][0]
    assert list_files() == files

    code, planned = plan('seen INT"', 'seen INT, note STRING"\norder_by = "seen"', "orders")
    assert (code, list(planned["changes"])) == (0, ["compaction.strategy", "compaction.strategy.column", "value"])
    result = cli("run orders")
    assert (result.code, "Run `lakelog apply`" in result.err) == (2, True), result
    assert cli("apply orders").code == cli("run orders").code == 0
    published = spark.read.format("delta").load(f"{tmp_path}/lake/orders/published")
    assert [tuple(row) for row in published.select("id", "qty", "note").collect()] == [(1, 5, None)]

    Path("lakelog.toml").write_text(TOML.replace('topic = "orders"', 'table = "./lake/orders/published"'))
    assert cli("--root ./production apply").code == 0
    for command in ("run large", "apply large --dry-run"):
        result = cli(f"--root ./production {command}")
        assert (result.code, 'write topic = "orders"' in result.err) == (2, True), result


@pytest.mark.long
def test_plan_accepts_each_kind_of_file_and_a_replica_follows_its_settings(spark, cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    files = {
        "json/1.ndjson": '{"id": 1, "item": {"name": "a"}, "op": "I"}',
        "dumps/1.csv": "id,title\n1,a",
        "partial/1.ndjson": '{"id": 1}',
        "events/1.ndjson": json.dumps(change("vans", "c", 1, "a", 1)),
    }
    for name, text in files.items():
        Path(name).parent.mkdir()
        Path(name).write_text(f"{text}\n")
    Path("empty").mkdir()
    sources = {
        "json": """select = "id, item.name AS name", delete_when = "op = 'D'\"""",
        "dumps": "sync = true",
        "partial": "partial = true",
        "events": 'decode = "debezium"',
        "empty": 'where = "later > 0"',
    }
    text = 'root = "./lake"\n[defaults.settings]\ncolumn.aliases = "title=name"\nunknown.columns = "add"\n'
    for name, options in sources.items():
        text += f'[topics.{name}]\nkey = "id INT"\nvalue = "name STRING"\n'
        text += f'sources = [{{directory = "./{name}", {options}}}]\n'
    Path("lakelog.toml").write_text(text)
    result = cli("apply --dry-run")
    assert (result.code, result.out.count("would create"), result.err.count("has no rows to try")) == (0, 5, 1), result

    database = 'root = "./lake"\n[databases.depot]\ndirectory = "./events"\ndecode = "debezium"\n'
    Path("lakelog.toml").write_text(database)
    assert (result := cli("run --all")).code == 0, result
    Path("lakelog.toml").write_text(f'{database}settings.publish.exclude.columns = "name"\n')
    result = cli("run --all")
    assert (result.code, 'publish.exclude.columns is "" in the lake' in result.err) == (2, True), result
