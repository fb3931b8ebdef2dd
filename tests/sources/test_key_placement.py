"""A key that occurs in two Kafka partitions: `verify` warns, and `partition_by_key` avoids it."""

import pytest

from lakelog import BatchAppender

MESSAGES = """
SELECT binary(key) AS key, binary(value) AS value, 'stock' AS topic, partition, bigint(offset) AS offset,
    timestamp_seconds(1700000000 + second) AS timestamp
FROM VALUES
    ('bolt', '{"qty": 1}', 0, 0, 1), ('nut', '{"qty": 2}', 0, 1, 2), ('pin', '{"qty": 0}', 0, 2, 3),
    ('cog', NULL, 0, 3, 4), ('bolt', '{"qty": 9}', 1, 0, 5), ('nut', NULL, 1, 1, 6), ('cog', NULL, 1, 2, 7)
    AS t(key, value, partition, offset, second)
"""


def load(lake, spark, folder, allowed="", **options):
    config = {"compaction.strategy": "timestamp", "input.hazards.allowed": allowed}
    topic = lake.create_topic("stock", key="STRING", value="qty INT", partitions=2, settings=config)
    (folder / "metadata").write_text('{"id": "query"}')
    BatchAppender(str(folder / "lake"), "stock", str(folder), {"value": "json"}, **options)(spark.sql(MESSAGES), 0)
    topic.merge()
    return topic


@pytest.mark.long
def test_verify_warns_about_keys_in_two_partitions(lake, spark, tmp_path, cli):
    load(lake, spark, tmp_path, allowed="unordered_partitions")
    result = cli(f"--root {tmp_path}/lake verify stock")
    assert result.code == 0
    warning = "2 keys in more than one partition, for example at partition 0 offset 0 and partition 1 offset 0"
    assert warning in result.err and "partition_by_key=True" in result.err


@pytest.mark.long
def test_partition_by_key_gives_one_row_per_key(lake, spark, tmp_path):
    topic = load(lake, spark, tmp_path, partition_by_key=True, delete_when="qty = 0")
    assert [tuple(row) for row in topic.latest().select("key", "qty").collect()] == [("bolt", 9)]
    result = topic.verify()
    assert (result.problems, result.warnings) == ([], [])


@pytest.mark.long
def test_partition_by_key_applies_to_records_and_to_flat_rows(lake, spark, tmp_path):
    topic = lake.create_topic("stock", key="id INT", value="qty INT", partitions=2)
    (tmp_path / "metadata").write_text('{"id": "query"}')
    appender = BatchAppender(lake.root, "stock", str(tmp_path), partition_by_key=True)
    rows = spark.sql("SELECT * FROM VALUES (1, 5, 0), (1, 6, 1) AS t(id, qty, _partition)")
    appender(rows, 0)
    appender(rows.selectExpr("struct(2 AS id) AS key", "struct(qty) AS value", "_partition AS partition"), 1)
    assert sorted(topic.latest(fresh=True).select("id", "qty").collect()) == [(1, 6), (2, 6)]
