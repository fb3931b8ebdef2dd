"""Native and Spark writers in separate processes append to one partition."""

import json
import signal
import time

import pytest

from tests.races.processes import kill, start

NATIVE, SPARK = ("native-a", "native-b", "native-c"), ("spark-a", "spark-b")


@pytest.mark.integration
def test_spark_appends_and_merges_while_two_processes_append(lake, tmp_path):
    lake.clock.now = time.time_ns() // 1_000_000
    topic = lake.create_topic("t", key="STRING", value="STRING")
    journals = [tmp_path / name for name in NATIVE[:2]]
    writers = []
    acknowledged = {}

    def wait_for_both_writers():
        sizes = [journal.stat().st_size for journal in journals]
        for journal, size, writer in zip(journals, sizes, writers, strict=True):
            while journal.stat().st_size == size:
                assert writer.poll() is None, writer.stderr.read()[-3000:]
                time.sleep(0.05)

    try:
        for journal in journals:
            journal.touch()
            plan = {"name": journal.name, "root": lake.root, "journal": str(journal), "attempts": 20}
            writers.append(start(plan, module="tests.races.mixed_worker"))
        for token in ("spark 0", "spark 1"):
            wait_for_both_writers()
            records = [{"key": f"{token} {index}", "value": token} for index in range(2)]
            acknowledged[token] = topic.append(records, token=token).offsets[0][0]
        topic.merge()
        wait_for_both_writers()
    finally:
        for writer in writers:
            kill(writer)

    for entry in (json.loads(line) for journal in journals for line in journal.read_text().splitlines()):
        assert entry["expected"] in (None, entry["offsets"][0])
        acknowledged[entry["token"]] = entry["offsets"][0]
    rows = topic.read().collect()
    first_offsets = {row["value"]: row["offset"] for row in rows[::2]}
    keys = [f"{token} {index}" for token in first_offsets for index in range(2)]
    assert [(row["offset"], row["key"]) for row in rows] == list(enumerate(keys))
    assert acknowledged.items() <= first_offsets.items()
    topic.merge()
    assert sorted(row["key"] for row in topic.latest().collect()) == sorted(keys)


@pytest.mark.integration
@pytest.mark.long
def test_one_winner_per_offset_and_nothing_lost(lake, tmp_path):
    """The writers are killed meanwhile."""
    lake.clock.now = time.time_ns() // 1_000_000
    topic, writers = lake.create_topic("t", key="STRING", value="STRING"), {}

    def read_journal(name):
        return [json.loads(line) for line in (tmp_path / name).read_text().splitlines()]

    def launch(name, die=None):
        (tmp_path / name).touch()
        plan = {"name": name, "root": lake.root, "journal": str(tmp_path / name), "die": die}
        writers[name] = start(plan | {"attempts": 1 if name in SPARK else 20}, module="tests.races.mixed_worker")

    def wait_for(names, more):
        """Wait for further acknowledgements from each writer, and restart the ones that killed themselves."""
        wanted, deadline = {name: len(read_journal(name)) + more for name in names}, time.monotonic() + 600
        while any(len(read_journal(name)) < count for name, count in wanted.items()):
            assert time.monotonic() < deadline
            for name, writer in list(writers.items()):
                if writer.poll() is not None:
                    assert writer.returncode == -signal.SIGKILL, writer.stderr.read()[-3000:]
                    launch(name)
            time.sleep(0.05)

    try:
        for name in SPARK:
            launch(name)
        wait_for(SPARK[:1], 1)
        for name, die in zip(NATIVE, ("before", "after", None), strict=True):
            launch(name, die)
        wait_for(NATIVE + SPARK, 3)
        for name in SPARK:
            wait_for([name], 1)
            time.sleep(1)
            kill(writers.pop(name))
            kill(writers["native-c"])
        wait_for(NATIVE, 30)
    finally:
        for writer in writers.values():
            kill(writer)

    rows = topic.read().collect()
    tokens = [row["value"] for row in rows[::2]]
    assert [(row["offset"], row["key"]) for row in rows] == list(
        enumerate(f"{token} {index}" for token in dict.fromkeys(tokens) for index in range(2))
    )
    entries = [entry for name in NATIVE + SPARK for entry in read_journal(name)]
    for entry in entries:
        offset = 2 * tokens.index(entry["token"])
        assert entry["offsets"] == [offset, offset + 2]
        assert entry["repeated"] or entry["expected"] in (None, offset)
    assert len(tokens) - len(entries) <= len(NATIVE + SPARK)
    assert [sum(entry["repeated"] for entry in read_journal(name)) for name in NATIVE[:2]] == [0, 1]
    assert topic.merge().inserted == len(rows)
    assert topic.verify().problems == []
