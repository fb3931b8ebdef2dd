"""A source's record that follows a tombstone, and is not newer than the deleted row."""

import json

import pytest

from lakelog import InvalidRequest, Lake
from lakelog.api.binding.access import get_context
from lakelog.checks.revivals import SKIPPED, UNKNOWN_VERSION
from lakelog.sources.append import append_from
from lakelog.sources.files.directory import DirectorySource
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to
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
    (taken,) = append_from(get_context(topic), [DirectorySource(str(folder))])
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

    run_printed(cli, stopped.err, f"allowed={reading}" if reading == "revived_key" else reading)
    loaded = cli("run orders")
    assert loaded.code == 0, loaded
    created_again = {1: 4, 2: 5, 6: 1} if reading == "revived_key" else {}
    assert read_published() == {3: 6, 5: 7, 7: 5, 8: 1, **created_again}
    assert (SKIPPED[:-1] in loaded.err) == (not created_again)


@pytest.mark.long
def test_backlog_warns_and_a_direct_delete_counts(lake: Lake, tmp_path):
    topic = lake.create_topic("orders", key="id INT", value="rev INT", order_by="rev", partitions=2)
    topic.configure({"input.hazards": "warn"})
    for change in [(1, 5), (1, None), (1, 4), (1, 6)]:
        deliver(tmp_path / "in", change)
    (warning,) = load(topic, tmp_path / "in")
    assert "has rev 4, and was deleted after 5" in warning and "tombstone.skip.older" in warning

    strict = lake.create_topic(
        "strict", key="id INT", value="rev INT", order_by="rev", settings={"input.hazards": "fail"}
    )
    strict.append([{"id": 1, "rev": 5}, {"key": {"id": 1}, "tombstone": True}])
    deliver(tmp_path / "other", (1, 4))
    with pytest.raises(InvalidRequest, match="brings back 1 deleted key"):
        load(strict, tmp_path / "other")


@pytest.mark.long
def test_a_delete_without_spark_turns_the_check_on(lake: Lake, spark, tmp_path, clock):
    value = "rev INT COMMENT 'Revision', seen TIMESTAMP_NTZ, tags MAP<STRING, ARRAY<DECIMAL(9,2)>>"
    topic = lake.create_topic("orders", key="id INT", value=value, order_by="rev")
    schema = spark.table(topic.bronze.sql()).schema
    native = Lake(lake.root, clock=clock).topic("orders")
    native.append([{"id": 1, "rev": 5}, {"id": 2, "rev": 5}])
    first, second = (native.append([{"key": {"id": key}, "tombstone": True}]) for key in (1, 3))
    assert second.version == first.version + 1
    assert spark.table(topic.bronze.sql()).schema == schema
    deliver(tmp_path / "in", (1, 4))
    with pytest.raises(InvalidRequest, match="brings back 1 deleted key"):
        load(topic, tmp_path / "in")
    topic.merge()
    assert read_keys(topic) == [2]


def compact(topic, clock):
    clock.tick(2 * 86_400_000)
    topic.roll()
    topic.clean(force=True)


def read_keys(topic):
    return sorted(row["id"] for row in topic.latest(fresh=True).collect())


@pytest.mark.long
def test_compaction_does_not_change_the_verdict(lake: Lake, tmp_path, clock):
    folder = tmp_path / "in"
    topic = lake.create_topic(
        "orders", key="id INT", value="rev TIMESTAMP", order_by="rev", settings={"input.hazards": "fail"}
    )
    older, deleted, newer = (f"2023-01-0{day}T00:00:00Z" for day in (1, 2, 3))
    deliver(folder, (1, deleted), (2, deleted), *[(key, None) for key in (1, 2, 3, 4)])
    assert not load(topic, folder)
    # The second pass removes the tombstones too.
    compact(topic, clock)
    compact(topic, clock)
    assert topic.read().isEmpty()
    # The source never had rows 3 and 4. Only a time after the delete shows that such a record is new.
    deliver(folder, (1, older), (2, newer), (3, older), (4, "2023-11-15T00:00:00Z"))
    with pytest.raises(InvalidRequest, match="brings back 1 deleted key"):
        load(topic, folder)
    topic.configure({"tombstone.skip.older": True})
    assert load(topic, folder) == {SKIPPED: 1, UNKNOWN_VERSION: 1}
    assert read_keys(topic) == [2, 3, 4]


@pytest.mark.long
def test_saved_versions_follow_a_revert_and_their_retention(lake: Lake, spark, tmp_path, clock):
    config = {"tombstone.skip.older": True, "tombstone.version.retention.ms": 0}
    topic = lake.create_topic("orders", key="id INT", value="rev INT", order_by="rev", settings=config)
    native = Lake(lake.root, clock=clock).topic("orders")
    wrong = native.append([{"id": 1, "rev": 999}])
    native.append([{"id": 2, "rev": 5}, *({"key": {"id": key}, "tombstone": True} for key in (1, 2))])
    compact(topic, clock)
    topic.revert(wrong)
    deliver(tmp_path / "in", (1, 4), (2, 4))
    assert load(topic, tmp_path / "in")[SKIPPED] == 1
    assert read_keys(topic) == [1]

    compact(topic, clock)
    saved = spark.read.format("delta").load(f"{lake.root}/_lakelog/versions")
    assert [row["version"] for row in saved.collect()] == ['["999"]']


@pytest.mark.long
@pytest.mark.integration
@pytest.mark.classic("starts a Spark Connect server in the session's JVM")
def test_versions_outlast_a_truncation_and_a_restore_over_connect_in_a_catalog(spark, tmp_path):
    folder = tmp_path / "in"
    config = {"tombstone.skip.older": True, "publish.table": True}
    with create_schema(spark) as schema, connect_to(spark) as client:
        topic = Lake(client, schema).create_topic(
            "orders", key="id INT", value="rev INT", order_by="rev", settings=config
        )
        topic.append([{"id": 1, "rev": 5}, {"key": {"id": 1}, "tombstone": True}])
        topic.merge()
        topic.snapshot("deleted")
        topic.truncate("deleted")
        topic.append([{"id": 3, "rev": 1}])
        topic.restore("deleted", publish=False)
        deliver(folder, (1, 4), (2, 4))
        assert load(topic, folder) == {SKIPPED: 1}
        topic.merge()
        topic.publish()
        assert client.table(f"{schema}.orders_published").select("id", "rev").collect() == [(2, 4)]
