"""Run the job every few seconds while messages arrive, and kill the job and the broker at random."""

from __future__ import annotations

import contextlib
import json
import os
import random
import subprocess
import sys
import threading
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from tests.latest.git_history import load_history
from tests.races.processes import REPOSITORY, build_environment, kill
from tests.sources.kafka.broker import Broker, running
from tests.sources.kafka.topics import Message, create, held, truncate

if TYPE_CHECKING:
    from lakelog import Lake

KILLS, PAUSE = 20, 3.0
JOB = "import sys\nfrom jobs.append import main\nsys.exit(main(sys.argv[1:]))"


class Producer(threading.Thread):
    """Produces a history in order, each record to two partitions, across broker restarts."""

    def __init__(self, broker: Broker, records: list[dict[str, Any]], seconds: float) -> None:
        super().__init__(daemon=True)
        self.broker, self.records, self.seconds = broker, records, seconds
        self.failed: BaseException | None = None

    def run(self) -> None:
        """Produce with idempotent retries, so that no message is duplicated."""
        from kafka import KafkaProducer

        try:
            producer = KafkaProducer(
                bootstrap_servers=self.broker.address,
                acks="all",
                enable_idempotence=True,
                retries=10**6,
                delivery_timeout_ms=900_000,
                request_timeout_ms=5_000,
                max_in_flight_requests_per_connection=1,
                max_block_ms=900_000,
            )
            size = max(len(self.records) // 200, 1)
            for first in range(0, len(self.records), size):
                for number, record in enumerate(self.records[first : first + size], start=first):
                    sample = message(record, number)
                    for partition in (0, 1):
                        producer.send(
                            "history", key=sample.key, value=sample.value, partition=partition, timestamp_ms=sample.ms
                        )
                time.sleep(self.seconds / 200)
            producer.flush(900)
            producer.close()
        except BaseException as error:
            self.failed = error


def message(record: dict[str, Any], number: int) -> Message:
    value = None if record.get("tombstone") else json.dumps(record["value"]).encode()
    return Message(0, record["key"].encode(), value, 1_700_000_000_000 + number)


def job(lake: Lake, toml: Path) -> subprocess.Popen[str]:
    """Start the job in its own process group, which includes its JVM."""
    command = [sys.executable, "-c", JOB, "--config", str(toml), "--topic", "history"]
    return subprocess.Popen(
        command,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        env=build_environment(),
        cwd=REPOSITORY,
        start_new_session=True,
    )


@pytest.mark.soak
def test_mirror_survives_random_kills(lake: Lake, tmp_path: Path) -> None:
    """The log equals the Kafka topic offset by offset, and the latest table equals git's tree."""
    known, rng = load_history("requests"), random.Random(7)
    toml = tmp_path / "lakelog.toml"
    topic = lake.create_topic("history", key="STRING", value="commit STRING, blob STRING, mode STRING", partitions=2)
    with running(tmp_path / "broker") as broker:
        create(broker, "history", 2)
        options = '{"kafka.default.api.timeout.ms" = "8000", "kafka.request.timeout.ms" = "4000"}'
        source = (
            f'{{kafka = "history", bootstrap_servers = "{broker.address}", mirror = true,'
            f' decode = {{value = "json"}}, options = {options}}}'
        )
        toml.write_text(
            f'root = "{lake.root}"\n[session]\nmaster = "local[2]"\nmemory = "1g"\n'
            f"[topics.history]\nsources = [{source}]\n",
            encoding="utf-8",
        )
        producer = Producer(broker, known.records, seconds=float(os.environ.get("LAKELOG_SOAK_SECONDS", "300")))
        producer.start()
        _cut_off(lake, toml, broker, rng)
        producer.join(1200)
        assert not producer.is_alive() and producer.failed is None, producer.failed
        last = _until_done(lake, toml)
        truth = held(broker, "history", 2)
        assert len(truth) == 2 * len(known.records)
        topic = lake.topic("history")
        assert _log(topic) == {
            place: (key.decode(), None if value is None else json.loads(value), ms)
            for place, (key, value, ms) in truth.items()
        }
        topic.merge()
        for partition in (0, 1):
            rows = topic.latest().filter(f"_partition = {partition}").select("key", "blob").collect()
            assert {row["key"]: row["blob"] for row in rows} == known.points[-1][1], partition
        assert topic.verify().ok and "SOURCE" not in last

        # Kafka deletes unread messages.
        end = max(offset for index, offset in truth if index == 0) + 1
        from kafka import KafkaProducer

        second_producer = KafkaProducer(bootstrap_servers=broker.address, acks="all")
        for _ in range(5):
            second_producer.send("history", key=b"late", value=None, partition=0)
        second_producer.flush()
        second_producer.close()
        truncate(broker, "history", {0: end + 3})
        process = job(lake, toml)
        out, err = process.communicate(timeout=300)
        report = json.loads(out)
        assert (process.returncode, report["error"]) == (4, "SOURCE_TRUNCATED"), (out, err)
        assert f"offsets [{end}, {end + 3}) of partition 0" in report["message"]
        assert len(_log(lake.topic("history"))) == len(truth)


def _cut_off(lake: Lake, toml: Path, broker: Broker, rng: random.Random) -> None:
    """Run the job every few seconds, and kill it or the broker with -9 while it runs, twenty times."""
    killed = {"job": 0, "broker": 0}
    for _ in range(5 * KILLS):
        if sum(killed.values()) >= KILLS and min(killed.values()) >= KILLS // 4:
            break
        process, victim = job(lake, toml), rng.choice(sorted(killed))
        try:
            # Anywhere from the start of Python to the end of the job.
            out, err = process.communicate(timeout=rng.uniform(2, 25))
            assert process.returncode in (0, 75), (out, err)
        except subprocess.TimeoutExpired:
            killed[victim] += 1
            if victim == "broker":
                broker.kill()
                out, err = process.communicate(timeout=300)
                # The job either had finished reading or reports a retryable error.
                assert process.returncode == 0 or (process.returncode == 75 and "NETWORK_EXCEPTION" in out), (out, err)
                broker.start()
        finally:
            kill(process)
        time.sleep(rng.uniform(0, PAUSE))
    assert sum(killed.values()) >= KILLS and min(killed.values()) >= KILLS // 4, killed
    broker.kill()
    process = job(lake, toml)
    out, err = process.communicate(timeout=300)
    assert process.returncode == 75 and "NETWORK_EXCEPTION" in out, (out, err)
    broker.start()


def _until_done(lake: Lake, toml: Path) -> str:
    """Run the job until it finds nothing new."""
    for _ in range(10):
        process = job(lake, toml)
        out, err = process.communicate(timeout=600)
        assert process.returncode in (0, 75), (out, err)
        if process.returncode == 0 and not json.loads(out)["sources"][0]["batches"]:
            return out
    raise AssertionError("the job never caught up")


def _log(topic: Any) -> dict[tuple[int, int], tuple[str, dict[str, Any] | None, int]]:
    from pyspark.sql import functions as F

    rows = (
        topic.read()
        .select("partition", "offset", "key", "value", "tombstone", F.unix_millis("timestamp").alias("ms"))
        .collect()
    )
    actual = {
        (row["partition"], row["offset"]): (row["key"], None if row["tombstone"] else row["value"].asDict(), row["ms"])
        for row in rows
    }
    assert len(actual) == len(rows)
    with contextlib.suppress(AttributeError):
        topic.refresh()
    return actual
