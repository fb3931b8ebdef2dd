"""One directory or set of Kafka topics feeds a topic for each table."""

import itertools
import json
import os
import signal
import subprocess
import sys
import threading

import pyarrow
import pytest
from pyarrow import parquet

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.errors import NotReady, Refused
from lakelog.project.settings import load
from lakelog.run.databases import prepare_databases
from lakelog.run.engines import Engines
from lakelog.sources.databases import chunks, file_feed, kafka_feed, streams
from tests.ingest.debezium.streams import START_MS, postgresql, write_lines
from tests.interleaving import run_before_first_call
from tests.printed import run_printed
from tests.sources.databases.replicas import list_appended, read_rows, run, run_json
from tests.sources.databases.workloads import change
from tests.sources.kafka import topics
from tests.sources.kafka.broker import running
from tests.sources.kafka.topics import Message

pytestmark = pytest.mark.long

# Kills the process between the appends of two topics.
KILLED_RUN = """
import os, signal, sys
from lakelog.cli.main import main
from lakelog.sources.databases import streams

def append_and_die(*arguments, **options):
    append(*arguments, **options)
    os.killpg(0, signal.SIGKILL)

append, streams.try_append = streams.try_append, append_and_die
main(["run", "--all", "--parallel", "1"])
"""


def configure(here, text):
    (here / "lakelog.toml").write_text(f'root = "./lake"\n[databases.depot]\n{text}\n')


@pytest.fixture
def reads(monkeypatch):
    """The number of messages in each chunk that was read."""
    counts, original = [], chunks.Chunk.__init__

    def count(self, *arguments):
        original(self, *arguments)
        counts.append(sum(group["messages"] for group in self.groups))

    monkeypatch.setattr(chunks.Chunk, "__init__", count)
    return counts


def append_in_pairs(patch):
    """Hold each append of a stream until another topic's has started."""
    append, pair = streams.try_append, threading.Barrier(2, timeout=120)

    def append_together(*arguments, **options):
        pair.wait()
        return append(*arguments, **options)

    patch.setattr(streams, "try_append", append_together)


@pytest.mark.integration
def test_directory_of_messages(cli, here, reads):
    folder, source = here / "in", 'directory = "./in"\ndecode = "debezium"\nexclude = ["tmp"]'
    folder.mkdir()
    configure(here, source)
    inserts = [change(table, "c", key, table, 10 * key) for key in (1, 2) for table in ("vans", "cars", "tmp")]
    write_lines(folder, *inserts, change("logs", "c", 1, "first", 30, keyed=False))
    plan = run_json(cli, "apply --dry-run")
    assert [item["topic"] for item in plan["topics"]] == ["cars", "vans"] and not (here / "lake").exists()
    assert plan["topics"][0]["changes"]["compaction.strategy.header"]["to"] == "source.position"

    killed = subprocess.run([sys.executable, "-c", KILLED_RUN], start_new_session=True, capture_output=True)
    assert killed.returncode == -signal.SIGKILL, killed.stderr
    second = write_lines(folder, change("vans", "d", 1, None, 40), change("logs", "c", 2, "next", 50, keyed=False))
    reads.clear()
    summary = run_json(cli, "run --all --parallel 2")
    assert (list_appended(summary), reads) == ({"vans": 3}, [9])
    assert "key_columns" in summary["databases"][0]["skipped"]["depot.public.logs"]
    assert (read_rows("cars"), read_rows("vans")) == ([(1, "cars"), (2, "cars")], [(2, "vans")])

    # An idle run reads nothing, and still reports the table.
    assert "logs is not replicated" in run(cli, "run --all").err and reads == [9]
    configure(here, source + '\ntables.logs.key_columns = ["id"]')
    write_lines(folder, change("cars", "t", 0, None, 60), change("cars", "c", 3, "new", 70))
    with pytest.MonkeyPatch.context() as patch:
        append_in_pairs(patch)
        assert list_appended(run_json(cli, "run --all --parallel 3")) == {"cars": 3, "logs": 2}
    assert (read_rows("cars"), read_rows("logs")) == ([(3, "new")], [(1, "first"), (2, "next")])

    # A bad row stops only its table, and is named by its line in the shared file.
    bad = write_lines(folder, change("cars", "c", 4, "ok", 80), change("vans", "c", "x", "bad", 90))
    assert f"{bad}, line 2" in run(cli, "run --all", 2).err and len(read_rows("cars")) == 2
    os.remove(bad)
    run_printed(cli, run(cli, "run --all", 2).err, "resume vans")
    run(cli, f"revert logs {os.path.basename(second)} --yes")
    assert list_appended(run_json(cli, "run --all")) == {} and read_rows("logs") == [(1, "first")]

    (folder / "9999.ndjson").write_text(f"not json\n{json.dumps(change('vans', 'c', 5, 'last', 99))}\n")
    assert "skip_unreadable = true" in run(cli, "run --all", 2).err
    configure(here, source + '\nskip_unreadable = true\ntables.logs.key_columns = ["id"]')
    assert "9999.ndjson" in run(cli, "run --all").err and read_rows("vans") == [(2, "vans"), (5, "last")]


def test_a_widened_log_is_read_with_spark(cli, spark, here):
    folder = here / "in"
    folder.mkdir()
    configure(here, 'directory = "./in"\ndecode = "debezium"')
    write_lines(folder, change("vans", "c", 1, "first", 10))
    run(cli, "run --all")
    for kind in ("INT", "BIGINT"):
        run(cli, f"topic configure vans --value 'name STRING, seats {kind}'")
    write_lines(folder, change("vans", "c", 2, "second", 20))
    native = Lake("./lake")
    with pytest.raises(NotReady):
        native.topic("vans").loads()

    engines = Engines(get_context(native), lambda: get_context(Lake(spark, "./lake")))
    settings, _ = prepare_databases(load(config=str(here / "lakelog.toml")), engines)
    (source,) = settings.sources["vans"]
    assert source.append(engines.start_spark().open_registered("vans")).records == 1


def test_a_bad_file_holds_back_no_earlier_one(cli, here):
    folder = here / "in"
    folder.mkdir()
    configure(here, 'directory = "./in"\ndecode = "debezium"')
    for key in (1, 2):
        write_lines(folder, change("vans", "c", key, "first", key))
    assert list_appended(run_json(cli, "run --all")) == {"vans": 2}
    write_lines(folder, change("vans", "c", 3, "good", 30))
    bad = write_lines(folder, change("vans", "c", "x", "bad", 40))
    assert f"{bad}, line 1" in run(cli, "run --all", 2).err
    assert read_rows("vans") == [(1, "first"), (2, "first"), (3, "good")]


def test_dms_folders(cli, here):
    def write(name, /, **columns):
        (here / "in" / name).parent.mkdir(parents=True, exist_ok=True)
        parquet.write_table(pyarrow.table(columns), here / "in" / name)

    write("public/vans/LOAD00000001.parquet", id=[1, 2], name=["a", "b"])
    write("public/vans/2020/01/02/20200102-000000000.parquet", Op=["D", "I"], id=[1, 3], name=["a", "c"], seats=[0, 4])
    write("hr/staff/LOAD00000001.parquet", badge=[7], name=["z"])
    (here / "in/public/cars").mkdir()
    (here / "in/public/cars/LOAD00000001.csv").write_text("id,doors\n1,NULL\n2,4\n")
    source = 'directory = "./in"\npreset = "dms"\nkey_columns = ["id"]'
    configure(here, source)
    assert "hr.staff is not replicated" in run(cli, "run --all").err
    assert (read_rows("vans"), read_rows("cars")) == ([(2, "b", None), (3, "c", 4)], [(1, None), (2, 4)])
    configure(here, source + '\ntables.staff.key_columns = ["badge"]')
    assert list_appended(run_json(cli, "run --all")) == {"hr_staff": 1}


@pytest.mark.integration
def test_kafka_topics(cli, here, reads):
    times = itertools.count(START_MS, 1000)

    def send(name, *changes, partition=0):
        encoded = [[None if part is None else json.dumps(part).encode() for part in item.values()] for item in changes]
        topics.produce(broker, name, [Message(partition, key, value, next(times)) for key, value in encoded])

    with running(here / "kafka") as broker:
        source = f'kafka = "depot.*"\nbootstrap_servers = "{broker.address}"\ndecode = "debezium"'
        configure(here, source + "\nmax_offsets = 4")
        assert "no Kafka topic matches" in run(cli, "run --all", 5).err
        for name in ("depot.public.vans", "depot.shared", "other"):
            topics.create(broker, name, 2)
        send("depot.public.vans", *(change("vans", "c", key, "v", key) for key in (1, 2, 3)))
        send("depot.shared", change("cars", "c", 1, "c", 4), change("boats", "c", 1, "b", 5), partition=1)
        send("other", change("never", "c", 1, "n", 6))
        assert list_appended(run_json(cli, "run --all")) == {"boats": 1, "cars": 1, "vans": 3}
        assert reads == [4, 1]

        # The tombstone's delete event has been compacted away. The topics without changes write nothing.
        configure(here, source)
        run(cli, "snapshot create cars --name early")
        send("depot.public.vans", {"key": {"id": 1}, "value": None})
        send("depot.shared", change("cars", "u", 1, "d", 7), change("cars", "u", 1, "e", 8), partition=1)
        summary = run_json(cli, "run --all")
        assert list_appended(summary) == {"cars": 2, "vans": 1} and reads[2:] == [3]
        assert summary["runs"][0]["before"]["bronze"] == summary["runs"][0]["after"]["bronze"]
        assert read_rows("vans") == [(2, "v"), (3, "v")]
        run(cli, "restore cars --to early --yes")
        assert run_json(cli, "run cars")["counts"]["appended"] == 2

        # Retention removes offsets that the idle table has no use for.
        topics.truncate(broker, "depot.shared", {1: 4})
        send("depot.shared", change("boats", "c", 2, "b", 9), partition=1)
        assert list_appended(run_json(cli, "run --all")) == {"boats": 1}

        send("depot.shared", change("cars", "c", 2, "lost", 10), change("cars", "c", 3, "kept", 11), partition=1)
        topics.truncate(broker, "depot.shared", {1: 6})
        assert "offsets [5, 6) of depot.shared-1" in run(cli, "run --all", 4).err
        configure(here, source + "\nfail_on_data_loss = false")
        assert "offsets [5, 6)" in run(cli, "run --all").err and read_rows("cars") == [(1, "e"), (3, "kept")]

        topics.delete(broker, "depot.public.vans")
        topics.create(broker, "depot.public.vans", 2)
        send("depot.public.vans", *(change("vans", "c", key, "again", 20 + key) for key in range(3, 9)))
        assert "was recreated" in run(cli, "run --all", 4).err
        configure(here, source + '\nname = "second"\ninclude = ["vans"]')
        assert list_appended(run_json(cli, "run --all")) == {"vans": 6}


@pytest.mark.integration
def test_newer_message_of_a_moved_key_wins_across_chunks(cli, here):
    def build_message(partition, key, name, second):
        key, value = change("vans", "c", key, name, second).values()
        value["source"] = {field: value["source"][field] for field in ("connector", "db", "schema", "table")}
        return Message(partition, json.dumps(key).encode(), json.dumps(value).encode(), START_MS + 1000 * second)

    with running(here / "kafka") as broker:
        configure(here, f'kafka = "vans"\nbootstrap_servers = "{broker.address}"\ndecode = "debezium"\nmax_offsets = 4')
        topics.create(broker, "vans", 2)
        topics.produce(broker, "vans", [build_message(1, key, "old", key) for key in (1, 2, 3)])
        topics.produce(broker, "vans", [build_message(0, 3, "new", 4)])
        assert list_appended(run_json(cli, "run --all")) == {"vans": 4}
    assert Lake("./lake").topic("vans").config.text("compaction.strategy") == "offset"
    assert read_rows("vans") == [(1, "old"), (2, "old"), (3, "new")]


@pytest.mark.integration
def test_offsets_that_only_one_topic_has_missed(cli, here, monkeypatch):
    times = itertools.count(START_MS, 1000)

    def send(*changes):
        encoded = [[json.dumps(part).encode() for part in item.values()] for item in changes]
        topics.produce(broker, "depot", [Message(0, key, value, next(times)) for key, value in encoded])

    monkeypatch.setattr(kafka_feed, "MAX_RANGES", 2)
    with running(here / "kafka") as broker:
        source = f'kafka = "depot"\nbootstrap_servers = "{broker.address}"\ndecode = "debezium"\nmax_offsets = 3'
        source += '\nexclude = ["tmp"]'
        configure(here, source)
        topics.create(broker, "depot")
        send(change("vans", "c", 1, "draft", 1), *(change("tmp", "c", key, "", 1) for key in range(4)))
        send(change("cars", "c", 1, "first", 2), change("vans", "u", 1, "first", 2))
        run(cli, "run --all")
        send(*(change("cars", "c", key, "late", 1 + key) for key in (2, 3, 4)))
        run(cli, "run vans")
        topics.truncate(broker, "depot", {0: 8})

        # The lost offset is between two ranges of vans, which now has more than the index keeps.
        send(change("vans", "c", 2, "next", 6))
        loss = "cars: Kafka deleted the offsets [7, 8) of depot-0"
        assert loss in run(cli, "run --all", 4).err
        assert read_rows("vans") == [(1, "first"), (2, "next")]
        assert read_rows("cars") == [(1, "first")]

        configure(here, source + "\nfail_on_data_loss = false")
        send(change("vans", "d", 1, None, 7))
        assert loss in run(cli, "run --all").err
        assert read_rows("vans") == [(2, "next")]
        assert read_rows("cars") == [(1, "first"), (3, "late"), (4, "late")]
        configure(here, source)
        assert list_appended(run_json(cli, "run --all")) == {}


@pytest.mark.integration
def test_repair_keeps_the_columns_that_it_cannot_compare(postgres, cli, here):
    postgres.execute(
        """CREATE TABLE vans (id bigint PRIMARY KEY, name text, lease interval);
        INSERT INTO vans VALUES (1, 'same', '1 day'), (2, 'new', '2 days'), (4, 'missing', '4 days')"""
    )
    folder = here / "in"
    folder.mkdir()
    configure(here, f'directory = "./in"\ndecode = "debezium"\njdbc = "{postgres.url}"\nuser = "cdc"')
    names = {1: "same", 2: "old", 3: "extra"}
    rows = [{"id": key, "name": name, "lease": f"P{key}D"} for key, name in names.items()]
    # The messages have no keys, so the topic takes the table's.
    write_lines(folder, *(postgresql("c", row, row["id"], db="postgres") for row in rows))
    run(cli, "run --all")

    assert "columns of the missing rows NULL: lease" in run(cli, "compare vans --repair --confirm --settle 0").err
    run(cli, "run --all")
    assert read_rows("vans") == [(1, "same", "P1D"), (2, "new", "P2D"), (4, "missing", None)]


def test_file_that_grows_while_it_is_read_loads_whole_in_the_next_run(cli, spark, here, monkeypatch):
    folder = here / "in"
    folder.mkdir()
    configure(here, 'directory = "./in"\ndecode = "debezium"')
    write_lines(folder, change("vans", "c", 1, "first", 10))
    run(cli, "run --all")
    path = write_lines(folder, change("vans", "c", 2, "second", 20))

    def grow():
        with open(path, "a") as file:
            file.write(json.dumps(change("vans", "c", 3, "third", 30)) + "\n")

    run_before_first_call(monkeypatch, file_feed, "list_changed", grow)
    assert f"{path} changed while it was being read" in run(cli, "run --all", Refused.exit_code).err
    assert read_rows("vans") == [(1, "first")]
    assert list_appended(run_json(cli, "run --all")) == {"vans": 2}
    assert read_rows("vans") == [(1, "first"), (2, "second"), (3, "third")]
