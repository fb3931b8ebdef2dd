"""A source's record that follows a tombstone, and is not newer than the deleted row."""

import json

import pytest

from lakelog import InvalidRequest, Lake
from lakelog.checks.revivals import SKIPPED, UNKNOWN_VERSION
from lakelog.sources.append import append_from
from lakelog.sources.files.directory import DirectorySource
from tests.printed import run_printed

CONFIG = """
root = "./lake"
[topics.orders]
key = "id INT"
value = "rev INT"
order_by = "rev"
settings = {"publish.table" = true, "input.hazards" = "fail"}
sources = [{directory = "in"}]
"""


def deliver(folder, *changes):
    """Write the next file. A change is a key and its version, or None for a tombstone."""
    folder.mkdir(exist_ok=True)
    records = [
        {"key": {"id": key}, **({"tombstone": True} if rev is None else {"value": {"rev": rev}})}
        for key, rev in changes
    ]
    name = f"{len(list(folder.iterdir()))}.ndjson"
    (folder / name).write_text("".join(json.dumps(record) + "\n" for record in records))


def load(topic, folder):
    (taken,) = append_from(topic, [DirectorySource(str(folder))])
    return {text: count for batch in taken.batches for text, count in batch.warnings.items()}


@pytest.mark.long
@pytest.mark.parametrize("reading", ["tombstone.skip.older", "revived_key"])
def test_run_stops_and_the_advice_for_each_reading_publishes_its_rows(spark, cli, tmp_path, monkeypatch, reading):
    def read_published():
        table = spark.read.format("delta").load(str(tmp_path / "lake/orders/published"))
        return dict(table.select("id", "rev").collect())

    monkeypatch.chdir(tmp_path)
    (tmp_path / "lakelog.toml").write_text(CONFIG)
    deliver(tmp_path / "in", *[(key, 5) for key in range(1, 8)], *[(key, None) for key in range(1, 6)])
    assert cli("--yes apply").code == cli("run orders").code == 0
    older = [(1, 4), (2, 5), (6, None), (6, None), (6, 1)]
    harmless = [(3, 6), (4, 4), (4, None), (5, 4), (5, 7), (7, 4), (8, 1)]
    deliver(tmp_path / "in", *older, *harmless)
    stopped = cli("run orders")
    assert stopped.code == 2 and '3 deleted keys without a newer version: {"id":1} has rev 4' in stopped.err
    assert read_published() == {6: 5, 7: 5}

    run_printed(cli, stopped.err, reading)
    loaded = cli("run orders")
    assert loaded.code == 0, loaded
    created_again = {1: 4, 2: 5, 6: 1} if reading == "revived_key" else {}
    assert read_published() == {3: 6, 5: 7, 7: 5, 8: 1, **created_again}
    assert (SKIPPED[:-1] in loaded.err) == (not created_again)


@pytest.mark.long
def test_backlog_warns_and_a_direct_delete_counts(lake: Lake, tmp_path):
    topic = lake.create_topic("orders", key="id INT", value="rev INT", order_by="rev", partitions=2)
    for change in [(1, 5), (1, None), (1, 4), (1, 6)]:
        deliver(tmp_path / "in", change)
    (warning,) = load(topic, tmp_path / "in")
    assert "has rev 4, and was deleted after 5" in warning and "tombstone.skip.older" in warning

    strict = lake.create_topic(
        "strict", key="id INT", value="rev INT", order_by="rev", config={"input.hazards": "fail"}
    )
    strict.append([{"id": 1, "rev": 5}, {"key": {"id": 1}, "tombstone": True}])
    deliver(tmp_path / "other", (1, 4))
    with pytest.raises(InvalidRequest, match="brings back 1 deleted key"):
        load(strict, tmp_path / "other")


@pytest.mark.long
def test_after_compaction_a_time_before_the_delete_warns(lake: Lake, tmp_path, clock):
    topic = lake.create_topic("orders", key="id INT", value="rev TIMESTAMP", order_by="rev")
    deliver(tmp_path / "in", (1, "2023-01-02T00:00:00Z"), (2, "2023-01-02T00:00:00Z"), (1, None), (2, None))
    assert not load(topic, tmp_path / "in")
    topic.merge()
    clock.tick(86_400_000)
    topic.roll()
    topic.clean()
    deliver(tmp_path / "in", (1, "2023-01-01T00:00:00Z"), (2, "2023-11-15T00:00:00Z"))
    assert load(topic, tmp_path / "in") == {UNKNOWN_VERSION: 1}
