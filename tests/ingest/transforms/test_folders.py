"""A directory source with a transform."""

import json

import pyarrow
import pytest
from pyarrow import parquet

from lakelog import InvalidRequest, Lake, Refused
from lakelog.model.spark_functions import F
from tests.ingest.transforms.shop import MODULE, Orders, check_adoption, join_towns, read_table, succeed, write
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to
from tests.serverless import simulate_serverless

pytestmark = pytest.mark.long
HEADER = "id,qty,zip\n"


def test_command_line_with_a_udf_from_another_module(spark, cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write("helpers.py", "def share(qty):\n    return 12 // qty\n")
    wrapper = 'def shared(df):\n    return clean(df).withColumn("share", udf(helpers.share, "int")("qty"))\n'
    write("silver.py", f"import helpers\nfrom pyspark.sql.functions import udf\n{MODULE}{wrapper}")
    write("in/d1.csv", f"{HEADER}1,1,10\n2,2,20\n")
    write("in/d2.csv", f"{HEADER}1,3,20\n")
    init = "init orders ./in --key-columns id --transform silver:shared"
    assert 'input_types = {id = "BIGINT", qty = "BIGINT", zip = "BIGINT"}' in succeed(cli, init)
    write("in/d3.csv", f"{HEADER}3,0,\n")

    failed = cli("run --all")
    assert failed.code == 2
    assert f"d3.csv at {tmp_path}/helpers.py, line 2: ZeroDivisionError" in failed.out + failed.err
    assert read_table(spark, "lake/orders/published", "id", "town", "share") == [(1, "Ely", 4), (2, "Ely", 6)]

    write("helpers.py", "def share(qty):\n    return 12 // qty if qty else 0\n")
    assert "already" in succeed(cli, init)
    succeed(cli, "run --all")
    assert read_table(spark, "lake/orders/published", "id", "town", "share")[2:] == [(3, None, 0)]

    write("in/d4.csv", f"{HEADER}4,1,20\n4,2,10\n")
    failed = cli("run --all")
    assert failed.code == 2
    assert "unordered_rows" in failed.out + failed.err


def test_unparsed_row_is_hidden_and_never_skips_the_function(lake, tmp_path):
    def clean(df):
        return df.select("id", F.md5("E Mail").alias("digest"), F.explode("items").alias("item"))

    def send(name, *rows):
        lines = [json.dumps({"id": key, "E Mail": "ann@example.com", "items": items}) for key, items in rows]
        write(tmp_path / "in" / name, "\n".join(lines) + "\n")

    send("d1.jsonl", (1, [7, 8]))
    settings = {"quality.on.failure": "quarantine"}
    orders = Orders(lake, tmp_path / "in", clean, key_columns="id,item", settings=settings)
    send("d2.jsonl", (2, [9]), ("bob@example.com", [1]))

    assert len(orders.run()) == 1
    assert orders.read("id", "item") == [(1, 7), (1, 8), (2, 9)]
    (record,) = orders.topic.quarantined().collect()
    assert "example.com" not in str(record)
    assert json.loads(record["raw"])["line"] == 2
    with pytest.raises(InvalidRequest, match="never reached their source's transform"):
        orders.topic.requeue(corrected=[{"id": 3, "item": 1, "digest": "bob@example.com"}])
    orders.topic.revert(tmp_path / "in" / "d1.jsonl", publish=True)
    assert orders.read("id", "item") == [(2, 9)]


def test_dump_warns_of_keys_that_a_join_deletes(lake, tmp_path):
    rows = [f"{key},1,10\n" for key in range(10)]
    write(tmp_path / "in" / "d1.csv", HEADER + "".join(rows))
    orders = Orders(lake, tmp_path / "in", lambda df: join_towns(df, "inner"), sync=True)
    write(tmp_path / "in" / "d2.csv", HEADER + "".join(rows[1:]) + "0,1,99\n")
    orders.run()

    assert orders.warnings.count("The transform dropped 1 row of the dump") == 1
    assert orders.read("id") == [(key,) for key in range(1, 10)]

    write(tmp_path / "in" / "d3.csv", f"{HEADER}1,4,20\n")
    with pytest.raises(Refused, match="sync.max.delete.ratio"):
        orders.run()
    orders.topic.configure({"sync.max.delete.ratio": "1"})
    orders.run()
    assert orders.read("id", "town", "net") == [(1, "Ely", 8)]


def test_setup_and_backlog_without_local_checkpoints(spark, tmp_path):
    write(tmp_path / "in" / "d1.csv", f"{HEADER}1,1,10\n2,2,20\n")
    write(tmp_path / "in" / "d2.csv", f"{HEADER}1,3,20\n")
    settings = {"scratch.directory": (tmp_path / "scratch").as_uri()}
    with create_schema(spark) as schema, connect_to(spark) as client, simulate_serverless(client):
        orders = Orders(Lake(client, schema), tmp_path / "in", lambda df: join_towns(df).distinct(), settings=settings)
        assert "Leave deduplication to lakelog" in orders.warnings
        orders.run()
        assert orders.read("id", "town", "net") == [(1, "Ely", 6), (2, "Ely", 4)]


def test_plain_parquet_is_transformed_and_can_be_reloaded(spark, cli, tmp_path, monkeypatch):
    def load(factor, command):
        write("silver.py", f"def clean(df):\n    return df.withColumn('qty', df.qty * {factor})")
        succeed(cli, command)
        succeed(cli, "run --all")
        return read_table(spark, "lake/orders/published")

    monkeypatch.chdir(tmp_path)
    (tmp_path / "in").mkdir()
    for key in (1, 2):
        parquet.write_table(pyarrow.table({"id": [key], "qty": [1]}), f"in/d{key}.parquet")
    init = "init orders ./in --key-columns id --transform silver:clean"

    assert load(2, init) == [(1, 2), (2, 2)]
    assert load(3, "--yes revert orders d1.parquet --reload") == [(1, 3), (2, 2)]
    assert load(4, f"--yes {init} --replace") == [(1, 4), (2, 4)]


def test_adoption_skips_the_applied_files(lake, tmp_path):
    write(tmp_path / "in" / "d1.csv", f"{HEADER}1,1,10\n")
    write(tmp_path / "in" / "d2.csv", f"{HEADER}1,3,20\n")
    check_adoption(lake, tmp_path / "in", tmp_path / "production")
