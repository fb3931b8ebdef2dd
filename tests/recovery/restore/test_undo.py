"""Follow the commands that a restore and a revert print, and judge them by the published table."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.errors import Damaged, InvalidRequest, NotFound
from lakelog.job import entry
from lakelog.recovery.restore import restore
from lakelog.sources.append import append_from
from lakelog.sources.files.directory import DirectorySource
from lakelog.sources.table import TableSource
from tests.interleaving import run_before_first_call
from tests.platforms.connect_server import connect_to
from tests.printed import run_printed
from tests.publishing.tables import read_published
from tests.recovery.revert.lakes import vacuum
from tests.snapshots.topics import append_records, create_topic, read_live

# The amounts in d1.csv to d4.csv. Only d2.csv is bad.
DAYS = {1: {1: 10, 2: 20, 3: 30}, 2: {1: 0, 2: 21, 3: 30, 9: 0}, 3: {1: 11, 2: 21, 4: 40}, 4: {1: 12, 2: 21, 4: 40}}
KINDS = {
    "ordered": {"order_by": "day", "sync": False},
    "unordered": {"order_by": "none", "sync": False},
    "dumps": {"order_by": "none", "sync": True},
}


class Shop:
    """A topic from ``init``. Its first file is in version ``good``, and two more have each had a run."""

    def __init__(self, lake, folder, kind="unordered"):
        self.lake = lake
        self.kind = kind
        self.inbox = folder / "in"
        self.inbox.mkdir()
        self.write(1)
        self.config = lake.init("orders", self.inbox, key_columns="id", yes=True, **KINDS[kind])
        self.topic = lake.topic("orders")
        self.run()
        self.good = self.topic.status().silver_version
        self.run(2)
        self.run(3)

    def write(self, day):
        rows = [f"{key},{amount},{day if self.kind == 'ordered' else 0}\n" for key, amount in DAYS[day].items()]
        (self.inbox / f"d{day}.csv").write_text("".join(["id,amount,day\n", *rows]))

    def run(self, day=None):
        if day:
            self.write(day)
        self.lake.run(self.config)

    def assert_publishes(self, *days):
        days = days[-1:] if self.kind == "dumps" else days
        expected = {key: amount for day in days for key, amount in DAYS[day].items()}
        assert {row[0]: row[1] for row in read_published(self.topic)} == expected


def follow(lake, *calls):
    return [eval(call, {"lake": lake}) for call in calls][-1]


def names(inputs):
    return [item.name for item in inputs]


def read_log(topic):
    return sorted(tuple(row) for row in topic.read().select("partition", "offset", "epoch", "key", "value").collect())


@pytest.mark.long
@pytest.mark.parametrize("kind", ["unordered", "ordered", "dumps"])
def test_the_advice_keeps_the_bad_file_out_and_brings_an_archived_one_back(lake, tmp_path, kind):
    recover(lake, tmp_path, kind)


@pytest.mark.long
def test_the_advice_works_over_connect_in_a_catalog(spark, tmp_path):
    with connect_to(spark) as client:
        client.sql("CREATE SCHEMA undone")
        try:
            recover(Lake(client, "spark_catalog.undone"), tmp_path, "dumps")
        finally:
            client.sql("DROP SCHEMA undone CASCADE")


def recover(lake, folder, kind):
    shop = Shop(lake, folder, kind)
    (shop.inbox / "d3.csv").unlink()
    restored = shop.topic.restore(shop.good)
    shop.assert_publishes(1)
    assert (names(restored.reloading), names(restored.lost)) == (["d2.csv"], ["d3.csv"])
    assert restored.keep_out == ["lake.topic('orders').revert('d2.csv')"]

    follow(lake, *restored.keep_out)
    shop.run()
    shop.assert_publishes(1)
    reader = Lake(lake.root) if "/" in lake.root else lake
    assert names(reader.topic("orders").status().lost_files) == ["d3.csv"]

    follow(lake, restored.bring_back[0])
    shop.run()
    shop.assert_publishes(1)
    follow(lake, *restored.bring_back[1:])
    assert shop.topic.resume().repeated
    shop.run()
    shop.assert_publishes(1, 3)
    assert shop.topic.status().lost_files == []
    assert {row["reason"] for row in shop.topic.quarantined().collect()} == {"REVERTED"}
    assert shop.topic.verify().problems == []


@pytest.mark.long
def test_commands_and_their_undos_work_after_further_runs(lake, tmp_path, cli, capsys):
    shop = Shop(lake, tmp_path)

    def run(command):
        return json.loads(run_printed(cli, command, json=True).out)

    arguments = ["--root", lake.root, "--to", str(shop.good)]
    preview = cli(["restore", "orders", *arguments, "--dry-run"]).out
    assert f"{shop.inbox}: d2.csv, d3.csv\n" in preview
    assert f"\n    lakelog --root {lake.root} revert orders d2.csv\n" in preview
    assert entry.run("restore", ["--topic", "orders", *arguments]) == 0
    restored = json.loads(capsys.readouterr().out)

    (shop.inbox / "d3.csv").unlink()
    reverted = run(*restored["keep_out"])
    (status,) = run(f"lakelog --root {lake.root} status")["topics"]
    assert status["state"] == "rows lost"
    run(status["lost_files"][0]["requeue"])
    shop.run(4)
    shop.assert_publishes(1, 3, 4)
    assert run(f"lakelog --root {lake.root} status")["topics"][0]["state"] == "ok"

    assert {item["name"] for item in run(reverted["undo"])["reloading"]} == {"d2.csv", "d4.csv"}
    shop.run()
    shop.assert_publishes(1, 2, 4)
    (shop.inbox / "d4.csv").unlink()
    undone = run(restored["undo"])
    shop.assert_publishes(1, 2, 3)
    assert [Path(load.files[0]).name for load in shop.topic.loads()] == ["d3.csv", "d2.csv", "d1.csv"]
    assert "d2.csv" in json.dumps(shop.topic.explain({"id": 9}).to_dict(), default=str)
    run(*undone["bring_back"])
    shop.run()
    shop.assert_publishes(1, 2, 3, 4)

    assert shop.topic.revert("d2.csv", publish=False).published is None
    shop.assert_publishes(1, 2, 3, 4)
    assert shop.topic.revert("d2.csv").published.deleted == 1
    shop.assert_publishes(1, 3, 4)
    assert shop.topic.verify().problems == []


@pytest.mark.long
def test_the_advice_keeps_a_version_of_a_delta_source_out(lake, tmp_path):
    topic = create_topic(lake)
    source = TableSource(str(tmp_path / "source"))
    versions = []
    for key in ("a", "bad", "c"):
        lake.spark.sql(f"SELECT '{key}' AS key, '1' AS value").write.format("delta").mode("append").save(source.table)
        append_from(get_context(topic), [source])
        versions.append(topic.merge().version)
    restored = topic.restore(versions[0])
    assert (names(restored.reloading), restored.lost) == (["version 1", "version 2"], [])
    follow(lake, *restored.keep_out)
    assert [append_from(get_context(topic), [source])[0].records for _ in range(2)] == [1, 0]
    topic.merge()
    assert (read_live(topic), topic.verify().problems) == ({"a": "1", "c": "1"}, [])


@pytest.mark.long
def test_an_undo_returns_unmerged_records_and_tokens(lake):
    topic = create_topic(lake)
    append_records(topic, a="1")
    bad = topic.append([{"key": "a", "value": "2", "partition": 0}])
    version = topic.merge().version
    waiting = [{"key": key, "value": "1", "partition": index} for index, key in enumerate("bc")]
    topic.append(waiting, token="waiting")
    before = read_log(topic)
    with pytest.raises(InvalidRequest, match="version 99 of the log"):
        topic.restore(f"{version}+log99")
    for change in (lambda: topic.restore(version), lambda: topic.revert(bad)):
        follow(lake, change().undo)
        assert (read_log(topic), topic.quarantined().count()) == (before, 0)
    assert topic.append(waiting, token="waiting").repeated
    assert topic.merge().records == 2
    assert (read_live(topic), topic.verify().problems) == ({"a": "2", "b": "1", "c": "1"}, [])


@pytest.mark.long
def test_a_log_returns_after_a_compaction_but_without_erased_keys(lake):
    topic = create_topic(lake)
    append_records(topic, a="1")
    first = topic.merge().version
    append_records(topic, b="1", secret="1")
    second = topic.merge().version
    before = read_log(topic)
    topic.restore(first)
    append_records(topic, a="2")
    topic.roll()
    assert topic.clean(force=True).records == 1
    topic.erase("secret")
    assert topic.restore(second, dry_run=True).returning == {0: (0, 3)}
    topic.restore(second)
    assert (read_log(topic), read_live(topic), topic.verify().problems) == (before[:2], {"a": "1", "b": "1"}, [])


@pytest.mark.long
def test_rows_return_with_a_warning_after_the_log_was_vacuumed(lake):
    topic = create_topic(lake)
    append_records(topic, a="1")
    first = topic.merge().version
    files = set(Path(topic.bronze.path).rglob("*.parquet"))
    append_records(topic, b="1")
    topic.merge()
    files = set(Path(topic.bronze.path).rglob("*.parquet")) - files
    undo = topic.restore(first).undo
    for file in files:
        file.unlink()
    undone = follow(lake, undo)
    assert (undone.anew, "no longer reaches the log" in undone.warnings[-1]) == ([0], True)
    assert (read_live(topic), topic.verify().problems) == ({"a": "1", "b": "1"}, [])


@pytest.mark.long
def test_a_file_stays_revertible_after_a_restore_to_before_a_compaction(lake, tmp_path):
    topic = create_topic(lake)
    inbox = tmp_path / "in"
    inbox.mkdir()
    versions = []
    for day in (1, 2, 3):
        (inbox / f"d{day}.csv").write_text(f"key,value\na,{day}\n")
        append_from(get_context(topic), [DirectorySource(str(inbox))])
        versions.append(topic.merge().version)
    topic.roll()
    assert topic.clean(force=True).records == 2
    restored = topic.restore(versions[1])
    assert (restored.anew, names(restored.reloading), len(topic.loads())) == ([], ["d3.csv"], 2)
    topic.revert("d2.csv")
    assert (read_live(topic), topic.verify().problems) == ({"a": "1"}, [])
    topic.snapshot("end")
    topic.truncate("end")
    with pytest.raises(NotFound, match="Its source has read it"):
        topic.revert("d1.csv")


@pytest.mark.long
def test_an_undo_is_skipped_only_once_its_unmerged_records_are_back(lake):
    topic = create_topic(lake)
    append_records(topic, a="1")
    version = topic.merge().version
    append_records(topic, b="1")
    undo = topic.restore(version).undo
    assert not follow(lake, undo).repeated
    topic.merge()
    assert (read_live(topic), topic.quarantined().count()) == ({"a": "1", "b": "1"}, 0)


@pytest.mark.long
def test_an_interrupted_undo_is_repeated_after_the_log_was_vacuumed(lake, monkeypatch):
    topic = create_topic(lake)
    append_records(topic, a="1")
    first = topic.merge().version
    append_records(topic, b="1")
    topic.merge()
    undo = topic.restore(first).undo
    with monkeypatch.context() as patch, pytest.raises(ZeroDivisionError):
        run_before_first_call(patch, restore, "finish", lambda: 1 / 0)
        follow(lake, undo)
    vacuum(topic.bronze)
    with pytest.raises(Damaged, match="Restore again"):
        topic.merge()
    follow(lake, undo)
    append_records(topic, c="1")
    topic.merge()
    assert (read_live(topic), topic.verify().problems) == ({"a": "1", "b": "1", "c": "1"}, [])


@pytest.mark.long
def test_a_snapshot_replaces_a_lost_latest_table_and_the_advice_requeues_an_archived_file(lake, tmp_path):
    topic = create_topic(lake, snapshot_retention_ms=1, publish_table=True)
    append_records(topic, a="1")
    topic.snapshot("good", keep="2 days")
    assert topic.maintain().promoted == ["good"]
    inbox = tmp_path / "in"
    inbox.mkdir()
    (inbox / "d1.csv").write_text("key,value\nbad,1\n")
    (inbox / "d2.csv").write_text("key,value\nb,1\n")
    append_from(get_context(topic), [DirectorySource(str(inbox))])
    topic.merge()
    topic.publish()
    (inbox / "d2.csv").unlink()
    shutil.rmtree(topic.silver.path)

    (restored,) = lake.restore("good")
    assert (read_published(topic), restored.undo) == ([("a", "1")], None)
    follow(lake, *restored.keep_out, *restored.bring_back)
    append_from(get_context(topic), [DirectorySource(str(inbox))])
    topic.merge()
    topic.publish()
    assert (read_published(topic), topic.verify().problems) == ([("a", "1"), ("b", "1")], [])
