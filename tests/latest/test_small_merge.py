"""The plans for small tables give what those for large ones do, and a table can pass from one to the other."""

import json
import random
import shutil

import pytest
from deltalake import DeltaTable

from lakelog.latest import small_merge
from lakelog.log import direct_insert
from lakelog.model import limits
from lakelog.sources.configured import DirectorySource
from tests.interleaving import run_before_first_call

CONFIG = {"publish.table": True, "deletion.vectors": True}


def draw_batches(count):
    draw = random.Random(7)
    return [
        [
            {"id": draw.randrange(30), "rev": draw.randrange(6), "note": draw.choice([None, "a", "b"])}
            | {"_tombstone": draw.random() < 0.2}
            for _ in range(25)
        ]
        for _ in range(count)
    ]


def read_rows(topic, location):
    rows = topic.spark.read.format("delta").load(location).drop("batch", "control")
    return sorted(map(str, rows.collect()))


def count_data_files(topic):
    return sum("bucket=-1" not in path for path in DeltaTable(topic.silver.path).file_uris())


@pytest.mark.parametrize(
    "shape",
    [
        pytest.param({"config": CONFIG}, id="one partition"),
        pytest.param({"partitions": 3, "config": CONFIG | {"silver.buckets": 4}}, id="buckets", marks=pytest.mark.long),
    ],
)
def test_small_and_large_plans_agree(lake, tmp_path, monkeypatch, shape):
    """The second topic is tiny for two batches, small for the third, and large for the fourth."""
    batches = draw_batches(4)
    results = {}
    for name, small_batches in (("large", 0), ("growing", 3)):
        topic = lake.create_topic(name, key="id INT", value="rev INT, note STRING", order_by="rev", **shape)
        inbox = tmp_path / "in"
        shutil.rmtree(inbox, ignore_errors=True)
        inbox.mkdir()
        counts = []
        for number, batch in enumerate(batches):
            (inbox / f"{number}.ndjson").write_text("".join(f"{json.dumps(row)}\n" for row in batch))
            with monkeypatch.context() as patch:
                if number >= small_batches - 1:
                    patch.setattr(limits, "REWRITTEN_TABLE_BYTES", 0)
                if number >= small_batches:
                    patch.setattr(limits, "SMALL_TABLE_BYTES", 0)
                    patch.setattr(direct_insert, "is_suitable", lambda batch, token: False)
                DirectorySource(str(inbox)).append(topic)
                (appended,) = DeltaTable(topic.bronze.path).history(1)
                merged = topic.merge().to_dict()
                published = topic.publish()
            counts.append((merged | {"topic": ""}, published.inserted, published.updated, published.deleted))
            if number < small_batches - 1:
                assert appended["engineInfo"] == "lakelog"
                assert count_data_files(topic) == topic.config.number("silver.buckets")
        tables = [read_rows(topic, location) for location in (topic.bronze.path, topic.silver.path, published.table)]
        results[name] = counts, tables

    assert results["growing"] == results["large"]
    assert sum(merged["late"] and merged["updated"] for merged, *_ in results["large"][0])


def test_a_small_merge_that_another_overtakes_writes_nothing(lake, monkeypatch):
    topic = lake.create_topic("t", key="INT", value="STRING")
    topic.append([{"key": 1, "value": "old"}])

    def overtake():
        other = lake.topic("t")
        other.append([{"key": 1, "value": "new"}])
        other.merge()

    run_before_first_call(monkeypatch, small_merge, "commit", overtake)

    assert topic.merge().version is None
    assert DeltaTable(topic.silver.path).version() == 1
    assert [row.value for row in topic.latest().collect()] == ["new"]
