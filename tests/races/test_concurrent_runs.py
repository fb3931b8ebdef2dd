"""Runs of several topics at a time are killed and raced, while one table grows through the limits of its plans."""

import base64
import json
import random
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from deltalake import DeltaTable

from lakelog import Lake
from lakelog.model import limits
from lakelog.storage.deltars.table import Table
from tests.job.catalogs import create_schema
from tests.job.processes import COMMAND, ended, start
from tests.sessions import create_session

pytestmark = pytest.mark.long

TOPICS = ("growing", "second", "third")
# All topics start to merge together. The first one's commit ends the process, wherever the others are.
KILLED = """
import os, signal, threading
from lakelog.run import steps
together = threading.Barrier(3, timeout=240)
def merge_and_die(work, progress):
    together.wait()
    result = steps.merge(work, progress)
    if work.reader.name == "growing":
        os.killpg(0, signal.SIGKILL)
    return result
steps.STEPS["merge"] = merge_and_die
"""


class Feed:
    """A topic's source directory, and the rows and the number of records that it amounts to."""

    def __init__(self, folder):
        self.folder = folder
        self.random = random.Random(folder.name)
        self.rows = {}
        self.records = 0
        folder.mkdir()

    def deliver(self, inserts):
        """Write a file that updates three keys, deletes two, and adds rows of 3 KB that do not compress."""
        old = self.random.sample(sorted(self.rows), min(5, len(self.rows)))
        keys = [*old[:3], *range(self.records, self.records + inserts)]
        written = {key: base64.b64encode(self.random.randbytes(3000)).decode() for key in keys}
        lines = [{"id": key, "note": note} for key, note in written.items()]
        lines += [{"id": key, "_tombstone": True} for key in old[3:]]
        (self.folder / f"{self.records:05}.ndjson").write_text("".join(f"{json.dumps(line)}\n" for line in lines))
        self.rows = {key: note for key, note in (self.rows | written).items() if key not in old[3:]}
        self.records += len(lines)


def declare(folder, root, settings):
    """Write a lakelog.toml with a published topic for each of `TOPICS`. Return it and their feeds."""
    config = folder / "lakelog.toml"
    sections = [
        f'[topics.{name}]\nkey = "id INT"\nvalue = "note STRING"\nsources = ["./{name}"]\n'
        f'settings = {{ "publish.table" = true, {settings} }}\n'
        for name in TOPICS
    ]
    config.write_text(f'root = "{root}"\n[session]\nmaster = "local[2]"\nmemory = "1g"\n{"".join(sections)}')
    return config, {name: Feed(folder / name) for name in TOPICS}


@pytest.mark.integration
def test_a_growing_table_and_its_neighbors_survive_kills_and_races(spark, tmp_path):
    lake = Lake(spark, str(tmp_path / "lake"))
    config, feeds = declare(tmp_path, lake.root, '"deletion.vectors" = true')
    lake.apply(config)
    growing = lake.topic("growing")

    def deliver(inserts):
        for name, feed in feeds.items():
            feed.deliver(inserts if name == "growing" else 10)

    def run_and_kill():
        code, _, err = ended(start(KILLED, COMMAND, "run", "--all", "--parallel", "3", "--config", str(config)))
        assert code == -signal.SIGKILL, err
        assert growing.status().published.state != "current"

    def merge_and_publish(finished):
        rival = Lake(create_session(spark), lake.root)
        while not finished.wait(1):
            for topic in map(rival.topic, TOPICS):
                topic.merge()
                topic.publish()

    def assert_complete():
        for name, feed in feeds.items():
            topic = Lake(lake.root).topic(name)
            published = DeltaTable(topic.status().published.table).to_pyarrow_table(engine="datafusion")
            for rows in (topic.latest().toArrow(), published):
                assert sorted((row["id"], row["note"]) for row in rows.to_pylist()) == sorted(feed.rows.items())
            assert (topic.ends(), topic.status().counts["records"]) == ({0: feed.records}, feed.records)

    deliver(10)
    lake.run(config, parallel=3)
    deliver(500)
    assert Table(growing.silver).size() <= limits.REWRITTEN_TABLE_BYTES
    run_and_kill()

    deliver(2600)
    assert limits.REWRITTEN_TABLE_BYTES < Table(growing.silver).size() <= limits.SMALL_TABLE_BYTES
    finished = threading.Event()
    with ThreadPoolExecutor(1) as pool:
        racing = pool.submit(merge_and_publish, finished)
        try:
            lake.run(config, parallel=3)
        finally:
            finished.set()
        racing.result()
    assert_complete()

    deliver(10)
    assert Table(growing.silver).size() > limits.SMALL_TABLE_BYTES
    run_and_kill()
    deliver(10)
    lake.run(config, parallel=3)
    assert_complete()
    assert growing.verify().problems == []


def test_topics_of_a_catalog_share_its_system_tables_and_feed_each_other(spark, tmp_path):
    """The first snapshots race to create the registry and to write to it."""
    with create_schema(spark) as schema:
        lake = Lake(spark, schema)
        config, feeds = declare(tmp_path, schema, '"max.snapshot.interval.ms" = 1')
        source = f'{{ table = "{schema}.growing_published" }}'
        with config.open("a") as file:
            file.write(f'[topics.derived]\nkey = "id INT"\nvalue = "note STRING"\nsources = [{source}]\n')
        lake.apply(config)
        for _ in range(2):
            for feed in feeds.values():
                feed.deliver(10)
            lake.run(config, parallel=4)

            rows = lake.topic("derived").latest().select("id", "note").collect()
            assert sorted(map(tuple, rows)) == sorted(feeds["growing"].rows.items())
        assert sorted(snapshot.topic for snapshot in lake.snapshots()) == sorted(2 * TOPICS)
