"""Input that waits while a key is erased does not bring the key back."""

import subprocess
import sys
from pathlib import Path

import pytest
from deltalake import DeltaTable

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.sources.append import append_from
from lakelog.sources.kafka.source import KafkaSource
from lakelog.sources.table import TableSource
from tests.erasure.people import deliver, find_files_with, init_people, read_published
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to
from tests.sources.kafka.broker import running
from tests.sources.kafka.topics import Message, create, produce

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")]


def play_waiting_file(lake, folder):
    deliver(folder, "d1.csv", "1,one,1,I", "2,secret,1,I", "3,secret,1,I")
    config = init_people(lake, folder)
    lake.run(config)
    # No table has key 7 yet.
    deliver(folder, "d2.csv", "1,uno,2,U", "2,secret,2,U", "3,secret,2,U", "7,secret,1,I")
    receipt = lake.topic("people").erase(where="email = 'secret'")
    assert (receipt.keys, receipt.unread_input) == (3, [])
    # This file arrives later, so key 3 has joined again. It only repeats the row of key 7.
    deliver(folder, "d3.csv", "3,back,3,I", "7,secret,1,I")
    (report,) = lake.run(config)
    assert (report.counts["erased"], read_published(lake)) == (4, {1: "uno", 3: "back"})
    # The row that waited is not newer when an overlapping export repeats it.
    deliver(folder, "d4.csv", "2,secret,2,U", "4,four,4,I")
    lake.run(config)
    assert read_published(lake) == {1: "uno", 3: "back", 4: "four"}


@pytest.mark.required
def test_a_waiting_file_precedes_the_erasure(lake, tmp_path):
    play_waiting_file(lake, tmp_path / "in")
    # The published table's first file has the erased values until it is vacuumed, but no change file does.
    assert not [file for file in find_files_with(lake.root, "secret") if "_change_data" in file]


@pytest.mark.classic("starts a Spark Connect server in the session's JVM")
def test_a_waiting_file_over_spark_connect_in_a_catalog(spark, tmp_path):
    with create_schema(spark) as root, connect_to(spark) as client:
        play_waiting_file(Lake(client, root), tmp_path / "in")
        feed = client.sql(f"SELECT * FROM table_changes('{root}.people_published', 0) WHERE _change_type = 'delete'")
        assert sorted(feed.select("id", "email").collect()) == [(2, None), (3, None)]


def test_the_next_run_reaches_the_sources_that_erase_does_not_know(lake, tmp_path, caplog):
    folder = tmp_path / "in"
    deliver(folder, "d1.csv", "1,one,1,I", "2,secret,1,I", "3,secret,1,I")
    config = init_people(lake, folder, order_by="none")
    lake.run(config)
    elsewhere = Lake(lake.spark, lake.root).topic("people")
    deliver(folder, "d2.csv", "1,uno,2,U", "2,secret,2,U")
    assert elsewhere.erase(2).unread_input == [f"directory {folder}"]
    lake.run(config)
    assert "its keys stay out of all that waits now" in caplog.text
    assert read_published(lake) == {1: "uno", 3: "secret"}

    # A run that finds nothing ends the wait too. Erasing a key again covers what has arrived since.
    elsewhere.erase(3)
    lake.run(config)
    deliver(folder, "d3.csv", "2,secret,3,U", "3,back,3,I")
    lake.topic("people").erase(2)
    lake.run(config)
    assert read_published(lake) == {1: "uno", 3: "back"}


def test_a_condition_erases_the_loaded_rows_although_a_source_cannot_be_read(lake, tmp_path, caplog):
    folder = tmp_path / "in"
    deliver(folder, "d1.csv", "1,one,1,I", "2,secret,1,I")
    lake.run(init_people(lake, folder))
    (folder / "d2.parquet").write_text("not Parquet")
    assert lake.topic("people").erase(where="email = 'secret'").keys == 1
    assert "has not searched the input that waits in" in caplog.text
    assert read_published(lake) == {1: "one"}


def create_people(lake, source, name="people"):
    settings = {"publish.table": True}
    topic = lake.create_topic(name, key="STRING", value="STRING", settings=settings)
    get_context(lake).declared_sources[name] = [source]
    return topic


def load(topic, source):
    append_from(get_context(topic), [source])
    topic.merge()
    return dict(topic.spark.read.format("delta").load(topic.publish().table).collect())


def test_waiting_versions_of_a_table_precede_the_erasure(lake, tmp_path):
    source = TableSource(str(tmp_path / "raw"), removed_rows="ignore")
    topic = create_people(lake, source)

    def commit(**rows):
        frame = lake.spark.createDataFrame(list(rows.items()), "key STRING, value STRING")
        frame.write.format("delta").mode("append").save(source.table)

    commit(a="1", b="secret", c="secret")
    load(topic, source)
    commit(a="2", b="secret", c="secret", d="secret")
    assert topic.erase(where="value = 'secret'").unread_input == []
    commit(c="back")
    assert load(topic, source) == {"a": "2", "c": "back"}


@pytest.fixture
def broker(tmp_path):
    with running(tmp_path / "broker") as server:
        yield server


@pytest.mark.integration
def test_waiting_messages_precede_the_erasure(lake, broker, monkeypatch):
    def send(**rows):
        at = 1_700_000_000_000
        produce(broker, "waiting", [Message(0, key.encode(), value.encode(), at) for key, value in rows.items()])

    create(broker, "waiting", 1)
    source = KafkaSource("waiting", broker.address)
    topic = create_people(lake, source)
    send(a="1", b="secret", c="secret")
    load(topic, source)
    send(a="2", b="secret")
    assert topic.erase("b").unread_input == []
    assert load(topic, source) == {"a": "2", "c": "secret"}
    send(d="private")
    assert topic.erase(where="value = 'private'").keys == 1
    assert load(topic, source) == {"a": "2", "c": "secret"}

    # Without a client in this process, all that the next load reads has waited. A database's stream is like that.
    monkeypatch.setattr(KafkaSource, "list_waiting", lambda self, log: None)
    send(c="secret")
    assert topic.erase("c").unread_input == [source.identity]
    assert load(topic, source) == {"a": "2"}
    send(b="again", c="again")
    assert load(topic, source) == {"a": "2", "b": "again", "c": "again"}


@pytest.mark.integration
def test_the_command_and_the_job_start_a_session_that_can_search_kafka(broker, tmp_path):
    def call(program, *arguments):
        command = [Path(sys.executable).with_name(program), *arguments]
        return subprocess.run(command, cwd=tmp_path, stdin=subprocess.DEVNULL, capture_output=True, text=True)

    create(broker, "people", 1)
    produce(broker, "people", [Message(0, b"a", b"one", 1), Message(0, b"b", b"secret", 1)])
    source = f'{{kafka = "people", bootstrap_servers = "{broker.address}"}}'
    section = f'key = "STRING"\nvalue = "STRING"\nsettings = {{"publish.table" = true}}\nsources = [{source}]\n'
    (tmp_path / "lakelog.toml").write_text(f'root = "./lake"\n[topics.people]\n{section}')
    assert call("lakelog", "apply").returncode == 0

    condition = ("--where", "value = 'secret'")
    # No table has the key, but its erasure needs a confirmation too.
    assert "Permanently erase this key" in call("lakelog", "erase", "people", *condition).stderr
    erased = call("lakelog-job", "erase", "--topic", "people", *condition)
    assert erased.returncode == 0, erased.stderr
    assert call("lakelog", "run", "people").returncode == 0
    published = DeltaTable(tmp_path / "lake/people/published").to_pyarrow_table(engine="datafusion")
    assert published.to_pylist() == [{"key": "a", "value": "one"}]
