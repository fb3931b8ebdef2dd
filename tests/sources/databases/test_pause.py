"""A paused replica loses no change, and does not hold up the other tables."""

import json
import os

import pytest

from lakelog.sources.databases import slot_feed
from tests.ingest.debezium.streams import START_MS, write_lines
from tests.sources.databases.replicas import list_appended, read_rows, run, run_json
from tests.sources.databases.workloads import change
from tests.sources.kafka import topics
from tests.sources.kafka.broker import running

pytestmark = pytest.mark.long


def configure(here, text):
    (here / "lakelog.toml").write_text(f'root = "./lake"\n[databases.depot]\ndecode = "debezium"\n{text}\n')


def build_inserts(key):
    return [change(table, "c", key, "x", key) for table in ("cars", "vans")]


def fall_behind(cli, insert):
    """Pause the cars, give both tables a second row, and return the backlog of the cars."""
    run(cli, "pause cars")
    insert(2)
    summary = run_json(cli, "run --all")
    assert list_appended(summary) == {"vans": 1}
    assert (len(read_rows("cars")), len(read_rows("vans"))) == (1, 2)
    assert run_json(cli, "status cars")["topics"][0]["records"] == 1
    return [(entry["count"], entry["unit"]) for entry in summary["runs"][0]["backlog"]]


def catch_up(cli):
    run(cli, "resume cars")
    summary = run_json(cli, "run --all")
    assert list_appended(summary) == {"cars": 1}
    assert read_rows("cars") == read_rows("vans")
    return summary["runs"][0]["steps"][0]["report"]["sources"][0]["batches"][0]["names"]


def test_directory_of_messages(cli, here):
    (here / "in").mkdir()
    configure(here, 'directory = "./in"')
    files = [write_lines(here / "in", *build_inserts(1))]
    run(cli, "run --all")
    assert fall_behind(cli, lambda key: files.append(write_lines(here / "in", *build_inserts(key)))) == [(1, "file")]

    os.rename(files[1], "archived")
    run(cli, "run --all")
    run(cli, "resume cars")
    for _ in range(2):
        assert f"changes are missing. For example: {os.path.basename(files[1])}" in run(cli, "run --all", 2).err
    os.rename("archived", files[1])
    catch_up(cli)


@pytest.mark.integration
def test_kafka_topic(cli, here):
    def insert(key):
        encoded = [[json.dumps(part).encode() for part in item.values()] for item in build_inserts(key)]
        topics.produce(broker, "depot", [topics.Message(0, *parts, START_MS + key) for parts in encoded])

    with running(here / "kafka") as broker:
        configure(here, f'kafka = "depot"\nbootstrap_servers = "{broker.address}"\nmax_offsets = 1')
        topics.create(broker, "depot", 1)
        insert(1)
        run(cli, "run --all")
        assert fall_behind(cli, insert) == [(1, "message")]
        catch_up(cli)


@pytest.mark.integration
@pytest.mark.parametrize("method", ["query", "slot", "overfull slot"])
def test_database(postgres, cli, here, monkeypatch, method):
    def insert(key):
        postgres.execute(f"INSERT INTO cars VALUES ({key}, 'x'); INSERT INTO vans VALUES ({key}, 'x')")

    postgres.execute("CREATE TABLE cars (id int PRIMARY KEY, name text); CREATE TABLE vans (LIKE cars INCLUDING ALL)")
    insert(1)
    slot = "" if method == "query" else "--slot lakelog"
    run(cli, f"replicate {postgres.url} --user cdc --name depot {slot}")
    monkeypatch.setattr(slot_feed, "HOLD_MS", 0)
    if method == "overfull slot":
        monkeypatch.setattr(slot_feed, "RETAINED_WARNING_BYTES", 0)
    assert fall_behind(cli, insert) == ([(1, "row")] if method == "slot" else [])
    assert ("all rows" in catch_up(cli)) == (method != "slot")
