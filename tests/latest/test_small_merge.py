"""The plans for small tables give what those for large ones do, and a table can pass from one to the other."""

import json
import random
import shutil
from types import SimpleNamespace

import pytest
from deltalake import DeltaTable
from pyspark.sql.types import LongType, StructField, StructType

from lakelog.api.binding.access import get_context
from lakelog.latest import small_merge
from lakelog.log import direct_insert
from lakelog.log.ledger import SourceToken
from lakelog.model.records import Types
from lakelog.sources.configured import DirectorySource
from lakelog.storage.statement import override_conf
from tests.interleaving import run_before_first_call
from tests.table_sizes import set_table_size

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


@pytest.mark.long
@pytest.mark.parametrize(
    "shape",
    [
        pytest.param({"settings": CONFIG}, id="one partition"),
        pytest.param({"partitions": 3, "settings": CONFIG | {"silver.buckets": 4}}, id="buckets"),
    ],
)
def test_small_and_large_plans_agree(lake, tmp_path, monkeypatch, shape):
    """The second topic is tiny for two batches, small for the third, and large for the fourth."""
    batches = draw_batches(4)
    results = {}
    for name, sizes in (("large", 4 * ["large"]), ("growing", ["tiny", "tiny", "small", "large"])):
        topic = lake.create_topic(name, key="id INT", value="rev INT, note STRING", order_by="rev", **shape)
        inbox = tmp_path / "in"
        shutil.rmtree(inbox, ignore_errors=True)
        inbox.mkdir()
        counts = []
        for number, batch in enumerate(batches):
            (inbox / f"{number}.ndjson").write_text("".join(f"{json.dumps(row)}\n" for row in batch))
            with monkeypatch.context() as patch:
                set_table_size(patch, sizes[number])
                DirectorySource(str(inbox)).append(get_context(topic))
                (appended,) = DeltaTable(topic.bronze.path).history(1)
                merged = topic.merge().to_dict()
                published = topic.publish()
            counts.append((merged | {"topic": ""}, published.inserted, published.updated, published.deleted))
            if sizes[number] == "tiny":
                assert appended["engineInfo"] == "lakelog"
                assert count_data_files(topic) == topic.config.number("silver.buckets")
        tables = [read_rows(topic, location) for location in (topic.bronze.path, topic.silver.path, published.table)]
        results[name] = counts, tables

    assert results["growing"] == results["large"]
    assert sum(merged["late"] and merged["updated"] for merged, *_ in results["large"][0])


@pytest.mark.long
def test_nested_values_and_old_times_survive_the_small_plans(lake, spark, tmp_path):
    values = {
        "times": "map('a', array(TIMESTAMP'1500-03-01 01:02:03.000004', NULL), 'b', NULL)",
        "amounts": "map(7, 1234567890123456789012345678.0123456789BD)",
        "nested": "named_struct('x', named_struct('d', DATE'0001-01-01', 'b', X'00FF'), 'y', array(array(1), NULL))",
        "`a.b`": "float('NaN')",
    }
    settings = {
        "spark.sql.session.timeZone": "America/New_York",
        "spark.sql.shuffle.partitions": "200",
        "spark.sql.parquet.outputTimestampType": "TIMESTAMP_MICROS",
        "spark.sql.parquet.datetimeRebaseModeInWrite": "CORRECTED",
    }
    inbox = tmp_path / "in"
    inbox.mkdir()

    def read_texts(rows):
        return sorted(row[0] for row in rows.selectExpr("to_json(struct(*))").collect())

    with override_conf(spark, settings):
        batches = [
            spark.range(4).selectExpr(
                "id", *(f"if(id % 2 = {odd}, {sql}, NULL) {name}" for name, sql in values.items())
            )
            for odd in (0, 1)
        ]
        ddl = ", ".join(f"`{name}` {kind}" for name, kind in batches[0].dtypes[1:])
        topic = lake.create_topic("t", key="id BIGINT", value=ddl, settings=CONFIG)
        for number, rows in enumerate(batches):
            rows.coalesce(1).write.parquet(str(tmp_path / str(number)))
            next((tmp_path / str(number)).glob("*.parquet")).rename(inbox / f"{number}.parquet")
            DirectorySource(str(inbox)).append(get_context(topic))
            (appended,) = DeltaTable(topic.bronze.path).history(1)
            topic.merge()
            published = spark.read.format("delta").load(topic.publish().table)

            assert appended["engineInfo"] == "lakelog"
            assert read_texts(published) == read_texts(rows)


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


@pytest.mark.long
@pytest.mark.parametrize("step", [(direct_insert, "try_insert"), (small_merge, "commit")], ids=["insert", "merge"])
def test_other_operations_come_just_before_a_small_commit(lake, tmp_path, step):
    topic = lake.create_topic("t", key="id INT", value="note STRING", settings={"delete.retention.ms": 0})
    other = lake.topic("t")
    inbox = tmp_path / "in"
    inbox.mkdir()

    def load(name, notes, overtake=lambda: None):
        rows = [{"id": key, "note": note, "_tombstone": note is None} for key, note in notes.items()]
        (inbox / name).write_text("".join(f"{json.dumps(row)}\n" for row in rows))
        with pytest.MonkeyPatch.context() as patch:
            run_before_first_call(patch, *step, overtake)
            DirectorySource(str(inbox)).append(get_context(topic))
            topic.merge()
        # A restore withdraws the file.
        DirectorySource(str(inbox)).append(get_context(topic))
        topic.merge()
        return sorted((row.id, row.note) for row in topic.latest().collect())

    def clean_twice():
        other.roll()
        for _ in range(2):
            lake.clock.tick(1000)
            other.clean(force=True)

    load("1.ndjson", {1: "a", 2: "a", 3: "a"})
    topic.snapshot("first")
    other.append([{"id": 9, "note": "undone"}])
    assert load("2.ndjson", {2: "b"}, lambda: other.restore("first")) == [(1, "a"), (2, "b"), (3, "a")]
    assert load("3.ndjson", {4: "c"}, lambda: other.revert("2.ndjson")) == [(1, "a"), (2, "a"), (3, "a"), (4, "c")]
    assert load("4.ndjson", {3: None, 4: None}, lambda: other.erase({"id": 1})) == [(2, "a")]
    assert load("5.ndjson", {3: "e"}, clean_twice) == [(2, "a"), (3, "e")]
    assert load("6.ndjson", {2: "f"}, lambda: other.configure(value="note STRING, n INT")) == [(2, "f"), (3, "e")]
    assert topic.verify().problems == []


def test_a_batch_of_many_empty_cells_is_not_collected():
    value = StructType([StructField(f"c{number}", LongType()) for number in range(1000)])
    log = SimpleNamespace(types=Types(LongType(), value))

    def is_collected(records):
        batch = SimpleNamespace(records=records, shares={0: SimpleNamespace(octets=16 * records)})
        return direct_insert.is_suitable(log, batch, SourceToken.of("source", []))

    assert (is_collected(1_000), is_collected(100_000)) == (True, False)
