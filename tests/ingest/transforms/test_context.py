"""One function with arguments, its delivery, the session and a cached helper, from setup to the published table."""

import datetime
import json
import os
import re
from pathlib import Path

import pytest

from lakelog import InvalidConfig, InvalidRequest, Lake
from lakelog.api.binding.access import get_context
from lakelog.model.spark_functions import F
from tests.ingest.transforms.shop import Orders, read_table, succeed, write
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")]

LABELS = """
import functools

@functools.lru_cache
def describe(qty):
    return f"{qty} old"
"""
SILVER = """
from pyspark.sql import functions as F

from labels import describe

def clean(df, delivery, spark, *, country, limit):
    assert df.count() == df.select("id").distinct().count(), "repeated keys"
    allowed = spark.range(limit).toDF("id")
    label = F.udf(lambda qty: f"{describe(qty)} {delivery.topic}")("qty")
    columns = {"origin": F.lit(delivery.name), "label": label, "country": F.lit(country)}
    return df.join(allowed, "id", "left_semi").withColumns(columns)
"""


@pytest.mark.classic("The CLI starts its own session")
def test_backlog_of_files_from_the_command_line(spark, cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write("labels.py", LABELS)
    write("silver.py", SILVER)
    write("in/day 1.csv", "id,qty\n1,1\n2,2\n")
    write("in/day 2%.csv", "id,qty\n1,3\n9,9\n")
    init = "init orders ./in --key-columns id --order-by none --transform silver:clean"
    init += " --source-option transform_args.limit=5"

    failed = cli(init)
    assert failed.code == 2
    (option,) = re.findall("`(--source-option .*)`", failed.out + failed.err)
    init += f" {option.replace('VALUE', 'DE')}"
    failed = cli([*init.split(), "--select", "*, input_file_name() AS file"])
    assert "def clean(df, spark, delivery, *, country, limit):" in failed.out + failed.err
    assert 'transform_args = {limit = 5, country = "DE"}' in succeed(cli, init)

    assert "3 records from 2 files; the transform got 4 rows, and returned 3" in succeed(cli, "run --all")
    write("labels.py", LABELS.replace("old", "new"))
    write("lakelog.toml", Path("lakelog.toml").read_text().replace('"DE"', '"FR"'))
    write("in/day 3.csv", "id,qty\n3,3\n")
    assert "the transform got 1 row, and returned 1" in succeed(cli, "append orders")
    succeed(cli, "run --all")
    assert read_table(spark, "lake/orders/published", "id", "origin", "label", "country") == [
        (1, "day 2%.csv", "3 old orders", "DE"),
        (2, "day 1.csv", "2 old orders", "DE"),
        (3, "day 3.csv", "3 new orders", "FR"),
    ]


def test_dump_in_parts_and_the_empty_name_of_a_file(lake, tmp_path):
    seen = set()
    asks_spark = False

    def clean(df, delivery):
        seen.add((delivery.name, delivery.path, delivery.time))
        return df.withColumn("file", F.input_file_name() if asks_spark else F.lit(delivery.name))

    def send(day):
        for name, text in {"part-00000.csv": "id\n1\n", "part-00001.csv": "id\n2\n", "_SUCCESS": ""}.items():
            write(tmp_path / "in" / day / name, text)
            os.utime(
                tmp_path / "in" / day / name, (0, datetime.datetime.fromisoformat(f"{day}T00:00+00:00").timestamp())
            )

    send("2020-01-05")
    orders = Orders(lake, tmp_path / "in", clean, sync=True, recursive=True)
    (batch,) = orders.run()
    sent = datetime.datetime(2020, 1, 5, tzinfo=datetime.UTC)
    assert seen == {("2020-01-05/*", f"{tmp_path}/in/2020-01-05/*", sent)}
    assert (batch["rows_in"], batch["rows_out"], orders.warnings) == (2, 2, "")

    # Nothing stores '', neither through select nor through the function.
    send("2020-01-06")
    orders.source["select"] = "id, input_file_name() AS file"
    with pytest.raises(InvalidConfig, match="whose rows have no file"):
        orders.run()
    assert orders.read() == [(1, "2020-01-05/*"), (2, "2020-01-05/*")]
    del orders.source["select"]
    asks_spark = True
    with pytest.raises(InvalidRequest, match=r"calls input_file_name\(\), which is empty here") as stop:
        orders.run()
    assert orders.read() == [(1, "2020-01-05/*"), (2, "2020-01-05/*")]
    orders.topic.resume(accept=stop.value.details["accept"])
    orders.run()
    assert orders.read() == [(1, ""), (2, "")]
    with pytest.raises(InvalidRequest, match=r"which is empty here.*F.lit\(delivery.path\)"):
        lake.init("other", tmp_path / "in", transform=clean, key_columns="id", sync=True, recursive=True)


@pytest.mark.classic("The CLI starts its own session")
def test_a_repeated_init_stops_at_the_empty_name_of_a_file(spark, cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write("in/1.csv", "id,qty\n1,1\n")
    write("silver.py", "def clean(df):\n    return df.selectExpr('*', '0 AS file')\n")
    init = "init orders ./in --key-columns id --order-by none --transform silver:clean --select id,qty"
    succeed(cli, init)
    write("silver.py", "def clean(df):\n    return df.selectExpr('*', 'input_file_name() AS file')\n")
    stopped = cli(init)
    assert stopped.code == 2 and "calls input_file_name(), which is empty here" in stopped.err


def test_trial_of_a_compacted_table_over_spark_connect(spark, tmp_path, monkeypatch):
    def insert(*versions):
        for rows in versions:
            client.sql(f"INSERT INTO {schema}.events VALUES {rows}")

    def run():
        (result,) = lake.run(config)
        (step,) = (step for step in result.steps if step.step == "append")
        (batch,) = step.report["sources"][0]["batches"]
        return batch

    monkeypatch.chdir(tmp_path)
    write("labels.py", LABELS)
    write("silver.py", SILVER)
    with create_schema(spark) as schema, connect_to(spark) as client:
        client.sql(f"CREATE TABLE {schema}.events (id INT, qty INT, rev INT) USING delta")
        insert("(1, 1, 1)", "(1, 2, 2)")
        client.sql(f"OPTIMIZE {schema}.events")
        client.sql(
            f"CREATE TABLE {schema}.production USING delta AS"
            f" SELECT 1 AS id, 2 AS qty, 2 AS rev, '{schema}.events@v2' AS origin, '2 old orders' AS label"
        )
        lake = Lake(client, schema)
        options = {"key_columns": "id", "order_by": "rev", "delete_when": "none", "transform": "silver:clean"}
        options |= {"source": f"{schema}.events", "transform_args": {"country": "secret", "limit": 5}}
        config = lake.adopt("orders", f"{schema}.production", trial=True, **options).configuration
        assert "secret" not in json.dumps(dict(get_context(lake.topic("orders")).properties))

        # The table has always lacked the country, so only the price is new.
        write("labels.py", LABELS.replace("old", "new"))
        write("silver.py", SILVER.replace('"label": label', '"label": label, "price": df.qty * 1.5'))
        insert("(2, 3, 3), (9, 9, 3)", "(2, 4, 4), (3, 5, 4)")
        batch = run()
        assert (batch["rows_in"], batch["rows_out"]) == (4, 3)
        (warning,) = batch["warnings"]
        assert "now returns price, which the adopted table lacks" in warning
        insert("(4, 6, 5), (9, 9, 5)")
        batch = run()
        assert (batch["rows_in"], batch["rows_out"], batch["warnings"]) == (2, 1, {})

        eval(re.findall(r"call (lake\..*\))\. This", warning)[0], {"lake": lake})
        insert("(0, 2, 6)")
        run()
        assert read_table(client, f"{schema}.orders_published", "id", "origin", "label", "price") == [
            (0, f"{schema}.events@v7", "2 new orders", 3.0),
            (1, f"{schema}.events@v2", "2 old orders", None),
            (2, f"{schema}.events@v5", "4 new orders", None),
            (3, f"{schema}.events@v5", "5 new orders", None),
            (4, f"{schema}.events@v6", "6 new orders", None),
        ]
