"""A topic whose function joins another topic's published table never stores a row that was joined too early."""

import os
import warnings
from pathlib import Path

import pyarrow
import pytest
from deltalake import write_deltalake

from lakelog import InvalidConfig, Lake, LakelogError
from lakelog.api.binding.access import get_context
from lakelog.run import steps
from lakelog.sources.configured import parse_source
from tests.ingest.transforms.shop import read_table, write
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to
from tests.sources.databases.replicas import read_rows, run, run_json
from tests.sources.kafka.broker import running
from tests.sources.kafka.topics import Message, create, produce

pytestmark = pytest.mark.long
CHOICES = "--key-columns id --order-by none --delete-when none"
KEYWORDS = {"key_columns": "id", "order_by": "none", "delete_when": "none"}
MODULE = """
import os

def clean(df):
    people = df.sparkSession.read.format("delta").load(os.path.abspath("lake/people/published"))
    return df.join(people.withColumnRenamed("id", "person"), "person", "left")
"""


def deliver_person(folder, number, text=None):
    path = folder / "people" / f"{number}.csv"
    write(path, f"id,name\n{text or f'{number},p{number}'}\n")
    os.utime(path, (number, number))


def deliver_order(folder, number):
    write_deltalake(folder / "bronze", pyarrow.table({"id": [number], "person": [number]}), mode="append")


@pytest.mark.classic("The CLI starts its own session")
def test_setup_orders_a_join_whatever_the_file_says(spark, cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write("silver.py", MODULE)
    deliver_person(tmp_path, 1)
    deliver_order(tmp_path, 1)
    run(cli, f"init people ./people {CHOICES} --no-sync")
    run(cli, "publish people")
    assert "Did you mean people?" in run(cli, f"init orders ./bronze {CHOICES} --after peopel", 2).err
    assert "Using --after people." in run(cli, f"init orders ./bronze {CHOICES} --transform silver:clean").err
    cyclic = run(cli, f"init people ./people {CHOICES} --no-sync --after orders", 2)
    assert "people after orders after people. Remove people from topics.orders.after" in cyclic.err
    head, *sections = Path("lakelog.toml").read_text().split("[topics.")
    Path("lakelog.toml").write_text("[topics.".join([head, *reversed(sections)]))

    def deliver_and_merge(work, progress):
        if work.reader.name == "people":
            deliver_person(tmp_path, number)
            deliver_order(tmp_path, number)
        return steps.merge(work, progress)

    # An order that arrives once people has read its source is left to the next run, in the first read and later.
    monkeypatch.setitem(steps.STEPS, "merge", deliver_and_merge)
    for number in (2, 3):
        summary = run_json(cli, "run --all --parallel 2")
        assert [report["topic"] for report in summary["runs"]] == ["orders", "people"]
        assert read_rows("orders") == [(key, key, f"p{key}") for key in range(1, number)]


def test_failed_lookup_in_a_catalog_over_spark_connect(spark, tmp_path):
    with create_schema(spark) as schema, connect_to(spark) as client, warnings.catch_warnings():
        warnings.simplefilter("ignore")

        def clean(df):
            return df.join(client.table(f"{schema}.people_published").toDF("person", "name"), "person", "left")

        lake = Lake(client, schema)
        deliver_person(tmp_path, 1)
        write(tmp_path / "orders" / "1.csv", "id,person\n7,1\n")
        people = lake.init("people", tmp_path / "people", **KEYWORDS, sync=False)
        lake.topic("people").publish()
        config = lake.init("orders", tmp_path / "orders", **KEYWORDS, transform=clean)
        assert config["topics"]["orders"]["after"] == ["people"]
        assert lake.init("orders", tmp_path / "orders", transform=clean) == config
        with pytest.raises(InvalidConfig, match="orders after orders"):
            lake.init("orders", tmp_path / "orders", transform=clean, after=["orders"])
        config["topics"] |= people["topics"]

        deliver_person(tmp_path, 1, "1,p1,surplus")
        with pytest.raises(LakelogError) as caught:
            lake.run(config)
        assert [report["outcome"] for report in caught.value.details["runs"]] == ["waiting", "failed"]
        deliver_person(tmp_path, 1)
        lake.run(config)
        assert read_table(client, f"{schema}.orders_published", "id", "name") == [(7, "p1")]


@pytest.mark.integration
def test_kafka_leaves_later_messages_to_the_next_run(lake, spark, tmp_path):
    topic = lake.create_topic("orders", key="BINARY", value="BINARY")
    with running(tmp_path / "broker") as broker:
        create(broker, "orders", 2)
        source = parse_source({"kafka": "orders", "bootstrap_servers": broker.address}, "source", tmp_path)
        produce(broker, "orders", [Message(0, b"1", b"a")])
        pinned = source.pin(lambda: spark)
        produce(broker, "orders", [Message(0, b"2", b"b"), Message(1, b"3", b"c")])
        assert [item.append(get_context(topic)).records for item in (pinned, source, pinned)] == [1, 2, 0]
