"""Full dumps: safeguards, the command, and directory sources."""

import json

import pytest
from pyspark.sql import functions as F

from lakelog import InvalidRecords, Lake, Refused
from lakelog.checks.sync import encode_version
from lakelog.model.equality import build_comparable_sql
from lakelog.model.ordering import OrderingRule
from tests.printed import run_printed


@pytest.mark.long
def test_suspicious_dumps_change_nothing(lake, cli, tmp_path):
    topic = lake.create_topic("t", key="id INT", value="item STRING", settings={"unknown.columns": "add"})
    topic.append([{"id": key, "item": "bolt"} for key in (1, 2, 3)])
    path = tmp_path / "dump.csv"
    topic.configure({"input.hazards": "warn"})
    for text, error, message in [
        ("id,item\n", Refused, "is empty and would delete 3 of 3 rows"),
        ("id,item\n1,bolt\n1,nut\n", InvalidRecords, r'the key \{"id":1\} more than once'),
        ("id,item\n1,bolt\nx,nut\n", InvalidRecords, "dump.csv, line 3"),
        ("id,size\n1,5\n", Refused, "would delete 2 of 3 rows, more than sync.max.delete.ratio=0.5"),
    ]:
        path.write_text(text)
        with pytest.raises(error, match=message):
            topic.sync(str(path))
    topic.configure({"input.hazards": None})
    preview = cli(f"--root {lake.root} sync t {path} --dry-run")
    assert preview.out == "t: 0 new, 1 changed, 2 deleted, 0 unchanged (dry run, nothing was written)\n"
    assert "--confirm" in preview.err and "has no column item" in preview.err
    assert lake.topic("t").types.value.names == ["item"]
    stopped = cli(f"--root {lake.root} sync t {path} --confirm")
    assert stopped.code == 2 and "has no column item" in stopped.err
    run_printed(cli, stopped.err, "--accept")
    confirmed = json.loads(cli(f"--root {lake.root} --json sync t {path} --confirm").out)
    assert confirmed["appended"]["offsets"] == {"0": [3, 6]}
    topic.configure({"input.hazards.allowed": "empty_dump"})
    path.write_text("id,item,size\n")
    assert topic.sync(str(path)).deleted == 1


@pytest.mark.long
def test_directory_of_dumps(lake, cli, tmp_path):
    topic = lake.create_topic("t", key="id BIGINT", value="item STRING")
    (tmp_path / "in").mkdir()
    for day, rows in enumerate(["1,bolt\n2,nut\n3,pin\n", "1,bolt\n3,pin-v2\n", "1,bolt\n3,pin-v2\n"]):
        (tmp_path / "in" / f"day{day}.csv").write_text("id,item\n" + rows)
    (tmp_path / "lakelog.toml").write_text('topics.t.sources = [{directory = "./in", sync = true}]')
    for _ in range(2):
        result = cli(f"--root {lake.root} --config {tmp_path / 'lakelog.toml'} append t")
        assert result.code == 0, result.err
    assert topic.merge().records == 5
    assert dict(topic.latest().select("id", "item").collect()) == {1: "bolt", 3: "pin-v2"}


@pytest.mark.long
def test_confirming_a_dump_uses_the_options_of_its_source(lake, cli, tmp_path):
    topic = lake.create_topic("t", key="id BIGINT", value="price DECIMAL(5,2)")
    Lake(lake.root).topic("t").append([{"id": 1}, {"id": 2}])
    (tmp_path / "my dumps").mkdir()
    (tmp_path / "my dumps" / "1.txt").write_text("no\tprice\tshop\n3\t1,50\tberlin  west\n4\t2,50\tparis\n")
    (tmp_path / "lakelog.toml").write_text(
        f"""root = "{lake.root}"
        [[topics.t.sources]]
        directory = "./my dumps"
        sync = true
        format = "csv"
        delimiter = "\\t"
        decimal_comma = true
        select = ["no AS id", "price"]
        where = "shop = 'rome' -- closed\\nOR `shop` = 'berlin  west'"
        """
    )
    config = f"--config {tmp_path / 'lakelog.toml'}"
    rejected = cli(f"{config} append t")
    assert (rejected.code, "my dumps/1.txt: the dump would delete" in rejected.err) == (4, True), rejected.err
    assert f"`lakelog {config} topic configure t sync.max.delete.ratio=1`" in rejected.err
    confirmed = run_printed(cli, rejected.err, "--confirm")
    assert confirmed.out.startswith("t: 1 new, 0 changed, 2 deleted"), confirmed.err
    assert cli(f"{config} append t").code == 0
    assert topic.status().records == 5
    assert str(topic.get(3, fresh=True)["price"]) == "1.50"


@pytest.mark.long
@pytest.mark.parametrize("encoding", ["int64", "text", "varlong"])
def test_version_headers_round_trip(spark, encoding):
    rule, numbers = OrderingRule("header", "seq", encoding), [0, 1, -1, 63, 64, -65, 2**40, 2**63 - 1, -(2**63)]
    header = F.struct(F.lit("seq").alias("key"), encode_version(rule, F.col("value")).alias("value"))
    rows = spark.createDataFrame(numbers, "bigint").select(F.array(header).alias("headers"))
    assert [version for (version,) in rows.select(rule.version()).collect()] == numbers


@pytest.mark.long
def test_maps_and_variants_are_compared_by_content(spark):
    values = {"a": "'x', 1, 'y', 2", "b": "'y', 2, 'x', 1", "c": "'x', 2, 'y', 1"}
    rows = spark.range(1).selectExpr(
        *(f"struct(array(map({entries})), parse_json('[1]')) AS {name}" for name, entries in values.items())
    )
    a, b, c = (build_comparable_sql(name, rows.schema[name].dataType) for name in values)
    assert rows.selectExpr(f"{a} <=> {b}", f"{a} <=> {c}").collect() == [(True, False)]
