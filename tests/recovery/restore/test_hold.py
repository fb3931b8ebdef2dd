"""After a restore, runs hold the removed input until it is reverted, corrected or accepted."""

from __future__ import annotations

import dataclasses
import gzip
import re

import pytest

from lakelog import InvalidRequest, Lake
from lakelog.api.binding.access import get_context
from lakelog.sources.append import append_from
from lakelog.sources.files import loading
from lakelog.sources.kafka.source import KafkaSource
from lakelog.sources.table import TableSource
from tests.interleaving import run_before_first_call
from tests.job.catalogs import create_schema
from tests.job.test_pause import run_elsewhere
from tests.platforms.connect_server import connect_to
from tests.publishing.tables import read_published
from tests.recovery.restore.test_undo import DAYS, Shop, follow
from tests.sources.kafka.broker import running
from tests.sources.kafka.topics import Message, create, produce

pytestmark = pytest.mark.long


def require_stop(load, match):
    """Return the calls that the stop advises, the revert first and the acceptance last."""
    with pytest.raises(InvalidRequest, match=match) as stop:
        load()
    assert stop.value.details["accept"][0].startswith("restored_input:")
    return re.findall(r"lake\.topic\('\w+'\)\.(?:revert|resume)\(.*?\)", str(stop.value))


def play_folder(lake, folder):
    shop = Shop(lake, folder)
    restored = shop.topic.restore(shop.good)
    revert, accept = require_stop(lambda: shop.run(4), "removed d2.csv, d3.csv, which would now be loaded again")
    assert require_stop(lambda: lake.copy_topic("orders", "copy"), "the copy would load again") == [revert, accept]
    shop.assert_publishes(1)
    assert restored.keep_out == [revert] and restored.accept[0] in accept
    follow(lake, revert)
    shop.run()
    shop.assert_publishes(1, 3, 4)
    return shop


@pytest.mark.required
def test_a_run_after_a_restore_stops_until_the_bad_file_is_reverted(lake, tmp_path):
    play_folder(lake, tmp_path)


@pytest.mark.classic("starts a Spark Connect server in the session's JVM")
def test_the_hold_over_spark_connect_in_a_catalog(spark, tmp_path):
    with create_schema(spark) as root, connect_to(spark) as client:
        play_folder(Lake(client, root), tmp_path)


def test_a_correction_or_an_acceptance_releases_the_files_once(lake, tmp_path):
    shop = Shop(lake, tmp_path)
    shop.topic.restore(shop.good)
    # Neither compressing the bad file nor adding to it corrects it.
    bad = shop.inbox / "d2.csv"
    content = bad.read_bytes()
    bad.write_bytes(content + b"8,8,0\n")
    require_stop(shop.run, "d2.csv")
    bad.unlink()
    packed = shop.inbox / "d2.csv.gz"
    packed.write_bytes(gzip.compress(content))
    (shop.inbox / "d3.csv").unlink()
    _, accept = require_stop(shop.run, "d2.csv")
    packed.unlink()
    bad.write_bytes(content)
    shop.write(3)
    follow(lake, accept)
    shop.run()
    shop.assert_publishes(1, 2, 3)

    shop.topic.restore(shop.good)
    require_stop(shop.run, "d2.csv, d3.csv")
    bad.write_text("id,amount,day\n1,1,0\n3,33,0\n")
    shop.run()
    assert {row[0]: row[1] for row in read_published(shop.topic)} == DAYS[3] | {3: 33}


def test_a_restore_during_a_load_holds_the_rest_of_that_load(lake, tmp_path):
    shop = Shop(lake, tmp_path)
    shop.write(4)
    other = Lake(lake.spark, lake.root, clock=lake.clock).topic("orders")
    with pytest.MonkeyPatch.context() as patch:
        run_before_first_call(patch, loading, "append_batch", lambda: run_elsewhere(lambda: other.restore(shop.good)))
        require_stop(shop.run, "d2.csv, d3.csv")
    shop.assert_publishes(1)


def create_topic(lake, name="t"):
    return lake.create_topic(name, key="STRING", value="STRING", settings={"publish.table": True})


def load(topic, source):
    append_from(get_context(topic), [source])
    version = topic.merge().version
    topic.publish()
    return version


def test_the_versions_of_a_table_are_held_and_can_be_reverted(lake, tmp_path):
    topic = create_topic(lake)
    source = TableSource(str(tmp_path / "raw"), removed_rows="ignore")

    def commit(key, value):
        rows = lake.spark.createDataFrame([(key, value)], "key STRING, value STRING")
        rows.write.format("delta").mode("append").save(source.table)

    commit("a", "1")
    good = load(topic, source)
    commit("a", "bad")
    commit("b", "2")
    load(topic, source)
    restored = topic.restore(good)
    commit("c", "3")
    revert, _ = require_stop(lambda: load(topic, source), "raw@v1, .*raw@v2, which")
    assert read_published(topic) == [("a", "1")]

    assert restored.keep_out == [revert]
    undo = follow(lake, revert).undo
    assert topic.revert("raw@v1").repeated
    assert follow(lake, undo).reloads == [f"{source.table}@v1"]
    topic.revert("raw@v1")
    topic.refresh()
    load(topic, source)
    assert read_published(topic) == [("a", "1"), ("b", "2"), ("c", "3")]
    assert {row["reason"] for row in topic.quarantined().filter("value = 'bad'").collect()} == {"REVERTED"}

    # A version that was reverted in the log stays out too, and a RESTORE of the table is a correction.
    topic.revert("raw@v2")
    topic.restore(good)
    require_stop(lambda: load(topic, source), r"removed \S*raw@v3, which")
    lake.spark.sql(f"RESTORE TABLE delta.`{source.table}` TO VERSION AS OF 2")
    load(topic, source)
    assert read_published(topic) == [("a", "1")]


@pytest.fixture
def broker(tmp_path):
    with running(tmp_path / "broker") as server:
        yield server


@pytest.mark.integration
def test_kafka_offsets_are_held_and_can_be_reverted(lake, broker):
    create(broker, "held", 1)
    plain = KafkaSource("held", broker.address)
    both = [(create_topic(lake), plain), (create_topic(lake, "mirror"), dataclasses.replace(plain, mirror=True))]
    versions = []
    for key, value in ((b"a", b"1"), (b"a", b"bad"), (b"b", b"2")):
        produce(broker, "held", [Message(0, key, value, 1_700_000_000_000)])
        versions.append([load(topic, source) for topic, source in both])
    produce(broker, "held", [Message(0, b"c", b"3", 1_700_000_000_000)])
    for (topic, source), good in zip(both, versions[0], strict=True):
        restored = topic.restore(good)
        assert (len(restored.reloading), restored.lost) == (2, [])
        revert, _ = require_stop(lambda: load(topic, source), r"partition 0 \[1, 2\)")  # noqa: B023
        assert (restored.keep_out, read_published(topic)) == ([revert], [("a", "1")])
        follow(lake, revert)
        topic.refresh()
        load(topic, source)
        assert read_published(topic) == [("a", "1"), ("b", "2"), ("c", "3")]
        assert topic.verify().problems == []
