"""The Kafka guide against a real broker: tombstones that are removed between runs, streaming, and the shell."""

import json
import re
import subprocess
import sys
import time
from dataclasses import replace
from pathlib import Path

import pytest

from lakelog import InvalidRequest, Refused
from lakelog.model.mapping import RowMapping
from lakelog.model.text import command_line_hints
from lakelog.sources.kafka import compaction as kafka_compaction
from lakelog.sources.kafka.source import KafkaSource
from tests.ingest.debezium.streams import START_MS
from tests.printed import run_printed
from tests.sources.databases import replicas
from tests.sources.databases.workloads import change
from tests.sources.kafka.logs import take
from tests.sources.kafka.servers import wait_until
from tests.sources.kafka.topics import Message, create, delete, held, produce, truncate

pytestmark = [pytest.mark.integration, pytest.mark.long]
COMPACTED = {
    "cleanup_policy": "compact",
    "delete_retention_ms": 100,
    "segment_ms": 100,
    "min_cleanable_dirty_ratio": 0.01,
}
GUIDE = Path(__file__).parents[3] / "docs" / "guides" / "kafka.md"


def build_messages(keys, total):
    value = None if total is None else json.dumps({"total": total}).encode()
    return [Message(0, key.encode(), value, kafka_compaction.read_clock()) for key in keys]


def load(lake, broker, name, **config):
    """Load the keys a to d from a new compacted Kafka topic."""
    create(broker, name, **COMPACTED)
    produce(broker, name, build_messages("abcd", 1))
    topic = lake.create_topic(name, key="id STRING", value="total INT", settings=config)
    source = KafkaSource(name, broker.address, decode={"value": "json"})
    take(topic, source)
    return topic, source


def lose_deletes(broker, name, keys):
    """Delete keys, and update d until Kafka has removed every trace of them."""
    produce(broker, name, build_messages(keys, None))

    def are_gone():
        produce(broker, name, build_messages("d", 2))
        return {key.decode() for key, _, _ in held(broker, name).values()}.isdisjoint(keys)

    wait_until(are_gone, lambda: "Kafka did not remove the tombstones", seconds=90)


def read_rows(topic):
    topic.merge()
    return sorted(map(tuple, topic.latest().select("id", "total").collect()))


def test_lost_tombstones_stop_the_source_until_it_is_resynchronized(lake, broker, cli, tmp_path, monkeypatch):
    topic, source = load(lake, broker, "gone")
    lose_deletes(broker, "gone", "bc")
    with command_line_hints(), pytest.raises(InvalidRequest, match="no longer has 2 keys.*id=b; id=c") as refused:
        take(topic, source)
    assert "--accept missing_keys:" in str(refused.value)
    assert topic.ends() == {0: 4}

    monkeypatch.chdir(tmp_path)
    (tmp_path / "lakelog.toml").write_text(
        f'root = "{lake.root}"\n[[topics.gone.sources]]\nkafka = "gone"\nbootstrap_servers = "{broker.address}"\n'
        'decode = {value = "json"}\n'
    )
    result = cli(re.search("`lakelog (.*?)`", str(refused.value))[1])
    assert result.code == 0, result.err
    assert read_rows(topic) == [("a", 1), ("d", 2)]


def test_resync_spares_the_key_of_an_invalid_message(lake, broker):
    create(broker, "invalid")
    produce(broker, "invalid", [Message(0, b"a", b"{cut", 1), *build_messages("b", "many"), Message(0, None, b"{", 1)])
    topic = lake.create_topic("t", key="id STRING", value="total INT", settings={"quality.on.failure": "quarantine"})
    topic.append([{"id": key, "total": 1} for key in "abc"])
    decode = {"value": "json", "key.column": "id", "key.identifies.row": "true"}
    source = KafkaSource(
        "invalid", broker.address, decode=decode, resync=True, mapping=RowMapping.of(where="total > 0")
    )
    with pytest.raises(InvalidRequest, match="lack 1 key, but none was deleted.* 1 invalid message.*unreadable_keys"):
        take(topic, source)
    topic.configure({"input.hazards.allowed": "unreadable_keys"})
    take(topic, source)
    assert read_rows(topic) == [("a", 1), ("b", 1)]


@pytest.mark.classic("reads the topic id through the JVM")
def test_recreated_topic_is_recognized_by_its_id(lake, broker):
    topic, source = load(lake, broker, "recreated")
    delete(broker, "recreated")
    create(broker, "recreated")
    produce(broker, "recreated", build_messages("uvwxyz", 1))
    truncate(broker, "recreated", {0: 4})
    with pytest.raises(Refused, match="has the id .* when it was last read") as refused:
        take(topic, source)
    assert (refused.value.name, topic.ends()) == ("SOURCE_REPLACED", {0: 4})


def test_missing_keys_are_deleted_on_request(lake, broker):
    topic, source = load(lake, broker, "deleted", **{"compaction.strategy": "timestamp"})
    lose_deletes(broker, "deleted", "b")
    result = take(topic, replace(source, missing_keys="delete", mapping=RowMapping.of(where="total > 0")))
    assert list(result.warnings.values()) == [1]
    assert read_rows(topic) == [("a", 1), ("c", 1), ("d", 2)]


def test_missing_keys_stop_if_the_settings_are_unknown(lake, broker, monkeypatch, cli, tmp_path):
    load(lake, broker, "unknown")
    lose_deletes(broker, "unknown", "b")
    monkeypatch.setattr(kafka_compaction, "_describe_topics", lambda *arguments: 1 / 0)
    monkeypatch.setattr(kafka_compaction, "read_clock", lambda: int(time.time() * 1000) + 25 * 3_600_000)
    source = f'kafka = "unknown"\nbootstrap_servers = "{broker.address}"\ndecode = {{value = "json"}}'
    (tmp_path / "lakelog.toml").write_text(f'root = "{lake.root}"\n[[topics.unknown.sources]]\n{source}')
    result = cli(f"append unknown --config {tmp_path}/lakelog.toml")
    assert result.code == 2 and "no longer has 1 key that the topic has" in result.err
    assert "Retention or another writer can be the cause too" in result.err
    assert lake.topic("unknown").ends() == {0: 4}


def test_gaps_without_lost_deletes_are_harmless(lake, broker):
    topic, source = load(lake, broker, "harmless")
    produce(broker, "harmless", build_messages("a", 2), build_messages("b", 9), abort=[1])
    result = take(topic, source)
    assert result.records == 1
    assert not result.warnings


def test_streaming_example_skips_aborted_transactions(lake, broker, tmp_path):
    create(broker, "orders")
    produce(broker, "orders", build_messages("a", 1), build_messages("ab", 9), build_messages("c", 1), abort=[1])
    topic = lake.create_topic("orders", key="id STRING", value="total INT")
    (example,) = re.findall(r"```python\n(from lakelog import BatchAppender.*?)```", GUIDE.read_text(), re.DOTALL)
    for old, new in (("/data/lake", lake.root), ("/data/checkpoints", tmp_path), ("broker:9092", broker.address)):
        example = example.replace(old, str(new))
    exec(example, {"spark": lake.spark})
    assert read_rows(topic) == [("a", 1), ("c", 1)]


def test_shell_reads_kafka_after_another_command_has_started_spark(broker, tmp_path):
    create(broker, "shell")
    produce(broker, "shell", build_messages("ab", 1))
    (tmp_path / "lakelog.toml").write_text(
        'root = "./lake"\n[topics.shell]\nkey = "id STRING"\nvalue = "total INT"\n[[topics.shell.sources]]\n'
        f'kafka = "shell"\nbootstrap_servers = "{broker.address}"\ndecode = {{value = "json"}}\n'
    )
    program = "import sys; from lakelog.cli.main import main; sys.exit(main(['shell']))"
    result = subprocess.run(
        [sys.executable, "-c", program], input="apply\nappend shell\n", cwd=tmp_path, capture_output=True, text=True
    )
    assert result.returncode == 0, result.stderr
    assert "appended 2 records" in result.stdout


def test_stream_of_a_database_stops_at_lost_tombstones(spark, broker, cli, tmp_path, monkeypatch):
    def send(ms, *changes):
        for item in changes:
            key, value = change(*item).values()
            encoded = json.dumps({**key, "table": item[0]}).encode(), json.dumps(value).encode()
            produce(broker, "tables", [Message(0, *encoded, ms)])

    def is_gone():
        send(kafka_compaction.read_clock(), ("cars", "u", 1, "b", 9))
        return all(json.loads(key)["id"] != 2 for key, _, _ in held(broker, "tables").values())

    monkeypatch.chdir(tmp_path)
    # As over Spark Connect, the settings of the Kafka topic cannot be read.
    monkeypatch.setattr(kafka_compaction, "get_jvm", None)
    create(broker, "tables", **COMPACTED)
    section = f'kafka = "tables"\nbootstrap_servers = "{broker.address}"\ndecode = "debezium"'
    Path("lakelog.toml").write_text(f'root = "./lake"\n[databases.depot]\n{section}\n')
    send(START_MS, ("cars", "c", 1, "a", 1), ("vans", "c", 1, "a", 2), ("vans", "c", 2, "a", 3))
    assert cli("run --all").code == 0
    produce(broker, "tables", [Message(0, b'{"id": 2, "table": "vans"}', None, kafka_compaction.read_clock())])
    wait_until(is_gone, lambda: "Kafka did not remove the tombstone", seconds=90)

    # Only the table that lacks a key stops, and it stays stopped although the stream has been read past the gap.
    for command in ("run --all", "run vans"):
        stopped = cli(command)
        assert stopped.code == 2 and re.search("no longer has 1 key .* For example: id=2", stopped.err), stopped
    assert [row[-1] for row in replicas.read_rows("cars")] == ["b"]
    run_printed(cli, stopped.err, "--accept")
    assert cli("run vans").code == 0
